//! Each byte of a volume counts in exactly one part.

use super::measure;
use crate::apply::invariants::sorter::InMemory;
use crate::apply::test_fs::{TestFs, VOLUME};
use crate::store::KvCommit;
use holdfast_proto::{ROOT_INO, pb};

fn report(fs: &TestFs) -> pb::UsageReport {
    fs.store().view(|view| measure(view, &InMemory::new(64), VOLUME, 10, 0)).expect("reads")
}

fn file(fs: &mut TestFs, dir: u64, name: &str, len: u32) -> u64 {
    let ino = fs.create_at(dir, name, 0o600, true).expect("creates").attr.expect("attr").ino;
    fs.write(ino, 0, len).expect("writes");
    ino
}

#[test]
fn a_slice_counts_once_for_the_first_part_that_needs_it() {
    let mut fs = TestFs::new();
    let live = file(&mut fs, ROOT_INO, "live", 1);
    file(&mut fs, ROOT_INO, "orphan", 2);
    fs.unlink("orphan").expect("removes");
    fs.keep_removed(1);
    file(&mut fs, ROOT_INO, "removed", 4);
    let copy = fs.create("copy", 0o600).expect("creates").ino;
    fs.copy((live, 0), (copy, 0), 1).expect("copies");
    for name in ["removed", "copy"] {
        fs.unlink(name).expect("removes");
    }
    let frozen = file(&mut fs, ROOT_INO, "frozen", 8);
    fs.edit_inode(frozen, |inode| inode.read_only = true);
    let [before_backup, after_backup] =
        [("before", 16), ("after", 32)].map(|(name, len)| file(&mut fs, ROOT_INO, name, len));
    fs.truncate(before_backup, 0).expect("truncates");
    let index = fs.log_index();
    let backup =
        pb::NoteBackupOp { name: "vol".into(), oldest_index: index, newest_index: index, ..Default::default() };
    fs.unsessioned(backup).expect("notes");
    fs.truncate(after_backup, 0).expect("truncates");

    let report = report(&fs);
    assert_eq!(report.stored().map(|(_, bytes)| bytes), [1, 4, 8, 32, 2 + 16]);
    let parts = [report.live, report.trash, report.snapshots].map(Option::unwrap_or_default);
    assert_eq!(parts.map(|part| part.size_bytes), [1, 5, 8]);
    assert_eq!(parts.iter().map(|part| part.inodes).sum::<u64>(), fs.usage().used_inodes);
}

#[test]
fn the_trash_counts_for_its_owner_and_for_the_live_directories_that_it_was_in() {
    let mut fs = TestFs::new();
    fs.keep_removed(1);
    let home = fs.mkdir("home", 0o777).expect("makes").ino;
    let [ann, bob] = ["ann", "bob"].map(|name| fs.mkdir_at(home, name, 0o777).expect("makes").ino);
    let linked = file(&mut fs, bob, "notes", 300);
    fs.link(linked, home, "link").expect("links");
    let runs = fs.mkdir_at(ann, "runs", 0o777).expect("makes").ino;
    let step = fs.mkdir_at(runs, "step", 0o777).expect("makes").ino;
    let checkpoint = file(&mut fs, step, "checkpoint", 1000);
    fs.chown(checkpoint, 7, 8).expect("changes");
    fs.unlink_at(step, "checkpoint").expect("removes");
    fs.mutate(pb::RmdirOp { parent: runs, name: "step".into(), remover: None }).expect("removes");

    let report = report(&fs);
    let sizes = |share: &pb::UsageShare| (share.live_bytes, share.trash_bytes);
    let directories: Vec<_> = report.directories.iter().map(|share| (share.path.as_str(), sizes(share))).collect();
    assert_eq!(directories, [("/home", (300, 1000)), ("/home/ann/runs", (0, 1000))]);
    assert_eq!((report.trash_origin.as_str(), report.write_origin.as_str()), ("/home/ann/runs", "/home"));
    assert_eq!((report.users[0].id, report.groups[0].id, sizes(&report.users[0])), (7, 8, (0, 1000)));
}
