//! Tests of the records of removals, and of who may take one back.

use crate::apply::test_fs::TestFs;
use holdfast_proto::xattr::mark;
use holdfast_proto::{FsErrno, ROOT_INO, pb};

fn keeper() -> TestFs {
    let mut fs = TestFs::new();
    fs.keep_removed(2);
    fs
}

fn removals(fs: &TestFs, dir: u64) -> Vec<pb::Removal> {
    fs.ask(pb::RemovalsQuery { dirs: vec![dir], of_all: true, ..Default::default() }).expect("answers").removals
}

/// Brings one name back into `new_parent`.
fn untrash(fs: &mut TestFs, op: pb::UntrashOp, removal: &pb::Removal, new_parent: u64) -> Result<(), FsErrno> {
    let key = Some(pb::RemovalKey { dir: removal.dir, id: removal.id });
    let entry =
        pb::Returning { key, ino: removal.ino, new_parent, new_name: removal.name.clone(), restores_mtime: true };
    let errnos = fs.mutate(pb::UntrashOp { entries: vec![entry], of_all: true, ..op })?.errnos;
    fs.check();
    FsErrno::from_number(errnos[0]).map_or(Ok(()), Err)
}

fn below(top: u64) -> pb::UntrashOp {
    pb::UntrashOp { top, ..Default::default() }
}

#[test]
fn a_user_sees_and_brings_back_only_what_she_has_removed_where_she_may_write_now() {
    let mut fs = keeper();
    let [outer, other] = ["outer", "other"].map(|name| fs.mkdir(name, 0o777).expect("makes").ino);
    let dir = fs.mkdir_at(outer, "dir", 0o777).expect("makes").ino;
    fs.create_at(dir, "f", 0o600, true).expect("creates");
    let mtime = fs.attr(dir).mtime;
    fs.become_user(5, 5);
    fs.unlink_at(dir, "f").expect("removes");
    let removal = removals(&fs, dir).remove(0);

    fs.become_user(6, 6);
    assert_eq!(removals(&fs, dir), []);
    assert_eq!(untrash(&mut fs, below(dir), &removal, dir), Err(FsErrno::NoEnt));
    for (closed, mode) in [(dir, 0o755), (outer, 0o700)] {
        fs.become_user(0, 0);
        fs.chmod(closed, mode).expect("closes");
        fs.become_user(5, 5);
        assert_eq!(untrash(&mut fs, below(ROOT_INO), &removal, dir), Err(FsErrno::Access));
        fs.become_user(0, 0);
        fs.chmod(closed, 0o777).expect("opens");
    }
    // Root too stays within the directories that its mount has named.
    assert_eq!(untrash(&mut fs, below(other), &removal, dir), Err(FsErrno::XDev));
    assert_eq!(untrash(&mut fs, below(other), &removal, other), Err(FsErrno::XDev));
    fs.become_user(5, 5);
    assert_eq!(untrash(&mut fs, below(outer), &removal, dir), Ok(()));
    assert_eq!((fs.attr(dir).mtime, removals(&fs, dir)), (mtime, vec![]));
}

#[test]
fn a_user_hears_only_the_time_of_a_removal_by_another_one() {
    let mut fs = keeper();
    fs.create("f", 0o600).expect("creates");
    fs.unlink("f").expect("removes");
    let time = removals(&fs, ROOT_INO)[0].time;
    fs.become_user(5, 5);
    for (name, withheld) in [("", time), ("f", time), ("other", None)] {
        let ask = pb::RemovalsQuery { dirs: vec![ROOT_INO], name: name.into(), ..Default::default() };
        let reply = fs.ask(ask).expect("answers");
        assert_eq!((reply.removals, reply.withheld), (vec![], withheld), "{name}");
    }
}

#[test]
fn the_name_of_the_program_is_bounded_and_kept_from_level_9_on() {
    for (level, kept) in [(8, ""), (9, "a-name-that-is-")] {
        let mut fs = keeper();
        fs.set_level(level);
        fs.create("f", 0o600).expect("creates");
        let remover = Some(pb::Remover { program: "a-name-that-is-too-long".into(), ..Default::default() });
        fs.mutate(pb::UnlinkOp { parent: ROOT_INO, name: "f".into(), remover, ..Default::default() }).expect("removes");
        assert_eq!(removals(&fs, ROOT_INO).remove(0).remover.expect("is recorded").program, kept);
    }
}

#[test]
fn a_hard_link_does_not_lead_to_what_another_user_has_written_since() {
    let mut fs = keeper();
    let dir = fs.mkdir("shared", 0o777).expect("makes").ino;
    let file = fs.create("f", 0o644).expect("creates").ino;
    for name in ["early", "late"] {
        fs.link(file, dir, name).expect("links");
    }
    fs.become_user(5, 5);
    for name in ["early", "late"] {
        fs.unlink_at(dir, name).expect("removes");
    }
    let [early, late] = &removals(&fs, dir)[..] else { panic!("two notes") };
    assert_eq!(untrash(&mut fs, below(dir), early, dir), Ok(()));
    fs.become_user(0, 0);
    fs.write(file, 0, 10).expect("writes");
    fs.become_user(5, 5);
    assert_eq!(untrash(&mut fs, below(dir), late, dir), Err(FsErrno::Perm));
    fs.become_user(0, 0);
    assert_eq!(untrash(&mut fs, below(dir), late, dir), Ok(()));
}

#[test]
fn records_begin_at_level_8_and_end_with_their_entries() {
    for (level, count) in [(7, 0), (8, 2)] {
        let mut fs = keeper();
        fs.set_level(level);
        let file = fs.create("f", 0o600).expect("creates").ino;
        fs.link(file, ROOT_INO, &"n".repeat(255)).expect("links");
        fs.unlink("f").and_then(|_| fs.unlink(&"n".repeat(255))).expect("removes");
        assert_eq!(removals(&fs, ROOT_INO).len(), count);
        fs.keep_removed(0);
        fs.empty_trash();
        assert_eq!(removals(&fs, ROOT_INO), []);
    }
}

#[test]
fn a_symbolic_link_follows_the_flag_of_its_directory_from_level_8_on() {
    const FLAG: &str = "system.holdfast.no_trash";
    let mut fs = keeper();
    fs.set_level(7);
    fs.set_xattr(ROOT_INO, FLAG, b"", 0).expect("sets");
    let old = fs.symlink("old", "target").expect("makes").ino;
    fs.set_level(8);
    let new = fs.symlink("new", "target").expect("makes").ino;
    let has_flag = |fs: &TestFs, ino| fs.getattr(ino).expect("is there").xattrs & mark::NO_TRASH != 0;
    assert_eq!([has_flag(&fs, old), has_flag(&fs, new)], [true, false]);
    fs.unlink("new").expect("removes");
    assert_eq!(fs.getattr(new), Err(FsErrno::Stale));
    fs.remove_xattr(ROOT_INO, FLAG).expect("clears");
    fs.unlink("old").expect("removes");
    assert_eq!(removals(&fs, ROOT_INO).len(), 1);
    fs.check();
}
