//! A cluster's state with two volumes, and the way of a mutation into it.

use crate::apply::sessions::screen;
use crate::apply::{Applied, Outcome, Verdict, apply_entry};
use crate::query::background;
use crate::store::codec::Record;
use crate::store::level_record::Level;
use crate::store::{Batch, keys, read};
use bytes::Bytes;
use holdfast_daemon::credentials::token;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_proto::version::levels;
use holdfast_proto::{FsErrno, Op as _, ROOT_INO, limits, slice_id, xattr};
use prost::Message;
use std::collections::BTreeMap;

pub const VOLUME: u32 = 1;
pub const SOURCE: u64 = 9;

pub type State = BTreeMap<Bytes, Bytes>;

/// Where the checks of `Feature::StrictGrants` are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    Apply,
    /// Before the log, at the level before.
    Screen,
    /// Nowhere, as when an old log is applied again.
    None,
}

#[derive(Clone)]
pub struct World {
    pub state: State,
    /// Of the last log entry.
    pub index: u64,
    pub guard: Guard,
}

pub(crate) fn token_id(number: u64) -> String {
    token::id_of(&number.to_le_bytes())
}

pub fn commit(state: &mut State, batch: Batch) {
    for (key, value) in batch.0 {
        match value {
            Some(value) => state.insert(key, value),
            None => state.remove(&key),
        };
    }
}

impl World {
    pub fn new(guard: Guard) -> World {
        let mut world = World { state: State::new(), index: 0, guard }.guarded(guard);
        for (name, uuid) in [("vol", 1), ("other", 2)] {
            let settings = pb::VolumeSettings {
                name: name.into(),
                uuid: vec![uuid; 16].into(),
                storage: Some(pb::Storage::default()),
                block_size: 4 << 20,
                trash_days: 1,
                inline_max: 4096,
                ..Default::default()
            };
            world.by_leader(pb::FormatVolumeOp { settings: Some(settings), root: None });
        }
        world.by_leader(pb::ConfigVolumeOp { name: "vol".into(), keep_changes_s: Some(86_400), ..Default::default() });
        world.by_leader(pb::EnforceAccessOp { enforced: true });
        world.do_chores();
        world
    }

    /// The same files at the level of another guard.
    pub fn guarded(&self, guard: Guard) -> World {
        let level = if guard == Guard::Apply { levels().newest } else { Feature::StrictGrants.level() - 1 };
        let mut world = World { guard, ..self.clone() };
        world.state.insert(keys::level().to_bytes(), Level(level).encode());
        world
    }

    /// Fills /a and /b with something of each kind. Returns the session of the administrator who did.
    pub(crate) fn furnish(&mut self) -> u64 {
        let admin = self.open("admin/root").expect("opens");
        let source = Some(pb::Source { id: SOURCE, url: "s3://source".into(), ..Default::default() });
        let credentials = Some(pb::Storage { secrets: [("key".into(), "secret".into())].into(), ..Default::default() });
        self.by_leader(pb::SetSourceOp { volume: "vol".into(), source, credentials, ..Default::default() });
        self.by_leader(pb::LeaseUpkeepOp { runner: "a host".into(), ..Default::default() });
        let check = pb::Check::Fsck.into();
        self.by_leader(pb::NoteCheckOp { volume: VOLUME, check, finding: "a path".into(), ..Default::default() });
        for name in ["a", "b"] {
            let top = self.mkdir(admin, ROOT_INO, name);
            let limits = Some(pb::QuotaLimits { capacity_bytes: 1 << 40, inodes_max: 0 });
            if name == "b" {
                let limited = self.mkdir(admin, top, "quota");
                self.file(admin, limited, "not counted yet");
                self.does(admin, pb::SetQuotaOp { ino: limited, limits }).expect("sets");
            }
            let x = self.mkdir(admin, top, "x");
            let y = self.mkdir(admin, x, "y");
            self.mkdir(admin, y, "empty");
            for dir in [top, x, y] {
                let ino = self.file(admin, dir, "f");
                self.does(admin, pb::SetXattrOp { ino, name: "user.a".into(), value: name.into(), flags: 0 })
                    .expect("sets");
            }
            self.does(admin, pb::SymlinkOp { parent: x, name: "link".into(), target: name.into() }).expect("links");
            let ino = self.file(admin, top, "immutable");
            self.does(admin, pb::SetXattrOp { ino, name: xattr::IMMUTABLE.into(), ..Default::default() })
                .expect("sets");
            self.file(admin, top, "removed");
            self.does(admin, pb::UnlinkOp { parent: top, name: "removed".into(), ..Default::default() })
                .expect("removes");
            self.snapshot(admin, y, top);
            self.leave_lapsed_lock(ino);
        }
        admin
    }

    /// Locks a file in a session that times out.
    fn leave_lapsed_lock(&mut self, ino: u64) {
        let session = self.open("admin/gone").expect("opens");
        let kind = pb::LockKind::Flock.into();
        let mode = pb::LockMode::Shared.into();
        self.does(session, pb::SetLockOp { ino, owner: 1, kind, mode, ..Default::default() }).expect("locks");
        self.by_leader(pb::ExpireSessionsOp { sessions: vec![session], timed_out: true });
    }

    pub fn now(&self) -> pb::TimeSpec {
        pb::TimeSpec { sec: 1_000_000 + self.index as i64 / 100, nsec: (self.index % 100) as u32 }
    }

    /// Applies a mutation of root as the next entry, and leaves the state as it is.
    pub fn try_op(&self, session: u64, op: Op) -> Applied {
        let key = read::session(&self.state, session).expect("reads").map_or(1, |session| session.key);
        let seq = read::slot(&self.state, session, 0).expect("reads").map_or(1, |slot| slot.seq + 1);
        let creds = Some(pb::Creds::default());
        let mut mutation = pb::Mutation { session, seq, key, creds, op: Some(op), ..Default::default() };
        if self.guard == Guard::Screen {
            screen::screen(&self.state, &mut mutation).expect("reads");
        }
        let entry = pb::LogEntry { time: Some(self.now()), mutations: vec![mutation], ..Default::default() };
        apply_entry(&self.state, self.index + 1, &entry).expect("applies")
    }

    pub fn send(&mut self, session: u64, op: Op) -> Outcome {
        let Applied { batch, mut outcomes } = self.try_op(session, op);
        commit(&mut self.state, batch);
        self.index += 1;
        outcomes.remove(0)
    }

    /// Sends a mutation again after the owners in its way have returned their directories.
    pub(crate) fn insist(&mut self, session: u64, op: Op) -> Verdict {
        loop {
            let outcome = self.send(session, op.clone());
            if outcome.effects.owned.is_empty() {
                return outcome.verdict;
            }
            self.recall(&outcome.effects.owned);
        }
    }

    /// `owned`: sessions, each with a directory that it returns.
    pub fn recall(&mut self, owned: &[(u64, u64)]) {
        for &(session, dir) in owned {
            let owner = read::owner(&self.state, session).expect("reads").expect("an owner").id;
            self.does(session, pb::AheadOp { owner, returned: vec![dir], ..Default::default() }).expect("returns");
        }
    }

    pub fn does<O: holdfast_proto::Op>(&mut self, session: u64, op: O) -> Result<O::Reply, FsErrno> {
        match self.insist(session, op.into_wire()) {
            Verdict::Reply(reply) => Ok(O::Reply::decode(reply).expect("decodes")),
            Verdict::Refused(errno) => Err(errno),
            Verdict::Failed(code) => panic!("{} failed: {code:?}", O::NAME),
        }
    }

    pub fn by_leader(&mut self, op: impl holdfast_proto::Op) {
        self.send(0, op.into_wire());
    }

    pub(crate) fn do_chores(&mut self) {
        for _ in 0..4 {
            for op in background::chores(&self.state, self.now().into()).expect("reads") {
                self.send(0, op);
            }
        }
        let inos = background::reclaimable_through(&self.state, VOLUME, self.index, 100).expect("reads");
        self.by_leader(pb::ReclaimOp { volume: VOLUME, inos, answered_through: Some(self.index) });
    }

    pub fn grant(&mut self, client: &str, path: &str, read_only: bool) {
        let grant =
            pb::Grant { client: client.into(), volume: "vol".into(), path: path.into(), read_only, admin: false };
        self.send(0, pb::GrantAccessOp { grant: Some(grant) }.into_wire());
    }

    /// Makes a token of root that lasts an hour, and returns its identity. A writer's directory gets a quota.
    pub fn token(&mut self, admin: u64, root: u64, capacity_bytes: u64) -> Result<String, FsErrno> {
        if capacity_bytes > 0 {
            let limits = Some(pb::QuotaLimits { capacity_bytes, inodes_max: 0 });
            self.does(admin, pb::SetQuotaOp { ino: root, limits })?;
        }
        let id = token_id(self.index);
        let metadata_bytes_max = limits::TOKEN_METADATA_BYTES_DEFAULT;
        let op =
            pb::CreateTokenOp { id, root, capacity_bytes, metadata_bytes_max, lifetime_s: 3600, ..Default::default() };
        self.does(admin, op).map(|made| token::identity(&made.id))
    }

    pub fn open(&mut self, identity: &str) -> Result<u64, FsErrno> {
        let op = pb::OpenSessionOp {
            uuid: u128::from(self.index).to_le_bytes().to_vec().into(),
            volume: "vol".into(),
            host: format!("host of {identity}"),
            identity: identity.into(),
            ..Default::default()
        };
        self.does(0, op).map(|reply| reply.session)
    }

    pub fn mkdir(&mut self, session: u64, parent: u64, name: &'static str) -> u64 {
        let op = pb::MkdirOp { parent, name: name.into(), mode: 0o755, umask: 0 };
        self.does(session, op).expect("makes").attr.expect("attr").ino
    }

    /// Makes a file with one slice.
    pub fn file(&mut self, session: u64, parent: u64, name: &'static str) -> u64 {
        let op = pb::CreateOp { parent, name: name.into(), mode: 0o644, ..Default::default() };
        let ino = self.does(session, op).expect("creates").attr.expect("attr").ino;
        let slices = vec![piece(self.new_slice_id(session, 0))];
        self.does(session, pb::CommitWriteOp { ino, slices, ..Default::default() }).expect("commits");
        ino
    }

    /// Makes the snapshot "snapshot" in `parent`.
    pub fn snapshot(&mut self, session: u64, ino: u64, parent: u64) {
        let name = Bytes::from("snapshot");
        let begin = pb::BeginCloneOp { ino, parent, name: name.clone(), read_only: true };
        let id = self.does(session, begin).expect("begins").id;
        while !self.does(session, pb::ContinueCloneOp { id }).expect("copies").is_whole {}
        self.does(session, pb::FinishCloneOp { id, parent, name }).expect("finishes");
    }

    /// One of 256 unused ids for the next entry.
    pub(crate) fn new_slice_id(&self, session: u64, number: u8) -> u64 {
        slice_id::new(session, (self.index + 1) << 8 | u64::from(number))
    }
}

/// A whole slice of 100 bytes, at the beginning of a file.
pub fn piece(slice_id: u64) -> pb::Piece {
    pb::Piece { slice_id, len: 100, slice_len: 100, block_crc32c: vec![1], ..Default::default() }
}
