//! The commands and flags of JuiceFS, and what they are here.

pub mod names;
pub(crate) mod switches;
