//! Revoke key: refuses all certificates with one key, or accepts them again. The sender's own key stays valid, also if
//! two administrators revoke each other at once.

use crate::apply::context::Ruling;
use crate::store::revocation_record::{self, Revoked, Version, is_revoked};
use crate::store::{keys, txn::Txn};
use holdfast_daemon::credentials::certificate::{Identity, is_key_id};
use holdfast_proto::limits::REVOCATIONS_MAX;
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, op: &pb::RevokeKeyOp) -> Ruling<pb::Empty> {
    let revocation @ pb::Revocation { key_id, identity } = op.revocation.as_ref().ok_or(FsErrno::Inval)?;
    if !is_key_id(key_id) || (!identity.is_empty() && Identity::parse(identity).is_none()) {
        return Err(FsErrno::Inval.into());
    }
    if is_revoked(txn, &op.sender_key_id)? || (*key_id == op.sender_key_id && !op.undo) {
        return Err(FsErrno::Perm.into());
    }
    let version = Version(revocation_record::version(txn)?.wrapping_add(1));
    match (is_revoked(txn, key_id)?, op.undo) {
        (true, false) | (false, true) => return Ok(pb::Empty {}),
        (true, true) => txn.delete(&keys::revoked(key_id)),
        _ if revocation_record::all(txn)?.len() >= REVOCATIONS_MAX => return Err(FsErrno::NoSpc.into()),
        _ => txn.put(&keys::revoked(key_id), &Revoked(revocation.clone())),
    }
    txn.put(&keys::revocations(), &version);
    Ok(pb::Empty {})
}
