//! Pure: reads sizes and times as people write them, such as 4MiB, 10G, 500ms, 30s and 7d. A number without a unit
//! means what the option says: bytes, MiB, milliseconds, seconds or days.

const SECOND_MS: u32 = 1000;
const MINUTE_MS: u32 = 60 * SECOND_MS;
const HOUR_MS: u32 = 60 * MINUTE_MS;
const DAY_MS: u32 = 24 * HOUR_MS;
const MIB: u64 = 1 << 20;

/// Parses a size. `K`, `M`, ... and `KiB`, `MiB`, ... are powers of 1024; `KB`, `MB`, ... of 1000.
///
/// # Errors
/// What is wrong, for clap.
pub fn size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let split = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = (&text[..split], text[split..].trim().to_ascii_lowercase());
    let wrong = || format!("\"{text}\" is not a size; write it as 4MiB, 10G or 1048576");
    let factor = factor_of(&unit).ok_or_else(wrong)?;
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(factor).ok_or_else(|| format!("\"{text}\" is too large"));
    }
    let value: f64 = number.parse().map_err(|_| wrong())?;
    let bytes = value * factor as f64;
    if !bytes.is_finite() || bytes < 0.0 || bytes >= u64::MAX as f64 {
        return Err(format!("\"{text}\" is too large"));
    }
    Ok(bytes as u64)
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
    whole(text, 1, "milliseconds")
}

/// Parses a time for an option in whole seconds.
///
/// # Errors
/// What is wrong, for clap.
pub fn whole_seconds(text: &str) -> Result<u64, String> {
    whole(text, SECOND_MS, "seconds")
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

/// Parses a time for an option in days.
///
/// # Errors
/// What is wrong, for clap.
pub fn whole_days(text: &str) -> Result<u64, String> {
    whole(text, DAY_MS, "days")
}

/// Parses a time for an option in seconds, which may have a fraction.
///
/// # Errors
/// What is wrong, for clap.
pub fn seconds(text: &str) -> Result<f64, String> {
    text.parse().or_else(|_| Ok(milliseconds(text)? / f64::from(SECOND_MS)))
}

fn whole(text: &str, unit_ms: u32, units: &str) -> Result<u64, String> {
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let number = milliseconds(text)? / f64::from(unit_ms);
    match number.fract() == 0.0 && number < u64::MAX as f64 {
        true => Ok(number as u64),
        false => Err(format!("\"{text}\" is not a whole number of {units}")),
    }
}

/// Parses a time with a unit.
fn milliseconds(text: &str) -> Result<f64, String> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let factor = match unit.trim() {
        "ms" => 1,
        "s" | "S" | "sec" => SECOND_MS,
        // M could also be a month.
        "m" | "min" => MINUTE_MS,
        "h" | "H" => HOUR_MS,
        "d" | "D" => DAY_MS,
        "w" | "W" => 7 * DAY_MS,
        _ => 0,
    };
    match number.parse::<f64>() {
        Ok(number) if factor > 0 => Ok(number * f64::from(factor)),
        _ => Err(format!("\"{text}\" is not a time; write it as 500ms, 30s, 5m, 1h or 7d")),
    }
}

fn factor_of(unit: &str) -> Option<u64> {
    if unit.is_empty() || unit == "b" {
        return Some(1);
    }
    let power = "kmgtpe".find(unit.chars().next()?)? as u32 + 1;
    match &unit[1..] {
        "" | "i" | "ib" => Some(1 << (10 * power)),
        "b" => Some(1000u64.pow(power)),
        _ => None,
    }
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
    fn times_are_read_with_their_unit() {
        for (text, ms) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("30 sec", 30_000),
            ("1.5m", 90_000),
            ("5min", 300_000),
            ("1h", 3_600_000),
            ("7d", 604_800_000),
            ("1w", 604_800_000),
        ] {
            assert_eq!(whole_ms(text), Ok(ms), "{text}");
            assert_eq!(seconds(text), Ok(ms as f64 / 1000.0), "{text}");
        }
        for text in ["", "s", "1M", "1y", "-1s", "1h30m", "1..5s", "soon"] {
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
        assert!(whole_days("12h").unwrap_err().contains("whole number of days"));
        assert!(whole_seconds("500ms").unwrap_err().contains("whole number of seconds"));
    }
}
