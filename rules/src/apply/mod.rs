//! The state machine: one log entry in, new values and replies out. Every node computes the same result, so nothing
//! here reads a clock, draws a random number or does any IO but `KvRead`.
//!
//! `ops` has one file for each operation. The other folders have the rules that several operations share.
//!
//! Old log entries are applied again after an upgrade. Read proto/src/upgrades.md before you change a rule, a limit or
//! a record.

use crate::store::records::Session;
use crate::store::{KvRead, StoreError, read, txn::Txn};
use bookkeeping::Bookkeeping;
use budget::Budget;
use bytes::Bytes;
use context::{Context, Ruling, SliceOrders, Stop, Work};
use holdfast_proto::features::Feature;
use holdfast_proto::op::{Impact, Sender, op_impact, op_sender};
use holdfast_proto::pb::FailureCode;
use holdfast_proto::pb::mutation::Op;
use holdfast_proto::{FsErrno, limits, pb};
use rules::Rules;
use sessions::dedup::{self, Seen};
use sessions::permit::Permit;
use tokens::holder::Holder;

pub(crate) mod attributes;
mod bookkeeping;
pub mod budget;
pub(crate) mod changes;
pub mod clone;
pub mod context;
pub(crate) mod data;
pub mod invariants;
mod ops;
mod outcome;
pub mod quotas;
pub mod repair;
pub mod rules;
pub mod sessions;
#[cfg(test)]
pub(crate) mod test_fs;
pub(crate) mod tokens;
pub(crate) mod totals;
pub mod tree;
pub mod volumes;
pub mod writeback;

// Other crates also know these modules by their short paths.
pub use invariants::problem;
pub use quotas::account;
pub use sessions::access;
pub use tree::{trash, trash_notes};
pub use volumes::lasting;
pub use writeback::{ahead, owner};

pub use outcome::{Applied, EVERY_DIR, Effects, Outcome, Verdict};

/// Applies all mutations of an entry in order. Each sees what the ones before it wrote.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn apply_entry(view: &dyn KvRead, log_index: u64, entry: &pb::LogEntry) -> Result<Applied, StoreError> {
    apply_by(view, log_index, entry, Rules::of(entry))
}

/// As `apply_entry`, by other rules than the entry's own.
///
/// # Errors
/// As `apply_entry`.
pub fn apply_by(view: &dyn KvRead, log_index: u64, entry: &pb::LogEntry, rules: Rules) -> Result<Applied, StoreError> {
    apply_within(view, log_index, entry, rules, Work::of(rules.entry_pieces_max, usize::MAX))
}

/// Replaces an entry that no node can apply: all of its operations are refused with EIO, and so are their retries.
///
/// # Errors
/// As `apply_entry`.
pub fn skip_entry(view: &dyn KvRead, entry: &pb::LogEntry) -> Result<Applied, StoreError> {
    let mut txn = Txn::new(view);
    let refused = || Verdict::Refused(FsErrno::Io);
    for mutation in entry.mutations.iter().filter(|mutation| mutation.session != 0) {
        if session_of(&txn, mutation)?.is_some() && dedup::look(&txn, mutation)? == Seen::New {
            dedup::remember(&mut txn, mutation, &refused());
        }
    }
    let outcomes = entry.mutations.iter().map(|_| Outcome { verdict: refused(), effects: Effects::default() });
    Ok(Applied { batch: txn.into_batch(), outcomes: outcomes.collect() })
}

fn apply_within(
    view: &dyn KvRead,
    log_index: u64,
    entry: &pb::LogEntry,
    rules: Rules,
    mut work: Work,
) -> Result<Applied, StoreError> {
    let mut txn = Txn::new(view);
    let now = context::advance_clock(&mut txn, entry)?;
    let level = read::level(&txn)?;
    work.budget = Budget::of_entry(level);
    let mut orders = SliceOrders::new(log_index, rules);
    let mut outcomes = Vec::with_capacity(entry.mutations.len());
    let owns = |mutation: &pb::Mutation| matches!(mutation.op, Some(Op::Own(_)));
    let guards = Feature::Owners.is_at(level) && (entry.mutations.iter().any(owns) || read::owners_count(&txn)? > 0);
    let nobody = pb::Creds::default();
    let mut books = Bookkeeping::default();
    for mutation in &entry.mutations {
        work.budget.begin_request();
        let creds = mutation.creds.as_ref().unwrap_or(&nobody);
        let effects = Effects::default();
        let (session, tight, orders, work) = (mutation.session, entry.tight, &mut orders, &mut work);
        let (volume, ahead) = (0, None);
        let mut cx = Context {
            log_index,
            now,
            level,
            tight,
            rules,
            volume,
            session,
            creds,
            orders,
            work,
            effects,
            guards,
            ahead,
        };
        let verdict = apply_mutation(&mut txn, &mut cx, &mut books, mutation)?;
        let effects = match verdict {
            Verdict::Reply(_) => Effects { volume: cx.volume, ..cx.effects },
            _ => Effects {
                volume: cx.volume,
                owned: cx.effects.owned,
                is_undone: cx.effects.is_undone,
                ..Effects::default()
            },
        };
        outcomes.push(Outcome { verdict, effects });
    }
    books.end(&mut txn, now, entry.tight)?;
    totals::follow::entry(&mut txn)?;
    Ok(Applied { batch: txn.into_batch(), outcomes })
}

/// The session that a mutation names, if the mutation has the session's key or is from before there were keys.
fn session_of(view: &dyn KvRead, mutation: &pb::Mutation) -> Result<Option<Session>, StoreError> {
    Ok(read::session(view, mutation.session)?
        .filter(|session| rules::is_keyless(mutation) || session.key == mutation.key))
}

fn apply_mutation(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    books: &mut Bookkeeping,
    mutation: &pb::Mutation,
) -> Result<Verdict, StoreError> {
    let malformed = Ok(Verdict::Failed(pb::FailureCode::Malformed));
    let is_known = |op: &&Op| cx.level >= level_of(op);
    let Some(op) = mutation.op.as_ref().filter(is_known) else { return malformed };
    if let Some(permit) = Permit::without_session(op) {
        return if mutation.session == 0 { run(txn, cx, books, permit, None) } else { malformed };
    }
    if op_sender(op) == Sender::User && mutation.creds.is_none() {
        return malformed;
    }
    let Some(session) = session_of(txn, mutation)? else {
        return sessions::lapsed_slots::answer(txn, &mut cx.effects, mutation);
    };
    if mutation.slot >= limits::SESSION_SLOTS_MAX || mutation.seq == 0 {
        return malformed;
    }
    match dedup::look(txn, mutation)? {
        Seen::Again(verdict) => return Ok(verdict),
        Seen::OutOfOrder => return Ok(Verdict::Failed(pb::FailureCode::Sequence)),
        Seen::New => {}
    }
    cx.volume = session.volume;
    let verdict = match permit(txn, cx, &session, mutation, op) {
        Ok((permit, holder)) => run(txn, cx, books, permit, holder.as_ref())?,
        Err(Stop::Refused(errno)) => Verdict::Refused(errno),
        Err(Stop::Failed(code)) => return Ok(Verdict::Failed(code)),
        Err(Stop::Store(error)) => return Err(error),
    };
    // Closing a session deletes its slots: there is nothing to remember the result in.
    if !cx.effects.ended.contains(&mutation.session) {
        dedup::remember_at(txn, cx.level, mutation, &verdict);
    }
    Ok(verdict)
}

/// The permit for a mutation of a session, and the token that has opened the session.
fn permit<'a>(
    view: &dyn KvRead,
    cx: &mut Context<'_>,
    session: &Session,
    mutation: &pb::Mutation,
    op: &'a Op,
) -> Ruling<(Permit<'a>, Option<Holder>)> {
    let holder = Holder::of_session(view, mutation.session, session)?;
    if let Some(holder) = &holder {
        holder.check(view, cx.level, mutation)?;
    }
    Ok((Permit::of_session(view, cx, session, op)?, holder))
}

/// The level that brings an operation. Older versions cannot decode it, and find a mutation without an operation.
fn level_of(op: &Op) -> u32 {
    match op {
        Op::BeginClone(_) | Op::ContinueClone(_) | Op::FinishClone(_) | Op::CancelClone(_) => Feature::Clones.level(),
        Op::RemoveSnapshot(_) | Op::Sweep(_) => Feature::Clones.level(),
        Op::CountQuotas(_) => Feature::AccountQuotas.level(),
        Op::CountTotals(_) => Feature::Totals.level(),
        Op::UnlinkMany(_) => Feature::UnlinkMany.level(),
        Op::Relink(_) => Feature::TrashNotes.level(),
        Op::Untrash(_) => Feature::Removals.level(),
        Op::Import(_) | Op::SetSource(_) => Feature::Imports.level(),
        Op::RevokeKey(_) => Feature::Revocations.level(),
        Op::ChangeMachine(_) => Feature::Machines.level(),
        Op::CreateToken(_) | Op::ChangeToken(_) | Op::TendTokens(_) => Feature::Tokens.level(),
        Op::NoteCheck(_) | Op::LeaseUpkeep(_) => Feature::Checks.level(),
        Op::SetReplica(_) | Op::NoteReplica(_) => Feature::Replicas.level(),
        Op::NoteCustody(_) => Feature::Custody.level(),
        Op::Catalog(_) | Op::ReleaseSlices(_) | Op::AgeBackups(_) => Feature::Catalog.level(),
        Op::EvictTrash(_) => Feature::FairTrash.level(),
        Op::RetakeLocks(_) => Feature::LapsedLocks.level(),
        Op::ReportLosses(_) => Feature::Losses.level(),
        Op::Tmpfile(_) => Feature::Tmpfiles.level(),
        Op::Finish(_) | Op::TendChanges(_) => Feature::Changes.level(),
        _ => 0,
    }
}

fn is_accepted(cx: &Context<'_>, op: &Op) -> bool {
    matches!(op, Op::CommitWrite(op) if ops::commit_write::is_accepted(cx, op))
}

fn run(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    books: &mut Bookkeeping,
    permit: Permit<'_>,
    holder: Option<&Holder>,
) -> Result<Verdict, StoreError> {
    let op = permit.op();
    if cx.tight && op_impact(op) == Impact::Grows && !is_accepted(cx, op) {
        return Ok(Verdict::Refused(FsErrno::NoSpc));
    }
    let before = txn.writes_count();
    // An owner's own operations are in order with what it does ahead.
    let guards = cx.guards && cx.session != 0 && !matches!(op, Op::Ahead(_));
    // Each step is charged by itself.
    let charged = holder.filter(|_| !matches!(op, Op::Ahead(_)));
    if guards || charged.is_some() {
        txn.begin();
    }
    let mut ruling = books.dispatch(txn, cx, permit);
    if guards && matches!(ruling, Ok(_) | Err(Stop::Refused(_))) {
        let owned = owner::in_the_way(txn, cx, op)?;
        if !owned.is_empty() {
            txn.rollback();
            books.take_back();
            cx.effects = Effects { owned, ..Effects::default() };
            return Ok(Verdict::Failed(FailureCode::Owned));
        }
    }
    if let Some(holder) = charged.filter(|_| ruling.is_ok())
        && let Err(stop) = tokens::meter::charge(txn, cx.level, holder, op, false)
    {
        txn.rollback();
        books.take_back();
        ruling = Err(stop);
    }
    txn.keep();
    let verdict = match ruling {
        Ok(reply) => return Ok(Verdict::Reply(reply)),
        Err(Stop::Refused(errno)) => Verdict::Refused(errno),
        Err(Stop::Failed(code)) => Verdict::Failed(code),
        Err(Stop::Store(error)) => return Err(error),
    };
    debug_assert_eq!(before, txn.writes_count(), "{op:?} wrote before it refused");
    Ok(verdict)
}

/// The only way into the operations, for mutations and for steps.
fn dispatch(txn: &mut Txn<'_>, cx: &mut Context<'_>, permit: Permit<'_>) -> Ruling<Bytes> {
    let reply = dispatch_permitted(txn, cx, permit.op())?;
    permit.note_slices(txn, cx.volume);
    Ok(reply)
}

fn dispatch_permitted(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &Op) -> Ruling<Bytes> {
    match op {
        Op::Create(op) => reply(ops::create::apply(txn, cx, op)),
        Op::Tmpfile(op) => reply(ops::tmpfile::apply(txn, cx, op)),
        Op::Finish(op) => reply(ops::finish::apply(txn, cx, op)),
        Op::ReportLosses(op) => reply(ops::report_losses::apply(txn, cx, op)),
        Op::TendChanges(op) => reply(ops::tend_changes::apply(txn, cx, op)),
        Op::Mkdir(op) => reply(ops::mkdir::apply(txn, cx, op)),
        Op::Mknod(op) => reply(ops::mknod::apply(txn, cx, op)),
        Op::Symlink(op) => reply(ops::symlink::apply(txn, cx, op)),
        Op::Link(op) => reply(ops::link::apply(txn, cx, op)),
        Op::Relink(op) => reply(ops::relink::apply(txn, cx, op)),
        Op::Untrash(op) => reply(ops::untrash::apply(txn, cx, op)),
        Op::Unlink(op) => reply(ops::unlink::apply(txn, cx, op)),
        Op::UnlinkMany(op) => reply(ops::unlink_many::apply(txn, cx, op)),
        Op::Rmdir(op) => reply(ops::rmdir::apply(txn, cx, op)),
        Op::Rename(op) => reply(ops::rename::apply(txn, cx, op)),
        Op::Setattr(op) => reply(ops::setattr::apply(txn, cx, op)),
        Op::CommitWrite(op) => reply(ops::commit_write::apply(txn, cx, op)),
        Op::Fallocate(op) => reply(ops::fallocate::apply(txn, cx, op)),
        Op::CopyFileRange(op) => reply(ops::copy_file_range::apply(txn, cx, op)),
        Op::SetXattr(op) => reply(ops::set_xattr::apply(txn, cx, op)),
        Op::RemoveXattr(op) => reply(ops::remove_xattr::apply(txn, cx, op)),
        Op::SetQuota(op) => reply(ops::set_quota::apply(txn, cx, op)),
        Op::JoinQuota(op) => reply(ops::join_quota::apply(txn, cx, op)),
        Op::BeginClone(op) => reply(ops::begin_clone::apply(txn, cx, op)),
        Op::ContinueClone(op) => reply(ops::continue_clone::apply(txn, cx, op)),
        Op::FinishClone(op) => reply(ops::finish_clone::apply(txn, cx, op)),
        Op::CancelClone(op) => reply(ops::cancel_clone::apply(txn, cx, op)),
        Op::RemoveSnapshot(op) => reply(ops::remove_snapshot::apply(txn, cx, op)),
        Op::Sweep(op) => reply(ops::sweep::apply(txn, cx, op)),
        Op::CountQuotas(op) => reply(ops::count_quotas::apply(txn, cx, op)),
        Op::CountTotals(op) => reply(ops::count_totals::apply(txn, cx, op)),
        Op::TouchAtimes(op) => reply(ops::touch_atimes::apply(txn, cx, op)),
        Op::SetLock(op) => reply(ops::set_lock::apply(txn, cx, op)),
        Op::CancelLock(op) => reply(ops::cancel_lock::apply(txn, cx, op)),
        Op::DropLocks(op) => reply(ops::drop_locks::apply(txn, cx, op)),
        Op::RetakeLocks(op) => reply(ops::retake_locks::apply(txn, cx, op)),
        Op::ReturnLocks(op) => reply(ops::return_locks::apply(txn, cx, op)),
        Op::Hold(op) => reply(ops::hold::apply(txn, cx, op)),
        Op::Release(op) => reply(ops::release::apply(txn, cx, op)),
        Op::Reclaim(op) => reply(ops::reclaim::apply(txn, cx, op)),
        Op::PurgeSlices(op) => reply(ops::purge_slices::apply(txn, cx, op)),
        Op::Pack(op) => reply(ops::pack::apply(txn, cx, op)),
        Op::Import(op) => reply(ops::import::apply(txn, cx, op)),
        Op::SetSource(op) => reply(ops::set_source::apply(txn, cx, op)),
        Op::OpenSession(op) => reply(ops::open_session::apply(txn, cx, op)),
        Op::CloseSession(op) => reply(ops::close_session::apply(txn, cx, op)),
        Op::ExpireSessions(op) => reply(ops::expire_sessions::apply(txn, cx, op)),
        Op::FormatVolume(op) => reply(ops::format_volume::apply(txn, cx, op)),
        Op::RestoreVolume(op) => reply(ops::restore_volume::apply(txn, cx, op)),
        Op::RemoveVolume(op) => reply(ops::remove_volume::apply(txn, op)),
        Op::NoteCheck(op) => reply(ops::note_check::apply(txn, cx, op)),
        Op::LeaseUpkeep(op) => reply(ops::lease_upkeep::apply(txn, cx, op)),
        Op::SetReplica(_) | Op::NoteReplica(_) | Op::NoteCustody(_) => dispatch_buckets(txn, cx, op),
        Op::NoteBackup(_) | Op::Catalog(_) | Op::ReleaseSlices(_) | Op::AgeBackups(_) => dispatch_buckets(txn, cx, op),
        Op::Repair(op) => reply(ops::repair::apply(txn, cx, op)),
        Op::EmptyTrash(op) => reply(ops::empty_trash::apply(txn, cx, op)),
        Op::EvictTrash(op) => reply(ops::evict_trash::apply(txn, cx, op)),
        Op::ConfigVolume(op) => reply(ops::config_volume::apply(txn, cx, op)),
        Op::Found(_) | Op::AddNode(_) | Op::RemoveNode(_) => dispatch_members(txn, op),
        Op::JoinNode(_) | Op::AdmitNode(_) => dispatch_members(txn, op),
        Op::RaiseLevel(op) => reply(ops::raise_level::apply(txn, op)),
        Op::Own(op) => reply(ops::own::apply(txn, cx, op)),
        Op::Ahead(op) => reply(ops::ahead::apply(txn, cx, op)),
        Op::Seize(op) => reply(ops::seize::apply(txn, cx, op)),
        Op::GrantAccess(_) | Op::RevokeAccess(_) | Op::EnforceAccess(_) => dispatch_access(txn, cx, op),
        Op::RevokeKey(_) | Op::ChangeMachine(_) => dispatch_access(txn, cx, op),
        Op::CreateToken(_) | Op::ChangeToken(_) | Op::TendTokens(_) => dispatch_access(txn, cx, op),
    }
}

fn dispatch_buckets(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &Op) -> Ruling<Bytes> {
    match op {
        Op::SetReplica(op) => reply(ops::set_replica::apply(txn, op)),
        Op::NoteReplica(op) => reply(ops::note_replica::apply(txn, cx, op)),
        Op::NoteCustody(op) => reply(ops::note_custody::apply(txn, cx, op)),
        Op::NoteBackup(op) => reply(ops::note_backup::apply(txn, cx, op)),
        Op::Catalog(op) => reply(ops::catalog::apply(txn, cx, op)),
        Op::ReleaseSlices(op) => reply(ops::release_slices::apply(txn, cx, op)),
        Op::AgeBackups(op) => reply(ops::age_backups::apply(txn, cx, op)),
        _ => Err(FsErrno::Inval.into()),
    }
}

fn dispatch_members(txn: &mut Txn<'_>, op: &Op) -> Ruling<Bytes> {
    match op {
        Op::Found(op) => reply(ops::found::apply(txn, op)),
        Op::AddNode(op) => reply(ops::add_node::apply(txn, op)),
        Op::RemoveNode(op) => reply(ops::remove_node::apply(txn, op)),
        Op::JoinNode(op) => reply(ops::join_node::apply(txn, op)),
        Op::AdmitNode(op) => reply(ops::admit_node::apply(txn, op)),
        _ => Err(FsErrno::Inval.into()),
    }
}

fn dispatch_access(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &Op) -> Ruling<Bytes> {
    match op {
        Op::ChangeMachine(op) => reply(ops::change_machine::apply(txn, cx, op)),
        Op::CreateToken(op) => reply(ops::create_token::apply(txn, cx, op)),
        Op::ChangeToken(op) => reply(ops::change_token::apply(txn, cx, op)),
        Op::TendTokens(op) => reply(ops::tend_tokens::apply(txn, cx, op)),
        Op::GrantAccess(op) => reply(ops::grant_access::apply(txn, op)),
        Op::RevokeAccess(op) => reply(ops::revoke_access::apply(txn, op)),
        Op::RevokeKey(op) => reply(ops::revoke_key::apply(txn, op)),
        Op::EnforceAccess(op) => reply(ops::enforce_access::apply(txn, op)),
        _ => Err(FsErrno::Inval.into()),
    }
}

fn reply(message: Ruling<impl prost::Message>) -> Ruling<Bytes> {
    message.map(|message| message.encode_to_vec().into())
}

#[cfg(test)]
#[path = "apply_test.rs"]
mod tests;
