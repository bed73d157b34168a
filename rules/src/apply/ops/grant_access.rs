//! Grant access: sets what a client may do in one volume, or in all. Replaces the client's earlier grant for the same
//! volume.

use crate::apply::context::Ruling;
use crate::apply::sessions::access;
use crate::store::records::Grant;
use crate::store::{keys, read, txn::Txn};
use holdfast_proto::limits::GRANTS_MAX;
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, op: &pb::GrantAccessOp) -> Ruling<pb::Empty> {
    let grant = op.grant.as_ref().ok_or(FsErrno::Inval)?;
    access::check_grant(grant)?;
    let is_new = read::grant(txn, &grant.client, &grant.volume)?.is_none();
    if is_new && read::grants(txn, &keys::grants())?.len() >= GRANTS_MAX {
        return Err(FsErrno::NoSpc.into());
    }
    txn.put(&keys::grant(&grant.client, &grant.volume), &Grant(grant.clone()));
    Ok(pb::Empty {})
}
