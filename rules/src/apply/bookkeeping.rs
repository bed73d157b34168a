//! Keeps the books beside the operations of one log entry: the clones, the quotas of accounts, the sources and the
//! change logs of their volumes. A volume that has none of them costs four lookups for each entry.

use super::changes::log;
use super::clone::{notes, workshop};
use super::context::{Context, Ruling};
use super::data::imported;
use super::dispatch;
use super::quotas::account;
use super::sessions::permit::Permit;
use crate::store::change_record::PendingChanges;
use crate::store::records::Stamp;
use crate::store::{KvRead, StoreError, keys, txn::Txn};
use bytes::Bytes;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::mutation::Op;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// What a volume may have.
struct Has {
    clones: bool,
    copies: notes::Copies,
    accounts: bool,
    /// None: it has no change log.
    pending: Option<PendingChanges>,
}

#[derive(Default)]
pub struct Bookkeeping {
    volumes: BTreeMap<u32, Has>,
    /// The volume of the last operation, and how many changes it had before.
    last: Option<(u32, usize)>,
}

impl Bookkeeping {
    /// Does an operation.
    pub(crate) fn dispatch(&mut self, txn: &mut Txn<'_>, cx: &mut Context<'_>, permit: Permit<'_>) -> Ruling<Bytes> {
        let op = permit.op();
        // A repair keeps no books. It ends all clones, and its next round counts the quotas anew.
        let volume = match op {
            Op::Reclaim(op) => op.volume,
            Op::EmptyTrash(op) => op.volume,
            Op::Sweep(op) => op.volume,
            _ => cx.volume,
        };
        self.last = None;
        if cx.supports(Feature::Changes) && matches!(op, Op::ConfigVolume(_) | Op::TendChanges(_) | Op::Repair(_)) {
            return self.between_logs(txn, cx, permit);
        }
        if !cx.supports(Feature::Clones) || volume == keys::CLUSTER {
            return dispatch(txn, cx, permit);
        }
        let has = match self.volumes.entry(volume) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Has {
                clones: txn.get(&keys::clones(volume))?.is_some(),
                copies: notes::Copies::new(),
                accounts: account::has_quotas(txn, volume, 1)?,
                pending: log::is_kept(txn, volume)?.then(|| super::changes::begin(cx.level)),
            }),
        };
        has.clones |= matches!(op, Op::BeginClone(_));
        has.accounts |= matches!(op, Op::SetQuota(_));
        if has.clones {
            workshop::check_outside(txn, volume, op)?;
        }
        self.last = has.pending.as_ref().map(|pending| (volume, pending.changes.len()));
        let reply = match has.accounts {
            true => charged(txn, cx, permit, volume, has),
            false => logged(txn, cx, permit, has),
        };
        reply.inspect_err(|_| self.take_back())
    }

    /// Forgets the changes of the last operation, which was not done.
    pub fn take_back(&mut self) {
        if let Some((volume, count)) = self.last
            && let Some(pending) = self.volumes.get_mut(&volume).and_then(|has| has.pending.as_mut())
        {
            pending.changes.truncate(count);
            pending.paths.clear();
        }
    }

    /// Does an operation that may begin or end a change log.
    fn between_logs(&mut self, txn: &mut Txn<'_>, cx: &mut Context<'_>, permit: Permit<'_>) -> Ruling<Bytes> {
        let reply = dispatch(txn, cx, permit);
        for (volume, has) in &mut self.volumes {
            has.pending = log::is_kept(txn, *volume)?
                .then(|| has.pending.take().unwrap_or_else(|| super::changes::begin(cx.level)));
        }
        reply
    }

    /// Call it after the last operation.
    pub fn end(self, txn: &mut Txn<'_>, now: Stamp, is_tight: bool) -> Result<(), StoreError> {
        self.volumes.keys().try_for_each(|volume| imported::count_changes(txn, *volume))?;
        for (volume, Has { clones, copies, pending, .. }) in self.volumes {
            if clones {
                notes::take(txn, volume, &copies)?;
            }
            if let Some(PendingChanges { changes, .. }) = pending.filter(|pending| !pending.changes.is_empty()) {
                log::append(txn, volume, now, is_tight, changes)?;
            }
        }
        Ok(())
    }
}

fn logged(txn: &mut Txn<'_>, cx: &mut Context<'_>, permit: Permit<'_>, has: &mut Has) -> Ruling<Bytes> {
    txn.pending = has.pending.take();
    let op = permit.op();
    let reply = dispatch(txn, cx, permit);
    has.pending = txn.pending.take();
    let copies = std::mem::take(&mut txn.copies);
    if let (Op::ContinueClone(step), Ok(_)) = (op, &reply) {
        has.copies.entry(step.id).or_default().extend(copies);
    }
    reply
}

fn charged(txn: &mut Txn<'_>, cx: &mut Context<'_>, permit: Permit<'_>, volume: u32, has: &mut Has) -> Ruling<Bytes> {
    let op = permit.op();
    let mut trial = txn.nested();
    let reply = logged(&mut trial, cx, permit, has)?;
    let changes = trial.into_batch();
    // What a mount has done ahead is answered already.
    let is_answered = matches!(op, Op::Ahead(_)) || super::is_accepted(cx, op);
    account::charge(txn, volume, changes, cx.session != 0 && !is_answered)?;
    Ok(reply)
}
