//! Pure: parses the values of a volume's settings.

use super::size;
use holdfast_daemon::text::units;
use holdfast_proto::limits::{INLINE_BYTES_MAX, TRASH_DAYS_MAX};
use std::ops::RangeInclusive;

/// Parses `--inline-max`.
///
/// # Errors
/// What is wrong, for clap.
pub fn inline_max(text: &str) -> Result<u64, String> {
    let most = u64::from(INLINE_BYTES_MAX);
    let bytes = size::parse(text)?;
    if bytes <= most { Ok(bytes) } else { Err(format!("at most {} can be inline", size::show(most))) }
}

/// Parses `--trash-days`.
///
/// # Errors
/// What is wrong, for clap.
pub fn trash_days(text: &str) -> Result<u32, String> {
    days(text, 0..=TRASH_DAYS_MAX)
}

/// Parses a number of days, which may also be written as 7d or 2w.
///
/// # Errors
/// What is wrong, for clap.
pub fn days(text: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
    let days = units::whole_days(text)?;
    let known = u32::try_from(days).ok().filter(|days| range.contains(days));
    known.ok_or_else(|| format!("{days} days are not in the range from {} to {}", range.start(), range.end()))
}
