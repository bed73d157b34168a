//! Tests of the trash's notes, of relink, and of quotas in the trash. Level 1 must keep its results.

use super::*;
use crate::apply::test_fs::{TestFs, VOLUME};
use crate::store::codec::Record;
use crate::store::level_record::Level;
use crate::store::{Batch, KvCommit};
use holdfast_proto::{FsErrno, ROOT_INO, TRASH_INO, pb};

const HOUR: u64 = TRASH_INO + 1;

fn keeper(level: u32) -> TestFs {
    let mut fs = TestFs::new();
    fs.store().commit(0, Batch([(keys::level().to_bytes(), Some(Level(level).encode()))].into())).expect("commits");
    fs.keep_removed(2);
    fs
}

fn kept(fs: &TestFs) -> Vec<String> {
    fs.check();
    let listed = fs.ask(pb::ReaddirQuery { ino: HOUR, after: 0, bytes_max: 1 << 20, with_attrs: false });
    let entries = listed.unwrap_or_default().entries;
    let mut names: Vec<_> = entries.iter().map(|entry| String::from_utf8_lossy(&entry.name).into_owned()).collect();
    names.sort();
    names
}

fn relink(fs: &mut TestFs, ino: u64, name: &'static str, entry: Option<String>) -> Result<u32, FsErrno> {
    let (hour, entry) = entry.map_or((0, Bytes::new()), |entry| (HOUR, entry.into()));
    let reply = fs.mutate(pb::RelinkOp { ino, new_parent: ROOT_INO, new_name: name.into(), hour, entry })?;
    Ok(reply.attr.unwrap_or_default().nlink)
}

#[test]
fn a_name_in_the_trash_is_read_as_it_is_written() {
    for note in [None, Some(9)] {
        let entry = Entry { parent: 4711, ino: 4812, note, name: b"1=2-a-\xff" };
        assert_eq!(Entry::parse(&entry.stored()), Some(entry));
    }
    assert!(["a", "1-2", "1-b-c", "-1-2-c", "1-2=-c"].iter().all(|name| Entry::parse(name.as_bytes()).is_none()));
}

#[test]
fn every_name_of_a_file_comes_back_in_any_order() {
    let mut fs = keeper(2);
    let file = fs.create("a", 0o600).expect("creates").ino;
    fs.link(file, ROOT_INO, "b").expect("links");
    fs.unlink("a").expect("removes");
    assert_eq!((kept(&fs), fs.attr(file).nlink), (vec!["1-3=2-a".to_owned()], 1));
    assert_eq!(fs.readlink(3), Ok("a".into()));
    fs.unlink("b").expect("removes");
    assert_eq!(relink(&mut fs, file, "a", None), Err(FsErrno::XDev));
    assert_eq!(relink(&mut fs, file, "a", Some("1-3=2-a".into())), Err(FsErrno::Inval));
    assert_eq!(relink(&mut fs, file, "a", Some("1-2-b".into())), Ok(1));
    assert_eq!(kept(&fs), ["1-3=2-a", "1-4=2-b"]);
    assert_eq!(relink(&mut fs, file, "b", None), Ok(2));
    assert_eq!(relink(&mut fs, file, "b", None), Err(FsErrno::Exist));
    assert_eq!(relink(&mut fs, 99, "c", None), Err(FsErrno::NoEnt));
    fs.become_user(5, 5);
    assert_eq!(relink(&mut fs, file, "c", None), Err(FsErrno::Perm));
    fs.keep_removed(0);
    fs.empty_trash();
    assert_eq!((kept(&fs).len(), fs.usage().used_inodes), (0, 1));
}

#[test]
fn what_the_trash_does_not_keep_is_recorded_within_bounds() {
    let mut fs = keeper(2);
    let dirs: Vec<_> = (0..SKIPPED_MAX + 2).map(|at| fs.mkdir(&at.to_string(), 0o700).expect("makes").ino).collect();
    for dir in dirs.iter().flat_map(|dir| [*dir; 2]) {
        fs.create_at(dir, "f", 0o600, true).expect("creates");
        fs.be_tight(true);
        fs.unlink_at(dir, "f").expect("removes");
        fs.be_tight(false);
    }
    let skipped = skipped_in(&fs.get_xattr(HOUR, SKIPPED).expect("is there"));
    assert_eq!(skipped, [&dirs[..SKIPPED_MAX], &[OTHERS]].concat());
    fs.keep_removed(0);
    fs.empty_trash();
    assert_eq!((kept(&fs).len(), fs.getattr(HOUR)), (0, Err(FsErrno::Stale)));
}

#[test]
fn only_level_2_has_notes_and_keeps_quotas() {
    for level in [1, 2] {
        let mut fs = keeper(level);
        let (dir, file) = (fs.mkdir("d", 0o700).expect("makes").ino, fs.create("f", 0o600).expect("creates").ino);
        let limits = Some(pb::QuotaLimits { capacity_bytes: 7, inodes_max: 0 });
        fs.mutate(pb::SetQuotaOp { ino: dir, limits }).expect("limits");
        fs.link(file, ROOT_INO, &"n".repeat(255)).expect("links");
        fs.unlink("f").and_then(|_| fs.unlink(&"n".repeat(255))).and_then(|_| fs.rmdir("d")).expect("removes");
        let capacity =
            |fs: &TestFs| fs.store().view(|view| read::quota(view, VOLUME, dir)).expect("reads").capacity_bytes;
        assert_eq!((kept(&fs).len(), capacity(&fs)), if level == 1 { (2, 0) } else { (4, 7) });
        fs.keep_removed(0);
        fs.empty_trash();
        assert_eq!((kept(&fs).len(), capacity(&fs)), (0, 0));
    }
}
