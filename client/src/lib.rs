//! The `holdfast` command line, and the modules that this crate had before the client became several crates. Programs
//! that want files use the crate `holdfast-volume`.

pub mod cli;
mod released;

pub use released::*;
