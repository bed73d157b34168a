//! The last seconds of a token. New work is refused first, so that a file that was just truncated still gets its data.

use super::Writer;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    No,
    /// Opens for writing, new files and truncations fail with EROFS.
    RefusesOpens,
    /// So do writes. Pages of mappings are still taken, because no program would hear of their refusal.
    RefusesWrites,
}

impl Writer {
    /// Returns the state before.
    pub fn set_closing(&self, closing: Closing) -> Closing {
        [Closing::No, Closing::RefusesOpens, Closing::RefusesWrites]
            [usize::from(self.closing.swap(closing as u8, Relaxed))]
    }

    /// EROFS from that state on.
    pub(crate) fn refuse_if(&self, closing: Closing) -> Result<(), ClientError> {
        if self.closing.load(Relaxed) >= closing as u8 { Err(FsErrno::ROFs.into()) } else { Ok(()) }
    }
}
