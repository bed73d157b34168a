//! Clones note no more than they need, and still show their source at their moment.

use super::clone_test::{begin, do_chores, finish, is_tidy, picture};
use crate::apply::test_fs::{TestFs, VOLUME};
use crate::store::clone_record::Note;
use crate::store::codec::Record;
use crate::store::level_record::Level;
use crate::store::{Batch, KvCommit, keys, read};
use holdfast_proto::{Op, pb};
use std::ops::ControlFlow;

/// Makes `/source` with ten directories, each with so many files.
fn source(fs: &mut TestFs, files_count: usize) -> (u64, Vec<u64>) {
    let top = fs.mkdir("source", 0o755).expect("makes").ino;
    let mut files = Vec::new();
    for name in 0..10 {
        let dir = fs.mkdir_at(top, &name.to_string(), 0o755).expect("makes").ino;
        for name in 0..files_count {
            files.push(fs.create_at(dir, &name.to_string(), 0o644, true).expect("creates").attr.expect("attr").ino);
        }
    }
    fs.work_little(0, 2);
    (top, files)
}

fn start(fs: &mut TestFs, source: u64, read_only: bool) -> u64 {
    fs.mutate(begin(source, "new", read_only)).expect("begins").id
}

fn copy_all(fs: &mut TestFs, id: u64) {
    while !fs.mutate(pb::ContinueCloneOp { id }).expect("copies").is_whole {}
}

fn count(fs: &TestFs, prefix: &keys::Key) -> usize {
    let mut count = 0;
    let visit = &mut |_: &[u8], _: &[u8]| {
        count += 1;
        ControlFlow::Continue(())
    };
    fs.store().view(|view| view.scan(prefix, &prefix.end(), visit)).expect("scans");
    count
}

fn earlier_values(fs: &TestFs) -> usize {
    let jobs = fs.store().view(|view| read::clones(view, VOLUME)).expect("reads");
    jobs.iter().map(|job| count(fs, &keys::clone_note(VOLUME, job, Note::Earlier(&[])))).sum()
}

#[test]
fn from_level_6_on_clones_do_not_note_each_others_copies() {
    for level in [5, 6] {
        let mut fs = TestFs::new();
        let batch = Batch([(keys::level().to_bytes(), Some(Level(level).encode()))].into());
        fs.store().commit(fs.log_index(), batch).expect("commits");
        let (top, _) = source(&mut fs, 20);
        let older = start(&mut fs, top, false);
        fs.mutate(pb::ContinueCloneOp { id: older }).expect("copies");
        start(&mut fs, top, false);
        copy_all(&mut fs, older);
        assert_eq!(earlier_values(&fs) == 0, level == 6);
    }
}

#[test]
fn a_clone_of_a_snapshot_notes_only_changes_of_snapshots() {
    let mut fs = TestFs::new();
    let (top, files) = source(&mut fs, 2);
    let snapshot = start(&mut fs, top, true);
    copy_all(&mut fs, snapshot);
    fs.mutate(finish(snapshot, "snapshot")).expect("finishes");
    start(&mut fs, snapshot, false);
    for file in files {
        fs.write(file, 0, 10).expect("writes");
    }
    fs.unlink_at(fs.lookup(top, "0").expect("exists").ino, "0").expect("removes");
    assert_eq!(earlier_values(&fs), 0);
}

#[test]
fn a_tree_is_noted_in_the_log_entry_that_finishes_it() {
    let mut fs = TestFs::new();
    let top = fs.mkdir("source", 0o755).expect("makes").ino;
    let first = start(&mut fs, top, false);
    let step = pb::ContinueCloneOp { id: first }.into_wire();
    fs.send_all(vec![step, finish(first, "first").into_wire(), begin(first, "second", false).into_wire()]);
    // The moment of the second clone is before that entry.
    assert_eq!(fs.mutate(pb::ContinueCloneOp { id: first + 1 }), Err(holdfast_proto::FsErrno::NoEnt));
}

#[test]
fn a_sweep_continues_where_it_stopped_and_then_returns_for_earlier_notes() {
    let mut fs = TestFs::new();
    let (top, files) = source(&mut fs, 210);
    let wanted = picture(&fs, top);
    let [earlier, kept, later] = [(); 3].map(|()| start(&mut fs, top, false));
    for file in files {
        fs.chmod(file, 0o600).expect("changes");
    }
    let jobs = fs.store().view(|view| read::clones(view, VOLUME)).expect("reads");
    for job in &jobs {
        // Otherwise it counts as abandoned.
        fs.mutate(pb::ContinueCloneOp { id: job.id }).expect("copies");
    }
    for id in [later, earlier] {
        fs.mutate(pb::CancelCloneOp { id }).expect("cancels");
        fs.unsessioned(pb::SweepOp { volume: VOLUME }).expect("sweeps");
    }
    let left: Vec<_> = jobs.iter().map(|job| count(&fs, &keys::clone_note(VOLUME, job, Note::Earlier(&[])))).collect();
    assert_eq!([left[0], left[2]], [2100, 52]);
    do_chores(&mut fs);
    fs.work_little(1000, 1000);
    copy_all(&mut fs, kept);
    fs.mutate(finish(kept, "kept")).expect("finishes");
    assert_eq!(picture(&fs, kept), wanted);
    do_chores(&mut fs);
    assert!(is_tidy(&fs));
}
