//! Options: which volume is opened, and how.

use crate::layers::Setup;

/// Which volume [`Volume::open`](crate::Volume::open) opens, and how.
#[derive(Clone, Debug)]
pub struct Options(pub(crate) Setup);

#[cfg(feature = "layers")]
#[doc(hidden)]
impl From<Setup> for Options {
    fn from(setup: Setup) -> Options {
        Options(setup)
    }
}
