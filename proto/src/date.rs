//! Pure: converts seconds and days since 1970 into dates for people.

use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};

/// In UTC. The calendar ends with the year 9999. Times beyond that count as its end.
fn moment(seconds: i64) -> DateTime {
    datetime(1970, 1, 1, 0, 0, 0, 0).saturating_add(SignedDuration::from_secs(seconds))
}

/// Year, month and day of a count of days since 1970-01-01.
pub fn civil(days: i64) -> (i64, i64, i64) {
    let date = moment(days.saturating_mul(86_400));
    (date.year().into(), date.month().into(), date.day().into())
}

/// A count of seconds since 1970 as RFC 3339 has it, UTC: 2026-12-18T01:11:36Z.
pub fn rfc3339(seconds: i64) -> String {
    format!("{:.0}Z", moment(seconds))
}

#[cfg(test)]
mod tests {
    use super::{civil, rfc3339};

    #[test]
    fn times_are_shown_as_rfc_3339() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00Z");
        assert_eq!(rfc3339(951_827_696), "2000-02-29T12:34:56Z");
        assert_eq!(rfc3339(1_763_683_199), "2025-11-20T23:59:59Z");
        assert_eq!(rfc3339(i64::MAX), "9999-12-31T23:59:59Z");
        assert_eq!(rfc3339(-1), "1969-12-31T23:59:59Z");
        assert_eq!(rfc3339(4_107_542_400), "2100-03-01T00:00:00Z");
    }

    #[test]
    fn leap_days_are_where_the_calendar_has_them() {
        assert_eq!(civil(0), (1970, 1, 1));
        assert_eq!(civil(-1), (1969, 12, 31));
        assert_eq!(civil(11_016), (2000, 2, 29));
        assert_eq!(civil(19_783), (2024, 3, 1));
        assert_eq!(civil(47_541), (2100, 3, 1));
    }
}
