//! Checks the locks of a volume: no two held locks conflict, nobody waits for a free range, and no ended session holds
//! or waits.

use super::Volume;
use super::problem::What;
use crate::apply::sessions::lock;
use crate::store::codec::Record;
use crate::store::lock_record::{FileLocks, LockCount};
use crate::store::{StoreError, keys, read, records};
use bytes::Bytes;
use holdfast_proto::range_lock::RangeLocks;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// All problems of the volume's locks.
pub fn check(checked: &Volume<'_>, sessions: &BTreeSet<u64>) -> Result<Vec<What>, StoreError> {
    let (view, volume) = (checked.view, checked.id);
    let mut problems = Vec::new();
    let mut counts: BTreeMap<u64, u64> = BTreeMap::new();
    // The keys of each session's locks must agree with the locks.
    let mut wanted: BTreeMap<Bytes, Bytes> = BTreeMap::new();
    let prefix = keys::all_locks(volume);
    read::scan(view, &prefix, &prefix.end(), |key, value| {
        let ino = keys::parse_number(key)?;
        let locks = FileLocks::decode(value)?;
        if locks.is_empty() || !checked.inode(ino)?.is_some_and(|inode| inode.is_regular() || inode.is_dir()) {
            problems.push(What::LockRecord { ino });
        }
        check_file(ino, &locks, sessions, &mut problems);
        for (session, count) in lock::counts(&locks) {
            *counts.entry(session).or_default() += count;
            wanted.insert(keys::locked_file(volume, session, ino).to_bytes(), records::marker());
        }
        for owner in lock::range_waiters(&locks) {
            wanted.insert(keys::lock_waiter(volume, owner.session, owner.number, ino).to_bytes(), records::marker());
        }
        Ok(ControlFlow::Continue(()))
    })?;
    wanted.extend(
        counts.iter().map(|(id, count)| (keys::lock_count(volume, *id).to_bytes(), LockCount(*count).encode())),
    );
    let prefix = keys::all_session_locks(volume);
    let mut found = BTreeMap::new();
    read::scan(view, &prefix, &prefix.end(), |key, value| {
        found.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        Ok(ControlFlow::Continue(()))
    })?;
    for key in found.keys().chain(wanted.keys().filter(|key| !found.contains_key(*key))) {
        let (found, wanted) = (found.get(key).cloned(), wanted.get(key).cloned());
        if found != wanted {
            problems.push(What::LockKey { key: key.clone(), found, wanted });
        }
    }
    Ok(problems)
}

fn check_file(ino: u64, locks: &FileLocks, sessions: &BTreeSet<u64>, problems: &mut Vec<What>) {
    check_held(ino, &locks.flocks, problems);
    check_held(ino, &locks.ranges, problems);
    let ended = lock::counts(locks).into_keys().filter(|id| !sessions.contains(id));
    problems.extend(ended.map(|session| What::LockSession { ino, session }));
    for wait in &locks.waits {
        if locks.of(wait.kind).in_the_way(&wait.wanted).next().is_none() {
            problems.push(What::LockWait { ino, wait: *wait });
        }
    }
}

fn check_held(ino: u64, locks: &RangeLocks, problems: &mut Vec<What>) {
    let held = locks.as_slice();
    for (at, one) in held.iter().enumerate() {
        for other in held[at + 1..].iter().take_while(|other| other.range.first <= one.range.last) {
            let doubled = one.owner == other.owner && one.range.overlaps(&other.range);
            if doubled || one.excludes(other) {
                problems.push(What::LockTwice { ino, one: *one, other: *other });
            }
        }
    }
}
