//! Charges a token for its operations, also for the steps and accepted commits that pass all quotas. What its files
//! take has a total, and is refunded when it removes them. All else has a rate. At a limit an operation is refused
//! with ENOSPC, and the token stays live.

use super::cost::Cost;
use super::holder::Holder;
use super::totals;
use crate::apply::context::Ruling;
use crate::apply::sessions::permit::new_slices;
use crate::store::{KvRead, StoreError, keys, read, records, token_record, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::op::{Impact, op_impact};
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_proto::{FsErrno, token_rates};

/// Steps may pass a limit by so much. A mount has answered them before it hears that it must stop working ahead.
const STEPS_GRACE_BYTES: u64 = 16 << 20;

/// Whether the token's capacity binds it before the quota of its directory does.
fn is_below_quota(view: &dyn KvRead, token: &pb::Token) -> Result<bool, StoreError> {
    let quota = read::quota(view, token.volume, token.root)?;
    Ok(quota.capacity_bytes == 0 || token.capacity_bytes < quota.capacity_bytes)
}

/// A mount with `--writeback` keeps to quotas by itself, but knows no other limit of its token.
pub(crate) fn may_work_ahead(view: &dyn KvRead, level: u32, holder: &Holder) -> Result<bool, StoreError> {
    if !Feature::TokenRates.is_at(level) {
        return Ok(true);
    }
    let Some(mut token) = token_record::stored(view, &holder.0.id)? else { return Ok(false) };
    token_rates::drain(&mut token, read::clock(view)?.sec);
    Ok(token_rates::reached_limit(&token).is_none() && !is_below_quota(view, &token)?)
}

/// These free room, or are needed to end work in order.
fn is_never_refused(op: &Op) -> bool {
    use Op::*;
    matches!(op, Unlink(_) | UnlinkMany(_) | Rmdir(_) | Finish(_) | ReportLosses(_) | Own(_))
}

/// Charges the token for all that was written since `Txn::begin`. After ENOSPC the caller rolls back.
pub fn charge(txn: &mut Txn<'_>, level: u32, holder: &Holder, op: &Op, is_step: bool) -> Ruling<()> {
    for slice_id in new_slices(op) {
        txn.put_bytes(&keys::token_slice(&holder.0.id, slice_id), records::marker());
    }
    // Earlier steps of the same batch have changed it.
    let mut token = token_record::stored(txn, &holder.0.id)?.ok_or(FsErrno::Access)?;
    if !Feature::TokenRates.is_at(level) {
        return totals::charge(txn, token);
    }
    // Locks and holds have bounds of their own, and end with their session.
    if op_impact(op) == Impact::Keeps {
        return Ok(());
    }
    let cost = Cost::of(txn, &token)?;
    token_rates::drain(&mut token, read::clock(txn)?.sec);
    add(&mut token, &cost);
    if !is_never_refused(op) && is_over_limit(txn, &token, &cost, is_step)? {
        return Err(FsErrno::NoSpc.into());
    }
    Ok(token_record::save(txn, &token)?)
}

fn add(token: &mut pb::Token, cost: &Cost) {
    token.metadata_bytes = token.metadata_bytes.saturating_add_signed(cost.metadata);
    token.written_bytes = token.written_bytes.saturating_add(cost.written);
    token.growth_bytes = token.growth_bytes.saturating_add_signed(cost.growth);
    token.bytes_outside_quotas = token.bytes_outside_quotas.saturating_add(cost.files_outside_quotas);
    token.file_bytes = token.file_bytes.saturating_add_signed(cost.files_in_quotas);
    // Others may have removed its files.
    token.file_bytes = token.file_bytes.min(cost.quota_used.unwrap_or(u64::MAX));
}

/// Whether the operation has added to an amount that is over its limit now.
fn is_over_limit(view: &dyn KvRead, token: &pb::Token, cost: &Cost, is_step: bool) -> Result<bool, StoreError> {
    let grace = if is_step { STEPS_GRACE_BYTES } else { 0 };
    let exceeds = |amount: u64, max: u64| amount > max.saturating_add(grace);
    let is_over = cost.is_far_over_quota
        || (cost.metadata > 0 && exceeds(token.metadata_bytes, token.metadata_bytes_max))
        || (cost.written > 0 && exceeds(token.written_bytes, token_rates::written_bytes(token)))
        || (cost.growth > 0 && exceeds(token.growth_bytes, token_rates::growth_bytes(token)))
        || (cost.files_outside_quotas > 0
            && token.bytes_outside_quotas > token_rates::data_bytes(token.capacity_bytes));
    let files_max = token.capacity_bytes.saturating_mul(if is_step { 2 } else { 1 });
    let is_over_capacity = cost.files_in_quotas > 0 && token.file_bytes > files_max;
    Ok(is_over || (is_over_capacity && is_below_quota(view, token)?))
}
