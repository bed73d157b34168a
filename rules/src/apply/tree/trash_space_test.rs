//! The trash counts as free space, and gives up its oldest files when that space is used.

use super::needs_eviction;
use crate::apply::test_fs::{TestFs, VOLUME};
use crate::apply::tree::trash;
use crate::query::eviction::Search;
use crate::store::codec::Record;
use crate::store::level_record::Level;
use crate::store::{Batch, KvCommit, keys, read};
use holdfast_proto::{FsErrno, ROOT_INO, pb};

/// A volume of 1000 bytes and 100 inodes, with a trash.
fn limited() -> TestFs {
    let mut fs = TestFs::new();
    fs.keep_removed(2);
    fs.config(Some(1000), Some(100));
    fs
}

fn file(fs: &mut TestFs, name: &str, size: u64) -> u64 {
    let ino = fs.create(name, 0o600).expect("creates").ino;
    fs.truncate(ino, size).expect("has room");
    ino
}

fn removed_file(fs: &mut TestFs, size: u64) -> u64 {
    let ino = file(fs, "removed", size);
    fs.unlink("removed").expect("removes");
    ino
}

fn statfs(fs: &TestFs) -> pb::StatfsReply {
    fs.ask(pb::StatfsQuery { ino: ROOT_INO }).expect("answers")
}

fn is_kept(fs: &TestFs, ino: u64) -> bool {
    let inode = fs.store().view(|view| read::inode(view, VOLUME, ino)).expect("reads");
    inode.is_some_and(|inode| !inode.is_orphan())
}

/// One round of the leader.
fn evict(fs: &mut TestFs) {
    let entries = fs.store().view(|view| {
        let mut search = Search::begin(view, VOLUME)?;
        while search.step(view)? {}
        search.finish(view)
    });
    fs.unsessioned(pb::EvictTrashOp { volume: VOLUME, entries: entries.expect("reads") }).expect("evicts");
}

fn is_due(fs: &TestFs) -> bool {
    fs.store().view(|view| needs_eviction(view, VOLUME)).expect("reads")
}

#[test]
fn the_trash_counts_as_free_while_its_files_change_and_leave() {
    let mut fs = limited();
    file(&mut fs, "stays", 100);
    let removed = removed_file(&mut fs, 300);
    assert_eq!((statfs(&fs).used_bytes, statfs(&fs).used_inodes), (100, 1));
    for size in [500, 50] {
        fs.truncate(removed, size).expect("is still open");
        assert_eq!(statfs(&fs).used_bytes, 100);
    }
    fs.unlink_at(trash::hour_ino(0), &format!("1-{removed}-removed")).expect("removes for good");
    assert_eq!((statfs(&fs).used_bytes, fs.usage().used_bytes), (100, 100));
    fs.check();
}

#[test]
fn only_the_oldest_files_with_bytes_are_evicted_for_bytes() {
    let mut fs = limited();
    let empty = removed_file(&mut fs, 0);
    let old = removed_file(&mut fs, 300);
    fs.pass_hours(1);
    let recent = removed_file(&mut fs, 300);
    let growing = file(&mut fs, "growing", 400);
    assert!(!is_due(&fs), "all fits");
    assert_eq!(fs.truncate(growing, 1001).map(drop), Err(FsErrno::NoSpc));
    fs.truncate(growing, 700).expect("takes the room of the trash");
    assert!(is_due(&fs));
    evict(&mut fs);
    assert_eq!([empty, old, recent].map(|ino| is_kept(&fs, ino)), [true, false, true]);
    assert_eq!((fs.usage().used_bytes, is_due(&fs)), (1000, false));
    let incomplete =
        fs.get_xattr(trash::hour_ino(0), holdfast_proto::xattr::SKIPPED).expect("untrash will report the loss");
    assert_eq!(holdfast_proto::xattr::skipped_in(&incomplete), [ROOT_INO]);
    fs.check();
}

#[test]
fn entries_are_evicted_for_inodes() {
    let mut fs = limited();
    let removed = removed_file(&mut fs, 0);
    fs.config(None, Some(1));
    file(&mut fs, "new", 0);
    assert_eq!(fs.create("more", 0o600).map(drop), Err(FsErrno::NoSpc));
    evict(&mut fs);
    assert!(!is_kept(&fs, removed));
    fs.check();
}

#[test]
fn a_limit_below_the_other_files_evicts_nothing() {
    let mut fs = limited();
    file(&mut fs, "stays", 100);
    let removed = removed_file(&mut fs, 300);
    fs.config(Some(99), None);
    evict(&mut fs);
    assert!(is_kept(&fs, removed) && !is_due(&fs));
}

#[test]
fn at_level_4_the_trash_keeps_its_room() {
    let mut fs = limited();
    fs.store().commit(0, Batch([(keys::level().to_bytes(), Some(Level(4).encode()))].into())).expect("commits");
    removed_file(&mut fs, 300);
    let growing = file(&mut fs, "growing", 0);
    assert_eq!(fs.truncate(growing, 701).map(drop), Err(FsErrno::NoSpc));
    assert_eq!((statfs(&fs).used_bytes, statfs(&fs).used_inodes), (300, 2));
}

#[test]
fn a_full_trash_takes_each_removal_and_gives_up_the_oldest_of_the_same_hour() {
    let mut fs = limited();
    let mut removed = Vec::new();
    for _ in 0..30 {
        removed.push(removed_file(&mut fs, 100));
        evict(&mut fs);
    }
    let kept: Vec<u64> = removed.iter().copied().filter(|ino| is_kept(&fs, *ino)).collect();
    assert_eq!(kept, removed[20..]);
    let status = fs.ask(pb::VolumeQuery { name: "vol".into(), without_sessions: true }).expect("answers");
    assert_eq!(status.custody.expect("has one").evicted_entries, 20);
    fs.check();
}

#[test]
fn the_user_with_the_most_in_the_trash_loses_first() {
    for size in [0, 100] {
        let mut fs = limited();
        fs.chmod(ROOT_INO, 0o777).expect("changes");
        let oldest = removed_file(&mut fs, 300);
        fs.pass_hours(1);
        fs.become_user(1001, 1001);
        for _ in 0..150 {
            removed_file(&mut fs, size);
            evict(&mut fs);
        }
        assert!(is_kept(&fs, oldest) && !is_due(&fs));
        fs.check();
    }
}

#[test]
fn at_level_5_a_full_trash_takes_nothing_and_evicts_by_hours() {
    let mut fs = limited();
    fs.store().commit(0, Batch([(keys::level().to_bytes(), Some(Level(5).encode()))].into())).expect("commits");
    let removed = [900, 60].map(|size| removed_file(&mut fs, size));
    assert_eq!(removed.map(|ino| is_kept(&fs, ino)), [true, false]);
    file(&mut fs, "growing", 200);
    fs.empty_trash();
    assert!(!is_kept(&fs, removed[0]));
}

#[test]
fn a_trash_with_a_limit_of_its_own_gives_up_its_oldest_files_from_level_8_on() {
    for (level, kept) in [(7, [true; 3]), (8, [false, true, true])] {
        let mut fs = TestFs::new();
        fs.set_level(level);
        fs.keep_removed(2);
        let limit = pb::ConfigVolumeOp { name: "vol".into(), trash_bytes_max: Some(200), ..Default::default() };
        fs.unsessioned(limit).expect("sets");
        file(&mut fs, "stays", 1000);
        let removed = [100; 3].map(|size| removed_file(&mut fs, size));
        assert_eq!(is_due(&fs), level == 8);
        evict(&mut fs);
        assert_eq!((removed.map(|ino| is_kept(&fs, ino)), is_due(&fs)), (kept, false));
        fs.check();
    }
}
