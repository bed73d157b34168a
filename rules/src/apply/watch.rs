//! Watches the operations of one log entry for the clones, the quotas of accounts and the sources of their volumes. A
//! volume that has none of them costs three lookups for each entry.

use super::clone::{moment, workshop};
use super::context::{Context, Ruling};
use super::data::imported;
use super::dispatch;
use super::quotas::account;
use crate::store::{KvRead, StoreError, keys, txn::Txn};
use bytes::Bytes;
use holdfast_proto::pb::mutation::Op;
use holdfast_proto::version::Feature;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// What a volume may have.
struct Has {
    clones: bool,
    accounts: bool,
}

/// By volume.
#[derive(Default)]
pub struct Watch(BTreeMap<u32, Has>);

impl Watch {
    /// Does an operation.
    pub fn dispatch(&mut self, txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &Op) -> Ruling<Bytes> {
        // A repair is not watched. It ends all clones, and its next round counts the quotas anew.
        let volume = match op {
            Op::Reclaim(op) => op.volume,
            Op::EmptyTrash(op) => op.volume,
            Op::Sweep(op) => op.volume,
            _ => cx.volume,
        };
        if !cx.has(Feature::Clones) || volume == keys::CLUSTER {
            return dispatch(txn, cx, op);
        }
        let has = match self.0.entry(volume) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Has {
                clones: txn.get(&keys::clones(volume))?.is_some(),
                accounts: account::has_quotas(txn, volume, 1)?,
            }),
        };
        has.clones |= matches!(op, Op::BeginClone(_));
        has.accounts |= matches!(op, Op::SetQuota(_));
        if has.clones {
            workshop::check_outside(txn, volume, op)?;
        }
        if !has.accounts {
            return dispatch(txn, cx, op);
        }
        let mut trial = txn.nested();
        let reply = dispatch(&mut trial, cx, op)?;
        let changes = trial.into_batch();
        // What a mount has done ahead is answered already.
        account::charge(txn, volume, changes, cx.session != 0 && !matches!(op, Op::Ahead(_)))?;
        Ok(reply)
    }

    /// Call it after the last operation.
    pub fn end(self, txn: &mut Txn<'_>) -> Result<(), StoreError> {
        self.0.keys().try_for_each(|volume| imported::count_changes(txn, *volume))?;
        self.0.into_iter().filter(|(_, has)| has.clones).try_for_each(|(volume, _)| moment::keep(txn, volume))
    }
}
