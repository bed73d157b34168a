//! Pure: corrects the malformed headers that HTTP tells a server to accept or ignore.

use crate::asked::Asked;
use jiff::civil::DateTime;
use jiff::fmt::rfc2822;
use jiff::tz::Offset;
use s3s::dto::{Range, Timestamp, TimestampFormat};

/// A header, and its new value. None removes the header.
pub type Correction = (&'static str, Option<String>);

/// RFC 9111, 5.3: an invalid `Expires`, such as 0, means a time in the past.
const EXPIRED: &str = "Thu, 01 Jan 1970 00:00:00 GMT";
/// RFC 9110, 5.6.7.
const OBSOLETE_DATES: [&str; 2] = ["%A, %d-%b-%y %T GMT", "%a %b %e %T %Y"];

fn is_http_date(text: &str) -> bool {
    Timestamp::parse(TimestampFormat::HttpDate, text).is_ok()
}

fn as_http_date(text: &str) -> Option<String> {
    let time = match rfc2822::parse(text).map(|time| time.timestamp()).or_else(|_| text.parse()) {
        Ok(time) => Offset::UTC.to_datetime(time),
        Err(_) => OBSOLETE_DATES.iter().find_map(|format| DateTime::strptime(format, text).ok())?,
    };
    Some(time.strftime("%a, %d %b %Y %T GMT").to_string()).filter(|date| is_http_date(date))
}

/// The time in a header `Expires`.
pub(crate) fn expiry(text: &str) -> Option<Timestamp> {
    let date = as_http_date(text).unwrap_or_else(|| EXPIRED.to_owned());
    Timestamp::parse(TimestampFormat::HttpDate, &date).ok()
}

/// No condition of a write is ever dropped.
pub fn corrections(asked: &Asked) -> Vec<Correction> {
    let unusual_date = |name: &str| asked.header(name).filter(|text| !is_http_date(text));
    let mut corrections = Vec::new();
    if asked.only_reads {
        // RFC 9110, 14.2 and 13.1.3.
        if asked.header("range").is_some_and(|text| Range::parse(text).is_err()) {
            corrections.push(("range", None));
        }
        for name in ["if-modified-since", "if-unmodified-since"] {
            corrections.extend(unusual_date(name).map(|text| (name, as_http_date(text))));
        }
    }
    corrections
}
