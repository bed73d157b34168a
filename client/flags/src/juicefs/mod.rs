//! The commands and flags of JuiceFS, and what they are here.

pub mod names;
pub mod switches;
