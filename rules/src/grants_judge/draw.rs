//! Draws the arguments of requests. The sender knows the whole state, so a guess that is possible is also made.

use super::requests::{ASKS, OPS, steps};
use super::scope::{self, Entry, Scope};
use super::world::{self, Guard, State, VOLUME, World};
use crate::apply::ahead::Rehearsal;
use crate::apply::clone::workshop;
use crate::apply::{Verdict, owner};
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::keys::{self, kind};
use crate::store::read;
use bytes::Bytes;
use holdfast_proto::account::Account;
use holdfast_proto::op::{Sender, op_sender};
use holdfast_proto::pb::{self, mutation::Op, query::Ask};
use holdfast_proto::{ROOT_INO, TRASH_INO, slice_id, xattr};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::borrow::Cow;
use std::collections::BTreeSet;

pub struct Draw<'a> {
    random: &'a mut StdRng,
    pub world: &'a World,
    pub scope: &'a Scope,
    /// The world's state, after the steps that were drawn so far.
    state: Cow<'a, State>,
    /// The inodes that are drawn most often.
    near: BTreeSet<u64>,
    /// Only those are drawn, and only new slice ids.
    is_honest: bool,
    slices_count: u8,
}

impl<'a> Draw<'a> {
    pub fn new(random: &'a mut StdRng, world: &'a World, scope: &'a Scope) -> Draw<'a> {
        let state = Cow::Borrowed(&world.state);
        Draw { random, world, scope, state, near: scope.inside.clone(), is_honest: false, slices_count: 0 }
    }

    /// Operations that no session may send are drawn less often.
    pub fn op(&mut self) -> Op {
        loop {
            let op = self.pick(OPS)(self);
            if matches!(op_sender(&op), Sender::User | Sender::Session) || self.one_in(10) {
                return op;
            }
        }
    }

    pub fn ask(&mut self) -> Ask {
        self.pick(ASKS)(self)
    }

    pub fn one_in(&mut self, count: u32) -> bool {
        self.random.random_ratio(1, count)
    }

    pub fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from.choose(self.random).expect("something to choose from").clone()
    }

    /// One to three values.
    pub fn some<T>(&mut self, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.pick(&[1, 1, 2, 3])).map(|_| make(self)).collect()
    }

    fn stays_near(&mut self) -> bool {
        self.is_honest || self.random.random_ratio(3, 5)
    }

    /// Mostly an inode that `fits`.
    pub fn such(&mut self, fits: impl Fn(&Inode) -> bool) -> u64 {
        let stays_near = self.stays_near();
        let mut inodes = scope::inodes(&self.state);
        let next = read::usage(&*self.state, VOLUME).expect("reads").next_ino;
        if !stays_near && self.one_in(6) {
            let any = self.pick(&inodes).ino;
            return self.pick(&[0, ROOT_INO, TRASH_INO, workshop::INO, next, u64::MAX, any, any, any]);
        }
        inodes.retain(|inode| fits(inode) && (!stays_near || self.near.contains(&inode.ino)));
        inodes.choose(self.random).map_or(self.scope.session.access.root, |inode| inode.ino)
    }

    pub fn ino(&mut self) -> u64 {
        self.such(|_| true)
    }

    pub fn dir(&mut self) -> u64 {
        self.such(Inode::is_dir)
    }

    pub fn file(&mut self) -> u64 {
        self.such(Inode::is_regular)
    }

    /// Mostly an inode that has keys of this kind.
    pub fn with(&mut self, kind: u8) -> u64 {
        let inos: BTreeSet<u64> = scope::pairs(&self.state, kind).map(|(key, _)| scope::number(key)).collect();
        self.such(|inode| inos.contains(&inode.ino))
    }

    /// Mostly an inode that has not joined the quota of its directory yet.
    pub fn uncounted(&mut self) -> u64 {
        let state = &self.world.state;
        let quota_of = |dir| read::inode(state, VOLUME, dir).expect("reads").map(|dir| dir.quota);
        self.such(|inode| !inode.is_dir() && quota_of(inode.parent).is_some_and(|quota| quota != inode.quota))
    }

    /// The next operation of a clone that the session has begun.
    pub(crate) fn clone_step(&mut self) -> Option<Op> {
        let jobs = read::clones(&self.world.state, VOLUME).expect("reads");
        let job = jobs.iter().find(|job| job.session == self.scope.id)?;
        Some(match job.count > 0 && job.tasks.is_empty() {
            true => Op::FinishClone(pb::FinishCloneOp { id: job.id, parent: job.parent, name: self.name() }),
            false => Op::ContinueClone(pb::ContinueCloneOp { id: job.id }),
        })
    }

    pub fn inode(&self, ino: u64) -> Option<Inode> {
        read::inode(&*self.state, VOLUME, ino).expect("reads")
    }

    pub fn name(&mut self) -> Bytes {
        self.pick(&["f", "g", "h", "i", "j", "k", "l", "x", "y", "..", ".trash"]).into()
    }

    pub fn xattr_name(&mut self) -> Bytes {
        self.pick(&[b"user.a", b"user.a", b"user.a", &b"user.b"[..], xattr::IMMUTABLE]).into()
    }

    /// Mostly a directory and a name in it, of an inode that `fits`.
    pub fn entry(&mut self, fits: impl Fn(&Inode) -> bool) -> (u64, Bytes) {
        let stays_near = self.stays_near();
        let mut entries = scope::entries(&self.state);
        entries.retain(|entry| self.inode(entry.ino).is_some_and(|inode| fits(&inode)));
        entries.retain(|entry| !stays_near || self.near.contains(&entry.parent));
        match entries.choose(self.random) {
            Some(Entry { parent, name, .. }) => (*parent, name.clone()),
            None => (self.dir(), self.name()),
        }
    }

    /// Mostly an unused id. Screening cannot know all used ones (rules/src/apply/sessions/access.md), and is not asked
    /// to.
    pub fn slice_id(&mut self) -> u64 {
        if !self.is_honest && self.scope.is_limited() && self.world.guard != Guard::Screen && self.one_in(3) {
            let used: Vec<u64> = self
                .pieces()
                .iter()
                .filter(|(_, piece)| piece.has_objects())
                .map(|(_, piece)| piece.slice_id)
                .collect();
            let own: Vec<u64> = used.iter().copied().filter(|id| slice_id::session(*id) == self.scope.id).collect();
            let from = if own.is_empty() || self.one_in(5) { used } else { own };
            return from.choose(self.random).copied().unwrap_or_default();
        }
        self.new_slice_id()
    }

    fn new_slice_id(&mut self) -> u64 {
        self.slices_count = self.slices_count.wrapping_add(1);
        self.world.new_slice_id(self.scope.id, self.slices_count)
    }

    /// A piece to commit: inline, or of an object. A commit must ignore its origin.
    pub fn piece(&mut self) -> pb::Piece {
        let piece = pb::Piece { chunk_offset: self.pick(&[0, 50, 200]), ..world::piece(self.slice_id()) };
        match self.pick(&[0, 1, 2, 2]) {
            0 => pb::Piece {
                slice_id: self.new_slice_id(),
                slice_len: 0,
                block_crc32c: Vec::new(),
                data: vec![7; 100].into(),
                ..piece
            },
            1 => pb::Piece { origin: Some(Box::default()), ..piece },
            _ => piece,
        }
    }

    fn pieces(&self) -> Vec<(pb::PieceKey, pb::Piece)> {
        let stored = |(key, value): (&Bytes, &Bytes)| {
            let keys::PieceKey { ino, chunk, order } = keys::parse_slice(key).expect("parses");
            (pb::PieceKey { ino, chunk, order }, SlicePiece::decode(value).expect("decodes").into_wire(chunk))
        };
        scope::pairs(&self.state, kind::SLICE).map(stored).collect()
    }

    pub fn pack(&mut self) -> pb::PackOp {
        let ino = self.with(kind::SLICE);
        let found = self.pieces().into_iter().find(|(key, _)| key.ino == ino);
        let (key, old) = found.unwrap_or((pb::PieceKey { ino, chunk: 0, order: 0 }, world::piece(1)));
        let slice = pb::Piece { slice_len: old.len, ..world::piece(self.slice_id()) };
        pb::PackOp { slice: Some(slice), pieces: vec![pb::FilePiece { key: Some(key), slice: Some(old) }] }
    }

    /// The first fields of some keys of a kind.
    pub fn numbers(&mut self, kind: u8) -> Vec<u64> {
        let all: Vec<u64> = scope::pairs(&self.state, kind).map(|(key, _)| scope::number(key)).collect();
        all.sample(self.random, 3).copied().collect()
    }

    /// The id of any token, if there is one.
    pub fn token(&mut self) -> String {
        scope::token_ids(&self.state).choose(self.random).cloned().unwrap_or_default()
    }

    pub fn quota(&mut self) -> u64 {
        if self.one_in(4) { Account::User(0).number() } else { self.dir() }
    }

    /// The id of a clone, mostly of the session's own, and the directory for which it was begun.
    pub(crate) fn clone_job(&mut self) -> (u64, u64) {
        let mut jobs = read::clones(&*self.state, VOLUME).expect("reads");
        let stays_near = self.stays_near();
        jobs.retain(|job| !stays_near || job.session == self.scope.id);
        jobs.choose(self.random).map_or((0, 0), |job| (job.id, job.parent))
    }

    /// Steps with the right results. `is_honest`: they stay in the directories of the grant that the session owns.
    pub fn ahead(&mut self, is_honest: bool) -> pb::AheadOp {
        let session = self.scope.id;
        let Some(owner) = read::owner(&self.world.state, session).expect("reads") else {
            return pb::AheadOp::default();
        };
        let level = read::level(&self.world.state).expect("reads");
        let mut rehearsal = Rehearsal { volume: VOLUME, session, level, owner, order: self.world.index };
        let mut op = pb::AheadOp { owner: owner.id, quotas: self.numbers(kind::QUOTA), ..Default::default() };
        self.is_honest = is_honest;
        for _ in 0..self.pick(&[1, 2, 8]) {
            self.near = self.owned();
            op.steps.extend(self.step(&mut rehearsal));
        }
        if self.one_in(8) {
            op.returned.push(self.dir());
        }
        op
    }

    /// None: the operation that was drawn is refused anyway.
    fn step(&mut self, rehearsal: &mut Rehearsal) -> Option<pb::Step> {
        let op = self.pick(&steps())(self);
        let creds = pb::Creds::default();
        let time = self.world.now();
        let done = rehearsal.run(&*self.state, &creds, time.into(), &op).expect("reads");
        if !matches!(done.verdict, Verdict::Reply(_)) {
            return None;
        }
        let mutation = pb::Mutation { creds: Some(creds), op: Some(op), ..Default::default() };
        let step = done.step(mutation, time);
        world::commit(self.state.to_mut(), done.batch);
        Some(step)
    }

    /// The inodes that the session owns. A hostile one also uses those that have left its grant.
    fn owned(&self) -> BTreeSet<u64> {
        let is_new = |ino| read::inode(&self.world.state, VOLUME, ino).expect("reads").is_none();
        let is_owned = |inode: &&Inode| {
            owner::of(&*self.state, VOLUME, owner::home(inode)).expect("reads") == Some(self.scope.id)
                && (!self.is_honest || self.scope.inside.contains(&inode.ino) || is_new(inode.ino))
        };
        scope::inodes(&self.state).iter().filter(is_owned).map(|inode| inode.ino).collect()
    }
}
