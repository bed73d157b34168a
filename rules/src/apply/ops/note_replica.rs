//! Note replica: a copier says how far it is, and renews its lease. While its notes are accepted, no object that it has
//! yet to copy was deleted.

use crate::apply::context::{Context, Ruling};
use crate::store::replica_record::{self, Replicas};
use crate::store::{keys, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb, replicas};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::NoteReplicaOp) -> Ruling<pb::NoteReplicaReply> {
    let mut new = op.progress.as_deref().ok_or(FsErrno::Inval)?.clone();
    let is_ahead = new.needs.iter().chain(&new.stored).any(|position| position.index > cx.log_index);
    if is_ahead || new.problem.len() > replicas::PROBLEM_BYTES_MAX {
        return Err(FsErrno::Inval.into());
    }
    let mut all = replica_record::all(txn, op.volume)?;
    let replica = all.iter_mut().find(|replica| replica.id == op.id).ok_or(FsErrno::NoEnt)?;
    let old = replica.progress.take().unwrap_or_default();
    let may_begin = op.takes_over || !replicas::has_copier(&old, cx.now.sec);
    if old.copier != new.copier && (new.needs.is_some() || !may_begin) {
        return Err(FsErrno::Busy.into());
    }
    if new.needs.is_some_and(|needs| replicas::needed_after(&old, cx.now.sec).is_none_or(|kept| needs.index < kept)) {
        return Err(FsErrno::Stale.into());
    }
    if !cx.supports(Feature::Catalog) {
        new.pins_index = 0;
    }
    new.noted = Some(replicas::position(cx.log_index, cx.now.into()));
    new.needs = new.needs.or(new.noted).filter(|_| !op.ends);
    if new.stored.map(|stored| stored.index) < old.stored.map(|stored| stored.index) {
        (new.stored, new.lacking) = (old.stored, old.lacking);
    }
    replica.progress = Some(new.clone());
    let upload_limit = replica.upload_limit;
    txn.put(&keys::replicas(op.volume), &Replicas(pb::Replicas { all }));
    Ok(pb::NoteReplicaReply { progress: Some(new), upload_limit })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::limits::BACKUP_KEEPS_OBJECTS_S;
    use pb::LogPosition;

    fn set(fs: &mut TestFs, id: u64, replaces: u64, storage: Option<pb::Storage>) -> Result<(), FsErrno> {
        let replica = pb::Replica { volume: 1, name: "far".into(), id, storage, ..Default::default() };
        fs.unsessioned(pb::SetReplicaOp { replica: Some(replica.into()), replaces }).map(drop)
    }

    fn with_replica() -> TestFs {
        let mut fs = TestFs::new();
        set(&mut fs, 7, 0, Some(pb::Storage::default())).expect("adds");
        fs
    }

    fn note(
        fs: &mut TestFs,
        copier: u64,
        needs: Option<LogPosition>,
        takes_over: bool,
    ) -> Result<LogPosition, FsErrno> {
        let progress = Some(pb::ReplicaProgress { copier, needs, ..Default::default() }.into());
        let reply = fs.unsessioned(pb::NoteReplicaOp { volume: 1, id: 7, progress, takes_over, ends: false })?;
        Ok(reply.progress.and_then(|progress| progress.noted).expect("a position"))
    }

    /// Deletes a slice, and counts those whose objects may go.
    fn delete_one(fs: &mut TestFs) -> usize {
        let ino = fs.create(&format!("f{}", fs.log_index()), 0o600).expect("creates").ino;
        fs.write(ino, 0, 10).expect("writes");
        fs.truncate(ino, 0).expect("truncates");
        fs.ask(pb::DeletedSlicesQuery { count_max: 9, after: 0, unneeded_only: true }).expect("asks").slices.len()
    }

    #[test]
    fn objects_are_kept_for_a_copier_until_it_is_away_or_days_behind_and_then_it_must_begin_again() {
        let mut fs = with_replica();
        assert_eq!(delete_one(&mut fs), 1);
        let began = note(&mut fs, 1, None, false).expect("begins");
        assert_eq!(delete_one(&mut fs), 1);
        let later = note(&mut fs, 1, Some(began), false).expect("renews");
        note(&mut fs, 1, Some(later), false).expect("advances");
        assert_eq!(delete_one(&mut fs), 2);
        assert_eq!(note(&mut fs, 1, Some(began), false), Err(FsErrno::Stale));
        fs.pass_hours(24);
        assert_eq!(delete_one(&mut fs), 4);
        assert_eq!(note(&mut fs, 1, Some(later), false), Err(FsErrno::Stale));
        let again = note(&mut fs, 1, None, false).expect("begins");
        let behind = LogPosition { time_ms: again.time_ms - BACKUP_KEEPS_OBJECTS_S * 1000, ..again };
        note(&mut fs, 1, Some(behind), false).expect("renews");
        assert_eq!((delete_one(&mut fs), note(&mut fs, 1, Some(behind), false)), (5, Err(FsErrno::Stale)));
    }

    #[test]
    fn one_copier_works_at_a_time() {
        let mut fs = with_replica();
        let began = note(&mut fs, 1, None, false).expect("begins");
        assert_eq!(note(&mut fs, 2, None, false), Err(FsErrno::Busy));
        note(&mut fs, 2, None, true).expect("takes over");
        fs.pass_hours(1);
        assert_eq!(note(&mut fs, 1, Some(began), false), Err(FsErrno::Busy));
        note(&mut fs, 1, None, false).expect("the other one is silent");
    }

    #[test]
    fn a_late_change_brings_no_removed_replica_back() {
        let (mut fs, storage) = (with_replica(), || Some(pb::Storage::default()));
        assert_eq!([set(&mut fs, 7, 0, storage()), set(&mut fs, 8, 0, storage())], [Ok(()), Err(FsErrno::Stale)]);
        assert_eq!([set(&mut fs, 7, 7, None), set(&mut fs, 7, 7, None)], [Ok(()); 2]);
        assert_eq!(set(&mut fs, 7, 7, storage()), Err(FsErrno::Stale));
        assert_eq!(note(&mut fs, 1, None, true), Err(FsErrno::NoEnt));
    }
}
