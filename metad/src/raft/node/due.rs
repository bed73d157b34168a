//! Pure: what a node has to do next about its checkpoints, its journals and its log.
//!
//! A small state gets a checkpoint whenever the log has grown by its size. A large state would write far more than its
//! changes that way. It gets a checkpoint when its journals have half of the last one's size, and its log is cut in
//! between: the journals stand in for the entries (metad/src/store/storage.md).

/// A state is large when its checkpoint exceeds `log_bytes_min` times this. That much log is kept for followers.
const LOG_FACTOR: u64 = 4;
/// A checkpoint is merged from all journals at once, with a file and a block for each.
const JOURNALS_MAX: usize = 64;

/// What is on a node's disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct OnDisk {
    /// The setting `checkpoint-log-mib`.
    pub log_bytes_min: u64,
    /// The cluster's feature level allows compressed files, and a log that does not reach back to a checkpoint.
    pub has_feature: bool,
    pub checkpoint_bytes: u64,
    pub has_older_checkpoint: bool,
    /// The journals since the newest checkpoint.
    pub journals_count: usize,
    pub journals_bytes: u64,
    /// They do not lead to the image.
    pub is_chain_broken: bool,
    pub log_bytes: u64,
    /// Bytes that the log has grown by since the newest checkpoint.
    pub log_grown_bytes: u64,
    /// The log begins after the newest checkpoint.
    pub is_log_cut: bool,
    /// A follower needs a checkpoint that the log reaches back to.
    pub is_wanted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    Checkpoint,
    JoinJournals,
    /// For a large state, a third copy takes too much disk.
    RemoveOlderCheckpoint,
}

impl OnDisk {
    /// The log that a cut leaves.
    pub(crate) fn log_bytes_kept(&self) -> u64 {
        self.log_bytes_min * LOG_FACTOR
    }

    fn is_large(&self) -> bool {
        self.has_feature && self.checkpoint_bytes > self.log_bytes_kept()
    }

    pub fn due(&self) -> Option<Due> {
        if self.is_large() && self.has_older_checkpoint {
            return Some(Due::RemoveOlderCheckpoint);
        }
        let log_bytes_max = self.checkpoint_bytes.clamp(self.log_bytes_min, self.log_bytes_kept());
        let for_log = self.log_grown_bytes >= log_bytes_max && (!self.is_large() || self.is_chain_broken);
        let for_journals = self.journals_bytes >= (self.checkpoint_bytes / 2).max(self.log_bytes_min / 4);
        let for_copy = self.is_log_cut && (self.is_wanted || self.is_chain_broken);
        let has_many_journals = self.journals_count > JOURNALS_MAX;
        if for_log || for_journals || for_copy || (has_many_journals && !self.has_feature) {
            return Some(Due::Checkpoint);
        }
        has_many_journals.then_some(Due::JoinJournals)
    }

    /// `is_needed`: a follower that answers lacks entries that the cut would remove. It is waited for until a
    /// checkpoint would be less to send than the log.
    pub fn is_cut_due(&self, is_needed: bool) -> bool {
        // Little more than what is kept, because a start reads all of it.
        let log_bytes_max =
            self.log_bytes_kept() + self.log_bytes_min + if is_needed { self.checkpoint_bytes } else { 0 };
        self.is_large() && !self.is_chain_broken && self.log_bytes >= log_bytes_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn with_checkpoint(checkpoint_bytes: u64) -> OnDisk {
        OnDisk { log_bytes_min: 64 * MIB, has_feature: true, checkpoint_bytes, ..OnDisk::default() }
    }

    /// Bytes of checkpoints for each byte of log, and the longest log. A journal has a quarter of its entries' bytes.
    fn under_steady_load(mut disk: OnDisk) -> (f64, u64) {
        const LOG_MIB: u64 = 400_000;
        let (mut written, mut longest) = (0, 0);
        for _ in 0..LOG_MIB {
            disk.log_bytes += MIB;
            disk.log_grown_bytes += MIB;
            disk.journals_bytes += MIB / 4;
            longest = longest.max(disk.log_bytes);
            if disk.due() == Some(Due::Checkpoint) {
                written += disk.checkpoint_bytes;
                disk.log_bytes = disk.log_bytes.min(disk.log_grown_bytes);
                (disk.log_grown_bytes, disk.journals_bytes) = (0, 0);
            }
            if disk.is_cut_due(false) {
                disk.log_bytes = disk.log_bytes_kept();
            }
        }
        (written as f64 / (LOG_MIB * MIB) as f64, longest)
    }

    #[test]
    fn checkpoints_cost_no_more_than_the_log_and_the_log_is_bounded_at_any_size() {
        for mib in [1, 60, 256, 257, 600, 6_000, 60_000] {
            let (cost, longest) = under_steady_load(with_checkpoint(mib * MIB));
            assert!(cost <= 1.0 && longest <= 512 * MIB, "{mib} MiB: {cost} for each byte, {longest} bytes of log");
            assert!(mib <= 256 || longest <= 320 * MIB, "{mib} MiB: a start reads {longest} bytes of log");
        }
        let (cost, _) = under_steady_load(OnDisk { has_feature: false, ..with_checkpoint(6_000 * MIB) });
        assert!(cost > 20.0, "a cluster that can go back to version 0.2 never cuts its log: {cost}");
    }

    #[test]
    fn only_a_small_state_keeps_two_checkpoints() {
        let due = |mib| OnDisk { has_older_checkpoint: true, ..with_checkpoint(mib * MIB) }.due();
        assert_eq!([due(256), due(257)], [None, Some(Due::RemoveOlderCheckpoint)]);
    }

    #[test]
    fn journals_do_not_pile_up_without_log() {
        let large = with_checkpoint(6_000 * MIB);
        assert_eq!(OnDisk { journals_bytes: 3_000 * MIB, ..large }.due(), Some(Due::Checkpoint));
        assert_eq!(OnDisk { journals_count: 65, ..large }.due(), Some(Due::JoinJournals));
        assert_eq!(OnDisk { journals_count: 65, has_feature: false, ..large }.due(), Some(Due::Checkpoint));
        assert_eq!(OnDisk { journals_count: 64, journals_bytes: 2_999 * MIB, ..large }.due(), None);
    }

    #[test]
    fn a_log_is_cut_only_where_journals_stand_in_and_waits_for_a_follower() {
        let long = OnDisk { log_bytes: 512 * MIB, is_log_cut: true, ..with_checkpoint(6_000 * MIB) };
        assert!(long.is_cut_due(false) && !long.is_cut_due(true) && long.due().is_none());
        assert!(OnDisk { log_bytes: 6_512 * MIB, ..long }.is_cut_due(true));
        let broken = OnDisk { is_chain_broken: true, ..long };
        assert!(!broken.is_cut_due(false) && broken.due() == Some(Due::Checkpoint));
        assert_eq!(OnDisk { is_wanted: true, ..long }.due(), Some(Due::Checkpoint));
    }
}
