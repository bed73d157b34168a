//! Writes log lines marked `audit`, which say who changed the cluster, its volumes, grants or credentials.
//! The log's queue recognises these lines by the name of this module, and counts those that it drops.

use std::fmt::Display;

/// `who`: the caller's identity. Empty without TLS.
pub fn note<T, E: Display>(who: &str, did: impl Display, outcome: &Result<T, E>) {
    let who = if who.is_empty() { "anyone (no TLS)" } else { who };
    // Logged as a string, which is quoted. Otherwise a file name with a line break could forge a log line.
    let did = &*did.to_string();
    match outcome {
        Ok(_) => tracing::info!(who, did, "audit"),
        Err(error) => tracing::warn!(who, did, refused = %error, "audit"),
    }
}
