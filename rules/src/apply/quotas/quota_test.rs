//! Tests of quotas of directories. The rest is tested with the operations that check limits.

use crate::apply::test_fs::{TestFs, VOLUME};
use crate::store::{KvCommit, read};
use holdfast_proto::{FsErrno, ROOT_INO, pb};

/// Limits: bytes and inodes.
fn set(fs: &mut TestFs, ino: u64, limits: Option<(u64, u64)>) -> Result<(), FsErrno> {
    let limits = limits.map(|(capacity_bytes, inodes_max)| pb::QuotaLimits { capacity_bytes, inodes_max });
    fs.mutate(pb::SetQuotaOp { ino, limits }).map(drop)
}

/// Bytes and inodes that count in the quota of a directory.
fn used(fs: &TestFs, ino: u64) -> (u64, u64) {
    let quota = fs.store().view(|view| read::quota(view, VOLUME, ino)).expect("reads");
    (quota.used_bytes, quota.used_inodes)
}

fn create(fs: &mut TestFs, dir: u64, name: &str) -> Result<u64, FsErrno> {
    fs.create_at(dir, name, 0o600, true).map(|reply| reply.attr.expect("attr").ino)
}

#[test]
fn what_is_below_a_directory_fills_its_quota_and_nothing_else_does() {
    let mut fs = TestFs::new();
    let dir = fs.mkdir("d", 0o700).expect("makes").ino;
    set(&mut fs, dir, Some((1000, 3))).expect("sets");
    let deep = fs.mkdir_at(dir, "deep", 0o700).expect("makes").ino;
    let file = create(&mut fs, deep, "f").expect("creates");
    fs.write(file, 0, 900).expect("writes");
    assert_eq!(used(&fs, dir), (900, 2));
    assert_eq!(fs.write(file, 900, 101).map(drop), Err(FsErrno::NoSpc));
    assert_eq!(fs.truncate(file, 1001).map(drop), Err(FsErrno::NoSpc));
    assert_eq!(fs.fallocate(file, 0, 1001, 0).map(drop), Err(FsErrno::NoSpc));
    let other = fs.create("other", 0o600).expect("creates").ino;
    fs.write(other, 0, 5000).expect("there is no limit elsewhere");
    assert_eq!(fs.copy((other, 0), (file, 0), 1001).map(drop), Err(FsErrno::NoSpc));
    create(&mut fs, dir, "third").expect("creates");
    assert_eq!(create(&mut fs, deep, "fourth"), Err(FsErrno::NoSpc));
    fs.check();
    fs.unlink_at(deep, "f").expect("removes");
    assert_eq!(used(&fs, dir), (0, 2));
    // A file without a name counts nowhere, but it may grow.
    fs.write(file, 0, 2000).expect("writes");
    assert_eq!(used(&fs, dir), (0, 2));
    fs.check();
}

#[test]
fn files_and_empty_directories_move_between_quotas_and_trees_do_not() {
    let mut fs = TestFs::new();
    let [a, b] = ["a", "b"].map(|name| fs.mkdir(name, 0o700).expect("makes").ino);
    set(&mut fs, a, Some((1000, 0))).expect("sets");
    set(&mut fs, b, Some((100, 0))).expect("sets");
    let file = create(&mut fs, a, "f").expect("creates");
    fs.write(file, 0, 101).expect("writes");
    assert_eq!(fs.rename(a, "f", b, "f", 0).map(drop), Err(FsErrno::NoSpc));
    fs.truncate(file, 100).expect("truncates");
    fs.rename(a, "f", b, "f", 0).expect("renames");
    assert_eq!((used(&fs, a), used(&fs, b)), ((0, 0), (100, 1)));
    let tree = fs.mkdir_at(a, "tree", 0o700).expect("makes").ino;
    create(&mut fs, tree, "x").expect("creates");
    assert_eq!(fs.rename(a, "tree", b, "tree", 0).map(drop), Err(FsErrno::XDev));
    fs.unlink_at(tree, "x").expect("removes");
    fs.rename(a, "tree", b, "tree", 0).expect("an empty directory moves");
    assert_eq!(fs.link(file, a, "second").map(drop), Err(FsErrno::XDev));
    fs.link(file, b, "second").expect("links");
    assert_eq!(fs.rename(b, "second", a, "second", 0).map(drop), Err(FsErrno::XDev));
    assert_eq!((used(&fs, a), used(&fs, b)), ((0, 0), (100, 2)));
    // A directory with its own quota takes it along.
    fs.rename(ROOT_INO, "b", a, "b", 0).expect("renames");
    assert_eq!((used(&fs, a), used(&fs, b)), ((0, 0), (100, 2)));
    fs.check();
}

#[test]
fn an_exchange_counts_both_sides() {
    let mut fs = TestFs::new();
    let [a, b] = ["a", "b"].map(|name| fs.mkdir(name, 0o700).expect("makes").ino);
    set(&mut fs, a, Some((0, 0))).expect("sets");
    let [in_a, in_b] = [a, b].map(|dir| create(&mut fs, dir, "f").expect("creates"));
    fs.write(in_a, 0, 10).expect("writes");
    fs.write(in_b, 0, 300).expect("writes");
    fs.rename(a, "f", b, "f", 2).expect("exchanges");
    assert_eq!(used(&fs, a), (300, 1));
    fs.check();
}

#[test]
fn what_was_there_before_joins_and_leaves_a_quota() {
    let mut fs = TestFs::new();
    let dir = fs.mkdir("d", 0o700).expect("makes").ino;
    let deep = fs.mkdir_at(dir, "deep", 0o700).expect("makes").ino;
    let file = create(&mut fs, deep, "f").expect("creates");
    fs.write(file, 0, 70).expect("writes");
    set(&mut fs, dir, Some((50, 1))).expect("sets");
    assert_eq!(used(&fs, dir), (0, 0));
    // Until it has joined, a tree cannot move within the quota. It can be renamed.
    assert_eq!(fs.rename(dir, "deep", ROOT_INO, "out", 0).map(drop), Ok(()));
    fs.rename(ROOT_INO, "out", ROOT_INO, "deep", 0).expect("renames");
    assert_eq!(fs.rename(ROOT_INO, "deep", dir, "deep", 0).map(drop), Err(FsErrno::XDev));
    fs.check();

    let mut fs = TestFs::new();
    let dir = fs.mkdir("d", 0o700).expect("makes").ino;
    let deep = fs.mkdir_at(dir, "deep", 0o700).expect("makes").ino;
    let file = create(&mut fs, deep, "f").expect("creates");
    fs.write(file, 0, 70).expect("writes");
    set(&mut fs, dir, Some((50, 1))).expect("sets");
    fs.mutate(pb::JoinQuotaOp { inos: vec![ROOT_INO, dir, deep, file, 999] }).expect("joins");
    assert_eq!(used(&fs, dir), (70, 2), "what is there counts, also beyond the limits");
    fs.check();
    set(&mut fs, dir, None).expect("removes the quota");
    fs.mutate(pb::JoinQuotaOp { inos: vec![deep, file] }).expect("joins");
    assert_eq!(used(&fs, dir), (0, 0));
    create(&mut fs, dir, "more").expect("no limit any more");
    fs.check();
}

#[test]
fn a_quota_ends_when_its_directory_leaves_the_trash_and_the_trash_counts_in_none() {
    let mut fs = TestFs::new();
    let name = "vol".to_owned();
    fs.unsessioned(pb::ConfigVolumeOp { name, trash_days: Some(1), ..Default::default() }).expect("configures");
    let dir = fs.mkdir("d", 0o700).expect("makes").ino;
    set(&mut fs, dir, Some((100, 0))).expect("sets");
    let file = create(&mut fs, dir, "f").expect("creates");
    fs.write(file, 0, 100).expect("writes");
    fs.unlink_at(dir, "f").expect("removes");
    assert_eq!(used(&fs, dir), (0, 0));
    let again = create(&mut fs, dir, "f").expect("creates");
    fs.write(again, 0, 60).expect("there is room again");
    fs.check();
    fs.unlink_at(dir, "f").expect("removes");
    fs.rmdir("d").expect("removes");
    fs.check();
    fs.keep_removed(0);
    fs.empty_trash();
    assert!(fs.store().view(|view| read::quota(view, VOLUME, dir)).expect("reads") == Default::default());
    fs.check();
}

#[test]
fn only_root_sets_a_quota_and_only_on_a_directory_of_users() {
    let mut fs = TestFs::new();
    let dir = fs.mkdir("d", 0o777).expect("makes").ino;
    let file = fs.create("f", 0o600).expect("creates").ino;
    assert_eq!(set(&mut fs, ROOT_INO, Some((1, 1))), Err(FsErrno::Inval));
    assert_eq!(set(&mut fs, file, Some((1, 1))), Err(FsErrno::NotDir));
    fs.become_user(7, 7);
    assert_eq!(set(&mut fs, dir, Some((1, 1))), Err(FsErrno::Perm));
    assert_eq!(fs.mutate(pb::JoinQuotaOp { inos: vec![dir] }).map(drop), Err(FsErrno::Perm));
}

#[test]
fn df_shows_what_is_scarcer_and_a_list_shows_all_quotas() {
    let mut fs = TestFs::new();
    let dir = fs.mkdir("d", 0o700).expect("makes").ino;
    set(&mut fs, dir, Some((1000, 0))).expect("sets");
    let file = create(&mut fs, dir, "f").expect("creates");
    fs.write(file, 0, 10).expect("writes");
    let told = |fs: &TestFs, ino| {
        let reply = fs.ask(pb::StatfsQuery { ino }).expect("answers");
        (reply.capacity_bytes, reply.used_bytes, reply.used_inodes)
    };
    assert_eq!((told(&fs, ROOT_INO), told(&fs, file), told(&fs, 0)), ((0, 10, 2), (1000, 10, 2), (0, 10, 2)));
    let name = "vol".to_owned();
    fs.unsessioned(pb::ConfigVolumeOp { name, capacity_bytes: Some(500), ..Default::default() }).expect("configures");
    assert_eq!(told(&fs, file).0, 500);
    let listed = fs.ask(pb::QuotasQuery::default()).expect("lists");
    assert!(listed.is_end && listed.quotas.len() == 1 && listed.quotas[0].used_bytes == 10);
    assert!(fs.ask(pb::QuotasQuery { after: dir, ino: 0 }).expect("lists").quotas.is_empty());
}
