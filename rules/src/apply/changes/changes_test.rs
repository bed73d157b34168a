//! The change log, on the state machine alone.

use crate::apply::test_fs::TestFs;
use crate::store::keys::{self, kind};
use crate::store::{KvCommit, read};
use holdfast_proto::op::Op;
use holdfast_proto::pb::{self, ChangeCursor};
use holdfast_proto::{FsErrno, ROOT_INO};
use std::ops::ControlFlow;

fn keep(fs: &mut TestFs, seconds: u64, bytes: u64) {
    let (keep_changes_s, keep_changes_bytes) = (Some(seconds), Some(bytes));
    let op = pb::ConfigVolumeOp { name: "vol".into(), keep_changes_s, keep_changes_bytes, ..Default::default() };
    fs.unsessioned(op).expect("sets");
}

fn keeping() -> TestFs {
    let mut fs = TestFs::new();
    keep(&mut fs, 86_400, 0);
    fs
}

fn end(fs: &TestFs) -> Option<ChangeCursor> {
    fs.ask(pb::ChangesQuery::default()).expect("has a log").reached
}

fn seen(fs: &TestFs, after: Option<ChangeCursor>, root: u64, below: &str) -> Result<Vec<String>, FsErrno> {
    let reply = fs.ask(pb::ChangesQuery { after, from_oldest: true, root, below: below.to_owned().into() })?;
    let line = |change: &pb::Change| {
        let paths = change.from.iter().chain(&change.at).map(|at| format!(" /{}", String::from_utf8_lossy(&at.path)));
        format!("{:?}{}{}", change.kind(), paths.collect::<String>(), if change.whole { " whole" } else { "" })
    };
    Ok(reply.changes.iter().map(line).collect())
}

fn count(fs: &TestFs, kind: u8) -> usize {
    let (mut count, [start, end]) = (0, [0, u64::MAX].map(|number| keys::numbered(1, kind, number)));
    let visit = |_: &[u8], _: &[u8]| {
        count += 1;
        Ok(ControlFlow::Continue(()))
    };
    fs.store().view(|view| read::scan(view, &start, &end, visit)).expect("reads");
    count
}

fn rename(parent: u64, name: &str, new_parent: u64, new_name: &str) -> pb::RenameOp {
    pb::RenameOp {
        parent,
        name: name.to_owned().into(),
        new_parent,
        new_name: new_name.to_owned().into(),
        flags: 0,
        condition: None,
    }
}

#[test]
fn a_change_has_the_paths_of_its_moment_also_within_one_log_entry() {
    let mut fs = keeping();
    let dir = fs.mkdir("a", 0o755).expect("makes").ino;
    let create =
        |name: &str| pb::CreateOp { parent: dir, name: name.to_owned().into(), ..Default::default() }.into_wire();
    let refused = pb::RmdirOp { parent: ROOT_INO, name: "a".into(), remover: None }.into_wire();
    fs.send_all(vec![create("f"), refused, rename(ROOT_INO, "a", ROOT_INO, "b").into_wire(), create("g")]);
    let file = fs.lookup(dir, "f").expect("is there").ino;
    fs.link(file, ROOT_INO, "l").expect("links");
    fs.write(file, 0, 9).expect("writes");
    fs.unlink("l").expect("removes");
    let data_version = fs.getattr(file).expect("is there").data_version;
    let files = [data_version - 1, data_version].map(|data_version| pb::FileVersion { ino: file, data_version });
    fs.mutate(pb::FinishOp { files: files.into() }).expect("finishes");
    fs.chmod(ROOT_INO, 0o700).expect("changes");
    let expected = "Created /a, Created /a/f, Renamed /a /b, Created /b/g, Created /l whole, Written /l, Written /b/f, \
                    Removed /l, Finished /b/f, Attributes /";
    assert_eq!(seen(&fs, None, 0, "").expect("reads").join(", "), expected);
}

#[test]
fn a_reader_learns_no_name_outside_of_its_root_or_path() {
    let mut fs = keeping();
    let secret = fs.mkdir("secret", 0o755).expect("makes").ino;
    let team = fs.mkdir_at(secret, "team", 0o755).expect("makes").ino;
    fs.create("outside", 0o644).expect("makes");
    for op in [rename(ROOT_INO, "outside", team, "in"), rename(team, "in", team, "on"), rename(team, "on", secret, "x")]
    {
        fs.mutate(op).expect("moves");
    }
    fs.mutate(rename(ROOT_INO, "secret", ROOT_INO, "moved")).expect("moves");
    assert_eq!(
        seen(&fs, None, team, "").expect("reads"),
        ["Created /in whole", "Renamed /in /on", "Removed /on whole"]
    );
    let below = seen(&fs, None, 0, "secret/team").expect("reads");
    assert_eq!((&below[0][..], &below[4][..]), ("Created /secret/team", "Removed /secret/team whole"));
    assert_eq!(seen(&fs, None, 0, "moved/team").expect("reads"), ["Created /moved/team whole"]);
    assert_eq!(seen(&fs, None, 0, "secret/tea").expect("reads"), ["Removed /secret/tea whole"]);
}

#[test]
fn the_log_is_bounded_by_age_and_size_and_a_lost_cursor_is_refused() {
    let mut fs = keeping();
    let first = end(&fs);
    fs.create("old", 0o644).expect("makes");
    let second = end(&fs);
    fs.pass_hours(27);
    fs.create("new", 0o644).expect("makes");
    while fs.chore() {}
    assert_eq!(seen(&fs, first, 0, ""), Err(FsErrno::Stale));
    assert_eq!(seen(&fs, second, 0, "").expect("reads"), ["Created /new"]);

    keep(&mut fs, 86_400, 1000);
    (0..200).for_each(|number| _ = fs.create(&number.to_string(), 0o644).expect("makes"));
    assert!((10..50).contains(&count(&fs, kind::CHANGES)));
    assert_eq!(seen(&fs, second, 0, ""), Err(FsErrno::Stale));
    let last = end(&fs).expect("a cursor");
    for foreign in [ChangeCursor { time: None, ..last }, ChangeCursor { number: u64::MAX, ..last }] {
        assert_eq!(seen(&fs, Some(foreign), 0, ""), Err(FsErrno::Stale));
    }
}

#[test]
fn a_log_names_older_files_and_leaves_nothing_when_it_is_turned_off() {
    let mut fs = TestFs::new();
    assert_eq!(seen(&fs, None, 0, ""), Err(FsErrno::NoData));
    let inos: Vec<u64> = (0..2100).map(|number| fs.create(&number.to_string(), 0o644).expect("makes").ino).collect();
    keep(&mut fs, 86_400, 0);
    assert_eq!(seen(&fs, None, 0, ""), Err(FsErrno::Again));
    fs.mutate(rename(ROOT_INO, "7", ROOT_INO, "seven")).expect("moves");
    while fs.chore() {}
    let cursor = end(&fs);
    for at in [7, 2099] {
        fs.chmod(inos[at], 0o600).expect("changes");
    }
    assert_eq!(seen(&fs, cursor, 0, "").expect("reads"), ["Attributes /seven", "Attributes /2099"]);
    assert_eq!(count(&fs, kind::NAMED), 2100);
    keep(&mut fs, 0, 0);
    while fs.chore() {}
    assert_eq!([kind::NAMED, kind::CHANGES].map(|kind| count(&fs, kind)), [0, 0]);
    keep(&mut fs, 60, 0);
    while fs.chore() {}
    assert_eq!(seen(&fs, cursor, 0, ""), Err(FsErrno::Stale));
}

#[test]
fn the_trash_and_the_parts_of_a_snapshot_are_no_changes_and_leave_no_keys() {
    let mut fs = keeping();
    fs.keep_removed(1);
    let dir = fs.mkdir("d", 0o755).expect("makes").ino;
    fs.create_at(dir, "f", 0o644, true).expect("makes");
    let (cursor, parent, name) = (end(&fs), ROOT_INO, bytes::Bytes::from("s"));
    let id = fs.mutate(pb::BeginCloneOp { ino: dir, parent, name: name.clone(), read_only: true }).expect("begins").id;
    while !fs.mutate(pb::ContinueCloneOp { id }).expect("goes on").is_whole {}
    fs.mutate(pb::FinishCloneOp { id, parent, name: name.clone() }).expect("ends");
    fs.mutate(pb::RemoveSnapshotOp { parent, name }).expect("removes");
    fs.unlink_at(dir, "f").expect("removes");
    while fs.chore() {}
    assert_eq!(seen(&fs, cursor, 0, "").expect("reads"), ["Created /s whole", "Removed /s whole", "Removed /d/f"]);
    assert_eq!(count(&fs, kind::NAMED), 1);
}

#[test]
fn a_path_that_is_too_long_is_no_silent_gap() {
    let (mut fs, mut dir) = (keeping(), ROOT_INO);
    (0..17).for_each(|_| dir = fs.mkdir_at(dir, &"n".repeat(255), 0o755).expect("makes").ino);
    assert_eq!(seen(&fs, None, 0, "elsewhere").expect("reads"), ["Unknown"]);
}
