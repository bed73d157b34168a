//! Pure: why a request to an object store has failed, and what follows from that.

/// What a client does after a request that has not succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The store has answered about the name: it has no object, or it has one already.
    Done,
    /// The failure passes by itself. The request is repeated after a pause, and a mount never gives it up.
    Repeat,
    /// Somebody must repair the store, the way to it, or this machine. If the same settings have worked, this is an
    /// outage, as for `Repeat`. Otherwise they are taken to be wrong.
    Wait,
    /// The client drops its token, and repeats the request with a new one.
    NewCredentials,
    /// Programs get ENOSPC.
    Full,
    /// The store itself refuses the keys or the request. Programs get EIO, after one round of retries at most.
    Refused,
    /// The store has the object, and says that it cannot give its bytes. Programs get EIO.
    Damaged,
}

/// Why a request has not succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Missing,
    /// The condition of a put has failed, as it does if the name has an object.
    Exists,
    /// The store refuses a conditional put with 409 or 412, for another reason than an existing object.
    Conflict,
    /// The store, or the disk of a directory, reports this very object as damaged.
    Corrupt,
    /// The store says that temporary credentials have expired.
    Expired,
    /// Status 401 or its like: a token has expired, or the credentials are wrong.
    Unauthenticated,
    /// The time in the signature is too far from that of the store.
    ClockSkew,
    /// A failure of the server or of the network.
    Transient,
    Throttled,
    /// The body did not match its checksum when it arrived.
    DamagedBody,
    /// The store has taken a put, but has other bytes than were sent.
    Misstored,
    /// The reply to a deletion has no mark of a store, so the object may still exist.
    Unconfirmed,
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
    pub fn outcome(self) -> Outcome {
        use Cause::*;
        match self {
            Missing | Exists => Outcome::Done,
            Transient | Throttled | DamagedBody | Misstored | Unconfirmed | PortClosed => Outcome::Repeat,
            ClockSkew | NoDirectory | Unsupported | Unexplained | Misdirected | Certificate | NoCredentials => {
                Outcome::Wait
            }
            Expired | Unauthenticated => Outcome::NewCredentials,
            Full => Outcome::Full,
            Conflict | TooLarge | Archived | Denied | WrongSecret | UnknownKey | NoBucket | NeedsVirtualHost
            | OtherRegion | Refused => Outcome::Refused,
            Corrupt | BeyondEnd => Outcome::Damaged,
        }
    }

    /// Whether a mount goes on waiting after a whole round of retries has failed for this cause. A store that takes no
    /// new token either, and does not call it expired, refuses the credentials.
    pub(super) fn is_outage(self) -> bool {
        matches!(self.outcome(), Outcome::Repeat | Outcome::Wait) || self == Cause::Expired
    }

    /// Begins the message of an error.
    pub(super) fn headline(self) -> &'static str {
        match self {
            Cause::Missing | Cause::Misstored => "",
            Cause::Exists => "the condition of the put has failed: ",
            Cause::Conflict => "the store refuses the put: ",
            Cause::Corrupt => "the object is damaged: ",
            Cause::Expired => "the credentials have expired: ",
            Cause::Unauthenticated => "the store does not accept the credentials: ",
            Cause::ClockSkew => "the clock of this machine differs from that of the store: ",
            Cause::Transient => "the request has failed: ",
            Cause::Throttled => "the store is busy: ",
            Cause::DamagedBody => "the body was damaged on its way: ",
            Cause::Unconfirmed => "the object is not deleted: ",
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
}
