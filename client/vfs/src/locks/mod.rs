//! The file locks of one client. `table` knows what it may hold, and does no IO. `Locks` takes and releases locks in
//! the cluster. `fence` stops the programs that have lost one, and `directories` finds the flocks that the kernel
//! grants by itself.
//!
//! Invariant: locks order data. What was written under a lock is committed or discarded before another client gets it,
//! and a new holder sees all that was committed before.
//!
#![doc = include_str!("protocol.md")]

mod acquire;
pub(crate) mod directories;
pub(crate) mod fence;
#[cfg(test)]
mod locks_test;
mod of_directories;
mod recall;
mod release;
mod repair;
pub(crate) mod table;

pub use crate::inodes::file_locks::LockKind;
pub use crate::lock_request::LockRequest;

use crate::attributes::Attributes;
use crate::base::Base;
use crate::inodes::Inodes;
use crate::inodes::file_locks::Close;
use crate::pages::PageCache;
use crate::writer::Writer;
use crate::{LockOwner, VfsOptions, abandoned};
use fence::Fence;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{Data, SessionId};
use holdfast_meta::{Meta, MutationContext, own_creds};
use holdfast_notes::{Found, kinds};
use holdfast_proto::Op;
use holdfast_proto::bugs::{Bug, planted};
use std::sync::Arc;
use std::time::Duration;
use table::LockTable;

/// Between two attempts to send a release or to return a delegation.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Takes and releases the locks of one client.
pub(crate) struct Locks {
    meta: Meta,
    data: Arc<Data>,
    options: VfsOptions,
    inodes: Arc<Inodes>,
    pages: Arc<PageCache>,
    table: Arc<LockTable>,
    fence: Arc<Fence>,
    attributes: Arc<Attributes>,
    writer: Arc<Writer>,
    abandoned: Arc<abandoned::Table>,
}

impl Locks {
    pub(crate) fn new(
        base: &Base,
        table: Arc<LockTable>,
        fence: Arc<Fence>,
        attributes: Arc<Attributes>,
        writer: Arc<Writer>,
    ) -> Self {
        Locks {
            meta: base.meta.clone(),
            data: base.data.clone(),
            options: base.options.clone(),
            inodes: base.inodes.clone(),
            pages: base.pages.clone(),
            table,
            fence,
            attributes,
            writer,
            abandoned: base.abandoned.clone(),
        }
    }

    /// The server has granted these waits. An empty list means that a grant may have been missed.
    pub fn granted(&self, waits: &[u64]) {
        self.table.granted(waits);
    }

    /// Takes over the locks of an earlier process of the mount, and sends nothing.
    pub fn resume(&self, found: &Found) -> InheritedLocks {
        let owners = |selects: fn(&kinds::HeldLocks) -> bool| {
            let selected = found.all().filter(|(_, owner)| selects(owner));
            selected.map(|((ino, owner), _)| (Ino::new(ino), LockOwner::new(owner))).collect()
        };
        InheritedLocks {
            closed: owners(|owner| owner.is_closed || planted(Bug::DroppedLocks)),
            unsettled: owners(|owner| owner.has_leftovers || !owner.waits.is_empty()),
            delegated: self.table.resume(found, SessionId::of(&self.meta)),
        }
    }

    /// Begins the work that the earlier process has left.
    pub fn go_on(self: &Arc<Self>, inherited: InheritedLocks) {
        inherited.delegated.into_iter().for_each(|ino| self.begin_to_return_locks(ino));
        for (ino, owner) in inherited.closed {
            let Some(dropping) = self.table.begin_release(ino, Close::Descriptor { owner }).dropping else { continue };
            self.release_in_background(dropping);
        }
        self.repair_inherited_locks(inherited.unsettled);
    }
}

/// What is left to do after `Locks::resume`.
#[derive(Debug)]
pub(crate) struct InheritedLocks {
    /// Files and owners whose locks a close has ended.
    closed: Vec<(Ino, LockOwner)>,
    /// Files and owners with leftovers or unanswered requests.
    unsettled: Vec<(Ino, LockOwner)>,
    delegated: Vec<Ino>,
}

/// Sends a mutation of locks. An earlier one whose caller has given up must not take effect after it.
/// `session`: the only one in which it may.
async fn send_in_order<O: Op>(meta: &Meta, session: Option<SessionId>, op: O) -> Result<O::Reply, ClientError> {
    meta.outcomes_known().await?;
    let pinned = MutationContext::NONE.pinned_to(session.map(SessionId::get));
    Ok(meta.mutate_in(pinned, &own_creds(), op).await?.reply)
}
