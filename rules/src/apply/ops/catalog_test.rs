//! Pins, outages, released slices and skipped session numbers.

use crate::apply::test_fs::{TestFs, VOLUME};
use crate::query::upkeep::garbage;
use crate::store::{KvCommit, gap_record};
use holdfast_proto::ownership::SESSIONS_SKIPPED;
use holdfast_proto::{FsErrno, pb, slice_id};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

fn store(fs: &mut TestFs, catalog: pb::Catalog) -> Result<(), FsErrno> {
    fs.unsessioned(pb::CatalogOp { volume: VOLUME, catalog: Some(catalog), next_session: 0 }).map(drop)
}

fn note_backup(fs: &mut TestFs) {
    let index = fs.log_index();
    let op = pb::NoteBackupOp { name: "vol".into(), oldest_index: index, newest_index: index, ..Default::default() };
    fs.unsessioned(op).expect("notes");
}

/// A volume with a backup of the time 7, and a slice that was deleted after it.
fn backed_up(pinned: i64) -> TestFs {
    let mut fs = TestFs::new();
    fs.pass_hours(1);
    let entry = pb::CatalogEntry { made: 7, log_index: fs.log_index(), pinned, ..Default::default() };
    note_backup(&mut fs);
    store(&mut fs, pb::Catalog { version: 1, backups: vec![entry], ..Default::default() }).expect("stores");
    delete_one(&mut fs);
    fs
}

fn delete_one(fs: &mut TestFs) {
    let ino = fs.create(&format!("f{}", fs.log_index()), 0o600).expect("creates").ino;
    fs.write(ino, 0, 10).expect("writes");
    fs.truncate(ino, 0).expect("truncates");
}

fn deleted(fs: &TestFs, unneeded_only: bool) -> Vec<u64> {
    let reply = fs.ask(pb::DeletedSlicesQuery { count_max: 9, after: 0, unneeded_only }).expect("asks");
    reply.slices.iter().map(|slice| slice.slice_id).collect()
}

fn release_all(fs: &mut TestFs, deleted_until: u64, examined: Vec<i64>) -> Result<usize, FsErrno> {
    let slice_ids = deleted(fs, false);
    fs.unsessioned(pb::ReleaseSlicesOp { volume: VOLUME, slice_ids, deleted_until, examined })?;
    Ok(deleted(fs, true).len())
}

fn open(fs: &mut TestFs, id: u64, uptime_ms: u64) -> u64 {
    let uuid = (u128::from(fs.log_index()) << 64).to_le_bytes().to_vec().into();
    let node = Some(pb::NodeProcess { id, uptime_ms });
    fs.unsessioned(pb::OpenSessionOp { uuid, volume: "vol".into(), node, ..Default::default() }).expect("opens").session
}

#[test]
fn only_time_in_which_the_cluster_runs_makes_backups_expire() {
    let mut fs = backed_up(0);
    fs.pass_hours(1000);
    delete_one(&mut fs);
    assert!(deleted(&fs, true).is_empty());
    fs.run_hours(70);
    assert!(deleted(&fs, true).is_empty());
    fs.run_hours(2);
    assert_eq!(deleted(&fs, true).len(), 2);
}

#[test]
fn a_pin_outlasts_stopped_backups_and_the_note_of_a_client_that_overlooks_it() {
    let mut fs = backed_up(1);
    note_backup(&mut fs);
    fs.run_hours(200);
    assert!(deleted(&fs, true).is_empty());
    assert_eq!(store(&mut fs, pb::Catalog { version: 1, ..Default::default() }), Err(FsErrno::Stale));
    for _retry in 0..2 {
        store(&mut fs, pb::Catalog { version: 2, ..Default::default() }).expect("unpins");
    }
    assert_eq!(deleted(&fs, true).len(), 1);
}

#[test]
fn a_release_spares_unexamined_backups_later_deletions_and_copiers() {
    let mut fs = backed_up(1);
    let until = fs.log_index();
    delete_one(&mut fs);
    assert_eq!(release_all(&mut fs, until, vec![6]), Err(FsErrno::Stale));
    assert_eq!(release_all(&mut fs, until, vec![7]), Ok(1));
    let storage = Some(pb::Storage::default());
    let replica = pb::Replica { volume: VOLUME, name: "far".into(), id: 7, storage, ..Default::default() };
    fs.unsessioned(pb::SetReplicaOp { replica: Some(replica.into()), replaces: 0 }).expect("adds");
    let progress = Some(Box::default());
    fs.unsessioned(pb::NoteReplicaOp { volume: VOLUME, id: 7, progress, ..Default::default() }).expect("begins");
    delete_one(&mut fs);
    assert_eq!(release_all(&mut fs, u64::MAX, vec![7]), Ok(2));
    fs.check();
}

#[test]
fn each_run_of_a_node_skips_once_and_skipped_sessions_leave_no_garbage_until_they_are_adopted() {
    let mut fs = TestFs::new();
    fs.pass_hours(1);
    assert_eq!(open(&mut fs, 1, u64::MAX), 2, "the volume is newer than the process");
    let first = open(&mut fs, 1, 0);
    let second = open(&mut fs, 2, 0);
    assert!(first > 1000 && second > first + 1000);
    assert_eq!(open(&mut fs, 1, 0), second + 1);
    let count =
        |fs: &TestFs| fs.store().view(|view| garbage(view, VOLUME, &[slice_id::new(3, 1)])).expect("reads").len();
    assert_eq!(count(&fs), 0);
    store(&mut fs, pb::Catalog { version: 1, adopted_before: second, ..Default::default() }).expect("stores");
    assert_eq!(count(&fs), 1);
}

#[test]
fn restarts_never_use_up_the_session_numbers() {
    let mut fs = TestFs::new();
    let next_session = gap_record::END_MAX;
    fs.unsessioned(pb::CatalogOp { volume: VOLUME, catalog: None, next_session }).expect("skips");
    for count in 0..200 {
        assert_eq!(open(&mut fs, u64::MAX - count, 0), next_session + count);
    }
}

#[test]
fn a_thousand_restarts_stay_far_from_the_numbers_of_a_restored_cluster() {
    let mut fs = TestFs::new();
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..1000 {
        assert!(open(&mut fs, random.random(), 0) < SESSIONS_SKIPPED / 2);
    }
}
