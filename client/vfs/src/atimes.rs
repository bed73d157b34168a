//! Access times. They are kept here and sent to the server late and in batches (like `lazytime`), so reading costs no
//! commit. This mount shows its own reads at once.

use crate::Vfs;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Longest time between two batches to the server.
const TELL_EVERY: Duration = Duration::from_secs(30);
/// Each mount shortens that time by up to this.
const SPREAD_MS: u64 = 10_000;
/// A read always moves an access time that is older than this (mount(8), relatime).
const STALE_SECONDS: i64 = 24 * 3600;

/// When a read moves the access time. mount(8) explains each policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AtimePolicy {
    /// If the access time is not newer than the last change, or is a day old.
    #[default]
    Relatime,
    Strictatime,
    Noatime,
}

impl AtimePolicy {
    /// Whether a read at `now` (seconds since 1970) moves the access time of an inode with these attributes.
    pub fn is_due(self, attr: &pb::Attr, now: i64) -> bool {
        let key = |time: Option<pb::TimeSpec>| time.map(|time| (time.sec, time.nsec)).unwrap_or_default();
        let atime = key(attr.atime);
        match self {
            _ if attr.read_only => false,
            AtimePolicy::Noatime => false,
            AtimePolicy::Strictatime => true,
            AtimePolicy::Relatime => {
                atime <= key(attr.mtime) || atime <= key(attr.ctime) || now.saturating_sub(atime.0) >= STALE_SECONDS
            }
        }
    }
}

/// Sends access times to the server from time to time, for as long as the mount lives.
pub async fn run<M: MetaApi>(vfs: Arc<Vfs<M>>) {
    // Mounts that were started together do not send together.
    let spread_ms = RandomState::new().hash_one(vfs.meta.session()) % SPREAD_MS;
    loop {
        tokio::time::sleep(TELL_EVERY - Duration::from_millis(spread_ms)).await;
        tell(&vfs).await;
    }
}

impl<M: MetaApi> Vfs<M> {
    /// A file or directory with these attributes is read now. Returns whether that moves the access time.
    pub(crate) fn note_read(&self, attr: &pb::Attr) -> bool {
        let now = clock();
        let is_exempt = self.options.read_only || (self.options.nodiratime && attr.kind() == pb::FileKind::Directory);
        let is_due = !is_exempt && self.options.atime.is_due(attr, now.sec);
        if is_due {
            self.inodes.read(attr.ino, Instant::now(), now);
        }
        is_due
    }
}

/// Sends all access times that the server does not know. After a failure the next call tries again.
pub async fn tell<M: MetaApi>(vfs: &Vfs<M>) {
    loop {
        let batch = vfs.inodes.untold_reads(BACKGROUND_BATCH_MAX);
        if batch.is_empty() {
            return;
        }
        let now = Instant::now();
        let age_ms = |at: Instant| now.saturating_duration_since(at).as_millis() as u64;
        let relative = vfs.options.atime != AtimePolicy::Strictatime;
        // Ages, because the clocks of two machines differ.
        let reads = batch.iter().map(|(ino, at)| pb::AtimeRead { ino: *ino, age_ms: age_ms(*at), relative }).collect();
        if let Err(error) = vfs.meta.mutate(&own_creds(), pb::TouchAtimesOp { reads }).await {
            tracing::debug!(%error, "access times were not sent; they will be tried again");
            return;
        }
        vfs.inodes.reads_are_told(&batch);
    }
}

/// This machine's time.
pub(crate) fn clock() -> pb::TimeSpec {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    pb::TimeSpec { sec: since.as_secs() as i64, nsec: since.subsec_nanos() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attr(kind: pb::FileKind, atime: i64, mtime: i64) -> pb::Attr {
        let time = |sec| Some(pb::TimeSpec { sec, nsec: 0 });
        let kind = kind as i32;
        pb::Attr { ino: 7, kind, atime: time(atime), mtime: time(mtime), ctime: time(0), ..pb::Attr::default() }
    }

    #[test]
    fn each_policy_counts_the_reads_that_mount_says_it_counts() {
        let file = |atime, mtime| attr(pb::FileKind::Regular, atime, mtime);
        let dir = attr(pb::FileKind::Directory, 10, 20);
        let due = AtimePolicy::is_due;
        assert!(due(AtimePolicy::Relatime, &file(10, 20), 30) && due(AtimePolicy::Relatime, &file(20, 20), 30));
        assert!(!due(AtimePolicy::Relatime, &file(21, 20), 30));
        assert!(due(AtimePolicy::Relatime, &file(21, 20), 21 + STALE_SECONDS));
        assert!(due(AtimePolicy::Relatime, &dir, 30));
        assert!(due(AtimePolicy::Strictatime, &file(21, 20), 22) && !due(AtimePolicy::Noatime, &file(10, 20), 30));
    }
}
