//! Reads the dumps of JuiceFS, as JSON or binary.

pub mod binary;
mod convert;
pub mod json;
mod records;
