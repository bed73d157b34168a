//! When a request is sent, repeated, hedged or given up. Nothing here knows a protocol.

pub mod addresses;
pub mod attempt;
pub mod backoff;
pub mod conditions;
pub mod pace;
pub mod pending;
pub mod progress;
pub mod rates;
pub mod refusals;
pub mod scheduler;
pub mod transfers;
pub mod verify;
