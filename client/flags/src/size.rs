//! Pure: shows sizes, and parses those of volumes and directories.

pub use holdfast_daemon::text::units::{show_size as show, size as parse};

/// Less cannot be the capacity of a volume or directory, in bytes.
const CAPACITY_MIN: u64 = 1 << 20;

/// Parses a capacity. Other programs take a bare number for GiB, and here it counts bytes.
///
/// # Errors
/// What is wrong, for clap: also a bare number that is too small to be meant.
pub fn parse_capacity(text: &str) -> Result<u64, String> {
    let bytes = parse(text)?;
    let is_bare = text.trim().ends_with(|last: char| last.is_ascii_digit());
    if is_bare && (1..CAPACITY_MIN).contains(&bytes) {
        return Err(format!("{bytes} would be bytes; write {bytes}GiB, or {bytes}B if it is meant"));
    }
    Ok(bytes)
}

/// Parses bytes a second. JuiceFS takes a bare number for megabits.
///
/// # Errors
/// As `parse_capacity`.
pub fn parse_rate(text: &str) -> Result<u64, String> {
    if is_in_bits(text) {
        return Err(format!("\"{text}\" could mean bits, and rates are bytes a second; write 100 megabits as 12.5MB"));
    }
    let bytes = parse(text)?;
    let advice =
        |_| format!("{bytes} would be bytes a second; write {bytes}MiB, or {}MiB for megabits", bytes.div_ceil(8));
    parse_capacity(text).map_err(advice)
}

/// Lines are sold in bits, so every small b counts here, also that of mb.
fn is_in_bits(rate: &str) -> bool {
    let rate = rate.trim().trim_end_matches("/s");
    ["b", "bit", "bps"].iter().any(|unit| rate.ends_with(unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capacity_without_a_unit_must_make_sense_as_bytes() {
        for (text, bytes) in [("0", 0), ("100G", 100 << 30), ("100B", 100), ("1048576", 1 << 20), ("1K", 1024)] {
            assert_eq!(parse_capacity(text), Ok(bytes), "{text}");
        }
        for text in ["1", "100", " 102400 ", "1048575"] {
            let number = text.trim();
            assert!(parse_capacity(text).unwrap_err().contains(&format!("write {number}GiB")), "{text}");
        }
    }

    #[test]
    fn sizes_are_shown_short() {
        assert_eq!(show(0), "0 B");
        assert_eq!(show(1023), "1023 B");
        assert_eq!(show(4 << 20), "4.0 MiB");
        assert_eq!(show(u64::MAX), "16.0 EiB");
    }
}
