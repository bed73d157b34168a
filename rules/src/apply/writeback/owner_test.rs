//! What an owner may do ahead of the cluster, and what others may not do meanwhile.

use super::*;
use crate::apply::Verdict;
use crate::apply::test_fs::{TestFs, VOLUME};
use crate::apply::writeback::ahead::Rehearsal;
use crate::store::codec::Record;
use crate::store::known::Known;
use crate::store::level_record::Level;
use crate::store::records::Stamp;
use crate::store::{Batch, KvCommit};
use holdfast_proto::pb::FailureCode;
use holdfast_proto::{Op as _, ROOT_INO};
use prost::Message;

/// A session that owns the new directory "d", and what its mount knows of it.
struct Mount {
    session: u64,
    seq: u64,
    dir: u64,
    known: Known,
    rehearsal: Rehearsal,
    steps: Vec<pb::Step>,
}

impl Mount {
    fn new(fs: &mut TestFs) -> Mount {
        let dir = fs.mkdir("d", 0o755).expect("makes").ino;
        let reply = fs.mutate(pb::OwnOp { ino: dir }).expect("owns");
        let mut known = Known::new(VOLUME);
        known.put(&keys::usage(VOLUME), reply.allowance.as_ref().expect("allows").usage.clone());
        let listed = fs.ask(pb::OwnedQuery { ino: dir, after: 0 }).expect("lists");
        known.load(dir, listed.pairs, |_| false).expect("loads");
        let mut owner = Owner { id: reply.owner, since: reply.since, inos: <_>::default() };
        owner.learn(&reply.allowance.expect("allows").inos);
        let (session, level) = (fs.session(), 1);
        let rehearsal = Rehearsal { volume: VOLUME, session, level, owner, order: fs.log_index() };
        Mount { session, seq: fs.seq(), dir, known, rehearsal, steps: Vec::new() }
    }

    fn try_op<O: holdfast_proto::Op>(&mut self, op: O) -> Result<Result<O::Reply, FsErrno>, StoreError> {
        let (op, creds) = (op.into_wire(), pb::Creds::default());
        let now = Stamp { sec: 5_000 + self.steps.len() as i64, nsec: 7 };
        let rehearsed = self.rehearsal.run(&self.known, &creds, now, &op)?;
        let reply = match rehearsed.verdict {
            Verdict::Reply(reply) => O::Reply::decode(reply).expect("decodes"),
            Verdict::Refused(errno) => return Ok(Err(errno)),
            Verdict::Failed(code) => panic!("{code:?}"),
        };
        self.known.apply(rehearsed.batch);
        let mutation = Some(pb::Mutation { creds: Some(creds), op: Some(op), ..Default::default() });
        self.steps.push(pb::Step {
            mutation,
            time: Some(now.into()),
            result: rehearsed.result,
            level: rehearsed.level,
        });
        Ok(Ok(reply))
    }

    fn does<O: holdfast_proto::Op>(&mut self, op: O) -> O::Reply {
        self.try_op(op).expect("knows").expect("does")
    }

    fn create(&mut self, name: &'static str) -> u64 {
        let op = pb::CreateOp { parent: self.dir, name: name.into(), mode: 0o644, exclusive: true, umask: 0o22 };
        self.does(op).attr.expect("attr").ino
    }

    /// Sends what it has done.
    fn send(&mut self, fs: &mut TestFs, returned: Vec<u64>) -> Verdict {
        self.seq += 1;
        let (owner, steps) = (self.rehearsal.owner.id, std::mem::take(&mut self.steps));
        fs.send(self.session, self.seq, pb::AheadOp { owner, steps, returned, quotas: Vec::new() }.into_wire())
    }

    fn sends(&mut self, fs: &mut TestFs, returned: Vec<u64>) -> pb::AheadReply {
        let Verdict::Reply(reply) = self.send(fs, returned) else { panic!("refused") };
        pb::AheadReply::decode(reply).expect("decodes")
    }
}

#[test]
fn what_a_mount_does_ahead_has_the_same_result_on_the_nodes() {
    let mut fs = TestFs::new();
    let mut mount = Mount::new(&mut fs);
    let file = mount.create("f");
    let slice = fs.slice(0, 100);
    let written = mount.does(pb::CommitWriteOp { ino: file, slices: vec![slice], ..Default::default() });
    mount.does(pb::SetattrOp { ino: file, mode: Some(0o600), ..Default::default() });
    let sub = mount.does(pb::MkdirOp { parent: mount.dir, name: "sub".into(), mode: 0o755, umask: 0 });
    let sub = sub.attr.expect("attr").ino;
    mount.does(pb::SymlinkOp { parent: sub, name: "l".into(), target: "../f".into() });
    let rename = pb::RenameOp {
        parent: mount.dir,
        name: "f".into(),
        new_parent: sub,
        new_name: "g".into(),
        ..Default::default()
    };
    mount.does(rename);
    mount.create("gone");
    mount.does(pb::UnlinkOp { parent: mount.dir, name: "gone".into(), ..Default::default() });
    assert_eq!(
        mount.try_op(pb::UnlinkOp { parent: mount.dir, name: "gone".into(), ..Default::default() }).expect("knows"),
        Err(FsErrno::NoEnt)
    );
    assert_eq!(mount.sends(&mut fs, Vec::new()).done, 8);
    let attr = fs.getattr(file).expect("is there");
    assert_eq!((attr.size, attr.mode, attr.parent), (100, 0o600, sub));
    assert_eq!(attr.mtime, written.attr.expect("attr").mtime, "the time that the mount has shown");
    assert_eq!(fs.lookup(sub, "g").map(|attr| attr.ino), Ok(file));
    fs.check();
}

#[test]
fn a_step_that_truncates_to_the_same_size_keeps_the_rules_of_its_mount() {
    for level in [7, 8] {
        let mut fs = TestFs::new();
        let mut mount = Mount::new(&mut fs);
        mount.rehearsal.level = level;
        let ino = mount.create("f");
        let created = mount.known.inode(ino).expect("is known").data_version;
        mount.does(pb::SetattrOp { ino, size: Some(0), ..Default::default() });
        assert_eq!(mount.sends(&mut fs, Vec::new()).done, 2);
        assert_eq!(fs.attr(ino).data_version > created, level == 8);
    }
}

#[test]
fn a_mount_leaves_it_to_the_nodes_whether_a_late_append_is_superseded() {
    let mut fs = TestFs::new();
    let mut mount = Mount::new(&mut fs);
    mount.rehearsal.level = 8;
    let ino = mount.create("f");
    let found_version = mount.known.inode(ino).expect("is known").data_version;
    let mut append = |is_late| {
        let slices = vec![fs.slice(0, 10)];
        pb::CommitWriteOp { ino, slices, appended_at: Some(0), found_version, is_late, ..Default::default() }
    };
    mount.does(append(false));
    assert!(matches!(mount.try_op(append(true)), Err(StoreError::Unknown(_))));
    assert_eq!(mount.sends(&mut fs, Vec::new()).done, 2);

    let listed = fs.ask(pb::OwnedQuery { ino: mount.dir, after: 0 }).expect("lists");
    assert!(listed.pairs.iter().all(|pair| pair.value[0] == 1), "mounts of version 0.8 read only version 1");
}

#[test]
fn a_step_with_another_result_is_not_done_and_neither_is_what_follows() {
    let mut fs = TestFs::new();
    let mut mount = Mount::new(&mut fs);
    for name in ["a", "b", "c"] {
        mount.create(name);
    }
    mount.steps[1].result ^= 1;
    assert_eq!(mount.sends(&mut fs, vec![mount.dir]).done, 1);
    assert!(fs.lookup(mount.dir, "a").is_ok());
    assert_eq!(
        [fs.lookup(mount.dir, "b"), fs.lookup(mount.dir, "c")].map(|found| found.err()),
        [Some(FsErrno::NoEnt); 2]
    );
    fs.check();
}

#[test]
fn others_touch_nothing_in_an_owned_directory_until_it_is_returned() {
    let mut fs = TestFs::new();
    let mut mount = Mount::new(&mut fs);
    let file = mount.create("f");
    assert_eq!(mount.sends(&mut fs, Vec::new()).done, 1);
    fs.open_session();
    let (other, before) = (fs.session(), fs.getattr(mount.dir));
    let create = pb::CreateOp { parent: mount.dir, name: "x".into(), mode: 0o600, exclusive: true, umask: 0 };
    let blocked = |fs: &mut TestFs, op: Op| {
        let verdict = fs.send(other, 1, op);
        assert_eq!(verdict, Verdict::Failed(FailureCode::Owned));
        assert!(fs.last_effects().dirs.is_empty());
        fs.last_effects().owned.clone()
    };
    let owned = vec![(mount.session, mount.dir)];
    assert_eq!(blocked(&mut fs, create.clone().into_wire()), owned);
    assert_eq!(blocked(&mut fs, pb::OwnOp { ino: mount.dir }.into_wire()), owned);
    assert_eq!(blocked(&mut fs, pb::SetattrOp { ino: file, mode: Some(0), ..Default::default() }.into_wire()), owned);
    assert_eq!(blocked(&mut fs, pb::RmdirOp { parent: ROOT_INO, name: "d".into(), remover: None }.into_wire()), owned);
    assert_eq!(
        blocked(&mut fs, pb::UnlinkOp { parent: mount.dir, name: "g".into(), ..Default::default() }.into_wire()),
        owned,
        "it may be there"
    );
    assert_eq!(fs.getattr(mount.dir), before);
    mount.create("g");
    assert_eq!(mount.sends(&mut fs, vec![mount.dir]).done, 1);
    assert!(fs.last_effects().returned);
    assert!(matches!(fs.send(other, 1, create.into_wire()), Verdict::Reply(_)));
    fs.check();
}

/// Logs of that level are replayed.
#[test]
fn at_level_1_a_second_owner_takes_the_directory_and_the_first_loses_its_steps() {
    let mut fs = TestFs::new();
    fs.store().commit(0, Batch([(keys::level().to_bytes(), Some(Level(1).encode()))].into())).expect("commits");
    let mut mount = Mount::new(&mut fs);
    mount.create("f");
    fs.open_session();
    fs.mutate(pb::OwnOp { ino: mount.dir }).expect("takes it");
    assert_eq!(mount.sends(&mut fs, Vec::new()).done, 0);
}

#[test]
fn an_owner_from_whom_everything_was_taken_has_lost_what_it_did() {
    let mut fs = TestFs::new();
    let mut mount = Mount::new(&mut fs);
    mount.create("f");
    fs.unsessioned(pb::SeizeOp { owner: mount.rehearsal.owner.id }).expect("seizes");
    assert_eq!(mount.send(&mut fs, Vec::new()), Verdict::Refused(FsErrno::Stale));
    fs.open_session();
    fs.create_at(mount.dir, "f", 0o600, true).expect("nobody owns it");
    fs.expire(mount.session);
    assert_eq!(fs.store().view(|view| read::owners_count(view)).expect("reads"), 0);
    fs.check();
}
