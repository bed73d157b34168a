//! Ends sessions. One step deletes the session, its slots and its locks, so that nothing the client sends later takes
//! effect. Its holds on orphans may be a million keys: they no longer count, and are deleted with the orphans.

use super::lock;
use crate::apply::context::Context;
use crate::apply::writeback::owner;
use crate::store::records::Session;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use bytes::Bytes;
use std::ops::ControlFlow;

pub fn end(txn: &mut Txn<'_>, cx: &mut Context<'_>, id: u64, session: &Session) -> Result<(), StoreError> {
    delete_slots(txn, id)?;
    end_keeping_slots(txn, cx, id, session)
}

/// As `end`, but the slots stay (lapsed_slots.rs).
pub(crate) fn end_keeping_slots(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    id: u64,
    session: &Session,
) -> Result<(), StoreError> {
    let details = read::session_details(txn, id)?;
    lock::end_session(txn, &mut cx.effects, session.volume, id)?;
    if let Some(details) = details {
        txn.delete(&keys::session_uuid(&details.uuid));
    }
    owner::end(txn, &mut cx.effects, id)?;
    txn.delete(&keys::session_info(id));
    txn.delete(&keys::session(id));
    cx.effects.ended.push(id);
    Ok(())
}

/// The slots that a session has used.
pub fn slots(view: &dyn KvRead, id: u64) -> Result<Vec<u32>, StoreError> {
    let mut slots = Vec::new();
    let prefix = keys::slots(id);
    read::scan(view, &prefix, &prefix.end(), |key, _| {
        slots.push(keys::parse_slot(key)?.1);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(slots)
}

pub(crate) fn delete_slots(txn: &mut Txn<'_>, id: u64) -> Result<(), StoreError> {
    for slot in slots(txn, id)? {
        txn.delete(&keys::slot(id, slot));
    }
    Ok(())
}

pub(crate) fn add_hold(txn: &mut Txn<'_>, volume: u32, session: u64, ino: u64) {
    txn.put_bytes(&keys::hold(volume, ino, session), Bytes::from_static(&[1]));
    txn.put_bytes(&keys::session_hold(volume, session, ino), Bytes::from_static(&[1]));
}

pub(crate) fn drop_hold(txn: &mut Txn<'_>, volume: u32, session: u64, ino: u64) {
    txn.delete(&keys::hold(volume, ino, session));
    txn.delete(&keys::session_hold(volume, session, ino));
}
