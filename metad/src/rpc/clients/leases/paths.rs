//! Path leases: they let a client walk through a directory whose entries keep changing. One covers the directory's
//! name, owner, mode and ACL. It is a lease of its own in the table, so pauses of the directory do not affect it.

use super::{Change, Dir, Leases, Recalled, Table};
use crate::rpc::clients::outbox::Outbox;
use holdfast_proto::lease::path_scope;
use holdfast_rules::query::leased::{self, Covered};
use std::time::Instant;

impl Leases {
    /// Grants the path leases of an answer that was read at `index`, if it shows only directories, and one of them is
    /// busy. Returns the generation of the client's leases.
    pub(crate) fn grant_paths(&self, outbox: &Outbox, volume: u32, inodes: &[Covered], index: u64) -> Option<u32> {
        if inodes.iter().any(|inode| inode.ino != inode.scope) {
            return None;
        }
        let now = Instant::now();
        let mut table = self.table.lock();
        let is_busy = |dir: Dir| table.is_paused(dir, now) || table.inodes.was_recalled(dir);
        if !inodes.iter().any(|inode| is_busy((volume, inode.ino))) {
            return None;
        }
        let scopes: Option<Vec<Dir>> = inodes.iter().map(|inode| Some((volume, path_scope(inode.ino)?))).collect();
        table.grant(outbox, &scopes?, index, now)
    }
}

impl Table {
    /// Ends the path leases that a change makes untrue, also those of its sender. Returns how many confirmations are
    /// due.
    pub(super) fn recall_paths(&mut self, change: &Change<'_>, now: Instant, recalls: &mut Recalled) -> usize {
        const NO_SENDER: u64 = 0;
        let volume = change.outcome.effects.volume;
        leased::ended_paths(change.op, change.outcome)
            .map(|scope| self.take_back((volume, scope), change.id, NO_SENDER, now, recalls))
            .sum()
    }
}
