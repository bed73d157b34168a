//! Note check: records the result of a periodic check. A volume that is being removed gets no new record.

use crate::apply::context::{Context, Ruling};
use crate::store::upkeep_record::Upkeep;
use crate::store::{KvRead, keys, txn::Txn};
use holdfast_proto::checks::{self, PARTS, TEXT_BYTES_MAX};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::NoteCheckOp) -> Ruling<pb::NoteCheckReply> {
    let check = pb::Check::try_from(op.check).map_err(|_| FsErrno::Inval)?;
    if op.part >= Some(PARTS) || op.error.len().max(op.finding.len()) > TEXT_BYTES_MAX {
        return Err(FsErrno::Inval.into());
    }
    let volume = match check {
        pb::Check::Verify => keys::CLUSTER,
        // The first step of a removal deletes the settings.
        _ if txn.get(&keys::settings(op.volume))?.is_some() => op.volume,
        _ => return Err(FsErrno::NoEnt.into()),
    };
    let mut record = Upkeep::of(txn, volume)?;
    let mut state = record.take(check);
    let without_key = op.without_key && cx.supports(Feature::Custody);
    checks::note(&mut state, &pb::NoteCheckOp { without_key, ..op.clone() }, cx.now.sec);
    record.0.checks.push(state);
    txn.put(&keys::upkeep(volume), &record);
    Ok(pb::NoteCheckReply {})
}
