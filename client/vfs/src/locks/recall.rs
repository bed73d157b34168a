//! Returns the delegation of a file's locks to the cluster: another client asks for a lock, a process waits for one, or
//! nobody has used them for a moment. If this client died with it, others would wait until its session ends.

use super::table::LockTable;
use super::table::delegation::Returning;
use super::{Locks, RETRY_INTERVAL};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Without locks for so long, a file needs no delegation.
const UNUSED_MAX: Duration = Duration::from_secs(1);

impl Locks {
    /// Requests about the file's locks wait from here on, until the cluster decides.
    pub(crate) fn begin_to_return_locks(&self, ino: Ino) {
        if let Some(returning) = self.table.begin_return(ino) {
            let meta = self.meta.clone();
            task::spawn(async move { send_return(&meta, returning).await });
        }
    }

    /// Leaves the file to the cluster for a while.
    pub(super) fn leave_to_cluster(&self, ino: Ino) {
        self.table.is_now_shared(ino);
        self.table.keep_closes_from_retaking(ino);
        self.begin_to_return_locks(ino);
    }

    /// Widens the file's delegation if it is full, or else returns it.
    pub(super) fn make_room(&self, ino: Ino) {
        let returned = self.table.widen(ino);
        returned.into_iter().for_each(|ino| self.leave_to_cluster(ino));
    }

    /// Another client asks for a lock of the file.
    pub(crate) fn recall_locks(&self, recall: &pb::RecallLocks) {
        let recall = *recall;
        let (ino, since) = (Ino::new(recall.ino), recall.since);
        let arrived = Instant::now();
        self.table.is_now_shared(ino);
        let meta = self.meta.clone();
        let locks = self.table.clone();
        match locks.delegated_since(ino) {
            // The answer that brings it may be on its way. The other client asks again.
            None => {}
            Some(known) if known == since => {
                task::spawn(async move {
                    locks.wait_for_closes_in_the_way(&recall, arrived).await;
                    if locks.delegated_since(ino) == Some(since) {
                        locks.keep_closes_from_retaking(ino);
                        return_delegation(&meta, &locks, ino).await;
                    }
                });
            }
            // The answer that brought it was lost.
            Some(_) => {
                let delegation = Some(pb::Delegation { since, locks: Vec::new() });
                let op = pb::ReturnLocksOp { ino: ino.get(), delegation, unused: true };
                task::spawn(async move {
                    if let Err(error) = meta.mutate(&own_creds(), op).await {
                        let ino = ino.get();
                        tracing::debug!(ino, %error, "locks are not returned yet; they will be asked for again");
                    }
                });
            }
        }
    }

    pub(crate) fn return_when_unused(&self, ino: Ino, since: u64) {
        let meta = self.meta.clone();
        let locks = self.table.clone();
        task::spawn(async move {
            while let Some(unused) = locks.unused_for(ino, since) {
                if unused >= UNUSED_MAX {
                    return return_delegation(&meta, &locks, ino).await;
                }
                tokio::time::sleep(UNUSED_MAX - unused).await;
            }
        });
    }
}

async fn return_delegation(meta: &Meta, locks: &Arc<LockTable>, ino: Ino) {
    if let Some(returning) = locks.begin_return(ino) {
        send_return(meta, returning).await;
    }
}

async fn send_return(meta: &Meta, returning: Returning) {
    let ino = returning.ino;
    let mut delegation = returning.delegation.clone();
    if bugs::planted(Bug::KeptLock) {
        delegation.locks.clear();
    }
    let op = pb::ReturnLocksOp { ino: ino.get(), delegation: Some(delegation), unused: false };
    loop {
        match meta.mutate(&own_creds(), op.clone()).await {
            // The delegation ends with the session.
            Err(_) if meta.has_stopped() => return,
            Err(error @ ClientError::Unavailable(_)) => {
                tracing::warn!(ino = ino.get(), %error, "cannot return a lock delegation to the cluster; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) => {
                return tracing::warn!(ino = ino.get(), %error, "cannot return a lock delegation to the cluster");
            }
            Ok(_) => return,
        }
    }
}
