//! Create token: records the hash of a secret, with its directory, its user and its limits.

use crate::apply::context::{Context, Ruling};
use crate::apply::quotas::quota;
use crate::apply::tokens;
use crate::apply::tree::trash;
use crate::store::{read, token_record, txn::Txn};
use holdfast_daemon::credentials::token::is_id;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{TOKEN_LABEL_BYTES_MAX, TOKENS_MAX};
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::CreateTokenOp) -> Ruling<pb::Token> {
    let dir = read::inode(txn, cx.volume, op.root)?.filter(|dir| !dir.is_orphan()).ok_or(FsErrno::NoEnt)?;
    if !dir.is_dir() {
        return Err(FsErrno::NotDir.into());
    }
    let lacks_quota = op.capacity_bytes > 0 && !quota::has_own(&dir);
    if !is_id(&op.id) || op.lifetime_s == 0 || lacks_quota || trash::is_own(dir.ino) {
        return Err(FsErrno::Inval.into());
    }
    if !tokens::can_open(&read::settings(txn, cx.volume)?) {
        return Err(FsErrno::OpNotSupp.into());
    }
    if token_record::stored(txn, &op.id)?.is_some() {
        return Err(FsErrno::Exist.into());
    }
    if token_record::counts(txn, cx.volume)?.all >= TOKENS_MAX {
        return Err(FsErrno::NoSpc.into());
    }
    let expires = cx.now.sec.saturating_add(op.lifetime_s.into());
    let mut token = pb::Token {
        id: op.id.clone(),
        volume: cx.volume,
        root: op.root,
        uid: op.uid,
        gid: op.gid,
        capacity_bytes: op.capacity_bytes,
        metadata_bytes_max: op.metadata_bytes_max,
        created: cx.now.sec,
        expires,
        due: expires,
        ..Default::default()
    };
    if cx.supports(Feature::TokenRates) {
        if op.label.len() > TOKEN_LABEL_BYTES_MAX || trash::holds(&dir) {
            return Err(FsErrno::Inval.into());
        }
        token.label.clone_from(&op.label);
        token.shares_quota = op.shares_quota;
        token.created_index = cx.log_index;
        token.created_nsec = cx.now.nsec;
        token_record::tie_to_root(txn, &token)?;
    }
    token_record::save(txn, &token)?;
    Ok(token)
}
