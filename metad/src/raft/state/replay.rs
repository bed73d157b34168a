//! Tells whether a node that was upgraded twice has applied its oldest entries before, by narrower rules than their
//! own.

use crate::raft::types::{Entry, Payload};
use crate::raft::wal::log_store::LogStore;
use holdfast_proto::pb;
use holdfast_rules::apply::rules::is_keyless;
use prost::Message;
use std::io;

/// Entries that are read at a time.
const READ_ENTRIES: u64 = 1024;

/// Whether version 0.1 has applied the keyless entries after `applied`. That version applied all entries by its own
/// rules, and later changes rely on what it made of them. A change that follows with a key is the sign of it. Reads no
/// further than the first key.
///
/// # Errors
/// The log cannot be read.
pub(crate) fn narrowed_before(log: &LogStore, applied: u64) -> io::Result<bool> {
    let end = log.last_log_id().map_or(0, |last| last.index + 1);
    let (mut from, mut keyless) = (applied.max(log.purged_index()) + 1, false);
    while from < end {
        let to = end.min(from + READ_ENTRIES);
        for entry in log.entries(from..to)? {
            match has_key(&entry) {
                Some(true) => return Ok(keyless),
                Some(false) => keyless = true,
                None => {}
            }
        }
        from = to;
    }
    Ok(false)
}

/// None: the entry has no change by a session.
fn has_key(entry: &Entry) -> Option<bool> {
    let Payload::Normal(command) = &entry.payload else { return None };
    let entry = pb::LogEntry::decode(command.0.clone()).ok()?;
    let mutation = entry.mutations.iter().find(|mutation| mutation.session != 0)?;
    Some(!is_keyless(mutation))
}
