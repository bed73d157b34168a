//! Pure: does operations ahead of the cluster, with the records of directories that this session owns. They wait in
//! order until the cluster has done them, too. The rules are those of the nodes (rules/src/apply/writeback/ahead.rs).
//!
//! Invariants:
//! - What is answered here depends only on records that nobody else can change. The exception is where the bytes of a
//!   file are: any mount may pack them into new objects. Old slices then name the same bytes or no object, never other
//!   bytes, so whoever misses an object calls `forget_slices`.
//! - What the cluster changes at the request of this mount is forgotten here before the request is sent.

mod loading;
mod returning;

use super::ownership_policy::OwnershipPolicy;
use super::queue::Queue;
use super::room::{Room, quota_at_least, usage_at_least};
use bytes::Bytes;
use holdfast_common::memory;
use holdfast_proto::account::Account;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::lease::covering;
use holdfast_proto::limits::{REQUEST_BYTES_MAX, STEPS_MAX};
use holdfast_proto::op::{Impact, op_impact};
use holdfast_proto::pb::{self, mutation::Op, query::Ask};
use holdfast_proto::places::places;
use holdfast_proto::xattr;
use holdfast_proto::{FsErrno, ROOT_INO};
use holdfast_rules::apply::ahead::{self, Rehearsal, Rehearsed};
use holdfast_rules::apply::{Verdict, account, trash};
use holdfast_rules::query;
use holdfast_rules::store::codec::Record;
use holdfast_rules::store::known::Known;
use holdfast_rules::store::records::{Access, Session, Stamp};
use holdfast_rules::store::{KvRead, StoreError, keys};
use loading::Loading;
use prost::Message;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::Instant;

/// Most bytes of one step.
const STEP_BYTES_MAX: usize = REQUEST_BYTES_MAX / 2;
/// Memory of records. First the data of files goes, then whole directories (returning.rs).
const DATA_BYTES_MAX: usize = 64 << 20;
const WRITTEN_MAX: usize = 100_000;

/// What became of an operation.
#[derive(Debug, PartialEq)]
pub enum Tried {
    /// The encoded reply.
    Done(Bytes),
    Refused(FsErrno),
    /// Too much waits.
    Full,
    /// It can be done after this directory is owned.
    Own(u64),
    /// Only the cluster can do it.
    Unsure,
}

/// What became of a question.
#[derive(Debug, PartialEq)]
pub enum Asked {
    Known(Result<Bytes, FsErrno>),
    /// The cluster knows the answer after it has done what waits.
    Flush,
    Ask,
}

/// The next request.
#[derive(Debug, Default)]
pub struct Batch {
    pub op: pb::AheadOp,
    /// Directories that it changes.
    pub dirs: Vec<u64>,
}

/// The requests to the cluster about one directory or file.
#[derive(Debug, Default)]
struct UnderWay {
    count: u32,
    /// The attributes in their answers may be old. Several requests have overlapped, and their callers take the answers
    /// in any order. Or a directory was loaded meanwhile, which others could change until then.
    may_be_outdated: bool,
}

#[derive(Debug, Default)]
pub struct Engine {
    volume: u32,
    session: u64,
    known: Known,
    rehearsal: Option<Rehearsal>,
    /// The rehearsal has only the owner's id, from an earlier process. That is enough to send steps and to return
    /// directories.
    is_inherited: bool,
    room: Room,
    pub queue: Queue,
    /// Directories that the kernel must forget before they can be returned.
    leaving: HashSet<u64>,
    /// Directories to return, after so many steps.
    returns: BTreeMap<u64, u64>,
    loading: HashMap<u64, Loading>,
    /// The last recall that ends with the leader taking everything: before a repair, or because this session does not
    /// know the id with which it could answer.
    warned: Option<Instant>,
    /// Requests to the cluster about a directory or file.
    under_way: HashMap<u64, UnderWay>,
    policy: OwnershipPolicy,
    used: HashMap<u64, Instant>,
    /// Files whose data is known, oldest first.
    written: VecDeque<u64>,
    last_time: Stamp,
}

impl Engine {
    pub fn set_volume(&mut self, volume: u32) {
        (self.volume, self.known) = (volume, Known::new(volume));
    }

    /// Begins a session. What was done in an earlier one is lost. Returns the inodes that this concerns.
    pub fn begin(&mut self, session: u64) -> Vec<u64> {
        self.session = session;
        self.lose()
    }

    pub fn session(&self) -> u64 {
        self.session
    }

    /// The id under which this session may own directories.
    pub fn owner(&self) -> Option<u64> {
        self.rehearsal.map(|rehearsal| rehearsal.owner.id)
    }

    pub fn has_work(&self) -> bool {
        !self.queue.is_empty() || !self.returns.is_empty()
    }

    /// Whether this session may own directories.
    pub fn is_owner(&self) -> bool {
        self.rehearsal.is_some()
    }

    /// Others wait for a directory.
    pub fn owes(&self) -> bool {
        !self.returns.is_empty() || !self.leaving.is_empty()
    }

    /// Whether this session owns a directory, and knows its names.
    pub fn owns(&self, dir: u64) -> bool {
        self.known.has_names(dir)
    }

    /// Whether this session decides about an inode.
    pub fn knows(&self, ino: u64) -> bool {
        self.known.has(ino)
    }

    /// The slices of this file are asked of the cluster from here on.
    pub fn forget_slices(&mut self, ino: u64) {
        self.known.forget_data(ino);
    }

    /// The cluster decides in all directories until they are loaded again. They are still this session's, and the
    /// steps that wait are still sent.
    pub(super) fn forget_records(&mut self) {
        self.known.forget_inodes();
        self.written.clear();
    }

    // ---- operations --------------------------------------------------------------------------------------------

    pub fn attempt(&mut self, creds: &pb::Creds, op: &Op, time: Stamp, now: Instant) -> Tried {
        // The cluster refuses what the rules of a rehearsal allow.
        let is_denied = self.queue.is_of_token && xattr::is_denied_to_token(creds.uid, op);
        if !ahead::is_possible(op) || is_denied {
            return Tried::Unsure;
        }
        for (dir, _) in places(op).into_iter().filter(|(_, name)| name.is_some()) {
            if !self.known.has_names(dir) {
                let may_own = !self.is_leaving(dir) && self.policy.wants(dir, now);
                return if may_own { Tried::Own(dir) } else { Tried::Unsure };
            }
        }
        let Some(mut rehearsal) = self.rehearsal.filter(|_| !self.is_inherited) else { return Tried::Unsure };
        if self.queue.is_full() {
            return Tried::Full;
        }
        let grows = op_impact(op) == Impact::Grows || matches!(op, Op::Setattr(op) if op.size.is_some());
        let mut counted = places(op).into_iter().filter_map(|(ino, _)| Some(self.known.inode(ino)?.quota));
        if grows && !counted.all(|quota| self.room.is_ample(quota, now)) {
            return Tried::Unsure;
        }
        let time = time.max(self.last_time);
        let done = match rehearsal.run(&self.known, creds, time, op) {
            Ok(done) => done,
            // An empty directory that is only removed.
            Err(StoreError::Unknown(ino)) if matches!(op, Op::Rmdir(_)) && ino != 0 => return Tried::Own(ino),
            Err(_) => return Tried::Unsure,
        };
        let reply = match &done.verdict {
            Verdict::Reply(reply) => reply.clone(),
            // Others may have made room.
            Verdict::Refused(FsErrno::NoSpc) => return Tried::Unsure,
            Verdict::Refused(errno) => return Tried::Refused(*errno),
            Verdict::Failed(_) => return Tried::Unsure,
        };
        let mutation = pb::Mutation { creds: Some(creds.clone()), op: Some(op.clone()), ..Default::default() };
        let step = done.step(mutation, time.into());
        let bytes = step.encoded_len() + 8;
        if bytes > STEP_BYTES_MAX
            || !self.is_whole(op, &reply)
            || !matches!(ahead::is_covered(&self.known, self.volume, &done), Ok(true))
            || !self.charge(&done, now)
        {
            return Tried::Unsure;
        }
        (self.rehearsal, self.last_time) = (Some(rehearsal), time);
        // An open of a file that exists changes nothing. A finish changes the change log, which only the nodes have.
        if !done.batch.0.is_empty() || matches!(op, Op::Finish(_)) {
            self.commit(step, bytes, done, now);
        }
        Tried::Done(reply)
    }

    /// Counts an operation in the quotas of users and groups. False: one of them may have little room.
    fn charge(&mut self, done: &Rehearsed, now: Instant) -> bool {
        if !self.room.has_accounts {
            return true;
        }
        let Ok(all) = account::growth(&done.batch, |ino| Ok(self.known.inode(ino)), |_, _| Ok(true)) else {
            return false;
        };
        let mut is_ample = true;
        for (number, growth) in all.into_iter().filter(|(_, growth)| growth.needs_room()) {
            is_ample &= self.room.charge(number, growth, now);
        }
        is_ample
    }

    /// Whether an operation on a range has done all of it. The cluster decides how a long one is parted.
    fn is_whole(&self, op: &Op, reply: &Bytes) -> bool {
        let wanted = match op {
            Op::Fallocate(op) => op.len,
            Op::CopyFileRange(op) => {
                let size = self.known.inode(op.ino_in).map_or(0, |source| source.size);
                op.len.min(size.saturating_sub(op.offset_in))
            }
            _ => return true,
        };
        pb::RangeReply::decode(reply.clone()).is_ok_and(|reply| reply.done == wanted)
    }

    fn commit(&mut self, step: pb::Step, bytes: usize, done: Rehearsed, now: Instant) {
        let Rehearsed { batch, effects, .. } = done;
        self.known.apply(batch);
        for ino in &effects.inos {
            match self.known.inode(*ino) {
                // Others may have it open, and would not be asked for.
                Some(inode) if inode.is_orphan() || trash::is_own(inode.parent) => self.known.forget(*ino),
                None => self.known.forget(*ino),
                Some(inode) if inode.is_regular() && inode.size > 0 && self.written.back() != Some(ino) => {
                    self.written.push_back(*ino);
                }
                Some(_) => {}
            }
        }
        let mut changed: Vec<u64> = effects.dirs.iter().chain(&effects.inos).copied().collect();
        changed.sort_unstable();
        changed.dedup();
        for dir in effects.dirs {
            self.used.insert(dir, now);
            self.policy.saved(dir);
        }
        self.queue.push(step, bytes, changed, now);
        while (self.known.bytes() > memory::fitted(DATA_BYTES_MAX) || self.written.len() > WRITTEN_MAX)
            && let Some(oldest) = self.written.pop_front()
        {
            self.known.forget_data(oldest);
        }
    }

    // ---- questions ---------------------------------------------------------------------------------------------

    pub fn ask(&self, creds: &pb::Creds, ask: &Ask) -> Asked {
        let ino = match ask {
            Ask::Lookup(ask) => ask.parent,
            Ask::Getattr(ask) => ask.ino,
            Ask::Open(ask) => ask.ino,
            Ask::Readdir(ask) => ask.ino,
            Ask::Readlink(ask) => ask.ino,
            Ask::GetXattr(ask) => ask.ino,
            Ask::ListXattr(ask) => ask.ino,
            Ask::ReadSlices(ask) => ask.ino,
            Ask::OrphanUse(ask) => ask.ino,
            Ask::Follow(_) | Ask::Prefetch(_) => return Asked::Ask,
            _ => return if self.queue.is_empty() { Asked::Ask } else { Asked::Flush },
        };
        if self.known.has(ino) {
            let (session, creds, ask) = (self.session, Some(creds.clone()), Some(ask.clone()));
            match query::answer(&self.known, &pb::Query { session, creds, ask, ..Default::default() }) {
                Ok(Verdict::Reply(reply)) => return Asked::Known(Ok(reply)),
                Ok(Verdict::Refused(errno)) => return Asked::Known(Err(errno)),
                Ok(Verdict::Failed(_)) | Err(_) => {}
            }
        }
        // What is removed here gets into the trash there.
        let depends = self.queue.touches(ino) || (trash::is_own(ino) && !self.queue.is_empty());
        if depends { Asked::Flush } else { Asked::Ask }
    }

    /// Brings attributes of the cluster up to what was done here. False: ask again after a flush.
    pub fn correct(&self, attr: &mut pb::Attr) -> bool {
        match self.known.inode(attr.ino) {
            Some(inode) => {
                *attr = pb::Attr { holes: attr.holes, ..inode.to_attr() };
                true
            }
            None => !self.queue.touches(attr.ino),
        }
    }

    // ---- requests to the cluster -------------------------------------------------------------------------------

    /// The cluster is about to do this, after all that waits. `moved`: directories behind the names of the operation.
    /// False: one of its directories is being loaded, so wait.
    pub fn begins(&mut self, op: &Op, moved: &[u64], now: Instant) -> bool {
        let inos = about(op, moved);
        if inos.iter().any(|ino| self.loading.contains_key(ino)) && !matches!(op, Op::Own(_)) {
            return false;
        }
        for ino in inos {
            let requests = self.under_way.entry(ino).or_default();
            requests.may_be_outdated |= requests.count > 0;
            requests.count += 1;
            if matches!(op, Op::Own(_) | Op::SetLock(_)) {
                continue;
            }
            if self.known.has_names(ino) {
                self.known.forget_dir(ino);
                // It is still this session's, so its records come back as soon as that pays.
                self.policy.made(ino, now);
            } else {
                self.known.forget(ino);
            }
        }
        true
    }

    /// The cluster has answered, with these attributes.
    pub fn ended(&mut self, op: &Op, moved: &[u64], attr: Option<&pb::Attr>, now: Instant) {
        let may_be_outdated = attr.and_then(|attr| self.under_way.get(&attr.ino)).is_some_and(|it| it.may_be_outdated);
        for ino in about(op, moved) {
            if let Some(requests) = self.under_way.get_mut(&ino) {
                requests.count -= 1;
                if requests.count == 0 {
                    self.under_way.remove(&ino);
                }
            }
            self.loading.values_mut().for_each(|loading| {
                loading.changed.insert(ino);
            });
        }
        let Some(attr) = attr else { return };
        if matches!(op, Op::Mkdir(_)) {
            self.policy.made(attr.ino, now);
        }
        let is_quiet = !self.under_way.contains_key(&attr.ino) && !self.queue.touches(attr.ino);
        let changes_file = matches!(op, Op::Setattr(_) | Op::CommitWrite(_) | Op::Fallocate(_) | Op::CopyFileRange(_));
        // Its extended attributes are not in the reply.
        if changes_file && is_quiet && !may_be_outdated && attr.xattrs == 0 && self.known.has_names(covering(attr)) {
            self.known.learn_file(attr);
        }
    }

    pub fn is_busy(&self, ino: u64) -> bool {
        self.under_way.contains_key(&ino)
    }

    /// Whether the cluster should say again how much room there is.
    pub fn wants_room(&self, now: Instant) -> bool {
        self.rehearsal.is_some() && self.room.is_old(now)
    }

    /// The cluster has told what this session may use. Its counts lack the steps that wait. Those of users and groups
    /// also lack the steps of the batch that it answers (`has_steps`).
    fn allow(&mut self, allowance: pb::Allowance, has_steps: bool, now: Instant) {
        let Some(rehearsal) = &mut self.rehearsal else { return };
        rehearsal.owner.learn(&allowance.inos);
        let steps_wait = !self.queue.is_empty();
        let counted = |known: &Known, key: &[u8]| known.get(key).ok().flatten().filter(|_| steps_wait);
        let usage = usage_at_least(allowance.usage, counted(&self.known, &keys::usage(self.volume)));
        self.room.told(allowance.tight, &usage, now);
        self.room.has_accounts = allowance.has_accounts;
        self.known.put(&keys::usage(self.volume), usage);
        for pb::StatePair { key, value } in allowance.quotas {
            let key = keys::in_volume(self.volume, &key);
            let number = keys::parse_number(&key).unwrap_or_default();
            if Account::of(number).is_some() {
                self.room.told_account(number, &value, has_steps || steps_wait);
                continue;
            }
            let value = quota_at_least(value, counted(&self.known, &key));
            self.room.told_quota(number, &value);
            self.known.put(&key, value);
        }
        while let Some(quota) = self.room.forget_one_of_many() {
            self.known.forget_quota(quota);
        }
        // Questions are asked in a session. The cluster has checked what this one may do.
        let access = Access { root: ROOT_INO, read_only: false };
        let session = Session { volume: self.volume, opened_index: 0, watermark: 0, key: 0, access };
        self.known.put(&keys::session(self.session), session.encode());
    }

    // ---- sending -----------------------------------------------------------------------------------------------

    /// The next steps, which stay here until the cluster has done them.
    pub fn batch(&self) -> Batch {
        let Some(rehearsal) = &self.rehearsal else { return Batch::default() };
        let (mut steps, dirs) = self.queue.batch();
        if planted(Bug::SwappedSteps) && steps.len() > 1 {
            steps.swap(0, 1);
        }
        if planted(Bug::EarlyReturn) && !self.returns.is_empty() {
            steps.clear();
        }
        let through = self.queue.done + steps.len() as u64;
        let is_due = |after: u64| after <= through || planted(Bug::EarlyReturn);
        let due = self.returns.iter().filter(|(_, after)| is_due(**after)).map(|(dir, _)| *dir);
        let returned = due.take(STEPS_MAX).collect();
        Batch { op: pb::AheadOp { owner: rehearsal.owner.id, steps, returned, quotas: self.room.quotas() }, dirs }
    }

    /// The cluster has done a batch. False: it has come to another result.
    pub fn confirmed(&mut self, batch: &pb::AheadOp, reply: pb::AheadReply, now: Instant) -> bool {
        // That owner has ended meanwhile, and its steps are given up.
        if self.rehearsal.is_none_or(|rehearsal| rehearsal.owner.id != batch.owner) {
            return true;
        }
        let done = (reply.done as usize).min(batch.steps.len());
        self.queue.confirm(done, now);
        self.allow(reply.allowance.unwrap_or_default(), done > 0, now);
        if done == batch.steps.len() {
            self.returns.retain(|dir, _| !batch.returned.contains(dir));
            return true;
        }
        reply.later
    }

    /// Everything that was not sent is lost, and this session owns nothing any more. Returns the inodes concerned.
    pub fn lose(&mut self) -> Vec<u64> {
        let lost = self.queue.lose();
        self.returns.clear();
        self.leaving.clear();
        self.used.clear();
        self.written.clear();
        self.loading.values_mut().for_each(|loading| loading.is_given_up = true);
        (self.rehearsal, self.is_inherited, self.known) = (None, false, Known::new(self.volume));
        lost
    }
}

/// Directories and files that an operation is about.
fn about(op: &Op, moved: &[u64]) -> Vec<u64> {
    let mut inos: Vec<u64> = places(op).into_iter().map(|(ino, _)| ino).chain(moved.iter().copied()).collect();
    inos.sort_unstable();
    inos.dedup();
    inos
}

#[cfg(test)]
#[path = "engine_test.rs"]
mod tests;
