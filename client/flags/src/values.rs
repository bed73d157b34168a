//! Pure: the values of switches and of times.

use holdfast_common::error::ClientError;
use std::time::Duration;

/// The value of a switch. None: it is neither on nor off.
pub fn truth(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// The value of the flag `name` as a time.
///
/// # Errors
/// Usage, if the time is negative or too large.
pub fn seconds(name: &str, given: Option<f64>) -> Result<Duration, ClientError> {
    let given = given.unwrap_or_default();
    Duration::try_from_secs_f64(given).map_err(|_| {
        let why = if given > 0.0 { "is too large" } else { "is not a time" };
        ClientError::Usage(format!("--{name} must be a number of seconds, 0 or more: {given:?} {why}"))
    })
}
