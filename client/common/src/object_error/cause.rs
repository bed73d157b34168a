//! Pure: why a request to an object store has failed, and what follows from that.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Missing,
    /// A failure of the server or of the network.
    Transient,
    Throttled,
    /// The body did not match its checksum when it arrived.
    DamagedBody,
    /// The store has taken a put, but has other bytes than were sent.
    Misstored,
    PortClosed,
    /// A disk or a quota is full.
    Full,
    TooLarge,
    Archived,
    BeyondEnd,
    /// S3's AccessDenied.
    Denied,
    WrongSecret,
    UnknownKey,
    NoBucket,
    /// The directory of a `file` store lacks its marker.
    NoDirectory,
    NeedsVirtualHost,
    OtherRegion,
    /// Status 405 or 501 without an error code, from a simple store or a proxy.
    Unsupported,
    /// Any other refusal by the store itself.
    Refused,
    /// A refusal without an error code, as a proxy gives it.
    Unexplained,
    /// A redirect, a web page, or a port that speaks another protocol.
    Misdirected,
    Certificate,
    NoCredentials,
}

impl Cause {
    /// Begins the message of an error.
    pub(super) fn headline(self) -> &'static str {
        match self {
            Cause::Missing | Cause::Misstored => "",
            Cause::Transient => "the request has failed: ",
            Cause::Throttled => "the store is busy: ",
            Cause::DamagedBody => "the body was damaged on its way: ",
            Cause::PortClosed => "the port is closed: ",
            Cause::Full => "the store is full: ",
            Cause::TooLarge => "the request is too large: ",
            Cause::Archived => "the object is archived: ",
            Cause::BeyondEnd => "the object is too short: ",
            Cause::Denied => "access is denied: ",
            Cause::WrongSecret => "the secret key is wrong, or a proxy changes the requests: ",
            Cause::UnknownKey => "the store does not know the access key: ",
            Cause::NoBucket => "the bucket does not exist: ",
            Cause::NoDirectory => "the store is missing: ",
            Cause::NeedsVirtualHost => "the store wants the bucket in the host name: ",
            Cause::OtherRegion => "the region is wrong: ",
            Cause::Unsupported => "the server does not support the request: ",
            Cause::Refused => "the store refuses: ",
            Cause::Unexplained => "the store or a proxy refuses: ",
            Cause::Misdirected => "check the bucket's URL: ",
            Cause::Certificate => "the store's certificate is not accepted: ",
            Cause::NoCredentials => "this machine gets no credentials: ",
        }
    }

    /// Whether the request has not reached the store at all.
    pub fn is_before_store(self) -> bool {
        matches!(self, Cause::Misdirected | Cause::Certificate | Cause::NoCredentials)
    }

    /// Whether a refusal may be an outage, if the same settings have worked. A store that starts may not have loaded
    /// its buckets and keys yet.
    pub fn may_be_outage(self) -> bool {
        self.is_before_store()
            || matches!(self, Cause::Unexplained | Cause::Unsupported | Cause::NoBucket | Cause::UnknownKey)
    }

    /// Whether the store itself refuses the keys or the request. If retries do not help, somebody must repair that.
    pub(crate) fn is_own_refusal(self) -> bool {
        use Cause::*;
        matches!(self, Denied | WrongSecret | UnknownKey | NoBucket | NeedsVirtualHost | Refused)
    }

    /// A put that is given up fails its program, so few refusals are final for it.
    pub fn is_final_for_put(self) -> bool {
        matches!(self, Cause::Full | Cause::TooLarge | Cause::OtherRegion)
    }
}
