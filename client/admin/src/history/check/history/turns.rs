//! Pure: which backups one check reads. Each gets its turn, and one that was damaged is read again every time.

use super::Causes;
use crate::history::check::blocks::Scope;
use crate::volume::records::Record;
use holdfast_proto::custody::CATALOG_ENTRIES_MAX;
use holdfast_proto::pb::BackupCheck;
use std::collections::{BTreeMap, BTreeSet};

/// A check that is not deep begins no further backup of a bucket after so many objects or bytes.
const OBJECTS_MAX: usize = 50_000;
const BYTES_MAX: u64 = 16 << 30;

/// Leaves out the backups whose damage the listing shows. `bucket`: the id of a replica, or 0.
pub fn due<'a>(all: &'a [Record], checks: &[BackupCheck], bucket: u64, scope: &Scope<'_>) -> Vec<&'a Record> {
    let mut waiting: Vec<&Record> = all.iter().filter(|record| record.stored.damage().is_none()).collect();
    if scope.deep {
        waiting.retain(|record| scope.has(record.made() as u64));
        return waiting;
    }
    let last: BTreeMap<i64, &BackupCheck> =
        checks.iter().filter(|check| check.replica == bucket).map(|check| (check.made, check)).collect();
    let newest = waiting.iter().max_by_key(|record| (record.is_own, record.stored.backup.until())).map(|it| it.made());
    let is_urgent = |made: i64| Some(made) == newest || last.get(&made).is_some_and(|check| check.is_damaged);
    let mut due: Vec<&Record> = waiting.extract_if(.., |record| is_urgent(record.made())).collect();
    waiting.sort_by_key(|record| last.get(&record.made()).map_or(record.made(), |check| check.checked));
    let mut objects = 0;
    let mut bytes = 0_u64;
    for record in waiting {
        if objects >= OBJECTS_MAX || bytes >= BYTES_MAX {
            break;
        }
        objects += record.stored.backup.parts.len() + record.stored.changes.usable.len();
        bytes = bytes.saturating_add(record.stored.backup.bytes);
        due.push(record);
    }
    due
}

/// What a check of one bucket has found.
pub struct Results<'a> {
    pub bucket: u64,
    /// The ids of all replicas that the volume has.
    pub replicas: Vec<u64>,
    pub all: &'a [Record],
    pub read: &'a [&'a Record],
    pub causes: &'a Causes,
}

impl Results<'_> {
    /// Also forgets the backups and replicas that are gone.
    pub(crate) fn enter(&self, checks: &mut Vec<BackupCheck>, now: i64) {
        let read: BTreeSet<i64> = self.read.iter().map(|record| record.made()).collect();
        let unread: BTreeSet<i64> = self.all.iter().map(Record::made).filter(|made| !read.contains(made)).collect();
        checks.retain(|check| check.replica == 0 || self.replicas.contains(&check.replica));
        checks.retain(|check| check.replica != self.bucket || unread.contains(&check.made));
        let result = |made| BackupCheck {
            replica: self.bucket,
            made,
            checked: now,
            is_damaged: self.causes.contains_key(&made),
        };
        checks.extend(read.into_iter().map(result));
        checks.sort_by_key(|check| (!check.is_damaged, check.made));
        checks.truncate(CATALOG_ENTRIES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::pb;

    #[test]
    fn large_backups_take_turns_and_a_damaged_one_is_read_each_time() {
        let large = |made| {
            let mut record = Record::lost(&Default::default(), pb::CatalogEntry { made, ..Default::default() });
            record.stored.missing_part = None;
            record.stored.backup.bytes = BYTES_MAX;
            record
        };
        let all = [1, 2, 3, 4].map(large);
        let causes = &Causes::from([(2, String::new())]);
        let mut checks = Vec::new();
        let rounds = [10, 20, 30, 40].map(|now| {
            let read = &due(&all, &checks, 0, &Scope::default());
            Results { bucket: 0, replicas: Vec::new(), all: &all, read, causes }.enter(&mut checks, now);
            read.iter().map(|record| record.made()).collect::<Vec<_>>()
        });
        assert_eq!(rounds, [vec![4, 1], vec![4, 2], vec![2, 4, 3], vec![2, 4, 1]]);
    }
}
