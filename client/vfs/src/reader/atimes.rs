//! Access times. They are kept here and sent to the server late and in batches (like `lazytime`), so reading costs no
//! commit. This mount shows its own reads at once.
//!
//! Each time is sent as an age, by the client's monotonic clock. So a wrong wall clock moves no time backwards. If the
//! file has changed since the read, the change wins. The kernel leaves access times to a FUSE filesystem, so the mount
//! itself decides what `relatime` means.

use super::Reader;
use crate::atimes::{AtimePolicy, clock};
use holdfast_common::HasIno;
use holdfast_data::SessionId;
use holdfast_meta::own_creds;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Longest time between two batches to the server.
const TELL_EVERY: Duration = Duration::from_secs(30);
/// Each mount shortens that time by up to this.
const SPREAD_MS: u64 = 10_000;

impl Reader {
    /// A file or directory with these attributes is read now. Returns whether that moves the access time.
    pub(crate) fn note_read(&self, attr: &pb::Attr) -> bool {
        let now = clock();
        let is_exempt = self.options.read_only || (self.options.nodiratime && attr.kind() == pb::FileKind::Directory);
        let is_due = !is_exempt && self.options.atime.is_due(attr, now.sec);
        if is_due {
            self.inodes.read(attr.ino(), Instant::now(), now);
        }
        is_due
    }

    /// Sends access times to the server from time to time, for as long as the mount lives.
    pub async fn send_atimes_forever(self: Arc<Self>) {
        // Mounts that were started together do not send together.
        let spread_ms = RandomState::new().hash_one(SessionId::of(&self.meta)) % SPREAD_MS;
        loop {
            tokio::time::sleep(TELL_EVERY - Duration::from_millis(spread_ms)).await;
            self.send_atimes().await;
        }
    }

    /// Sends all access times that the server does not know. After a failure the next call tries again.
    pub async fn send_atimes(&self) {
        loop {
            let batch = self.inodes.untold_reads(BACKGROUND_BATCH_MAX);
            if batch.is_empty() {
                return;
            }
            let now = Instant::now();
            let age_ms = |at: Instant| now.saturating_duration_since(at).as_millis() as u64;
            let relative = self.options.atime != AtimePolicy::Strictatime;
            // Ages, because the clocks of two machines differ.
            let reads =
                batch.iter().map(|(ino, at)| pb::AtimeRead { ino: ino.get(), age_ms: age_ms(*at), relative }).collect();
            if let Err(error) = self.meta.mutate(&own_creds(), pb::TouchAtimesOp { reads }).await {
                tracing::debug!(%error, "access times were not sent; they will be tried again");
                return;
            }
            self.inodes.reads_are_told(&batch);
        }
    }
}
