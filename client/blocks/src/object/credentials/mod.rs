//! The credentials that a machine gets from its environment or its cloud, and their renewal.

pub mod machine;
pub mod renewal;
