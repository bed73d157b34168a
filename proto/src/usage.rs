//! Pure: what follows from a report on the usage of a volume.

use crate::checks::TEXT_BYTES_MAX;
use crate::pb::{UsageReport, UsageShare, VolumeStatusReply};

/// Users, and groups, in the summary that the cluster keeps.
pub const KEPT_ENTRIES: u32 = 5;
/// Less removed data is not worth an operator's time.
pub const BLOAT_BYTES_MIN: u64 = 128 << 20;
const BLOAT_FACTOR: u64 = 2;

impl UsageShare {
    pub fn total_bytes(&self) -> u64 {
        self.live_bytes.saturating_add(self.trash_bytes).saturating_add(self.snapshot_bytes)
    }
}

impl UsageReport {
    /// The stored bytes of each part, by its name.
    pub fn stored(&self) -> [(&'static str, u64); 5] {
        [
            ("live", self.live.unwrap_or_default().stored_bytes),
            ("trash", self.trash.unwrap_or_default().stored_bytes),
            ("snapshots", self.snapshots.unwrap_or_default().stored_bytes),
            ("history", self.history_bytes),
            ("garbage", self.garbage_bytes),
        ]
    }

    pub fn stored_bytes(&self) -> u64 {
        self.stored().into_iter().map(|(_, bytes)| bytes).fold(0, u64::saturating_add)
    }

    /// Whether trash and history are much larger than the live data.
    pub fn is_bloated(&self) -> bool {
        let removed = self.trash.unwrap_or_default().stored_bytes.saturating_add(self.history_bytes);
        removed >= BLOAT_BYTES_MIN && removed / BLOAT_FACTOR > self.live.unwrap_or_default().stored_bytes
    }

    /// The part that the cluster keeps. Its size is bounded.
    #[must_use]
    pub fn summary(&self) -> UsageReport {
        let largest = |shares: &[UsageShare]| shares.iter().take(KEPT_ENTRIES as usize).map(without_path).collect();
        let short = |path: &str| path[..path.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        UsageReport {
            users: largest(&self.users),
            groups: largest(&self.groups),
            directories: Vec::new(),
            trash_origin: short(&self.trash_origin),
            write_origin: short(&self.write_origin),
            ..*self
        }
    }
}

fn without_path(share: &UsageShare) -> UsageShare {
    UsageShare { path: String::new(), ..*share }
}

/// The last report that the cluster has kept.
pub fn recorded(volume: &VolumeStatusReply) -> Option<&UsageReport> {
    volume.upkeep.as_ref()?.usage.as_deref()
}
