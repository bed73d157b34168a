//! Catalog: reads the catalog of a volume's backups, or replaces it with its next version. A retry changes nothing.

use crate::apply::context::{Context, Ruling};
use crate::store::{KvRead, catalog_record, gap_record, keys, read, txn::Txn};
use holdfast_proto::custody::{CATALOG_ENTRIES_MAX, PINS_MAX};
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::CatalogOp) -> Ruling<pb::CatalogReply> {
    // The first step of a removal deletes the settings.
    txn.get(&keys::settings(op.volume))?.ok_or(FsErrno::NoEnt)?;
    if op.next_session > gap_record::END_MAX {
        return Err(FsErrno::Inval.into());
    }
    let old = catalog_record::of(txn, op.volume)?;
    if let Some(new) = op.catalog.as_ref().filter(|new| **new != old) {
        if new.version != old.version + 1 {
            return Err(FsErrno::Stale.into());
        }
        let pins_count = new.backups.iter().filter(|entry| entry.pinned != 0).count();
        if pins_count > PINS_MAX || new.backups.len().max(new.checks.len()) > CATALOG_ENTRIES_MAX {
            return Err(FsErrno::NoSpc.into());
        }
        catalog_record::put(txn, op.volume, new.clone())?;
    }
    let start = read::counters(txn)?.next_session;
    gap_record::skip(txn, pb::SessionGap { start, end: op.next_session, log_index: cx.log_index, process: 0 })?;
    Ok(pb::CatalogReply {
        catalog: Some(op.catalog.clone().unwrap_or(old)),
        gaps: gap_record::all(txn)?,
        next_session: start.max(op.next_session),
        log_index: cx.log_index,
        now: cx.now.sec,
    })
}

#[cfg(test)]
#[path = "catalog_test.rs"]
mod tests;
