//! Flags and kinds of values that several commands have.

pub mod backup_key;
pub mod cache;
pub mod cache_dirs;
#[doc(hidden)]
pub mod group;
pub mod juicefs_table;
pub mod owner;
pub mod size;
pub mod store;
pub mod tls;
pub mod volume;

use holdfast_common::error::ClientError;
use std::time::Duration;

/// Splits `[META] WORD`.
pub fn split(words: &[String]) -> (Option<String>, &str) {
    match words {
        [meta, word] => (Some(meta.clone()), word),
        [word] => (None, word),
        _ => (None, ""),
    }
}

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
