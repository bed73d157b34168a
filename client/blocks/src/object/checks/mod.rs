//! Tests that commands run against a store: whether it works, and which options it needs.

pub mod prove;
mod steps;
pub mod trial;
pub mod tuning;
