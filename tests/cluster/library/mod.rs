//! The crate holdfast-volume, as programs use it.

pub mod calls;
pub mod forks;
pub mod volume;
