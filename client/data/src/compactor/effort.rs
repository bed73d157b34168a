//! How eagerly compaction and repacking rewrite data.

use std::time::Instant;

/// How much must be wrong with a place before it is rewritten.
#[derive(Clone, Copy, Debug)]
pub struct Effort {
    /// So many small pieces near each other, if at most a quarter of them is left.
    pub(super) small_min: usize,
    /// A slice of which less is shown, percent.
    pub(super) shown_min: u64,
    /// Rests for as long as it works, so that users come first.
    pauses: bool,
}

/// A user waits for it.
pub(super) const ASKED: Effort = Effort { small_min: 16, shown_min: 85, pauses: false };
/// Nobody writes to the file.
pub(super) const AT_REST: Effort = Effort { pauses: true, ..ASKED };
/// While a file is written. With 64 random pages in a block of 4 MiB, 16 times their bytes are written again.
pub(super) const THRIFTY: Effort = Effort { small_min: 128, shown_min: 60, pauses: true };
/// For tests.
pub(super) const EAGER: Effort = Effort { small_min: 2, shown_min: 100, pauses: false };

impl Effort {
    pub(super) async fn pause(self, begun: Instant) {
        if self.pauses {
            tokio::time::sleep(begun.elapsed()).await;
        }
    }
}
