//! Clones and snapshots: who may make them, what limits them, and what is left when they end.

use super::workshop;
use crate::apply::Verdict;
use crate::apply::test_fs::{TestFs, VOLUME};
use crate::store::codec::Record;
use crate::store::level_record::Level;
use crate::store::{Batch, KvCommit, keys, read};
use bytes::Bytes;
use holdfast_proto::account::Account;
use holdfast_proto::pb::{self, FailureCode, FileKind};
use holdfast_proto::{FsErrno, Op, ROOT_INO, limits};
use std::collections::BTreeMap;

pub fn begin(ino: u64, name: &str, read_only: bool) -> pb::BeginCloneOp {
    pb::BeginCloneOp { ino, parent: ROOT_INO, name: name.to_owned().into(), read_only }
}

pub fn finish(id: u64, name: &str) -> pb::FinishCloneOp {
    pb::FinishCloneOp { id, parent: ROOT_INO, name: name.to_owned().into() }
}

/// All that a clone keeps, by path: attributes with the first path of the same inode, and the data.
pub fn picture(fs: &TestFs, top: u64) -> BTreeMap<String, (String, Vec<pb::Piece>)> {
    let (mut seen, mut first_paths, mut open) = (BTreeMap::new(), BTreeMap::new(), vec![(String::new(), top)]);
    while let Some((path, ino)) = open.pop() {
        let attr = fs.attr(ino);
        let first = first_paths.entry(ino).or_insert_with(|| path.clone());
        let value = |name: Bytes| (fs.ask(pb::GetXattrQuery { ino, name: name.clone() }), name);
        let xattrs: Vec<_> = fs.list_xattr(ino).expect("lists").into_iter().map(value).collect();
        let facts = (attr.kind, attr.mode, attr.uid, attr.gid, attr.size, attr.mtime, first, xattrs, fs.readlink(ino));
        let listed = fs.ask(pb::ReaddirQuery { ino, after: 0, bytes_max: 1 << 20, with_attrs: false });
        let entries = listed.unwrap_or_default().entries;
        open.extend(entries.iter().map(|entry| (format!("{path}/{:?}", entry.name), entry.ino)));
        let slices = if attr.kind() == FileKind::Regular { fs.slices(ino) } else { Vec::new() };
        seen.insert(path, (format!("{facts:?}"), slices));
    }
    seen
}

pub(crate) fn do_chores(fs: &mut TestFs) {
    while fs.chore() {
        fs.check();
    }
}

/// Whether the state has no trace of a clone under way.
pub(crate) fn is_tidy(fs: &TestFs) -> bool {
    let traces = [keys::clones(VOLUME), keys::all_clone_notes(VOLUME), keys::inode(VOLUME, workshop::INO)];
    traces.iter().all(|prefix| !fs.store().view(|view| read::any(view, prefix)).expect("reads"))
}

fn complete(fs: &mut TestFs, last: pb::FinishCloneOp) -> Result<u64, FsErrno> {
    let id = last.id;
    while !fs.mutate(pb::ContinueCloneOp { id })?.is_whole {}
    fs.mutate(last)?;
    fs.check();
    Ok(id)
}

fn clone(fs: &mut TestFs, op: pb::BeginCloneOp) -> Result<u64, FsErrno> {
    let id = fs.mutate(op.clone())?.id;
    complete(fs, pb::FinishCloneOp { id, parent: op.parent, name: op.name })
}

fn file_in(fs: &mut TestFs, dir: u64, name: &str) -> u64 {
    let file = fs.create_at(dir, name, 0o644, true).expect("creates").attr.expect("attr").ino;
    fs.write(file, 0, 100).expect("writes").ino
}

/// /src/sub/f
fn tree() -> (TestFs, [u64; 3]) {
    let mut fs = TestFs::new();
    let source = fs.mkdir("src", 0o755).expect("makes").ino;
    let sub = fs.mkdir_at(source, "sub", 0o755).expect("makes").ino;
    let file = file_in(&mut fs, sub, "f");
    (fs, [source, sub, file])
}

fn file_of(fs: &TestFs, top: u64) -> pb::Attr {
    *fs.lookup(fs.lookup(top, "sub").expect("finds").ino, "f").expect("finds")
}

#[test]
fn large_directories_and_files_are_cloned_although_they_are_replaced_meanwhile() {
    let (mut fs, [source, sub, file]) = tree();
    let slices: Vec<_> = (0..1500).map(|at| fs.slice(at * 10, 5)).collect();
    fs.commit_all(file, &slices);
    for number in 0..300 {
        file_in(&mut fs, sub, &number.to_string());
    }
    let wanted = picture(&fs, source);
    let id = fs.mutate(begin(source, "dst", false)).expect("begins").id;
    fs.truncate(file, 7).expect("cuts");
    for number in 0..200 {
        fs.unlink_at(sub, &number.to_string()).expect("removes");
        file_in(&mut fs, sub, &format!("new{number}"));
    }
    assert!(!fs.mutate(pb::ContinueCloneOp { id }).expect("goes on").is_whole, "a step is bounded");
    assert_eq!(fs.mutate(finish(id, "dst")), Err(FsErrno::Inval));
    complete(&mut fs, finish(id, "dst")).expect("clones");
    assert_eq!(picture(&fs, id), wanted);
    let single = clone(&mut fs, begin(file, "file", false)).expect("clones a file whose truncation goes on");
    assert_eq!(picture(&fs, single), picture(&fs, file));
}

#[test]
fn a_user_clones_what_he_can_read_and_gains_no_rights() {
    let (mut fs, [source, sub, file]) = tree();
    fs.chmod(file, 0o6755).expect("changes");
    for name in ["user.a", "trusted.b", "security.capability"] {
        fs.set_xattr(file, name, b"1", 0).expect("sets");
    }
    let device = fs.mknod("disk", FileKind::Block, 1).expect("makes").ino;
    let of_root = fs.mutate(begin(source, "other", false)).expect("begins").id;
    fs.become_user(7, 8);
    assert_eq!(fs.mutate(pb::ContinueCloneOp { id: of_root }), Err(FsErrno::Stale));
    assert_eq!(clone(&mut fs, begin(device, "mine", false)), Err(FsErrno::Perm));
    let top = clone(&mut fs, begin(source, "mine", false)).expect("clones");
    fs.become_user(0, 0);
    let copy = file_of(&fs, top);
    assert_eq!((copy.uid, copy.gid, copy.mode), (7, 8, 0o755));
    assert_eq!(fs.list_xattr(copy.ino), Ok(vec!["user.a".into()]));
    for (ino, mode) in [(file, 0o640), (sub, 0o754), (sub, 0o751)] {
        fs.chmod(ino, mode).expect("changes");
        fs.become_user(7, 8);
        assert_eq!(clone(&mut fs, begin(source, "more", false)), Err(FsErrno::Access));
        fs.become_user(0, 0);
        fs.chmod(ino, 0o755).expect("changes");
    }
}

#[test]
fn a_clone_stays_within_a_grant() {
    let (mut fs, [source, sub, file]) = tree();
    let grant = pb::Grant { client: "a".into(), volume: "vol".into(), path: "/src/sub".into(), ..Default::default() };
    fs.unsessioned(pb::GrantAccessOp { grant: Some(grant) }).expect("grants");
    fs.unsessioned(pb::EnforceAccessOp { enforced: true }).expect("enforces");
    fs.become_identity("client/a");
    fs.open_session();
    assert_eq!(clone(&mut fs, begin(file, "out", false)), Err(FsErrno::Access));
    assert_eq!(clone(&mut fs, pb::BeginCloneOp { parent: sub, ..begin(source, "in", false) }), Err(FsErrno::Access));
    let top = clone(&mut fs, pb::BeginCloneOp { parent: sub, ..begin(sub, "in", false) }).expect("clones");
    assert_eq!(fs.lookup(top, "f").expect("finds").size, 100);
}

#[test]
fn a_clone_counts_in_quotas_like_a_copy() {
    let (mut fs, [source, ..]) = tree();
    let team = fs.mkdir("team", 0o755).expect("makes").ino;
    let limit =
        |ino, capacity_bytes| pb::SetQuotaOp { ino, limits: Some(pb::QuotaLimits { capacity_bytes, inodes_max: 0 }) };
    let into_team = |name| pb::BeginCloneOp { parent: team, ..begin(source, name, false) };
    let id = fs.mutate(into_team("early")).expect("begins").id;
    fs.mutate(limit(team, 199)).expect("limits");
    assert_eq!(complete(&mut fs, pb::FinishCloneOp { parent: team, ..finish(id, "early") }), Err(FsErrno::Stale));
    clone(&mut fs, into_team("a")).expect("fits");
    assert_eq!(clone(&mut fs, into_team("b")), Err(FsErrno::NoSpc));
    fs.mutate(limit(Account::User(0).number(), 399)).expect("limits");
    assert_eq!(clone(&mut fs, begin(source, "c", false)), Err(FsErrno::DQuot));
    fs.check();
}

#[test]
fn clones_are_few_and_abandoned_ones_leave_nothing() {
    let ends: [fn(&mut TestFs); 2] = [TestFs::expire_session, |fs| fs.pass_hours(1)];
    for end in ends {
        let (mut fs, [source, _, file]) = tree();
        let before = fs.usage();
        for _ in 0..limits::CLONES_MAX {
            let id = fs.mutate(begin(source, "dst", false)).expect("begins").id;
            fs.mutate(pb::ContinueCloneOp { id }).expect("copies");
        }
        fs.chmod(file, 0o600).expect("changes");
        assert_eq!(fs.mutate(begin(source, "dst", false)), Err(FsErrno::Busy));
        assert!(!fs.chore());
        end(&mut fs);
        do_chores(&mut fs);
        assert!(is_tidy(&fs));
        assert_eq!((fs.usage().used_inodes, fs.usage().used_bytes), (before.used_inodes, before.used_bytes));
    }
}

#[test]
fn a_clone_waits_for_the_owners_in_its_source_only() {
    let (mut fs, [source, sub, file]) = tree();
    let (elsewhere, session) = (fs.mkdir("elsewhere", 0o755).expect("makes").ino, fs.session());
    fs.mutate(pb::OwnOp { ino: elsewhere }).expect("owns");
    let owner = fs.mutate(pb::OwnOp { ino: sub }).expect("owns").owner;
    let seq = fs.seq();
    fs.open_session();
    let id = fs.mutate(begin(source, "dst", false)).expect("begins").id;
    let waits = fs.send(fs.session(), fs.seq() + 1, pb::ContinueCloneOp { id }.into_wire());
    assert_eq!((waits, &fs.last_effects().owned[..]), (Verdict::Failed(FailureCode::Owned), &[(session, sub)][..]));
    fs.send(session, seq + 1, pb::SetattrOp { ino: file, size: Some(3), ..Default::default() }.into_wire());
    fs.send(session, seq + 2, pb::AheadOp { owner, returned: vec![sub], ..Default::default() }.into_wire());
    complete(&mut fs, finish(id, "dst")).expect("clones");
    assert_eq!(file_of(&fs, id).size, 3);
    do_chores(&mut fs);
    assert!(is_tidy(&fs));
}

#[test]
fn only_its_owner_removes_a_snapshot_and_only_as_a_whole() {
    let (mut fs, [source, _, file]) = tree();
    assert_eq!(clone(&mut fs, begin(file, "snap", true)), Err(FsErrno::NotDir));
    let top = clone(&mut fs, begin(source, "snap", true)).expect("clones");
    let remove = |parent, name: &'static str| pb::RemoveSnapshotOp { parent, name: name.into() };
    assert_eq!(fs.mutate(remove(top, "sub")), Err(FsErrno::ROFs));
    assert_eq!(fs.mutate(remove(ROOT_INO, "src")), Err(FsErrno::Inval));
    assert_eq!(fs.mutate(pb::OwnOp { ino: top }), Err(FsErrno::ROFs));
    fs.become_user(7, 7);
    assert_eq!(fs.mutate(remove(ROOT_INO, "snap")), Err(FsErrno::Perm));
    fs.become_user(0, 0);
    fs.mutate(remove(ROOT_INO, "snap")).expect("removes");
    do_chores(&mut fs);
    assert!(is_tidy(&fs) && fs.usage().used_inodes == 3);
}

fn set_level(fs: &TestFs, level: u32) {
    fs.store().commit(0, Batch([(keys::level().to_bytes(), Some(Level(level).encode()))].into())).expect("commits");
}

#[test]
fn a_snapshot_leaves_out_the_snapshots_in_its_source_from_level_2_on() {
    for (level, inodes) in [(1, 3 * 8), (2, 3 * 4)] {
        let (mut fs, [source, sub, file]) = tree();
        set_level(&fs, level);
        let limits = Some(pb::QuotaLimits { capacity_bytes: 0, inodes_max: 100 });
        fs.mutate(pb::SetQuotaOp { ino: source, limits }).expect("limits");
        fs.mutate(pb::JoinQuotaOp { inos: vec![sub, file] }).expect("counts");
        let inside = |name| pb::BeginCloneOp { parent: sub, ..begin(source, name, true) };
        let tops = ["a", "b", "c"].map(|name| clone(&mut fs, inside(name)).expect("clones"));
        let counted = fs.ask(pb::QuotasQuery { ino: source, after: 0 }).expect("answers").quotas[0].used_inodes;
        assert_eq!((fs.usage().used_inodes, counted), (inodes, inodes - 1));
        let inner = fs.lookup(tops[2], "sub").expect("finds").nlink;
        assert_eq!(inner, if level == 1 { 4 } else { 2 });
        set_level(&fs, 2);
        // A snapshot of a snapshot has all of it, and a writable clone is like a copy.
        for (ino, name, read_only) in [(tops[2], "again", true), (source, "copy", false)] {
            let top = clone(&mut fs, begin(ino, name, read_only)).expect("clones");
            assert_eq!(picture(&fs, top), picture(&fs, ino));
        }
    }
}

#[test]
fn a_snapshot_during_which_the_level_rises_has_each_inner_one_whole_or_not_at_all() {
    let mut counts = std::collections::BTreeSet::new();
    for steps in 0.. {
        let (mut fs, [source, sub, _]) = tree();
        (0..20).for_each(|number| _ = file_in(&mut fs, sub, &number.to_string()));
        let wanted = picture(&fs, sub);
        let places = [source, sub];
        for parent in places {
            let inner = clone(&mut fs, pb::BeginCloneOp { parent, ..begin(sub, "inner", true) }).expect("clones");
            assert_eq!(picture(&fs, inner), wanted);
        }
        set_level(&fs, 1);
        fs.work_little(0, 2);
        let id = fs.mutate(begin(source, "snap", true)).expect("begins").id;
        let was_whole = (0..steps).any(|_| fs.mutate(pb::ContinueCloneOp { id }).expect("goes on").is_whole);
        fs.unsessioned(pb::RaiseLevelOp { level: 2 }).expect("raises");
        complete(&mut fs, finish(id, "snap")).expect("clones");
        let copies = [id, fs.lookup(id, "sub").expect("finds").ino];
        let inner: Vec<_> = copies.iter().filter_map(|dir| fs.lookup(*dir, "inner").ok().map(|top| top.ino)).collect();
        assert!(inner.iter().all(|top| picture(&fs, *top) == wanted));
        counts.insert(inner.len());
        if was_whole {
            break;
        }
    }
    assert!(counts.contains(&0) && counts.contains(&2), "{counts:?}");
}

#[test]
fn level_0_has_neither_clones_nor_quotas_of_users() {
    let (mut fs, [source, ..]) = tree();
    fs.store().commit(0, Batch([(keys::level().to_bytes(), None)].into())).expect("commits");
    let sent = fs.send(fs.session(), fs.seq() + 1, begin(source, "dst", false).into_wire());
    assert_eq!(sent, Verdict::Failed(FailureCode::Malformed));
    assert_eq!(fs.mutate(pb::SetQuotaOp { ino: Account::User(1).number(), limits: None }), Err(FsErrno::Stale));
}

#[test]
fn a_snapshot_has_a_tree_of_any_depth_from_level_7_on() {
    let (mut fs, [source, mut deepest, _]) = tree();
    let depth = limits::MOVE_DEPTH_MAX + 4;
    for _ in 0..depth {
        deepest = fs.mkdir_at(deepest, "sub", 0o755).expect("makes").ino;
    }
    set_level(&fs, 6);
    assert_eq!(clone(&mut fs, begin(source, "snap", true)), Err(FsErrno::Loop));
    set_level(&fs, 7);
    assert_eq!(clone(&mut fs, begin(source, "writable", false)), Err(FsErrno::Loop));
    let top = clone(&mut fs, begin(source, "snap", true)).expect("clones");
    let copy = (0..=depth).fold(top, |dir, _| fs.lookup(dir, "sub").expect("is there").ino);
    assert_eq!(fs.mkdir_at(copy, "new", 0o755), Err(FsErrno::ROFs));
}

#[test]
fn users_leave_a_slot_to_root_from_level_7_on() {
    for (level, of_root) in [(6, Err(FsErrno::Busy)), (7, Ok(()))] {
        let (mut fs, [source, ..]) = tree();
        set_level(&fs, level);
        fs.become_user(1000, 1000);
        while fs.mutate(begin(source, "copy", false)).is_ok() {}
        fs.become_user(0, 0);
        assert_eq!(clone(&mut fs, begin(source, "snap", true)).map(drop), of_root);
    }
}
