//! Rules for sessions and locks.

use super::remedy::{Remedy, Scope};
use crate::apply::context::{Context, SliceOrders, Work};
use crate::apply::invariants::problem::What;
use crate::apply::outcome::Effects;
use crate::apply::rules::Rules;
use crate::apply::sessions::{lock, session};
use crate::store::records::SessionRef;
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::pb;

/// Session ids that are skipped if the counter was too low: nobody knows how many were given out since, and none may be
/// used twice.
const REPAIR_GAP: u64 = 1 << 16;

/// Larger numbers are damage. Raising the counter to them would leave no numbers.
const SESSIONS_END: u64 = 1 << 31;

pub fn rule(txn: &mut Txn<'_>, scope: &Scope, what: &What) -> Result<Remedy, StoreError> {
    match what {
        What::SessionDetails { session } => end(txn, scope, *session)?,
        What::SessionUuid { session } => {
            if let Some(details) = read::session_details(txn, *session)? {
                txn.put(&keys::session_uuid(&details.uuid), &SessionRef(*session));
            }
            return Ok(Remedy::Fix("is listed by its uuid"));
        }
        What::SessionCounter { seen, .. } if *seen >= SESSIONS_END => {
            return Ok(Remedy::Refused(
                "no session had this number, so a slice's record is damaged: remove the file with a missing object",
            ));
        }
        What::SessionCounter { seen, .. } => {
            let mut counters = read::counters(txn)?;
            counters.next_session = seen + REPAIR_GAP;
            txn.put(&keys::counters(), &counters);
            return Ok(Remedy::Fix("the counter is raised"));
        }
        What::Slot { session, slot } => {
            txn.delete(&keys::slot(*session, *slot));
            return Ok(Remedy::Fix("is dropped"));
        }
        What::LockRecord { ino } => {
            lock::end_file(txn, scope.volume, *ino)?;
            txn.delete(&keys::lock(scope.volume, *ino));
            return Ok(Remedy::Fix("is dropped"));
        }
        What::LockSession { ino, session } => {
            drop_locks(txn, scope, *ino, *session)?;
            return Ok(Remedy::Fix("the lock is dropped"));
        }
        What::LockWait { ino, .. } => {
            let locks = read::locks(txn, scope.volume, *ino)?;
            lock::save(txn, &mut Effects::default(), scope.volume, *ino, &locks, locks.clone())?;
            return Ok(Remedy::Fix("the lock is granted"));
        }
        What::LockKey { key, wanted, .. } => {
            let key = keys::Key::from_stored(key);
            match wanted {
                Some(value) => txn.put_bytes(&key, value.clone()),
                None => txn.delete(&key),
            }
            return Ok(Remedy::Fix("is set to what the locks say"));
        }
        // Both sessions believe that they hold the lock. Nothing stored says which of them is right.
        _ => return Ok(Remedy::Refused("end one of the two: unmount its client, which ends its locks")),
    }
    Ok(Remedy::Fix("the session is ended; its client opens another"))
}

fn end(txn: &mut Txn<'_>, scope: &Scope, id: u64) -> Result<(), StoreError> {
    let Some(record) = read::session(txn, id)? else { return Ok(()) };
    let (creds, mut orders, mut work) =
        (pb::Creds::default(), SliceOrders::new(scope.index, Rules::TODAY), Work::default());
    let mut cx = Context {
        tight: false,
        rules: Rules::TODAY,
        level: read::level(txn)?,
        log_index: scope.index,
        now: scope.now,
        volume: record.volume,
        session: 0,
        creds: &creds,
        orders: &mut orders,
        work: &mut work,
        effects: Effects::default(),
        guards: false,
        ahead: None,
    };
    session::end(txn, &mut cx, id, &record)
}

fn drop_locks(txn: &mut Txn<'_>, scope: &Scope, ino: u64, session: u64) -> Result<(), StoreError> {
    let before = read::locks(txn, scope.volume, ino)?;
    let mut after = before.clone();
    after.drop_session(session);
    lock::save(txn, &mut Effects::default(), scope.volume, ino, &before, after)
}
