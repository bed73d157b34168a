//! Operations that a mount does ahead of the cluster, in directories that its session owns. The mount runs these rules
//! on the records that it has, and answers at once. Later every node runs them again (ops/ahead.rs). Nobody else has
//! changed those records meanwhile, so the result is the same. What a mount lacks for a rule is `StoreError::Unknown`,
//! and then it asks the cluster.
//!
//! What an operation otherwise takes from its log entry comes from the mount: the time, and the number of a new inode.
//! Versions and generations begin with the log index at which the session became an owner.

use super::owner;
use crate::apply::context::{Context, Ruling, SliceOrders, Stop, Work};
use crate::apply::dispatch;
use crate::apply::outcome::{Effects, Verdict};
use crate::apply::rules::Rules;
use crate::apply::sessions::permit::{Confinement, Permit};
use crate::apply::tokens::holder::Holder;
use crate::apply::tokens::meter;
use crate::apply::tree::trash;
use crate::store::owner_record::Owner;
use crate::store::records::Stamp;
use crate::store::{Batch, KvRead, StoreError, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::features::Feature;
use holdfast_proto::op::op_lists;
use holdfast_proto::pb::{self, mutation::Op};
use prost::Message;

/// How many pieces of files one operation may look at. A node may have packed some since, and has fewer then. So it
/// comes as far as the mount, which takes only what is done as a whole.
const REHEARSED_PIECES: usize = 512;
const REPEATED_PIECES: usize = 2048;

/// Which part an operation plays that a mount does ahead.
#[derive(Clone, Copy, Debug)]
pub struct Ahead {
    pub owner: Owner,
    /// True on the mount, false on the nodes, where the operation was already answered.
    pub rehearses: bool,
    /// The value of `Step.level`.
    pub level: u32,
}

/// Whether a mount may do this ahead of the cluster.
pub fn is_possible(op: &Op) -> bool {
    let on_names = matches!(
        op,
        Op::Create(_)
            | Op::Mkdir(_)
            | Op::Mknod(_)
            | Op::Symlink(_)
            | Op::Link(_)
            | Op::Unlink(_)
            | Op::Rmdir(_)
            | Op::Rename(_)
    );
    let on_inodes = matches!(
        op,
        Op::Setattr(_)
            | Op::CommitWrite(_)
            | Op::Fallocate(_)
            | Op::CopyFileRange(_)
            | Op::SetXattr(_)
            | Op::RemoveXattr(_)
            | Op::TouchAtimes(_)
            | Op::Finish(_)
    );
    on_names || on_inodes
}

/// The operation of a step. None: it has none that a mount may do ahead.
pub(in crate::apply) fn op_of(step: &pb::Step) -> Option<&Op> {
    step.mutation.as_ref()?.op.as_ref().filter(|op| is_possible(op))
}

/// Does a step again on a node. False: it has another result, or is in a directory that the session does not own.
/// EACCES: it reaches beyond the session's grant.
pub(in crate::apply) fn repeat(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    ahead: &mut Ahead,
    confinement: Option<&mut Confinement>,
    holder: Option<&Holder>,
    done: &pb::Step,
) -> Ruling<bool> {
    let (mutation, time) = (done.mutation.as_ref(), done.time.unwrap_or_default());
    let Some(op) = op_of(done) else { return Ok(false) };
    if time.nsec >= 1_000_000_000 {
        return Ok(false);
    }
    let permit = Permit::of_step(txn, confinement, op, &mut cx.work.budget)?;
    if let Some((holder, mutation)) = holder.zip(mutation) {
        holder.check(txn, cx.level, mutation)?;
    }
    let nobody = pb::Creds::default();
    let creds = mutation.and_then(|mutation| mutation.creds.as_ref()).unwrap_or(&nobody);
    let mut work = Work::of(REPEATED_PIECES, REPEATED_PIECES);
    let mut inner = cx.of_step(creds, time.into(), &mut work, Ahead { level: done.level, ..*ahead });
    let reply = dispatch(txn, &mut inner, permit)?;
    *ahead = inner.ahead.unwrap_or(*ahead);
    let effects = inner.effects;
    let items: usize = op_lists(op).iter().map(|list| list.len).sum();
    cx.work.budget.spend(1 + items + work.spent());
    if result_of(op, &reply) != done.result || !owns_all(txn, cx.volume, ahead.owner.id, &effects)? {
        return Ok(false);
    }
    if let Some(holder) = holder {
        meter::charge(txn, cx.level, holder, op, true)?;
    }
    for dir in effects.dirs {
        cx.changed_dir(dir);
    }
    cx.effects.inos.extend(effects.inos);
    cx.effects.dentries.extend(effects.dentries);
    cx.effects.orphaned.extend(effects.orphaned);
    Ok(true)
}

/// Whether everything that a step has changed belongs to an owner. What is removed goes to the trash.
fn owns_all(view: &dyn KvRead, volume: u32, owner: u64, effects: &Effects) -> Result<bool, StoreError> {
    let owns = |dir: u64| Ok(read::inode(view, volume, dir)?.is_none_or(|inode| inode.owner == owner));
    for dir in effects.dirs.iter().filter(|dir| !trash::is_own(**dir)) {
        if !owns(*dir)? {
            return Ok(false);
        }
    }
    for ino in effects.inos.iter().filter(|ino| !trash::is_own(**ino)) {
        let Some(inode) = read::inode(view, volume, *ino)?.filter(|inode| !inode.is_dir()) else { continue };
        let former = if trash::is_own(inode.parent) { inode.entries } else { inode.parent };
        if former == 0 || !owns(former)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// What a mount and the nodes must agree on: a checksum of the attributes in a reply. A field that a later release adds
/// does not count.
fn result_of(op: &Op, reply: &Bytes) -> u32 {
    let (attrs, number) = match op {
        Op::Unlink(_) | Op::Rmdir(_) | Op::Rename(_) => {
            // Whether the trash takes it is the cluster's business.
            let pb::RemovedReply { ino, attrs, .. } = pb::RemovedReply::decode(reply.clone()).unwrap_or_default();
            (attrs, ino)
        }
        Op::Fallocate(_) | Op::CopyFileRange(_) => {
            let pb::RangeReply { attr, done } = pb::RangeReply::decode(reply.clone()).unwrap_or_default();
            (attr.into_iter().collect(), done)
        }
        Op::TouchAtimes(_) => return 0,
        _ => {
            let entry = pb::EntryReply::decode(reply.clone()).unwrap_or_default();
            (entry.attr.into_iter().chain(entry.dirs).collect(), entry.found_version)
        }
    };
    let mut bytes = Vec::with_capacity(8 + 160 * attrs.len());
    bytes.extend_from_slice(&number.to_le_bytes());
    for attr in attrs {
        for field in [attr.ino, attr.generation, attr.size, attr.data_version, attr.parent, attr.quota] {
            bytes.extend_from_slice(&field.to_le_bytes());
        }
        for field in [attr.kind as u32, attr.mode, attr.nlink, attr.uid, attr.gid, attr.rdev, attr.xattrs] {
            bytes.extend_from_slice(&field.to_le_bytes());
        }
        for time in [attr.atime, attr.mtime, attr.ctime, attr.btime] {
            let pb::TimeSpec { sec, nsec } = time.unwrap_or_default();
            bytes.extend_from_slice(&sec.to_le_bytes());
            bytes.extend_from_slice(&nsec.to_le_bytes());
        }
    }
    crc_fast::crc32_iscsi(&bytes)
}

/// What a mount knows beside the records.
#[derive(Clone, Copy, Debug)]
pub struct Rehearsal {
    pub volume: u32,
    pub session: u64,
    pub level: u32,
    pub owner: Owner,
    /// Later pieces of files have greater numbers.
    pub order: u64,
}

/// How an operation ended on the mount.
pub struct Rehearsed {
    pub verdict: Verdict,
    /// For `Step.result`.
    pub result: u32,
    /// For `Step.level`.
    pub level: u32,
    pub batch: Batch,
    pub effects: Effects,
}

impl Rehearsed {
    /// The step by which the nodes do the operation again.
    pub fn step(&self, mutation: pb::Mutation, time: pb::TimeSpec) -> pb::Step {
        pb::Step { mutation: Some(mutation), time: Some(time), result: self.result, level: self.level }
    }
}

impl Rehearsal {
    /// Does an operation on the records that a mount has.
    ///
    /// # Errors
    /// `Unknown`: the mount lacks a record, and must ask the cluster.
    pub fn run(&mut self, view: &dyn KvRead, creds: &pb::Creds, now: Stamp, op: &Op) -> Result<Rehearsed, StoreError> {
        let rules = Rules::TODAY;
        let mut orders = SliceOrders::new(self.order, rules);
        let mut work = Work::of(REHEARSED_PIECES, REHEARSED_PIECES);
        let Rehearsal { volume, session, level, owner, order: log_index } = *self;
        // Nodes before version 0.9 drop the field, and would give a retry another fingerprint than newer ones.
        let step_level = if Feature::TruncationVersions.is_at(level) { level } else { 0 };
        let mut cx = Context {
            log_index,
            now,
            level,
            tight: false,
            rules,
            volume,
            session,
            creds,
            orders: &mut orders,
            work: &mut work,
            effects: Effects::default(),
            guards: false,
            ahead: Some(Ahead { owner, rehearses: true, level: step_level }),
        };
        let mut txn = Txn::new(view);
        let refused = |verdict| Rehearsed {
            verdict,
            result: 0,
            level: step_level,
            batch: Batch::default(),
            effects: Effects::default(),
        };
        let reply = match dispatch(&mut txn, &mut cx, Permit::of_rehearsal(op)) {
            Ok(reply) => reply,
            Err(Stop::Refused(errno)) => return Ok(refused(Verdict::Refused(errno))),
            Err(Stop::Failed(code)) => return Ok(refused(Verdict::Failed(code))),
            Err(Stop::Store(error)) => return Err(error),
        };
        (self.owner, self.order) = (cx.ahead.map_or(owner, |ahead| ahead.owner), self.order + 1);
        let (result, effects) = (result_of(op, &reply), cx.effects);
        Ok(Rehearsed { verdict: Verdict::Reply(reply), result, level: step_level, batch: txn.into_batch(), effects })
    }
}

/// Whether everything that an operation has changed is covered by the directories that it has changed. Otherwise others
/// could see it without asking for them.
///
/// # Errors
/// As `Rehearsal::run`.
pub fn is_covered(view: &dyn KvRead, volume: u32, rehearsed: &Rehearsed) -> Result<bool, StoreError> {
    let changed = Txn::of(view, rehearsed.batch.clone());
    for ino in &rehearsed.effects.inos {
        if read::inode(&changed, volume, *ino)?.is_some_and(|inode| !inode.is_orphan() && owner::home(&inode) == 0) {
            return Ok(false);
        }
    }
    Ok(true)
}
