//! Pure: merges the listing of a bucket with the cluster's catalog, into one record for each backup. If the two
//! disagree, the backup counts, and the catalog decides about its pin.

use holdfast_backups::store::{Backup, History, MANIFEST, Stored};
use holdfast_backups::survey::Survey;
use holdfast_proto::custody::PINS_MAX;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet};

/// All that is known about one backup in one bucket.
#[derive(Clone, Debug)]
pub struct Record {
    /// Of a lost backup, it has only the name.
    pub stored: Stored,
    pub entry: pb::CatalogEntry,
    /// This volume of this cluster has made it.
    pub is_own: bool,
}

impl Record {
    pub fn made(&self) -> i64 {
        self.entry.made
    }

    pub fn is_pinned(&self) -> bool {
        self.entry.pinned != 0
    }

    /// Whether it has a pin or a hold.
    pub(crate) fn is_held(&self, now: i64) -> bool {
        self.is_pinned() || self.stored.backup.held_until.is_some_and(|until| until > now)
    }

    /// Whether the bucket has lost its manifest.
    pub(crate) fn is_lost(&self) -> bool {
        self.stored.missing_part.as_deref() == Some(MANIFEST)
    }

    pub fn is_complete(&self) -> bool {
        self.stored.missing_part.is_none() && !self.stored.lacks_blocks
    }

    pub fn lost(settings: &pb::VolumeSettings, entry: pb::CatalogEntry) -> Record {
        let stored = Stored {
            backup: Backup::of(settings, entry.made),
            history: History::default(),
            lacks_blocks: false,
            changes: Default::default(),
            missing_part: Some(MANIFEST.to_owned()),
            settings: None,
            unneeded: Vec::new(),
        };
        Record { stored, entry, is_own: entry.log_index != 0 }
    }
}

/// What the cluster knows of a bucket.
pub struct Expected<'a> {
    pub settings: &'a pb::VolumeSettings,
    pub cluster: String,
    /// Read after the listing. None for a replica, and for a client that is no administrator.
    pub known: Option<&'a pb::CatalogReply>,
    /// The backup that this process has just made.
    pub new: Option<&'a Backup>,
}

impl Expected<'_> {
    /// The records of the volume's backups, oldest first.
    pub fn merge(&self, survey: &Survey) -> Vec<Record> {
        let uuid = hex::encode(&self.settings.uuid);
        let entries = self.known.iter().flat_map(|known| &known.catalog).flat_map(|catalog| &catalog.backups);
        let mut missing: BTreeMap<i64, pb::CatalogEntry> = entries.map(|entry| (entry.made, *entry)).collect();
        let last_known = missing.keys().next_back().copied();
        let listed = survey.stored.iter().filter(|stored| stored.backup.uuid == uuid);
        let mut records: Vec<Record> = listed.map(|it| self.record(it, missing.remove(&it.backup.made))).collect();
        let was_pruned = may_have_pruned(records.iter().map(Record::made), last_known, self.new);
        let now = self.known.map_or(0, |known| known.now);
        let history_since = now.saturating_sub_unsigned(self.settings.history_s);
        missing.retain(|made, entry| {
            let directory = survey.directory(&Backup::of(self.settings, *made));
            let may_be_gone = entry.log_index == 0 || (was_pruned && *made <= history_since);
            let was_deleted = directory.is_being_pruned() || (may_be_gone && directory.objects.is_empty());
            entry.pinned != 0 || !was_deleted
        });
        for (made, _) in survey.incomplete(&uuid).filter(|(_, directory)| directory.was_complete()) {
            missing.entry(made).or_insert(pb::CatalogEntry { made, ..Default::default() });
        }
        records.extend(missing.into_values().map(|entry| Record::lost(self.settings, entry)));
        let catalog = self.known.and_then(|known| known.catalog.as_ref());
        let decided = catalog.map(|it| decided_pins(it, &records, survey)).unwrap_or_default();
        for record in &mut records {
            let directory = survey.directory(&record.stored.backup);
            record.entry.is_followed |= directory.is_followed();
            if record.is_pinned() || !directory.is_pinned() {
                continue;
            }
            if decided.contains(&record.made()) && !directory.has_own_pin() {
                let holds = directory.holds(0).filter(|held| !held.is_pin());
                record.stored.backup.held_until = holds.map(|held| held.until).max();
            } else {
                record.entry.pinned = now.max(1);
            }
        }
        records.sort_by_key(Record::made);
        records
    }

    fn record(&self, stored: &Stored, old: Option<pb::CatalogEntry>) -> Record {
        let backup = &stored.backup;
        let has_own_id = stored.history.cluster == self.cluster && stored.history.volume_id == self.settings.id;
        let mut entry = old.unwrap_or_default();
        // The verdict stays, because this cluster's log and sessions will pass those of the backup.
        entry.is_of_copy |= has_own_id && self.known.is_some_and(|known| !has_passed_through(known, backup));
        let is_own = has_own_id && !entry.is_of_copy;
        let is_of_this_log = is_own || self.new.is_some_and(|new| precedes(stored, new));
        entry.made = backup.made;
        entry.log_index = if is_of_this_log { backup.log_index } else { 0 };
        Record { stored: stored.clone(), entry, is_own }
    }
}

/// The backups whose pins the catalog alone decides. A pin object of any other backup is the only trace of a pin from
/// a time without this catalog: before level 6, a restore, a recovery, or the fork of a copy of the cluster.
fn decided_pins(catalog: &pb::Catalog, records: &[Record], survey: &Survey) -> BTreeSet<i64> {
    let known: BTreeSet<i64> = catalog.backups.iter().map(|entry| entry.made).collect();
    let is_current = records.iter().any(|record| record.is_own && !record.is_lost() && known.contains(&record.made()));
    let has_new_copy = records.iter().any(|record| record.entry.is_of_copy && !known.contains(&record.made()));
    let objects = records.iter().filter(|record| survey.directory(&record.stored.backup).is_pinned());
    // The catalog has no room for more pins.
    let may_lack_pins = objects.count() >= PINS_MAX;
    if is_current && !has_new_copy && !may_lack_pins { known } else { BTreeSet::new() }
}

/// Whether the cluster can have had the backup's session counter at the backup's log index.
pub(crate) fn has_passed_through(known: &pb::CatalogReply, backup: &Backup) -> bool {
    let fits = |gap: &pb::SessionGap| {
        if backup.log_index < gap.log_index { backup.next_session <= gap.start } else { backup.next_session >= gap.end }
    };
    backup.log_index <= known.log_index && backup.next_session <= known.next_session && known.gaps.iter().all(fits)
}

/// Whether a client that keeps no catalog has made one of the `listed` backups, and so has pruned by its own rules.
/// `last_known`: the catalog's newest backup. `new`: the backup that this process has just made.
fn may_have_pruned(listed: impl Iterator<Item = i64>, last_known: Option<i64>, new: Option<&Backup>) -> bool {
    listed.map(Some).any(|made| made > last_known && made != new.map(|new| new.made))
}

/// Whether a backup without a history is an earlier one of the same log as `new`. Versions before 0.6 record no
/// history, but a restore shows as a jump of the session numbers.
fn precedes(Stored { backup, history, .. }: &Stored, new: &Backup) -> bool {
    history.cluster.is_empty() && backup.log_index <= new.log_index && !backup.is_of_another_history(new.next_session)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> pb::VolumeSettings {
        pb::VolumeSettings { id: 1, uuid: vec![7; 16].into(), ..Default::default() }
    }

    /// Its time is its log index.
    fn backup(cluster: &str, log_index: u64, next_session: u64) -> Stored {
        let plain = Record::lost(&settings(), pb::CatalogEntry { made: log_index as i64, ..Default::default() }).stored;
        let backup = Backup { log_index, next_session, ..plain.backup.clone() };
        Stored { backup, history: History { cluster: cluster.to_owned(), volume_id: 1 }, missing_part: None, ..plain }
    }

    #[test]
    fn a_backup_from_before_a_restore_needs_all_objects() {
        let needed = |old: &Stored, new: Stored| {
            let expected = Expected { settings: &settings(), cluster: "a".into(), known: None, new: Some(&new.backup) };
            expected.record(old, None).entry.log_index
        };
        let old = backup("", 500, 70);
        let restored = old.backup.session_after_restore();
        assert_eq!(needed(&old, backup("a", 900, 80)), 500);
        assert_eq!(needed(&old, backup("a", 900, restored + 9)), 0);
        assert_eq!(needed(&old, backup("a", 300, 80)), 0);
        // The volume was restored from an earlier backup than this one.
        assert_eq!(needed(&backup("", 500, 90), backup("a", 900, restored)), 0);
        assert_eq!(needed(&backup("", 600, restored), backup("a", 900, restored + 9)), 600);
        // The restore of another volume has skipped sessions.
        assert_eq!(needed(&backup("a", 500, 70), backup("a", 900, restored + 9)), 500);
        assert_eq!(needed(&backup("b", 500, 70), backup("a", 900, 80)), 0);
    }

    #[test]
    fn a_copy_shows_by_its_log_index_or_its_sessions() {
        let gaps = vec![pb::SessionGap { start: 10, end: 1000, log_index: 50, process: 1 }];
        let known = pb::CatalogReply { gaps, next_session: 1005, log_index: 90, ..Default::default() };
        let is_own = |(index, session)| has_passed_through(&known, &backup("a", index, session).backup);
        assert!([(49, 10), (50, 1001), (90, 1005)].into_iter().all(is_own));
        assert!(![(49, 11), (50, 10), (60, 500), (91, 1005), (90, 1006)].into_iter().any(is_own));
    }

    #[test]
    fn a_vanished_backup_is_lost_unless_an_older_client_may_have_pruned_it() {
        let entry = |made, pinned| pb::CatalogEntry { made, log_index: 1, pinned, ..Default::default() };
        let catalog = Some(pb::Catalog { backups: vec![entry(10, 1), entry(20, 0)], ..Default::default() });
        let known = pb::CatalogReply { catalog, log_index: 90, now: 40, ..Default::default() };
        let survey = Survey::new(vec![backup("a", 30, 0)], &[]);
        let lost = |new, history_s| {
            let settings = &pb::VolumeSettings { history_s, ..settings() };
            let records = Expected { settings, cluster: "a".into(), known: Some(&known), new }.merge(&survey);
            records.iter().filter(|record| record.is_lost()).map(Record::made).collect::<Vec<_>>()
        };
        assert_eq!(lost(Some(&survey.stored[0].backup), 0), [10, 20]);
        assert_eq!(lost(None, 0), [10]);
        assert_eq!(lost(None, 25), [10, 20]);
    }
}
