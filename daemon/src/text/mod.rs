//! Pure: counts, names, sizes and times, as people write and read them.

pub mod counted;
pub mod printable;
pub mod units;
