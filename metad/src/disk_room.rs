//! Whether the members' disks have room for the state to grow. A leader with a nearly full disk hands over. If the
//! voters with room are no quorum, the leader marks its log entries `tight`. Operations that need more space then fail
//! with ENOSPC, and files can still be removed.

use crate::fitness::{Concern, Fitness};
use crate::raft::node::members::MemberView;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(500);
/// Silence after which a voter with room counts as down. The reserve has room for what is written until then.
const PATIENCE: Duration = Duration::from_secs(3);

pub struct DiskRoom {
    dir: PathBuf,
    reserve_bytes: u64,
    free_bytes: AtomicU64,
    tight: AtomicBool,
    /// Other members that reported a nearly full disk.
    tight_peers: Mutex<BTreeSet<u64>>,
    /// Since when the voters that have room and answer are no quorum.
    short_since: Mutex<Option<Instant>>,
}

/// Bytes that this process may still write below `dir`.
fn free_bytes(dir: &Path) -> io::Result<u64> {
    let stat = nix::sys::statvfs::statvfs(dir).map_err(io::Error::from)?;
    Ok(stat.blocks_available().saturating_mul(stat.fragment_size()))
}

/// The disk is tight below the reserve, and stays so until a quarter more is free. So the answer does not flap at the
/// edge.
fn is_tight(was: bool, free: u64, reserve: u64) -> bool {
    free < if was { reserve.saturating_add(reserve / 4) } else { reserve }
}

impl DiskRoom {
    /// # Errors
    /// The directory's filesystem cannot be asked.
    pub fn new(dir: &Path, reserve_bytes: u64) -> io::Result<Arc<DiskRoom>> {
        let room = DiskRoom {
            dir: dir.to_owned(),
            reserve_bytes,
            free_bytes: 0.into(),
            tight: false.into(),
            tight_peers: Mutex::default(),
            short_since: Mutex::default(),
        };
        room.look()?;
        Ok(Arc::new(room))
    }

    pub(crate) fn is_tight(&self) -> bool {
        self.tight.load(Ordering::Relaxed)
    }

    /// Whether the leader `own_id` must refuse operations that need more space. `view` is called only if some disk is
    /// tight.
    pub(crate) fn refuses_growth(&self, own_id: u64, now: Instant, view: impl FnOnce() -> Option<MemberView>) -> bool {
        let mut tight = self.tight_peers.lock().clone();
        tight.extend(self.is_tight().then_some(own_id));
        let mut short_since = self.short_since.lock();
        // Only a leader decides.
        let Some(view) = (if tight.is_empty() { None } else { view() }) else {
            *short_since = None;
            return false;
        };
        let with_room = view.voters.difference(&tight).copied().collect();
        if !MemberView::is_quorum_of(&with_room, &view.voters) {
            return true;
        }
        let answering = with_room.intersection(&view.answering).copied().collect();
        if MemberView::is_quorum_of(&answering, &view.voters) {
            *short_since = None;
            return false;
        }
        now.saturating_duration_since(*short_since.get_or_insert(now)) >= PATIENCE
    }

    /// Records which other members have a nearly full disk.
    pub(crate) fn set_tight_peers(&self, peers: BTreeSet<u64>) {
        *self.tight_peers.lock() = peers;
    }

    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    fn look(&self) -> io::Result<()> {
        let free = free_bytes(&self.dir)?;
        let (was, reserve) = (self.is_tight(), self.reserve_bytes);
        let tight = is_tight(was, free, reserve);
        self.free_bytes.store(free, Ordering::Relaxed);
        self.tight.store(tight, Ordering::Relaxed);
        match (was, tight) {
            (false, true) => {
                tracing::error!(free, reserve, "the disk is nearly full: free space before this node has to stop")
            }
            (true, false) => tracing::info!(free, reserve, "the disk has room again"),
            _ => {}
        }
        Ok(())
    }

    /// Runs until the process ends.
    pub async fn watch(self: Arc<Self>, fitness: Arc<Fitness>) {
        let mut ticks = tokio::time::interval(INTERVAL);
        loop {
            ticks.tick().await;
            if let Err(error) = self.look() {
                tracing::warn!(%error, "ask for the disk's free space");
            }
            fitness.report(Concern::Room, self.is_tight().then(|| "its disk is nearly full".to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_tight_below_the_reserve_and_until_there_is_a_quarter_more() {
        let steps = [(false, 100, false), (false, 99, true), (true, 100, true), (true, 124, true), (true, 125, false)];
        for (was, free, expected) in steps {
            assert_eq!(is_tight(was, free, 100), expected, "{free} free, tight before: {was}");
        }
        assert!(!is_tight(false, 0, 0));
    }

    #[test]
    fn growth_is_refused_where_the_voters_with_room_are_no_quorum() {
        let dir = tempfile::tempdir().expect("temp dir");
        let refuses = |own_reserve: u64, tight_peers: &[u64], answering: &[u64]| {
            let room = DiskRoom::new(dir.path(), own_reserve).expect("asks");
            room.set_tight_peers(tight_peers.iter().copied().collect());
            let answering = answering.iter().copied().collect();
            let view = MemberView { voters: [1, 2, 3].into(), answering, ..MemberView::default() };
            let now = Instant::now();
            [now, now + PATIENCE].map(|now| room.refuses_growth(1, now, || Some(view.clone())))
        };
        assert_eq!(refuses(0, &[], &[1]), [false; 2], "nobody's disk is full");
        assert_eq!(refuses(u64::MAX, &[], &[1, 2, 3]), [false; 2], "the leader's is");
        assert_eq!(refuses(0, &[3], &[1, 2, 3]), [false; 2], "another's is");
        assert_eq!(refuses(u64::MAX, &[2], &[1, 2, 3]), [true; 2], "two of three are");
        assert_eq!(refuses(0, &[2, 3], &[1, 2, 3]), [true; 2], "two of three are");
        assert_eq!(refuses(0, &[3], &[1, 3]), [false, true], "one has room, one is silent, and at last counts as down");
    }

    #[test]
    fn the_disk_is_asked() {
        let dir = tempfile::tempdir().expect("temp dir");
        assert!(DiskRoom::new(dir.path(), u64::MAX).expect("asks").is_tight());
        let room = DiskRoom::new(dir.path(), 0).expect("asks");
        assert!(!room.is_tight() && room.free_bytes() > 0);
    }
}
