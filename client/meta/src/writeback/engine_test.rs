//! Random operations by a mount that works ahead of the cluster, beside one that does not. Each gets the result that it
//! would get if there were no such thing: a second state, on which every operation is done at once, is the judge.
//! Meanwhile the background jobs and the commands for upkeep run (upkeep_test.rs).

#[path = "engine/loading_test.rs"]
mod loading;
#[path = "engine/upkeep_test.rs"]
mod upkeep;

use super::*;
use holdfast_proto::version::levels;
use holdfast_proto::{Ask as _, Op as _, session_key};
use holdfast_rules::apply::{apply_entry, invariants};
use holdfast_rules::store::KvCommit;
use holdfast_rules::store::mem_store::MemStore;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const VOLUME: u32 = 1;
const NAMES: [&str; 3] = ["a", "b", "c"];

type Answer = Result<Bytes, FsErrno>;

/// The nodes, which always agree.
#[derive(Default)]
struct Cluster {
    store: MemStore,
    index: u64,
    /// The object store: the bytes of each slice.
    objects: BTreeMap<u64, Bytes>,
}

/// A session, and the last number of its slot.
#[derive(Clone, Copy, Default)]
struct Sender {
    session: u64,
    key: u64,
    seq: u64,
}

impl Cluster {
    fn new(trash_days: u32, inodes_max: u64) -> Rc<RefCell<Cluster>> {
        let mut cluster = Cluster::default();
        cluster.send(&mut Sender::default(), pb::RaiseLevelOp { level: levels().newest }.into_wire());
        let settings = pb::VolumeSettings {
            name: "v".into(),
            uuid: Bytes::from_static(&[7; 16]),
            storage: Some(pb::Storage::default()),
            block_size: 4 << 20,
            inline_max: 1 << 16,
            trash_days,
            inodes_max,
            ..Default::default()
        };
        cluster.send(&mut Sender::default(), pb::FormatVolumeOp { settings: Some(settings), root: None }.into_wire());
        Rc::new(RefCell::new(cluster))
    }

    fn open(&mut self, number: u8) -> Sender {
        let uuid = [number; 16];
        let op = pb::OpenSessionOp { uuid: Bytes::copy_from_slice(&uuid), volume: "v".into(), ..Default::default() };
        let (reply, _) = self.send(&mut Sender::default(), op.into_wire());
        let Verdict::Reply(reply) = reply else { panic!("no session: {reply:?}") };
        let session = pb::OpenSessionReply::decode(reply).expect("decodes").session;
        Sender { session, key: session_key::stored(&uuid, ""), seq: 0 }
    }

    /// Also returns the sessions and directories that are in the way.
    fn send(&mut self, sender: &mut Sender, op: Op) -> (Verdict, Vec<(u64, u64)>) {
        self.index += 1;
        let Sender { session, key, seq } = *sender;
        let seq = if session == 0 { 0 } else { seq + 1 };
        let creds = Some(pb::Creds::default());
        let mutation =
            pb::Mutation { session, key, slot: 0, seq, creds, fingerprint: 0, lacks_blocks: false, op: Some(op) };
        let time = Some(pb::TimeSpec { sec: 1_000 + self.index as i64, nsec: 0 });
        let entry = pb::LogEntry { time, mutations: vec![mutation], ..Default::default() };
        let mut applied = self.store.view(|view| apply_entry(view, self.index, &entry)).expect("applies");
        self.store.commit(self.index, applied.batch).expect("commits");
        let outcome = applied.outcomes.pop().expect("an outcome");
        if !matches!(outcome.verdict, Verdict::Failed(_)) {
            sender.seq = seq;
        }
        (outcome.verdict, outcome.effects.owned)
    }

    fn ask(&self, sender: &Sender, ask: &Ask) -> (Answer, Vec<(u64, u64)>) {
        let (session, key, creds) = (sender.session, sender.key, Some(pb::Creds::default()));
        let query = pb::Query { session, key, creds, ask: Some(ask.clone()), ..Default::default() };
        self.store.view(|view| {
            let verdict = query::answer(view, &query).expect("answers");
            let owned = query::owned::in_the_way(view, &query, &verdict).expect("looks");
            let answer = match verdict {
                Verdict::Reply(reply) => Ok(reply),
                Verdict::Refused(errno) => Err(errno),
                Verdict::Failed(code) => panic!("{ask:?} failed: {code:?}"),
            };
            (answer, owned)
        })
    }
}

/// Something that a program can use.
trait Filesystem {
    fn mutate(&mut self, op: Op) -> Answer;
    fn ask(&mut self, ask: Ask) -> Answer;
    fn session(&self) -> u64;
    fn cluster(&self) -> Rc<RefCell<Cluster>>;
    fn forget_slices(&mut self, _ino: u64) {}
}

/// A mount that asks the cluster each time. `owner`: who may own what it needs.
struct Plain {
    cluster: Rc<RefCell<Cluster>>,
    sender: Sender,
    owner: Option<Rc<RefCell<Mount>>>,
}

impl Plain {
    fn recall(&self, owned: Vec<(u64, u64)>) -> bool {
        if owned.is_empty() {
            return false;
        }
        let mut owner = self.owner.as_ref().expect("somebody owns it").borrow_mut();
        let dirs: Vec<u64> = owned.iter().map(|(_, dir)| *dir).collect();
        let now = owner.now;
        owner.engine.recalled(&dirs, now);
        owner.engine.forgotten(&dirs);
        owner.flush();
        true
    }
}

impl Filesystem for Plain {
    fn mutate(&mut self, op: Op) -> Answer {
        loop {
            let (verdict, owned) = self.cluster.borrow_mut().send(&mut self.sender, op.clone());
            match verdict {
                Verdict::Reply(reply) => return Ok(reply),
                Verdict::Refused(errno) => return Err(errno),
                Verdict::Failed(code) => assert!(self.recall(owned), "{op:?} failed: {code:?}"),
            }
        }
    }

    fn ask(&mut self, ask: Ask) -> Answer {
        loop {
            let (answer, owned) = self.cluster.borrow().ask(&self.sender, &ask);
            if !self.recall(owned) {
                return answer;
            }
        }
    }

    fn session(&self) -> u64 {
        self.sender.session
    }

    fn cluster(&self) -> Rc<RefCell<Cluster>> {
        self.cluster.clone()
    }
}

/// A mount that works ahead. It does what `Writeback` does, without waiting for anything.
struct Mount {
    cluster: Rc<RefCell<Cluster>>,
    sender: Sender,
    engine: Engine,
    now: Instant,
    time: i64,
    ahead_count: usize,
}

impl Mount {
    fn new(cluster: &Rc<RefCell<Cluster>>, number: u8) -> Mount {
        let sender = cluster.borrow_mut().open(number);
        let mut engine = Engine::default();
        engine.set_volume(VOLUME);
        engine.begin(sender.session);
        Mount { cluster: cluster.clone(), sender, engine, now: Instant::now(), time: 5_000, ahead_count: 0 }
    }

    fn send(&mut self, op: Op) -> Answer {
        match self.cluster.borrow_mut().send(&mut self.sender, op) {
            (Verdict::Reply(reply), _) => Ok(reply),
            (Verdict::Refused(errno), _) => Err(errno),
            (Verdict::Failed(code), owned) => panic!("failed: {code:?} {owned:?}"),
        }
    }

    fn flush(&mut self) {
        while self.engine.has_work() {
            self.send_batch();
        }
    }

    fn send_batch(&mut self) {
        let batch = self.engine.batch();
        let reply =
            pb::AheadReply::decode(self.send(batch.op.clone().into_wire()).expect("still owns")).expect("decodes");
        let step = batch.op.steps.get(reply.done as usize).cloned();
        assert!(self.engine.confirmed(&batch.op, reply, self.now), "another result: {step:?}");
    }

    fn own(&mut self, dir: u64) {
        self.own_while(dir, |_| {});
    }

    /// `meanwhile`: happens while the records are on their way.
    fn own_while(&mut self, dir: u64, meanwhile: impl FnOnce(&mut Mount)) {
        if !self.engine.starts_loading(dir, self.now) {
            return;
        }
        self.flush();
        let owned = self.send(pb::OwnOp { ino: dir }.into_wire()).map(pb::OwnReply::decode);
        let pairs = owned
            .is_ok_and(|reply| self.engine.granted(reply.expect("decodes"), levels().newest, self.now))
            .then(|| {
                let (mut pairs, mut after) = (Vec::new(), 0);
                loop {
                    let ask = pb::OwnedQuery { ino: dir, after }.into_wire();
                    let page = self.cluster.borrow().ask(&self.sender, &ask).0.expect("lists");
                    let page = pb::OwnedReply::decode(page).expect("decodes");
                    pairs.extend(page.pairs);
                    after = page.reached;
                    if after == 0 {
                        break;
                    }
                }
                pairs
            });
        meanwhile(self);
        if !self.engine.loaded(dir, pairs, self.now) {
            self.engine.forgotten(&[dir]);
        }
    }
}

impl Filesystem for Mount {
    fn mutate(&mut self, op: Op) -> Answer {
        (self.now, self.time) = (self.now + Duration::from_millis(300), self.time + 1);
        let (time, mut owned) = (Stamp { sec: self.time, nsec: 3 }, None);
        loop {
            match self.engine.attempt(&pb::Creds::default(), &op, time, self.now) {
                Tried::Done(reply) => {
                    self.ahead_count += 1;
                    return Ok(reply);
                }
                Tried::Refused(errno) => return Err(errno),
                Tried::Full => self.send_batch(),
                Tried::Own(dir) if owned != Some(dir) => {
                    owned = Some(dir);
                    self.own(dir);
                }
                Tried::Own(_) | Tried::Unsure => break,
            }
        }
        let mut moved = Vec::new();
        if matches!(op, Op::Rename(_) | Op::Rmdir(_)) {
            for (parent, name) in places(&op) {
                let ask = pb::LookupQuery { parent, name: name.expect("a name").clone() }.into_wire();
                moved.extend(
                    self.ask(ask).ok().and_then(|reply| pb::EntryReply::decode(reply).ok()?.attr).map(|a| a.ino),
                );
            }
        }
        assert!(self.engine.begins(&op, &moved, self.now));
        self.flush();
        let answer = self.send(op.clone());
        let attr = answer.as_ref().ok().and_then(|reply| pb::EntryReply::decode(reply.clone()).ok()?.attr);
        self.engine.ended(&op, &moved, attr.as_ref(), self.now);
        answer
    }

    fn ask(&mut self, ask: Ask) -> Answer {
        loop {
            match self.engine.ask(&pb::Creds::default(), &ask) {
                Asked::Known(answer) => return answer,
                Asked::Flush => self.flush(),
                Asked::Ask => {}
            }
            let answer = self.cluster.borrow().ask(&self.sender, &ask).0;
            let entry = |reply: &Bytes| pb::EntryReply::decode(reply.clone()).ok();
            let Some(mut entry) = answer.as_ref().ok().and_then(entry).filter(|entry| entry.attr.is_some()) else {
                return answer;
            };
            if entry.attr.as_mut().is_some_and(|attr| self.engine.correct(attr)) {
                return Ok(entry.encode_to_vec().into());
            }
            self.flush();
        }
    }

    fn session(&self) -> u64 {
        self.sender.session
    }

    fn cluster(&self) -> Rc<RefCell<Cluster>> {
        self.cluster.clone()
    }

    fn forget_slices(&mut self, ino: u64) {
        self.engine.forget_slices(ino);
    }
}

fn attr(fs: &mut dyn Filesystem, ask: Ask) -> Result<pb::Attr, FsErrno> {
    fs.ask(ask).map(|reply| pb::EntryReply::decode(reply).expect("decodes").attr.expect("attr"))
}

/// Everything happens in one directory of the root.
const TOP: &str = "top";

fn find(fs: &mut dyn Filesystem, path: &[&'static str]) -> Result<u64, FsErrno> {
    [TOP].iter().chain(path).try_fold(ROOT_INO, |parent, name| {
        attr(fs, pb::LookupQuery { parent, name: (*name).into() }.into_wire()).map(|attr| attr.ino)
    })
}

/// What a program does, by path.
#[derive(Clone, Debug)]
struct Deed {
    what: u32,
    at: Vec<&'static str>,
    to: Vec<&'static str>,
    name: &'static str,
    new_name: &'static str,
    number: u64,
}

impl Deed {
    fn random(random: &mut StdRng, number: u64) -> Deed {
        let mut path = || (0..random.random_range(0..2)).map(|_| *NAMES.choose(random).expect("some")).collect();
        let (at, to): (Vec<_>, Vec<_>) = (path(), path());
        let mut name = || *NAMES.choose(random).expect("some");
        let (name, new_name) = (name(), name());
        Deed { what: random.random_range(0..21), at, to, name, new_name, number }
    }

    fn does(&self, fs: &mut dyn Filesystem) -> Result<(), FsErrno> {
        let Deed { what, name, new_name, number, .. } = *self;
        let (parent, name, new_name) = (find(fs, &self.at)?, Bytes::from(name), Bytes::from(new_name));
        let file = |fs: &mut dyn Filesystem| {
            attr(fs, pb::LookupQuery { parent, name: name.clone() }.into_wire()).map(|attr| attr.ino)
        };
        let mode = 0o600 + (number % 64) as u32;
        let op = match what {
            0..=2 => pb::CreateOp { parent, name, mode, exclusive: number % 2 == 0, umask: 0 }.into_wire(),
            3 | 4 => pb::MkdirOp { parent, name, mode: mode | 0o100, umask: 0 }.into_wire(),
            5 => pb::SymlinkOp { parent, name, target: new_name }.into_wire(),
            6 | 7 => pb::UnlinkOp { parent, name, ..Default::default() }.into_wire(),
            8 => pb::RmdirOp { parent, name, remover: None }.into_wire(),
            9 | 10 => {
                let (new_parent, flags) = (find(fs, &self.to)?, if number % 5 == 0 { 2 } else { 0 });
                pb::RenameOp { parent, name, new_parent, new_name, flags, condition: None }.into_wire()
            }
            11 => {
                let (ino, new_parent) = (file(fs)?, find(fs, &self.to)?);
                pb::LinkOp { ino, new_parent, new_name, from_trash: false }.into_wire()
            }
            12 => pb::SetattrOp { ino: file(fs)?, mode: Some(mode), ..Default::default() }.into_wire(),
            13 => pb::SetattrOp { ino: file(fs)?, size: Some(number % 50), by_handle: true, ..Default::default() }
                .into_wire(),
            14 => pb::SetXattrOp { ino: file(fs)?, name: "user.x".into(), value: new_name, flags: 0 }.into_wire(),
            15 => {
                let (ino_in, ino_out) = (file(fs)?, find(fs, &[&self.to[..], &[self.new_name]].concat())?);
                let (offset_in, offset_out, len) = (number % 7, number % 11, 5 + number % 90);
                pb::CopyFileRangeOp { ino_in, offset_in, ino_out, offset_out, len, expected_version: None }.into_wire()
            }
            16 => {
                let (mode, offset, len) = (if number.is_multiple_of(2) { 3 } else { 0 }, number % 20, 1 + number % 40);
                pb::FallocateOp { ino: file(fs)?, offset, len, mode }.into_wire()
            }
            _ => {
                let (ino, len) = (file(fs)?, 1 + (number % 30) as u32);
                let data = Bytes::from(vec![number as u8; len as usize]);
                let (slice_id, chunk_offset) = (fs.session() << 32 | (number + 1), (number % 40) as u32);
                let slice = match what {
                    17 => pb::Piece { chunk_offset, len, slice_id, data, ..Default::default() },
                    _ => pb::Piece { chunk_offset, ..upkeep::store(fs, slice_id, data) },
                };
                pb::CommitWriteOp { ino, slices: vec![slice], ..Default::default() }.into_wire()
            }
        };
        fs.mutate(op).map(drop)
    }
}

/// What programs see of a tree, without numbers and times.
fn tree(fs: &mut dyn Filesystem, dir: u64, path: &str, seen: &mut BTreeMap<String, String>) {
    let ask = pb::ReaddirQuery { ino: dir, after: 0, bytes_max: 1 << 16, with_attrs: false };
    let listing = pb::ReaddirReply::decode(fs.ask(ask.into_wire()).expect("lists")).expect("decodes");
    for entry in listing.entries {
        let (name, ino) = (entry.name, entry.ino);
        let shown = attr(fs, pb::LookupQuery { parent: dir, name: name.clone() }.into_wire()).expect("is there");
        assert_eq!((shown.ino, attr(fs, pb::GetattrQuery { ino }.into_wire())), (ino, Ok(shown)));
        let pb::Attr { kind, mode, nlink, size, xattrs, .. } = shown;
        let path = format!("{path}/{}", String::from_utf8_lossy(&name));
        let bytes = (shown.kind() == pb::FileKind::Regular).then(|| upkeep::read(fs, ino, size));
        seen.insert(path.clone(), format!("{kind} {mode:o} {nlink} {size} {xattrs} {bytes:?}"));
        if shown.kind() == pb::FileKind::Directory {
            tree(fs, ino, &path, seen);
        }
    }
}

fn all(fs: &mut dyn Filesystem) -> BTreeMap<String, String> {
    let mut seen = BTreeMap::new();
    tree(fs, ROOT_INO, "", &mut seen);
    seen
}

fn run(seed: u64, jobs: &mut upkeep::Jobs) -> usize {
    let (mut random, trash) = (StdRng::seed_from_u64(seed), seed.is_multiple_of(3).into());
    let inodes_max = if seed % 5 == 1 { 12 } else { 0 };
    let (cluster, judges) = (Cluster::new(trash, inodes_max), Cluster::new(trash, inodes_max));
    let mount = Rc::new(RefCell::new(Mount::new(&cluster, 1)));
    let sender = cluster.borrow_mut().open(2);
    let mut other = Plain { cluster: cluster.clone(), sender, owner: Some(mount.clone()) };
    let sender = judges.borrow_mut().open(1);
    let mut judge = Plain { cluster: judges, sender, owner: None };
    let top = pb::MkdirOp { parent: ROOT_INO, name: TOP.into(), mode: 0o755, umask: 0 };
    assert!(mount.borrow_mut().mutate(top.clone().into_wire()).is_ok() && judge.mutate(top.into_wire()).is_ok());
    for number in 0..500 {
        let deed = Deed::random(&mut random, number);
        let wanted = deed.does(&mut judge);
        let is_other = random.random_range(0..50) == 0;
        let found = if is_other { deed.does(&mut other) } else { deed.does(&mut *mount.borrow_mut()) };
        assert_eq!(found, wanted, "seed {seed}, {number}, other: {is_other}: {deed:?}");
        match random.random_range(0..100) {
            0 => mount.borrow_mut().flush(),
            3..=10 => jobs.run_one(&mut random, &mount, &mut other, &mut judge),
            1 | 11 => assert_eq!(all(&mut *mount.borrow_mut()), all(&mut judge), "seed {seed}, {number}"),
            2 => assert_eq!(all(&mut other), all(&mut judge), "seed {seed}, {number}: what others see"),
            _ => {}
        }
    }
    mount.borrow_mut().flush();
    assert_eq!(all(&mut other), all(&mut judge), "seed {seed}");
    let problems = cluster.borrow().store.view(|view| invariants::check(view)).expect("reads");
    assert!(problems.is_empty(), "seed {seed}: {problems:#?}");
    mount.borrow_mut().ahead_count
}

#[test]
fn nobody_can_tell_that_a_mount_works_ahead() {
    let rounds = std::env::var("HOLDFAST_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(60);
    let first = std::env::var("HOLDFAST_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(0);
    let mut jobs = upkeep::Jobs::default();
    let ahead_count: usize = (first..first + rounds).map(|seed| run(seed, &mut jobs)).sum();
    assert!(rounds < 60 || jobs.have_all_met_an_owner(), "{jobs:?}");
    assert!(ahead_count as u64 > 30 * rounds, "only {ahead_count} operations were done ahead");
}
