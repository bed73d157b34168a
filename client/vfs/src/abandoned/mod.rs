//! The work that goes on after its caller was killed, and the requests that wait for it. `ops/killable` puts it here.

mod footprint;
mod noted;
mod table;

pub use footprint::{Footprint, Kind};
pub(crate) use table::{Earlier, Table};
