//! Classifies a failed reply, by its status and its error code. The name of an object never changes the result.

use super::{Cause, ObjectError};
use object_store::HeaderMap;
use percent_encoding::percent_decode_str;
use reqwest::StatusCode;
use std::time::{Duration, SystemTime};

/// Codes that mean the same with any status.
const CODES: [(&str, Cause); 13] = [
    ("NoSuchBucket", Cause::NoBucket),
    ("ContainerNotFound", Cause::NoBucket),
    ("InvalidAccessKeyId", Cause::UnknownKey),
    ("SignatureDoesNotMatch", Cause::WrongSecret),
    ("AccessDenied", Cause::Denied),
    ("SecondLevelDomainForbidden", Cause::NeedsVirtualHost),
    ("PathStyleDomainForbidden", Cause::NeedsVirtualHost),
    ("InvalidObjectState", Cause::Archived),
    ("BlobArchived", Cause::Archived),
    ("BlobBeingRehydrated", Cause::Archived),
    ("EntityTooLarge", Cause::TooLarge),
    ("NoSuchUpload", Cause::Refused),
    ("InternalError", Cause::Transient),
];
const MISSING: [&str; 2] = ["NoSuchKey", "BlobNotFound"];
// These are parts of codes, in lower case. Each store and token service has its own variants.
const THROTTLED: [&str; 8] =
    ["slowdown", "throttl", "ratelimit", "requestlimit", "connectionlimit", "toomanyrequests", "busy", "unavailable"];
const TRANSIENT: [&str; 7] = [
    "timeout",
    "timedout",
    "incompletebody",
    "connectionclosed",
    "idpcommunicationerror",
    "operationaborted",
    "conditionalrequestconflict",
];
const DAMAGED: [&str; 2] = ["digest", "mismatch"];
/// MinIO, Ceph, Backblaze, Garage and Swift have no common code for a full disk or quota. Some only have words.
const FULL: [&str; 8] = [
    "(os error 28)",
    "(os error 122)",
    "no space left on device",
    "disk quota exceeded",
    "quotaexceeded",
    "storage cap exceeded",
    "quota is reached",
    "exceeds quota",
];
/// How much of a body goes into an error message.
const QUOTE_BYTES_MAX: usize = 1000;

/// What a request wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Intent {
    /// To read, copy or delete an object, which may be missing.
    #[default]
    Access,
    Write,
    /// To list a bucket, or to delete many of its objects.
    Bucket,
}

/// A reply that reports a failure, or one such entry in the reply to a batch.
#[derive(Clone, Debug, Default)]
pub struct Reply {
    pub intent: Intent,
    /// The URL of the request. A body may repeat parts of it.
    pub target: String,
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: String,
}

/// The text of the first element of this name.
pub fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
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

impl Reply {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The error code of S3, Google or Azure.
    pub fn code(&self) -> Option<&str> {
        element(&self.body, "Code").or_else(|| self.header("x-ms-error-code")).map(str::trim)
    }

    /// Whether the body has one of these phrases, and not as an echo of the request.
    fn mentions(&self, phrases: &[&str]) -> bool {
        let body = self.body.to_ascii_lowercase();
        let target = percent_decode_str(&self.target).decode_utf8_lossy().to_ascii_lowercase();
        phrases.iter().any(|phrase| body.contains(phrase) && !target.contains(phrase))
    }

    fn code_has(&self, parts: &[&str]) -> bool {
        match self.code().map(str::to_ascii_lowercase) {
            Some(code) => parts.iter().any(|part| code.contains(part)),
            // Token services have their codes in JSON.
            None => matches!(self.status.as_u16(), 400 | 409) && self.mentions(parts),
        }
    }

    pub fn cause(&self) -> Cause {
        let status = self.status.as_u16();
        if status == 507 || (self.intent == Intent::Write && (self.code_has(&FULL) || self.mentions(&FULL))) {
            return Cause::Full;
        }
        let asks_for_pause = (status >= 500 || status == 408) && self.retry_after().is_some();
        if matches!(status, 429 | 503) || asks_for_pause || self.code_has(&THROTTLED) {
            return Cause::Throttled;
        }
        if may_pass(status) || self.code_has(&TRANSIENT) {
            return Cause::Transient;
        }
        let known = CODES.iter().find(|(code, _)| Some(*code) == self.code());
        known.map_or_else(|| self.cause_by_status(), |(_, cause)| *cause)
    }

    fn cause_by_status(&self) -> Cause {
        let has_code = self.code().is_some();
        let is_missing = self.code().is_some_and(|code| MISSING.contains(&code));
        let is_wasabi = self.header("server").is_some_and(|server| server.starts_with("Wasabi"));
        match self.status.as_u16() {
            200 if is_missing && self.intent == Intent::Access => Cause::Missing,
            301..=303 | 307 | 308 => Cause::Misdirected,
            400 if self.code_has(&DAMAGED) => Cause::DamagedBody,
            // Wasabi throttles with 400, and drops requests with 410. The reply to a HEAD has no code.
            400 if is_wasabi && !has_code => Cause::Throttled,
            410 if !is_missing && (has_code || self.headers.contains_key("x-amz-request-id")) => Cause::Transient,
            404 | 410 => match self.intent {
                Intent::Access => Cause::Missing,
                Intent::Write => Cause::Transient,
                Intent::Bucket => Cause::NoBucket,
            },
            413 => Cause::TooLarge,
            416 => Cause::BeyondEnd,
            // WebDAV has no codes for wrong credentials and an unmet condition.
            401 | 412 => Cause::Refused,
            _ if has_code => Cause::Refused,
            405 | 501 => Cause::Unsupported,
            _ => Cause::Unexplained,
        }
    }

    pub fn error(&self) -> ObjectError {
        match (ObjectError::new(self.cause(), self.summary()), self.retry_after()) {
            (ObjectError::Busy { reason, .. }, Some(retry_after)) => ObjectError::Busy { reason, retry_after },
            (error, _) => error,
        }
    }

    /// The reply on one line, for an error message.
    pub fn summary(&self) -> String {
        let mut text = format!("the server answers {}", self.status);
        if let Some(place) = self.header("location").and_then(|place| place.split('?').next()) {
            text += &format!(" and redirects to {place}");
        }
        if let Some(pause) = self.retry_after() {
            text += &format!(" and asks to wait {} s", pause.as_secs());
        }
        let mut quote = if self.body.trim().is_empty() { self.code().unwrap_or_default() } else { &self.body };
        if quote.len() > QUOTE_BYTES_MAX {
            // Half a secret would not be recognised and hidden.
            let end = quote.bytes().take(QUOTE_BYTES_MAX).rposition(|byte| matches!(byte, b' ' | b'<'));
            quote = &quote[..end.unwrap_or(0)];
        }
        if !quote.is_empty() {
            text += &format!(": {}", quote.split_whitespace().collect::<Vec<_>>().join(" "));
        }
        text
    }

    /// Retry-After is a number of seconds or a date. A date is compared with the reply's own Date, because clocks may
    /// differ.
    fn retry_after(&self) -> Option<Duration> {
        let text = self.header("retry-after")?.trim();
        if let Ok(seconds) = text.parse() {
            return Some(Duration::from_secs(seconds));
        }
        let until = httpdate::parse_http_date(text).ok()?;
        let now = self.header("date").and_then(|date| httpdate::parse_http_date(date).ok());
        Some(until.duration_since(now.unwrap_or_else(SystemTime::now)).unwrap_or_default())
    }

    /// The region of the bucket, if S3 names another one than the request was signed for.
    pub fn other_region(&self, request: &HeaderMap) -> Option<&str> {
        let region = self.header("x-amz-bucket-region").or_else(|| element(&self.body, "Region"))?;
        let is_redirect = self.cause() == Cause::Misdirected;
        let is_other = match request.get("authorization").and_then(|signature| signature.to_str().ok()) {
            Some(signature) => (is_redirect || self.status == 400) && !signature.contains(&format!("/{region}/s3/")),
            None => is_redirect,
        };
        let is_name = !region.is_empty() && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        (is_other && is_name).then_some(region)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::HeaderValue;

    fn reply(status: u16, pairs: &[(&'static str, &'static str)]) -> Reply {
        let headers = pairs.iter().map(|(name, value)| (name.parse().expect("name"), HeaderValue::from_static(value)));
        Reply { status: status.try_into().expect("status"), headers: headers.collect(), ..Reply::default() }
    }

    #[test]
    fn the_status_and_the_code_decide_whatever_the_object_is_called() {
        let names = CODES.iter().map(|(code, _)| code).chain(&THROTTLED).chain(&TRANSIENT).chain(&DAMAGED).chain(&FULL);
        for name in names {
            for (status, code, cause) in [
                (400, "RequestTimeout", Cause::Transient),
                (400, "RequestRateLimitExceeded", Cause::Throttled),
                (400, "BadDigest", Cause::DamagedBody),
                (400, "KMS.DisabledException", Cause::Refused),
                (400, "KMS.ThrottlingException", Cause::Throttled),
                (400, "", Cause::Unexplained),
                (403, "AuthorizationPermissionMismatch", Cause::Refused),
                (403, "QuotaExceeded", Cause::Full),
                (404, "NoSuchBucket", Cause::NoBucket),
                (409, "OperationAborted", Cause::Transient),
                (410, "ConnectionClosed", Cause::Transient),
                (500, "InternalError", Cause::Transient),
            ] {
                let body = format!("<Code>{code}</Code><Key>{name}</Key>").replace("<Code></Code>", "");
                let target = name.replace(' ', "%20");
                let reply = Reply { intent: Intent::Write, target, body, ..reply(status, &[]) };
                assert_eq!(reply.error().cause(), Some(cause), "{reply:?}");
            }
        }
    }

    #[test]
    fn the_headers_decide_where_there_is_no_body() {
        assert_eq!(reply(410, &[]).cause(), Cause::Missing);
        assert_eq!(reply(410, &[("x-amz-request-id", "1")]).cause(), Cause::Transient);
        assert_eq!(reply(404, &[("x-ms-error-code", "ContainerNotFound")]).cause(), Cause::NoBucket);
    }

    #[test]
    fn a_pause_is_asked_for_in_seconds_or_by_a_date() {
        let asked = |pairs: &[(&'static str, &'static str)]| reply(503, pairs).retry_after();
        assert_eq!(asked(&[]), None);
        assert_eq!(asked(&[("retry-after", " 7 ")]), Some(Duration::from_secs(7)));
        assert_eq!(asked(&[("retry-after", "soon")]), None);
        assert_eq!(asked(&[("retry-after", "-1")]), None);
        let (date, later) = ("Fri, 31 Dec 1999 23:59:50 GMT", "Sat, 01 Jan 2000 00:00:03 GMT");
        assert_eq!(asked(&[("date", date), ("retry-after", later)]), Some(Duration::from_secs(13)));
        assert_eq!(asked(&[("date", later), ("retry-after", date)]), Some(Duration::ZERO));
    }
}
