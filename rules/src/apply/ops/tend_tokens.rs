//! Tend tokens: takes the next step for the tokens that are due. A token that has ended loses its sessions, then its
//! TOKEN_SLICE keys, and at last its record.

use super::expire_sessions::{self, Cause};
use crate::apply::context::{Context, Ruling};
use crate::store::keys::{self, Key};
use crate::store::{StoreError, read, token_record, txn::Txn};
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use std::ops::ControlFlow;

/// For so long, the holder of a token that has ended is told why.
const KEPT_S: i64 = 86_400;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, _op: &pb::TendTokensOp) -> Ruling<pb::Empty> {
    cx.work.earn(1);
    for id in token_record::due(txn, cx.now.sec, BACKGROUND_BATCH_MAX)? {
        if cx.work.left() == 0 {
            break;
        }
        cx.work.spend(1);
        if let Some(token) = token_record::find(txn, &id)? {
            tend(txn, cx, token)?;
        }
    }
    Ok(pb::Empty {})
}

fn tend(txn: &mut Txn<'_>, cx: &mut Context<'_>, mut token: pb::Token) -> Ruling<()> {
    let removal = token.expires.saturating_add(KEPT_S);
    if let Some(session) = token.sessions.pop() {
        expire_sessions::end(txn, cx, &[session], Cause::TokenEnd)?;
    } else if forget_slices(txn, cx, &token.id)? {
        // The sessions of other tokens come first.
        token.due = cx.now.sec.saturating_add(1);
    } else if cx.now.sec < removal {
        token.due = removal;
    } else {
        return Ok(token_record::remove(txn, &token.id)?);
    }
    Ok(token_record::save(txn, &token)?)
}

/// Removes some TOKEN_SLICE keys. False: there were none.
fn forget_slices(txn: &mut Txn<'_>, cx: &mut Context<'_>, id: &str) -> Result<bool, StoreError> {
    let prefix = keys::token_slices(id);
    let mut found = Vec::new();
    read::scan(txn, &prefix, &prefix.end(), |key, _| {
        found.push(Key::from_stored(key));
        Ok(if found.len() < BACKGROUND_BATCH_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    cx.work.spend(found.len());
    found.iter().for_each(|key| txn.delete(key));
    Ok(!found.is_empty())
}
