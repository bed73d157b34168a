//! Change token: revokes a token, or changes its expiry and its limits. A token that has ended never comes back.

use crate::apply::context::{Context, Ruling};
use crate::apply::tokens;
use crate::store::{token_record, txn::Txn};
use holdfast_proto::FsErrno;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, TokenEnd};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ChangeTokenOp) -> Ruling<pb::Token> {
    let mut token = token_record::find(txn, &op.id)?.filter(|token| token.volume == cx.volume).ok_or(FsErrno::NoEnt)?;
    if op.revokes {
        tokens::end(&mut token, TokenEnd::Revoked, cx.now.sec);
    } else {
        extend(&mut token, op, cx.now.sec)?;
    }
    if cx.supports(Feature::TokenRates) && op.is_upload_refused {
        token.upload_refused = cx.now.sec;
    } else if op.capacity_bytes.is_some() {
        token.upload_refused = 0;
    }
    token_record::save(txn, &token)?;
    Ok(token)
}

fn extend(token: &mut pb::Token, op: &pb::ChangeTokenOp, now: i64) -> Ruling<()> {
    if !token_record::is_live(token) {
        return Err(FsErrno::Stale.into());
    }
    let capacity_bytes = op.capacity_bytes.unwrap_or(token.capacity_bytes);
    // Its sessions keep the access with which they were opened.
    if (capacity_bytes == 0) != (token.capacity_bytes == 0) {
        return Err(FsErrno::Inval.into());
    }
    token.capacity_bytes = capacity_bytes;
    token.metadata_bytes_max = op.metadata_bytes_max.unwrap_or(token.metadata_bytes_max);
    if let Some(lifetime_s) = op.lifetime_s {
        token.expires = now.saturating_add(lifetime_s.into());
        token.due = token.expires;
    }
    Ok(())
}
