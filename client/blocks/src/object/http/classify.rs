//! Pure: the table that says what an answer of a store means. `classify` maps a request, a status and an error code to
//! a `Cause`, and each cause has one `Outcome`. Nothing else in this crate interprets an error code.
//!
//! An object counts as missing or damaged only if the store says so about that object. Status 500 proves nothing: a
//! store whose data servers are away gives it for each object, and still answers 404 for other names.

use crate::object::Cause;

/// Codes that mean the same for any request, unless the status asks for a repetition.
pub const CODES: [(&str, Cause); 26] = [
    ("NoSuchBucket", Cause::NoBucket),
    ("NoSuchAccessPoint", Cause::NoBucket),
    ("ContainerNotFound", Cause::NoBucket),
    ("ContainerBeingDeleted", Cause::NoBucket),
    ("InvalidAccessKeyId", Cause::UnknownKey),
    ("SignatureDoesNotMatch", Cause::WrongSecret),
    ("AccessDenied", Cause::Denied),
    ("ExpiredToken", Cause::Expired),
    ("ExpiredTokenException", Cause::Expired),
    ("SecurityTokenExpired", Cause::Expired),
    ("TokenRefreshRequired", Cause::Expired),
    ("InvalidToken", Cause::Unauthenticated),
    ("AuthenticationFailed", Cause::Unauthenticated),
    ("InvalidAuthenticationInfo", Cause::Unauthenticated),
    ("RequestTimeTooSkewed", Cause::ClockSkew),
    ("RequestExpired", Cause::ClockSkew),
    ("SecondLevelDomainForbidden", Cause::NeedsVirtualHost),
    ("PathStyleDomainForbidden", Cause::NeedsVirtualHost),
    ("InvalidObjectState", Cause::Archived),
    ("BlobArchived", Cause::Archived),
    ("BlobBeingRehydrated", Cause::Archived),
    ("EntityTooLarge", Cause::TooLarge),
    ("NoSuchUpload", Cause::Refused),
    ("InternalError", Cause::Transient),
    ("AccountBeingCreated", Cause::Transient),
    ("BlobOverwritten", Cause::Transient),
];
const MISSING: [&str; 2] = ["NoSuchKey", "BlobNotFound"];
/// MinIO's code for an object that fails its authentication. S3, Google and Azure have no code for damage.
const CORRUPT: &str = "XMinioObjectTampered";
// These are parts of codes, in lower case. Each store and token service has its own variants.
pub const THROTTLED: [&str; 8] =
    ["slowdown", "throttl", "ratelimit", "requestlimit", "connectionlimit", "toomanyrequests", "busy", "unavailable"];
pub const TRANSIENT: [&str; 7] = [
    "timeout",
    "timedout",
    "incompletebody",
    "connectionclosed",
    "idpcommunicationerror",
    "operationaborted",
    "conditionalrequestconflict",
];
pub const DAMAGED_BODY: [&str; 2] = ["digest", "mismatch"];
const FULL: [&str; 3] = ["quotaexceed", "maxsizeexceeded", "storagefull"];
const UNMET_CONDITION: [&str; 2] = ["exist", "condition"];

/// What a request wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Intent {
    /// To read, copy or delete an object, which may be missing.
    #[default]
    Access,
    Write,
    /// To write an object on the condition that its name is free.
    Create,
    /// To list a bucket, or to delete many of its objects.
    Bucket,
}

impl Intent {
    pub fn writes(self) -> bool {
        matches!(self, Intent::Write | Intent::Create)
    }
}

/// What a reply that reports a failure means. S3 may report one with status 200, as it does inside a batch.
pub fn classify(intent: Intent, status: u16, code: Option<&str>) -> Cause {
    let lower = code.unwrap_or_default().to_ascii_lowercase();
    let has = |parts: &[&str]| parts.iter().any(|part| lower.contains(part));
    let known = CODES.iter().find(|(known, _)| Some(*known) == code);
    let is_missing = code.is_some_and(|code| MISSING.contains(&code));
    match (status, intent) {
        (_, Intent::Access) if code == Some(CORRUPT) => Cause::Corrupt,
        _ if status == 507 || (intent.writes() && has(&FULL)) => Cause::Full,
        _ if matches!(status, 429 | 503) || has(&THROTTLED) => Cause::Throttled,
        _ if may_pass(status) || has(&TRANSIENT) => Cause::Transient,
        _ if let Some((_, cause)) = known => *cause,
        (200, Intent::Access) if is_missing => Cause::Missing,
        (301..=303 | 307 | 308, _) => Cause::Misdirected,
        (400, _) if has(&DAMAGED_BODY) => Cause::DamagedBody,
        (401, _) => Cause::Unauthenticated,
        // Wasabi drops requests with 410.
        (410, _) if code.is_some() && !is_missing => Cause::Transient,
        (404 | 410, Intent::Access) => Cause::Missing,
        (404 | 410, Intent::Write | Intent::Create) => Cause::Transient,
        (404 | 410, Intent::Bucket) => Cause::NoBucket,
        (409 | 412, Intent::Create) if code.is_none() || has(&UNMET_CONDITION) => Cause::Exists,
        (409 | 412, Intent::Create) => Cause::Conflict,
        (413, _) => Cause::TooLarge,
        (416, _) => Cause::BeyondEnd,
        // WebDAV has no code for an unmet condition.
        _ if code.is_some() || status == 412 => Cause::Refused,
        (405 | 501, _) => Cause::Unsupported,
        _ => Cause::Unexplained,
    }
}

/// Whether the same request may succeed soon, as far as the status tells.
pub fn may_pass(status: u16) -> bool {
    match status {
        // WebDAV's 423 is a lock of another client.
        408 | 423 | 425 | 429 | 499 => true,
        501 | 505 | 507 | 511 => false,
        status => status >= 500,
    }
}

/// Whether a proxy may refuse with this status while its store is away. The others are retried anyway, or are about the
/// request itself: its password, its condition, its size or its range.
pub fn may_be_of_proxy(status: u16) -> bool {
    status >= 300 && !may_pass(status) && !matches!(status, 304 | 401 | 412..=414 | 416 | 507)
}

#[cfg(test)]
#[path = "classify_test.rs"]
mod tests;
