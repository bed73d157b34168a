//! Tests of access.rs: what is granted to whom, and that a session does no more, whatever its client sends.

use super::*;
use crate::apply::Verdict;
use crate::apply::test_fs::TestFs;
use crate::store::KvCommit;
use holdfast_proto::Op as _;

const VOL: &str = "vol";

fn grant(fs: &mut TestFs, grant: pb::Grant) -> Verdict {
    fs.send(0, 0, pb::GrantAccessOp { grant: Some(grant) }.into_wire())
}

fn enforce(fs: &mut TestFs, enforced: bool) {
    assert!(matches!(fs.send(0, 0, pb::EnforceAccessOp { enforced }.into_wire()), Verdict::Reply(_)));
}

fn access(fs: &TestFs, identity: &str) -> Option<Access> {
    fs.store().view(|view| of(view, identity, VOL)).expect("reads")
}

fn admins(fs: &TestFs) -> [bool; 5] {
    let all = ["admin/a", "node/1", "client/ops", "client/ci", ""];
    all.map(|identity| fs.store().view(|view| may_administer(view, identity)).expect("reads"))
}

#[test]
fn grants_count_once_they_are_enforced() {
    let mut fs = TestFs::new();
    let own = pb::Grant { client: "ci".into(), volume: VOL.into(), read_only: true, ..Default::default() };
    assert!(matches!(grant(&mut fs, own), Verdict::Reply(_)));
    grant(&mut fs, pb::Grant { client: "ops".into(), admin: true, ..Default::default() });
    assert_eq!((access(&fs, "client/x"), admins(&fs)), (Some(ALL), [true; 5]));
    enforce(&mut fs, true);
    assert_eq!(access(&fs, "client/ci"), Some(Access { root: ROOT_INO, read_only: true }));
    assert_eq!([access(&fs, "admin/a"), access(&fs, "client/ops")], [Some(ALL); 2]);
    assert_eq!([access(&fs, "client/x"), access(&fs, "")], [None; 2]);
    assert_eq!(admins(&fs), [true, true, true, false, false]);
    let revoke = |volume: Option<&str>| pb::RevokeAccessOp { client: "ci".into(), volume: volume.map(Into::into) };
    assert!(matches!(fs.send(0, 0, revoke(Some("other")).into_wire()), Verdict::Refused(FsErrno::NoEnt)));
    assert!(matches!(fs.send(0, 0, revoke(None).into_wire()), Verdict::Reply(_)));
    assert_eq!(access(&fs, "client/ci"), None);
    enforce(&mut fs, false);
    assert_eq!(access(&fs, "client/ci"), Some(ALL));
}

#[test]
fn a_monitor_reads_metrics_and_does_nothing_else() {
    let mut fs = TestFs::new();
    for enforced in [false, true] {
        enforce(&mut fs, enforced);
        let may = |identity: &str| fs.store().view(|view| may_monitor(view, identity)).expect("reads");
        assert_eq!(["monitor/p", "admin/a", "client/x"].map(may), [true, true, !enforced]);
        assert_eq!(access(&fs, "monitor/p"), None);
        assert!(!fs.store().view(|view| may_administer(view, "monitor/p")).expect("reads"));
    }
}

#[test]
fn a_grant_that_says_nothing_sensible_is_refused() {
    let mut fs = TestFs::new();
    let good = || pb::Grant { client: "ci".into(), ..Default::default() };
    for bad in [
        pb::Grant { client: "a/b".into(), ..good() },
        pb::Grant { volume: "No Volume".into(), ..good() },
        pb::Grant { path: "a/../b".into(), ..good() },
        pb::Grant { admin: true, read_only: true, ..good() },
        pb::Grant { admin: true, volume: VOL.into(), ..good() },
    ] {
        assert_eq!(grant(&mut fs, bad.clone()), Verdict::Refused(FsErrno::Inval), "{bad:?}");
    }
}

/// A volume with /in/f and /out/f, and a session of a client that may only work below /in.
fn bound(read_only: bool) -> (TestFs, [u64; 4]) {
    let mut fs = TestFs::new();
    let [inside, outside] = ["in", "out"].map(|name| fs.mkdir(name, 0o777).expect("makes").ino);
    let files =
        [inside, outside].map(|dir| fs.create_at(dir, "f", 0o666, true).expect("creates").attr.expect("attr").ino);
    fs.write(files[1], 0, 10).expect("writes");
    grant(&mut fs, pb::Grant { client: "ci".into(), path: "/in".into(), read_only, ..Default::default() });
    enforce(&mut fs, true);
    fs.expire_session();
    fs.become_identity("client/ci");
    fs.open_session();
    (fs, [inside, files[0], outside, files[1]])
}

#[test]
fn a_bound_client_reaches_nothing_outside() {
    let (mut fs, [inside, file, outside, foreign]) = bound(false);
    let no = FsErrno::Access;
    assert!(fs.create_at(inside, "g", 0o600, true).is_ok() && fs.write(file, 0, 5).is_ok());
    assert_eq!(fs.lookup(inside, "..").map(|attr| attr.ino), Ok(inside));
    for dir in [outside, ROOT_INO] {
        assert_eq!(fs.create_at(dir, "x", 0o600, true).map(drop), Err(no));
        assert_eq!(fs.lookup(dir, "f").map(drop), Err(no));
        assert_eq!(fs.getattr(dir).map(drop), Err(no));
        assert_eq!(fs.unlink_at(dir, "f").map(drop), Err(no));
        assert_eq!(fs.rename(inside, "f", dir, "x", 0).map(drop), Err(no));
        assert_eq!(fs.rename(dir, "f", inside, "x", 0).map(drop), Err(no));
    }
    assert_eq!(fs.link(foreign, inside, "stolen").map(drop), Err(no));
    assert_eq!(fs.copy((foreign, 0), (file, 0), 10).map(drop), Err(no));
    assert_eq!(fs.ask(pb::ReadSlicesQuery { ino: foreign, from: 0, to: 10, ..Default::default() }).map(drop), Err(no));
    assert_eq!(fs.ask(pb::ScanSlicesQuery::default()).map(drop), Err(no));
    assert_eq!(fs.mutate(pb::PurgeSlicesOp::default()).map(drop), Err(no));
    assert_eq!(
        fs.mutate(pb::TouchAtimesOp { reads: vec![pb::AtimeRead { ino: foreign, age_ms: 1, relative: false }] })
            .map(drop),
        Err(no)
    );
}

#[test]
fn a_bound_client_reaches_what_it_has_removed_into_the_trash() {
    let (mut fs, [inside, ..]) = bound(false);
    fs.keep_removed(1);
    let dir = fs.mkdir_at(inside, "d", 0o777).expect("makes").ino;
    let file = fs.create_at(dir, "f", 0o666, true).expect("creates").attr.expect("attr").ino;
    fs.unlink_at(dir, "f").expect("removes");
    fs.mutate(pb::RmdirOp { parent: inside, name: "d".into(), remover: None }).expect("removes");
    assert_eq!((fs.write(file, 0, 5).map(drop), fs.getattr(dir).map(drop)), (Ok(()), Ok(())));
    assert_eq!(fs.create_at(dir, "g", 0o600, true).map(drop), Err(FsErrno::NoEnt));
    assert_eq!(fs.lookup(dir, "..").map(|attr| attr.ino), Ok(inside));
    fs.check();
}

#[test]
fn a_bound_client_compacts_its_own_files_and_no_others() {
    let (mut fs, [_, file, _, foreign]) = bound(false);
    fs.write(file, 0, 10).expect("writes");
    let scan = |ino| pb::ScanSlicesQuery { count_max: 9, ino, ..Default::default() };
    let mut pieces = fs.ask(scan(file)).expect("scans").slices;
    assert_eq!(pieces.len(), 1);
    let slice = Some(fs.slice(0, 10));
    assert!(fs.mutate(pb::PackOp { slice: slice.clone(), pieces: pieces.clone() }).is_ok());
    pieces[0].key.as_mut().expect("a key").ino = foreign;
    assert_eq!(fs.mutate(pb::PackOp { slice, pieces }).map(drop), Err(FsErrno::Access));
    assert_eq!(fs.ask(scan(foreign)).map(drop), Err(FsErrno::Access));
}

#[test]
fn what_it_has_open_stays_its_own_after_the_directory_is_gone() {
    let (mut fs, [inside, ..]) = bound(false);
    let dir = fs.mkdir_at(inside, "d", 0o700).expect("makes").ino;
    let open = fs.create_at(dir, "t", 0o600, true).expect("creates").attr.expect("attr").ino;
    fs.unlink_at(dir, "t").expect("removes");
    let op = pb::RmdirOp { parent: inside, name: "d".into(), remover: None };
    fs.mutate(op).expect("removes");
    fs.hold(fs.log_index(), &[open]);
    fs.reclaim(&[dir]);
    assert_eq!(fs.getattr(dir).map(drop), Err(FsErrno::Access));
    assert!(fs.write(open, 0, 5).is_ok());
}

#[test]
fn what_it_has_open_stays_its_own_in_the_trash() {
    let (mut fs, [inside, file, _, foreign]) = bound(false);
    fs.keep_removed(1);
    fs.unlink_at(inside, "f").expect("removes");
    assert!(fs.write(file, 0, 5).is_ok());
    assert_eq!(fs.getattr(foreign).map(drop), Err(FsErrno::Access));
    fs.check();
}

#[test]
fn a_hold_is_no_way_in() {
    let (mut fs, [.., outside, foreign]) = bound(false);
    fs.become_identity("admin/a");
    fs.open_session();
    fs.unlink_at(outside, "f").expect("removes");
    fs.become_identity("client/ci");
    fs.open_session();
    fs.hold(fs.log_index(), &[foreign]);
    assert_eq!(fs.getattr(foreign).map(drop), Err(FsErrno::Access));
}

#[test]
fn a_read_only_client_changes_nothing_and_locks_what_it_likes() {
    let (mut fs, [inside, file, ..]) = bound(true);
    assert_eq!(fs.create_at(inside, "g", 0o600, true).map(drop), Err(FsErrno::ROFs));
    assert_eq!(fs.write(file, 0, 5).map(drop), Err(FsErrno::ROFs));
    assert!(fs.getattr(file).is_ok());
    let mode = pb::LockMode::Exclusive.into();
    let lock = pb::SetLockOp { ino: file, owner: 1, kind: pb::LockKind::Flock.into(), mode, ..Default::default() };
    assert!(fs.mutate(lock).is_ok_and(|reply| reply.granted));
}

#[test]
fn a_session_is_worth_nothing_without_its_key() {
    let mut fs = TestFs::new();
    let lost = Verdict::Failed(pb::FailureCode::SessionLost);
    fs.forget_key();
    assert_eq!(fs.send(fs.session(), 1, pb::MkdirOp::default().into_wire()), lost);
    let ask =
        pb::Query { session: fs.session(), ask: Some(Ask::Statfs(pb::StatfsQuery::default())), ..Default::default() };
    assert_eq!(fs.store().view(|view| crate::query::answer(view, &ask)).expect("answers"), lost);
}

#[test]
fn of_two_administrators_who_revoke_each_other_one_stays() {
    use crate::store::revocation_record::{all, version};
    let mut fs = TestFs::new();
    let mut revoke = |sender: &str, key: &str, undo| {
        let revocation = Some(pb::Revocation { key_id: key.repeat(32), identity: String::new() });
        let result = fs.unsessioned(pb::RevokeKeyOp { revocation, undo, sender_key_id: sender.repeat(32) });
        result.map(|_| fs.store().view(|view| (all(view).expect("reads").len(), version(view).expect("reads"))))
    };
    assert_eq!([revoke("a", "b", false), revoke("a", "b", false)], [Ok((1, 1)); 2]);
    assert_eq!([revoke("b", "a", false), revoke("b", "b", true), revoke("a", "a", false)], [Err(FsErrno::Perm); 3]);
    assert_eq!([revoke("a", "", false), revoke("a", "B", false)], [Err(FsErrno::Inval); 2]);
    assert_eq!(revoke("a", "b", true), Ok((0, 2)));
}
