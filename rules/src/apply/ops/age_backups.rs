//! Age backups: counts the time in which the cluster runs without a new backup. Only that time makes backups expire.

use crate::apply::context::{Context, Ruling};
use crate::store::{KvRead, custody_record, keys, read, txn::Txn};
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::AgeBackupsOp) -> Ruling<pb::Empty> {
    txn.get(&keys::settings(op.volume))?.ok_or(FsErrno::NoEnt)?;
    let backups = read::backups(txn, op.volume)?.ok_or(FsErrno::NoEnt)?;
    let mut record = custody_record::of(txn, op.volume)?;
    record.backup_age_s = custody_record::backup_age_s(&record, backups.noted.sec, cx.now.sec);
    record.aged = cx.now.sec;
    custody_record::put(txn, op.volume, record);
    Ok(pb::Empty {})
}
