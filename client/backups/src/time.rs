//! Reads a time as people write it, and shows it so that nobody can mistake it.
//!
//! A time without an offset is local. A time that could mean two moments is refused. Letter case does not matter.

use holdfast_common::error::ClientError;
use holdfast_daemon::text::units;
use holdfast_proto::date::rfc3339;
use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use std::ops::Range;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const LOCAL: [&str; 2] = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"];
/// What `date` prints in English locales and with -R, and what systemd and Git print; each without its zone.
const OF_DATE: [&str; 9] = [
    "%a %b %e %T %Y",
    "%a %b %e %I:%M:%S %p %Y",
    "%a %e %b %T %Y",
    "%a %e %b %Y %T",
    "%a %e %b %Y %I:%M:%S %p",
    "%a, %e %b %Y %T",
    "%a %F %T",
    "%F %T%.f",
    "%F %R",
];
/// A time of day, with 24 or 12 hours.
const OF_CLOCK: [&str; 5] = ["%T", "%R", "%I:%M:%S %p", "%I:%M %p", "%I %p"];
/// The words of `OF_DATE` that look like the abbreviation of a zone.
const DAYS_AND_MONTHS: &str = "MON TUE WED THU FRI SAT SUN JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC";
/// The years 1970 to 9999. Other times come from a year of two digits, or from milliseconds.
const PLAUSIBLE: Range<i64> = 0..253_402_300_800;

/// Seconds since 1970.
///
/// # Errors
/// Usage: the text is no time, or could mean several.
pub fn parse(text: &str) -> Result<i64, ClientError> {
    if text.trim().to_ascii_lowercase().ends_with(" ago") {
        units::refuse_months(text).map_err(ClientError::Usage)?;
    }
    read(local_zone().as_ref(), text, now()).map_err(|why| ClientError::Usage(format!("\"{text}\" {why}")))
}

/// Whether a text is the name or the path of a snapshot. `parse` reads such a name as the second in it.
pub fn names_snapshot(text: &str) -> bool {
    let name = text.trim().trim_end_matches('/');
    of_snapshot(&name.to_ascii_uppercase()).is_some() || name.split('/').any(|part| part == ".snapshots")
}

/// None: the variable TZ names no zone. A machine without any setting has UTC.
fn local_zone() -> Option<TimeZone> {
    TimeZone::try_system().ok().or_else(|| match std::env::var("TZ") {
        Ok(name) => zone_in_file(name.trim_start_matches(':')),
        Err(_) => Some(TimeZone::UTC),
    })
}

/// For names such as posix/Asia/Tokyo, which jiff leaves out of the system's database.
fn zone_in_file(name: &str) -> Option<TimeZone> {
    TimeZone::tzif(name, &std::fs::read(Path::new("/usr/share/zoneinfo").join(name)).ok()?).ok()
}

/// Without a zone, only a text counts that means the same everywhere.
fn read(zone: Option<&TimeZone>, text: &str, now: i64) -> Result<i64, String> {
    let read_in = |zone| {
        of_clock(zone, text, now)
            .unwrap_or_else(|| parse_in(zone, text).or_else(|why| other_spelling(zone, text.trim(), now).ok_or(why)))
    };
    if let Some(zone) = zone {
        return read_in(zone);
    }
    let [utc, elsewhere] = [TimeZone::UTC, TimeZone::fixed(Offset::constant(1))];
    let in_utc = read_in(&utc);
    if read_in(&elsewhere) == in_utc {
        return in_utc;
    }
    Err("is a local time, but TZ names no known zone: add an offset, or set TZ to a name such as Europe/Berlin".into())
}

fn other_spelling(zone: &TimeZone, text: &str, now: i64) -> Option<i64> {
    let text = &text.to_ascii_uppercase();
    let seconds = if let Some(age) = text.strip_suffix(" AGO") {
        now.checked_sub_unsigned(units::duration(&age.to_ascii_lowercase()).ok()?.as_secs())
    } else if let Some(shown) = text.strip_suffix(" HERE)") {
        parse_in(zone, shown.split_once(" (")?.0).ok()
    } else if text.starts_with('@') {
        Timestamp::strptime("@%s%.f", text).ok().map(Timestamp::as_second)
    } else {
        of_snapshot(text).or_else(|| of_trash_hour(text)).or_else(|| of_date(zone, text))
    };
    seconds.filter(|seconds| PLAUSIBLE.contains(seconds))
}

/// Reads a time of day, which is today's unless it follows the word "yesterday". None: the text has another form.
fn of_clock(zone: &TimeZone, text: &str, now: i64) -> Option<Result<i64, String>> {
    let text = text.trim().to_ascii_lowercase();
    let of_yesterday = text.strip_prefix("yesterday ");
    let clock = of_yesterday.or(text.strip_prefix("today ")).unwrap_or(&text).trim_start();
    let clock = OF_CLOCK.iter().find_map(|format| Time::strptime(format, clock).ok())?;
    let here = Timestamp::from_second(now).ok()?.to_zoned(zone.clone());
    let day = if of_yesterday.is_some() { here.date().yesterday().ok()? } else { here.date() };
    Some(match parse_in(zone, &format!("{day} {clock}")) {
        Ok(seconds) if seconds > now => Err(format!(
            "is later than now, which is {} here: choose an earlier time, or write \"yesterday {clock}\"",
            here.strftime("%T %:z")
        )),
        read => read,
    })
}

fn at_offset(local: DateTime, offset: Offset) -> Option<i64> {
    offset.to_timestamp(local).ok().map(Timestamp::as_second)
}

fn in_utc(text: &str, format: &str) -> Option<i64> {
    at_offset(DateTime::strptime(format, text).ok()?, Offset::UTC)
}

/// Reads the name of a snapshot, with or without its label.
fn of_snapshot(name: &str) -> Option<i64> {
    let without_label = name.rmatch_indices('-').nth(2).map_or(name, |(at, _)| &name[at + 1..]);
    in_utc(without_label, "%FT%H%M%SZ")
}

/// Reads the name of an hour's directory in the trash.
fn of_trash_hour(name: &str) -> Option<i64> {
    in_utc(&format!("{name}:00"), "%F-%R")
}

/// An abbreviation such as CST names several zones, so it counts only if it is that of `zone`.
fn of_date(zone: &TimeZone, text: &str) -> Option<i64> {
    let (zones, words): (Vec<&str>, Vec<&str>) = text.split_whitespace().partition(|word| is_zone(word));
    let rest = words.join(" ");
    let local = OF_DATE.iter().find_map(|format| DateTime::strptime(format, &rest).ok())?;
    let here = zone.to_ambiguous_timestamp(local);
    match zones[..] {
        [] => here.unambiguous().ok().map(Timestamp::as_second),
        ["UTC" | "GMT"] => at_offset(local, Offset::UTC),
        [offset] if offset.starts_with(['+', '-']) => parse_in(zone, &format!("{local} {offset}")).ok(),
        [name] => {
            let is_named = |time| zone.to_offset_info(time).abbreviation().eq_ignore_ascii_case(name);
            let mut times = vec![here.earlier().ok()?, here.later().ok()?];
            times.dedup();
            times.retain(|time| zone.to_datetime(*time) == local && is_named(*time));
            times.first().filter(|_| times.len() == 1).map(|time| time.as_second())
        }
        _ => None,
    }
}

fn is_zone(word: &str) -> bool {
    let is_abbreviation = word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_uppercase());
    word.starts_with(['+', '-']) || (is_abbreviation && DAYS_AND_MONTHS.split(' ').all(|name| name != word))
}

fn parse_in(zone: &TimeZone, text: &str) -> Result<i64, String> {
    let text = text.trim();
    let (date, time) = text.split_at_checked(10).unwrap_or((text, ""));
    // Without this check, 22-12-20 would be a day of the year 22.
    let is_date =
        |date: &str| date.char_indices().all(|(at, c)| if matches!(at, 4 | 7) { c == '-' } else { c.is_ascii_digit() });
    let unclear = || {
        "is not a time: write it as \"2026-12-17 21:00\", 2026-12-17T21:00:00+01:00 or \"10 minutes ago\"".to_owned()
    };
    if date.len() != 10 || !is_date(date) {
        return Err(unclear());
    }
    let (clock, offset) = time.split_at(time.find(['+', '-', 'Z', 'z']).unwrap_or(time.len()));
    let whole = format!("{date} {}", clock.trim_start_matches(['T', 't']).trim());
    let day = || Date::strptime("%Y-%m-%d", date).ok().filter(|_| time.is_empty());
    let local = LOCAL.iter().find_map(|format| DateTime::strptime(format, &whole).ok());
    let local = local.or_else(|| day().map(DateTime::from)).ok_or_else(unclear)?;
    if !offset.is_empty() {
        return format!("{local}{offset}").parse().map(Timestamp::as_second).map_err(|_| unclear());
    }
    match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => at_offset(local, offset).ok_or_else(unclear),
        AmbiguousOffset::Fold { before, after } => {
            let [first, second] = [before, after].map(with_minutes);
            Err(format!("was twice here, because clocks were set back: add the offset, {first} or {second}"))
        }
        AmbiguousOffset::Gap { .. } => {
            Err("never was here, because clocks were set forward: choose another time".to_owned())
        }
    }
}

/// An offset as `+01:00`.
fn with_minutes(offset: Offset) -> String {
    Timestamp::UNIX_EPOCH.to_zoned(offset.to_time_zone()).strftime("%:z").to_string()
}

/// The time in UTC, as `holdfast backup --list` shows it, and the local time if that differs.
pub fn show(seconds: i64) -> String {
    show_in(&local_zone().unwrap_or(TimeZone::UTC), seconds)
}

/// What `show` adds to the time in UTC: the local time in brackets, or nothing.
pub(crate) fn local_suffix(seconds: i64) -> String {
    show(seconds).trim_start_matches(&rfc3339(seconds)).to_owned()
}

fn show_in(zone: &TimeZone, seconds: i64) -> String {
    let utc = rfc3339(seconds);
    match Timestamp::from_second(seconds).map(|time| time.to_zoned(zone.clone())) {
        Ok(local) if local.offset() != Offset::UTC => {
            format!("{utc} ({} here)", local.strftime("%Y-%m-%d %H:%M:%S %:z"))
        }
        _ => utc,
    }
}

/// Seconds since 1970.
pub fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}

/// Milliseconds since 1970.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its clocks are set back from 03:00 to 02:00 on 2026-10-25, and forward on 2026-03-29.
    fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone")
    }

    #[test]
    fn a_time_is_read_as_people_write_it() {
        let read = |text| parse_in(&berlin(), text);
        for text in [
            "2026-12-22T20:41:48+01:00",
            "2026-12-22T19:41:48Z",
            "2026-12-22 19:41:48z",
            "2026-12-22 19:41:48 +0000",
            "2026-12-22 14:41:48.5 -05",
            "2026-12-22 20:41:48",
            " 2026-12-22T20:41:48 ",
        ] {
            assert_eq!(read(text).map(rfc3339), Ok("2026-12-22T19:41:48Z".to_owned()), "{text}");
        }
        assert_eq!(read("2026-12-22 20:41").map(rfc3339), Ok("2026-12-22T19:41:00Z".to_owned()));
        assert_eq!(read("2026-12-22T20:41+02:00").map(rfc3339), Ok("2026-12-22T18:41:00Z".to_owned()));
        assert_eq!(read("2026-12-22").map(rfc3339), Ok("2026-12-21T23:00:00Z".to_owned()));
        for text in [
            "22-12-2026",
            "22-12-20",
            "2026-22-12",
            "12/22/2026",
            "2026-02-30",
            "2026-12-22T",
            "2026-12-22 25:00",
            "2026-12-22Z",
            "2026-12-22 20:41:48 CET",
            "2026-12-22 8pm",
            "1766430000",
            "yesterday",
            "",
            "äöüäöü",
        ] {
            assert!(read(text).is_err_and(|why| why.contains("write it as")), "{text}");
        }
    }

    #[test]
    fn a_time_is_read_as_programs_print_it() {
        let then = parse_in(&TimeZone::UTC, "2026-12-02 19:00").expect("a time");
        let read = |text: &str| super::read(Some(&berlin()), text, then + 5400).ok();
        for text in [
            "90 minutes ago",
            "1h 30m ago",
            "20:00",
            "20:00:00",
            "today 20:00",
            "8:00 PM",
            "8:00:00 PM",
            "8pm",
            "Wed Dec  2 19:00:00 UTC 2026",
            "Wed Dec  2 08:00:00 PM CET 2026",
            "Wed 02 Dec 2026 08:00:00 PM CET",
            "Wed Dec  2 16:00:00 -03 2026",
            "Wed Dec  2 20:00:00 2026",
            "Wed, 02 Dec 2026 20:00:00 +0100",
            "Wed 2026-12-02 19:00:00 UTC",
            "2026-12-02 19:00 UTC",
            "2026-12-02T190000Z",
            "my-label-2026-12-02T190000Z",
            "2026-12-02-19",
        ] {
            for text in [text.to_owned(), text.to_lowercase(), text.to_uppercase()] {
                assert_eq!(read(&text), Some(then), "{text}");
            }
        }
        assert_eq!(read("2026-10-25 02:30 CET").map(rfc3339), Some("2026-10-25T01:30:00Z".to_owned()));
        for text in ["yesterday 23:00", "Yesterday 11:00 pm"] {
            assert_eq!(read(text), Some(then - 21 * 3600), "{text}");
        }
        for text in [format!("@{then}"), format!("@{then}.5"), show_in(&berlin(), then)] {
            assert_eq!(read(&text), Some(then), "{text}");
        }
        for text in [
            "10 ago",
            "yesterday",
            "8",
            "13:00 PM",
            "999 years ago",
            "@1766430000000",
            "1766430000",
            "22-12-20 10:00 UTC",
            "Thu Dec  2 19:00:00 UTC 2026",
            "Wed Dec  2 19:00:00 CST 2026",
            "2026-10-25 02:30",
            "2026-03-29 02:30 CET",
            "2026-03-29 02:30",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn a_time_of_day_that_is_later_than_now_is_refused() {
        let now = parse_in(&berlin(), "2026-12-02 18:06").expect("a time");
        let read = |text| read(Some(&berlin()), text, now);
        assert_eq!(read("18:06"), Ok(now));
        assert_eq!(read("12:30 am"), parse_in(&berlin(), "2026-12-02 00:30"));
        for text in ["18:08", "6:08 PM", "today 18:08"] {
            let why = read(text).expect_err("later");
            assert!(why.contains("18:06:00 +01:00") && why.contains("\"yesterday 18:08:00\""), "{why}");
        }
    }

    #[test]
    fn the_name_of_a_snapshot_is_told_from_a_time() {
        for text in ["daily-2027-01-07T230004Z", "2027-01-07t230004z", "a/b-2027-01-07T230004Z/", "d/.snapshots/mine"] {
            assert!(names_snapshot(text), "{text}");
        }
        for text in ["2027-01-07T23:00:04Z", "2027-01-07-23", "09:00", ""] {
            assert!(!names_snapshot(text), "{text}");
        }
    }

    #[test]
    fn a_time_that_was_twice_or_never_is_refused() {
        let twice = parse_in(&berlin(), "2026-10-25 02:30").expect_err("twice");
        assert!(twice.contains("+02:00 or +01:00"), "{twice}");
        assert_eq!(parse_in(&berlin(), "2026-10-25 02:30+02:00").map(rfc3339), Ok("2026-10-25T00:30:00Z".to_owned()));
        assert!(parse_in(&berlin(), "2026-03-29 02:30").is_err_and(|why| why.contains("never was")));
    }

    #[test]
    fn an_unknown_zone_is_not_taken_for_utc() {
        for text in ["2026-12-22 20:41", "20:41"] {
            assert!(read(None, text, 1_800_000_000).is_err_and(|why| why.contains("TZ names no known zone")), "{text}");
        }
        assert_eq!(read(None, "1970-01-01T01:01+01:00", 0), Ok(60));
        assert_eq!(read(None, "1min ago", 100), Ok(40));
    }

    #[test]
    fn a_time_is_shown_in_utc_and_here() {
        assert_eq!(show_in(&TimeZone::UTC, 0), "1970-01-01T00:00:00Z");
        assert_eq!(show_in(&berlin(), 0), "1970-01-01T00:00:00Z (1970-01-01 01:00:00 +01:00 here)");
    }
}
