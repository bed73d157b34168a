//! Pure: the description of one read or write.

use crate::{Fh, Route};

/// Where a read or a write begins, and who asks for it.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    pub fh: Fh,
    pub offset: u64,
    /// As `Caller::pid`.
    pub thread: u32,
    pub route: Route,
}

impl Transfer {
    /// That of a program without a kernel.
    pub fn at(fh: Fh, offset: u64) -> Transfer {
        Transfer { fh, offset, thread: 0, route: Route::Direct }
    }
}

/// The flags of one write. fcntl(2) and pwritev2(2) make them differ from those of the open.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteMode {
    pub appends: bool,
    /// O_SYNC, O_DSYNC, their flags of pwritev2(2), or the mount option `sync`.
    pub syncs: bool,
}
