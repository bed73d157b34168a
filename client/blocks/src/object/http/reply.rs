//! A failed reply of a store: its error code for `classify`, and its text for people. The name of an object never
//! changes the code.

use super::classify::{DAMAGED_BODY, Intent, THROTTLED, TRANSIENT, classify};
use super::xml;
use crate::object::{Cause, ObjectError};
use object_store::HeaderMap;
use percent_encoding::percent_decode_str;
use reqwest::StatusCode;
use std::time::{Duration, SystemTime};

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
/// Azure has one code for an expired token, a wrong clock and a wrong signature. These words tell the last two.
const AZURE_CLOCK: &str = "request date header too";
const AZURE_SIGNATURE: &str = "the mac signature";
/// How much of a body goes into an error message.
const QUOTE_BYTES_MAX: usize = 1000;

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

impl Reply {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The text of an element of the error document.
    pub fn element(&self, name: &str) -> Option<String> {
        xml::parse(&self.body).top.value(name).map(str::to_owned)
    }

    /// The error code of S3, Google or Azure.
    pub fn code(&self) -> Option<String> {
        self.element("Code").or_else(|| Some(self.header("x-ms-error-code")?.trim().to_owned()))
    }

    /// The first of these phrases that the body has, and not as an echo of the request.
    fn mentioned(&self, phrases: &[&'static str]) -> Option<&'static str> {
        let body = self.body.to_ascii_lowercase();
        let target = percent_decode_str(&self.target).decode_utf8_lossy().to_ascii_lowercase();
        phrases.iter().copied().find(|phrase| body.contains(phrase) && !target.contains(phrase))
    }

    /// The code that S3 has for what this reply says in words or in a header.
    fn implied_code(&self, code: Option<&str>) -> Option<&'static str> {
        let is_wasabi = self.header("server").is_some_and(|server| server.starts_with("Wasabi"));
        match (self.status.as_u16(), code) {
            _ if self.intent.writes() && self.mentioned(&FULL).is_some() => Some("QuotaExceeded"),
            (408 | 500.., _) if self.retry_after().is_some() => Some("SlowDown"),
            (_, Some("AuthenticationFailed")) if self.mentioned(&[AZURE_CLOCK]).is_some() => {
                Some("RequestTimeTooSkewed")
            }
            (_, Some("AuthenticationFailed")) => self.mentioned(&[AZURE_SIGNATURE]).map(|_| "SignatureDoesNotMatch"),
            // Token services have their codes in JSON.
            (400 | 409, None) if let Some(part) = self.mentioned(&THROTTLED).or(self.mentioned(&TRANSIENT)) => {
                Some(part)
            }
            (400, None) if let Some(part) = self.mentioned(&DAMAGED_BODY) => Some(part),
            // Wasabi throttles with 400, and drops requests with 410. The reply to a HEAD has no code.
            (400, None) if is_wasabi => Some("SlowDown"),
            (410, None) if self.headers.contains_key("x-amz-request-id") => Some("ConnectionClosed"),
            _ => None,
        }
    }

    pub fn cause(&self) -> Cause {
        let code = self.code();
        classify(self.intent, self.status.as_u16(), self.implied_code(code.as_deref()).or(code.as_deref()))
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
        let code = self.header("x-ms-error-code").unwrap_or_default();
        let mut quote = if self.body.trim().is_empty() { code } else { &self.body };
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
    pub fn other_region(&self, request: &HeaderMap) -> Option<String> {
        let region = self.header("x-amz-bucket-region").map(str::to_owned).or_else(|| self.element("Region"))?;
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
    use crate::object::http::classify::CODES;
    use object_store::HeaderValue;

    fn reply(status: u16, pairs: &[(&'static str, &'static str)]) -> Reply {
        let headers = pairs.iter().map(|(name, value)| (name.parse().expect("name"), HeaderValue::from_static(value)));
        Reply { status: status.try_into().expect("status"), headers: headers.collect(), ..Reply::default() }
    }

    #[test]
    fn the_status_and_the_code_decide_whatever_the_object_is_called() {
        let names = [&THROTTLED[..], &TRANSIENT, &DAMAGED_BODY, &FULL].concat();
        for name in CODES.iter().map(|(code, _)| *code).chain(names) {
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
    fn only_its_words_tell_a_wrong_clock_from_a_wrong_key_on_azure() {
        for (words, cause) in [
            ("Request date header too old", Cause::ClockSkew),
            ("The MAC signature found", Cause::WrongSecret),
            ("", Cause::Unauthenticated),
        ] {
            let body = format!("<Error><Code>AuthenticationFailed</Code><Message>{words}</Message></Error>");
            assert_eq!(Reply { body, ..reply(403, &[]) }.cause(), cause);
        }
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
