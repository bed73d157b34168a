//! Pure: corrects the malformed headers that HTTP tells a server to accept or ignore.

use crate::asked::Asked;
use jiff::civil::DateTime;
use jiff::fmt::rfc2822;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use s3s::dto::{Range, Timestamp, TimestampFormat};

/// A header, and its new value. None removes the header.
pub type Correction = (&'static str, Option<String>);

/// RFC 9111, 5.3: an invalid `Expires`, such as 0, means a time in the past.
const EXPIRED: &str = "Thu, 01 Jan 1970 00:00:00 GMT";
/// RFC 9110, 5.6.7: the usual format, and two obsolete ones.
const HTTP_DATES: [&str; 3] = ["%a, %d %b %Y %T GMT", "%A, %d-%b-%y %T GMT", "%a %b %e %T %Y"];

fn is_http_date(text: &str) -> bool {
    Timestamp::parse(TimestampFormat::HttpDate, text).is_ok()
}

/// Works with dates, because jiff's timestamps end before the last day of 9999, which clients write for "never".
fn as_http_date(text: &str) -> Option<String> {
    let of_http = HTTP_DATES.iter().find_map(|format| DateTime::strptime(format, text).ok());
    let of_mail = || Some(Offset::UTC.to_datetime(rfc2822::parse(text).ok()?.timestamp()));
    let in_utc = of_http.or_else(of_mail).or_else(|| of_rfc3339(text))?;
    Some(in_utc.strftime(HTTP_DATES[0]).to_string()).filter(|date| is_http_date(date))
}

fn of_rfc3339(text: &str) -> Option<DateTime> {
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?);
    local.checked_sub(pieces.to_numeric_offset()?.duration_since(Offset::UTC)).ok()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_on_the_last_day_of_the_calendar_is_not_in_the_past() {
        const NEVER: &str = "Fri, 31 Dec 9999 23:59:59 GMT";
        for text in [NEVER, "9999-12-31T23:59:59Z", "9999-12-31T22:59:59-01:00"] {
            assert_eq!(as_http_date(text).as_deref(), Some(NEVER), "{text}");
        }
    }
}
