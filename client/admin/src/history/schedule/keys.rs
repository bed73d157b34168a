//! Counts the volumes whose backup key this process lacks. The process with the lowest count gets the lease, so a
//! machine with a wrong key yields to one with the right key, and still does all other work while it is alone.

use crate::history::backup::policy::FORGOTTEN;
use holdfast_backups::store::chosen_keys;
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// What this process has learnt about its backup keys.
#[derive(Default)]
pub(super) struct MissingKeys {
    /// Ids of the volumes that have refused the last backup. Only this shows a wrong key for a volume without a
    /// fingerprint, whose backups a version before 0.6 has made.
    refused: Mutex<BTreeSet<u32>>,
}

impl MissingKeys {
    pub(crate) fn set_refused(&self, volume: u32, is_refused: bool) {
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        if is_refused {
            refused.insert(volume);
        } else {
            refused.remove(&volume);
        }
    }

    /// `volumes` must be all of the cluster, so that the counts of processes with different flags are comparable.
    pub fn ids(&self, key_file: Option<&Path>, volumes: &[pb::VolumeSettings]) -> Vec<u32> {
        let existing: BTreeSet<u32> = volumes.iter().map(|volume| volume.id).collect();
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        refused.retain(|id| existing.contains(id));
        let is_missing = |volume: &&pb::VolumeSettings| match volume.backup_key {
            None | Some(FORGOTTEN) => refused.contains(&volume.id),
            // Each backup reports a file that cannot be read.
            Some(key) => !chosen_keys(volume, key_file).unwrap_or_default().fingerprints().contains(&key),
        };
        volumes.iter().filter(is_missing).map(|volume| volume.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_without_a_fingerprint_counts_while_it_refuses_backups() {
        let volume = |id, backup_key| pb::VolumeSettings { id, backup_key, ..Default::default() };
        let volumes = [volume(1, Some(7)), volume(2, None), volume(3, Some(FORGOTTEN))];
        let missing = MissingKeys::default();
        assert_eq!(missing.ids(None, &volumes), [1]);
        missing.set_refused(2, true);
        assert_eq!(missing.ids(None, &volumes), [1, 2]);
        missing.set_refused(2, false);
        assert_eq!(missing.ids(None, &volumes), [1]);
    }
}
