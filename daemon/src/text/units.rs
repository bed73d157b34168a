//! Pure: reads sizes and times as people write them, such as 4MiB, 10G, 500ms, 30s and 7d. A number without a unit
//! means what the option says: bytes, MiB, milliseconds, seconds or days. A value that people mean in two ways is
//! refused, with both spellings.

use jiff::fmt::friendly::SpanParser;
use jiff::{Span, SpanRelativeTo};
use parse_size::UnitSystem;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);
const MIB: u64 = 1 << 20;

/// Parses a size. `K`, `M`, ... and `KiB`, `MiB`, ... are powers of 1024; `KB`, `MB`, ... of 1000.
///
/// # Errors
/// What is wrong, for clap.
pub fn size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let unit = text.trim_start_matches(|letter: char| !letter.is_alphabetic());
    let number = text[..text.len() - unit.len()].trim();
    if means_bits(unit) {
        return Err(format!("\"{text}\" could mean bits; write bytes with a capital B, as in 4MB or 4MiB"));
    }
    // To parse-size, an `i` makes any unit binary.
    let units = if text.ends_with(['b', 'B']) { UnitSystem::Decimal } else { UnitSystem::Binary };
    let bytes = parse_size::Config::new().with_unit_system(units).parse_size(text).map_err(|error| match error {
        parse_size::Error::PosOverflow => format!("\"{text}\" is too large"),
        _ => format!("\"{text}\" is not a size; write it as 4MiB, 10G or 1048576"),
    })?;
    if unit.is_empty() && number.contains('.') && number.parse::<f64>() != Ok(bytes as f64) {
        return Err(format!("\"{text}\" would be a fraction of bytes; write a unit, as in {number}GiB"));
    }
    // To many options, 0 means no limit.
    if bytes == 0 && number.contains(|digit| matches!(digit, '1'..='9')) {
        return Err(format!("\"{text}\" is less than a byte; write 0, or a larger size"));
    }
    Ok(bytes)
}

/// As in Mb, Gib, Mbit and Mbps. A unit in small letters, such as mb, makes no such distinction.
fn means_bits(unit: &str) -> bool {
    let has_small_b = unit.starts_with(char::is_uppercase) && unit.ends_with('b');
    has_small_b || unit.ends_with("bps") || unit.to_ascii_lowercase().contains("bit")
}

/// Parses a size for an option in MiB.
///
/// # Errors
/// What is wrong, for clap.
pub fn mib(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(number) => Ok(number),
        Err(_) => match size(text)? {
            bytes if bytes.is_multiple_of(MIB) => Ok(bytes / MIB),
            _ => Err(format!("\"{text}\" is not a whole number of MiB")),
        },
    }
}

/// Parses a time for an option in milliseconds.
///
/// # Errors
/// What is wrong, for clap.
pub fn whole_ms(text: &str) -> Result<u64, String> {
    whole(text, Duration::from_millis(1), "milliseconds")
}

/// Parses a time for an option in whole seconds.
///
/// # Errors
/// What is wrong, for clap.
pub fn whole_seconds(text: &str) -> Result<u64, String> {
    whole(text, Duration::from_secs(1), "seconds")
}

/// Parses how long something lasts, in seconds. Only 0 may lack a unit: who writes 7 may mean days.
///
/// # Errors
/// What is wrong, for clap.
pub fn lifetime_seconds(text: &str) -> Result<u64, String> {
    match text.trim().parse::<f64>() {
        Ok(number) if number > 0.0 => Err(format!("write a unit, such as {number}d, {number}h or {number}s")),
        _ => whole_seconds(text),
    }
}

/// `lifetime_seconds` for an option that people also set to months, such as how long data is kept.
///
/// # Errors
/// What is wrong, for clap.
pub fn long_seconds(text: &str) -> Result<u64, String> {
    refuse_months(text)?;
    lifetime_seconds(text)
}

/// Refuses the unit `m` or `M`, unless hours or seconds beside it show that `m` means minutes.
///
/// # Errors
/// The unit could mean minutes or months.
pub fn refuse_months(text: &str) -> Result<(), String> {
    let units: Vec<&str> = text.split(|letter: char| !letter.is_alphabetic()).collect();
    let has_clock_unit = units.iter().any(|unit| unit.starts_with(['h', 'H', 's', 'S']));
    if units.contains(&"M") || (units.contains(&"m") && !has_clock_unit) {
        return Err(format!("\"{text}\" could mean minutes or months; write minutes as 6min, and months as 180d"));
    }
    Ok(())
}

/// Parses a time for an option in days.
///
/// # Errors
/// What is wrong, for clap.
pub fn whole_days(text: &str) -> Result<u64, String> {
    refuse_months(text)?;
    whole(text, DAY, "days")
}

/// Parses a time for an option in seconds, which may have a fraction.
///
/// # Errors
/// What is wrong, for clap.
pub fn seconds(text: &str) -> Result<f64, String> {
    text.parse().or_else(|_| Ok(duration(text)?.as_secs_f64()))
}

fn whole(text: &str, unit: Duration, units: &str) -> Result<u64, String> {
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let nanos = duration(text)?.as_nanos();
    match u64::try_from(nanos / unit.as_nanos()) {
        Ok(number) if nanos.is_multiple_of(unit.as_nanos()) => Ok(number),
        _ => Err(format!("\"{text}\" is not a whole number of {units}")),
    }
}

/// Parses a time with a unit, in either case. Only M is refused: it could be a minute or a month.
///
/// # Errors
/// What is wrong, for clap.
pub fn duration(text: &str) -> Result<Duration, String> {
    let span = SpanParser::new().parse_span(text.trim().to_ascii_lowercase()).ok();
    // jiff takes a comma for a decimal point, but people write 8,760h for a year.
    let is_plain = !text.contains(['M', ':', ',']);
    let duration = span.filter(|span| is_plain && !span.is_negative()).and_then(length_of);
    duration.ok_or_else(|| format!("\"{text}\" is not a time; write it as 500ms, 30s, 5m, 1h or 7d"))
}

/// Months and years have their mean length: 30.44 and 365.25 days.
fn length_of(span: Span) -> Option<Duration> {
    let months = Duration::from_secs(2_630_016) * u32::try_from(span.get_months()).ok()?;
    let years = Duration::from_secs(31_557_600) * u32::try_from(span.get_years()).ok()?;
    let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Some(years + months + rest.unsigned_abs())
}

/// For tables: `12.3 GiB`.
pub fn show_size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = (63 - bytes.max(1).leading_zeros()) / 10;
    if power == 0 {
        return format!("{bytes} B");
    }
    format!("{:.1} {}", bytes as f64 / (1u64 << (10 * power)) as f64, UNITS[power as usize])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("0", 0),
            ("4MiB", 4 << 20),
            ("4M", 4 << 20),
            ("4 mb", 4_000_000),
            ("1.5K", 1536),
            ("10G", 10 << 30),
            ("1048576", 1 << 20),
            ("7b", 7),
            ("15EiB", 15 << 60),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn what_is_no_size_is_refused_with_an_example() {
        for text in ["", "MiB", "4X", "-1", "4MiBs", "1..2M", "x4M", "4é"] {
            assert!(size(text).unwrap_err().contains("write it as 4MiB"), "{text}");
        }
        assert!(size("99E").unwrap_err().contains("too large"));
    }

    #[test]
    fn a_time_that_may_be_months_needs_a_clear_unit() {
        for (text, seconds) in [("0", 0), ("6min", 360), ("1h30m", 5400), ("1m30s", 90), ("180d", 15_552_000)] {
            assert_eq!(long_seconds(text), Ok(seconds), "{text}");
        }
        for text in ["6m", "6 m", "6M", "1.5m", "1y6m", "1m15d"] {
            assert!(long_seconds(text).unwrap_err().contains("minutes or months"), "{text}");
        }
    }

    #[test]
    fn times_are_read_with_their_unit() {
        for (text, ms) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("30 sec", 30_000),
            ("1.5m", 90_000),
            ("5min", 300_000),
            ("1h", 3_600_000),
            ("1h30m", 5_400_000),
            ("7d", 604_800_000),
            ("7D", 604_800_000),
            ("1w", 604_800_000),
            ("2 months", 5_260_032_000),
            ("1y 1d", 31_644_000_000),
        ] {
            assert_eq!(whole_ms(text), Ok(ms), "{text}");
            assert_eq!(seconds(text), Ok(ms as f64 / 1000.0), "{text}");
        }
        for text in ["", "s", "1M", "-1s", "1..5s", "soon", "1h ago", "01:00:00", "8,760h"] {
            assert!(whole_ms(text).unwrap_err().contains("write it as 500ms"), "{text}");
        }
    }

    #[test]
    fn a_number_without_a_unit_means_what_the_option_says() {
        for read in [mib, whole_ms, whole_seconds, whole_days] {
            assert_eq!((read("7"), read("18446744073709551615")), (Ok(7), Ok(u64::MAX)));
        }
        assert_eq!((seconds("0.5"), seconds("1e3"), seconds("-1")), (Ok(0.5), Ok(1000.0), Ok(-1.0)));
        assert_eq!(
            (mib("1G"), mib("3MiB"), whole_days("2w"), whole_seconds("1d")),
            (Ok(1024), Ok(3), Ok(14), Ok(86_400))
        );
        assert!(mib("1K").unwrap_err().contains("whole number of MiB"));
        for text in ["12h", "1y"] {
            assert!(whole_days(text).unwrap_err().contains("whole number of days"), "{text}");
        }
        assert!(whole_seconds("500ms").unwrap_err().contains("whole number of seconds"));
    }
}
