//! Returns the delegation of a file's locks to the cluster: another client asks for a lock, a process waits for one, or
//! nobody has used them for a moment. If this client died with it, others would wait until its session ends. A close
//! takes the delegation back.

use crate::locks::Locks;
use crate::locks::delegation::{Returning, Way};
use crate::ops::set_lock::DROP_PAUSE;
use crate::{Fh, Vfs};
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds, pinned};
use holdfast_proto::faults::{self, Bug};
use holdfast_proto::pb;
use holdfast_proto::range_lock::Range;
use std::sync::Arc;
use std::time::Duration;

/// Without locks for so long, a file needs no delegation.
const UNUSED_MAX: Duration = Duration::from_secs(1);

impl<M: MetaApi> Vfs<M> {
    /// Returns when the cluster decides about the file's locks.
    pub(crate) async fn return_locks(&self, ino: u64) {
        give_back(&*self.meta, &self.locks, ino).await;
    }

    /// Requests about the file's locks wait from here on, until the cluster decides.
    pub(crate) fn begin_to_return_locks(&self, ino: u64) {
        if let Some(returning) = self.locks.begin_return(ino) {
            let meta = self.meta.clone();
            tokio::spawn(async move { send_back(&*meta, returning).await });
        }
    }

    /// Another client asks for a lock of the file.
    pub(crate) fn recall_locks(&self, recall: &pb::RecallLocks) {
        let pb::RecallLocks { ino, since } = *recall;
        self.locks.is_now_shared(ino);
        let (meta, locks) = (self.meta.clone(), self.locks.clone());
        match locks.delegated_since(ino) {
            // The answer that brings it may be on its way. The other client asks again.
            None => {}
            Some(known) if known == since => {
                tokio::spawn(async move {
                    locks.closes_have_ended(ino).await;
                    if locks.delegated_since(ino) == Some(since) {
                        give_back(&*meta, &locks, ino).await;
                    }
                });
            }
            // The answer that brought it was lost.
            Some(_) => {
                let delegation = Some(pb::Delegation { since, locks: Vec::new() });
                let op = pb::ReturnLocksOp { ino, delegation, unused: true };
                tokio::spawn(async move {
                    if let Err(error) = meta.mutate(&own_creds(), op).await {
                        tracing::debug!(ino, %error, "locks are not returned yet; they will be asked for again");
                    }
                });
            }
        }
    }

    /// A descriptor of an open file with a lock is being closed, and the cluster decides about the lock. If it is the
    /// last descriptor, the lock must not be in anybody's way once close(2) has returned, and only the release will
    /// tell. So this mount takes the decision: whoever asks for the lock then waits for the release.
    pub(super) async fn take_over_locks(&self, ino: u64, fh: Fh) {
        let is_held = || self.locks.flock_at_cluster(ino, fh);
        if !self.config.leases || is_held().is_none() {
            return;
        }
        let Ok(session) = self.session_after_reclaim().await else { return };
        let Ok(Way::Cluster(asking)) = self.locks.way_of_close(ino).await else { return };
        // Asked again, because an unlock may have come first. Now none can.
        let Some((owner, mode)) = is_held().filter(|_| asking.is_alone) else { return };
        let (kind, range) = (pb::LockKind::Flock.into(), Some(Range::ALL.to_wire()));
        let op = pb::SetLockOp { ino, owner, kind, mode: mode.into(), range, ..Default::default() };
        match pinned::to(Some(session), self.ask_for_lock(op, asking)).await {
            Ok(reply) if reply.delegation.is_some() => {}
            Ok(_) | Err(ClientError::Refused(_)) => self.locks.cluster_has_kept(ino),
            Err(error) => tracing::debug!(ino, %error, "a lock may last for a moment longer than its close"),
        }
    }

    pub(crate) fn return_when_unused(&self, ino: u64, since: u64) {
        let (meta, locks) = (self.meta.clone(), self.locks.clone());
        tokio::spawn(async move {
            while let Some(unused) = locks.unused_for(ino, since) {
                if unused >= UNUSED_MAX {
                    return give_back(&*meta, &locks, ino).await;
                }
                tokio::time::sleep(UNUSED_MAX - unused).await;
            }
        });
    }
}

async fn give_back<M: MetaApi>(meta: &M, locks: &Arc<Locks>, ino: u64) {
    if let Some(returning) = locks.begin_return(ino) {
        send_back(meta, returning).await;
    }
}

async fn send_back<M: MetaApi>(meta: &M, returning: Returning) {
    let (ino, mut delegation) = (returning.ino, returning.delegation.clone());
    if faults::planted(Bug::KeptLock) {
        delegation.locks.clear();
    }
    let op = pb::ReturnLocksOp { ino, delegation: Some(delegation), unused: false };
    loop {
        match meta.mutate(&own_creds(), op.clone()).await {
            Err(error @ ClientError::Unavailable(_)) => {
                tracing::warn!(ino, %error, "locks are not returned to the cluster yet");
                tokio::time::sleep(DROP_PAUSE).await;
            }
            Err(error) => return tracing::warn!(ino, %error, "locks are not returned to the cluster"),
            Ok(_) => return,
        }
    }
}
