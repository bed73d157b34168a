//! Takes back the locks and waits that the cluster may have although no program was told of them. New requests for the
//! file wait meanwhile, as for any release.

use super::Locks;
use super::table::LockTable;
use super::table::delegation::Way;
use crate::LockOwner;
use crate::inodes::file_locks::{FileLocks, Repair};
use crate::locks::send_in_order;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_meta::Meta;
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Duration;

/// After a hand-over, the kernel has sent all unanswered requests again within this time.
const RESENT_WITHIN: Duration = Duration::from_secs(5);

impl Locks {
    /// Changes the record of an owner, and starts a task that repairs its leftovers.
    pub(crate) fn repair_locks(&self, ino: Ino, owner: LockOwner, change: impl FnOnce(&mut FileLocks)) {
        let mut begun = None;
        self.table.change_if_known(ino, owner, |file| {
            change(file);
            begun = file.begin_repair(owner);
        });
        if let Some(begun) = begun {
            self.release_in_background(self.table.guard_release(ino, begun));
        }
    }

    /// Goes on with the repairs of an earlier process of the mount. `owners` has pairs of inode and owner.
    pub(crate) fn repair_inherited_locks(self: &Arc<Self>, owners: Vec<(Ino, LockOwner)>) {
        owners.iter().for_each(|(ino, owner)| self.repair_locks(*ino, *owner, |_| ()));
        let locks = Arc::downgrade(self);
        task::spawn(async move {
            tokio::time::sleep(RESENT_WITHIN).await;
            let Some(locks) = locks.upgrade() else { return };
            for (ino, owner) in owners {
                locks.repair_locks(ino, owner, |file| file.abandon_inherited(owner));
            }
        });
    }
}

/// # Errors
/// The cluster does not answer. After any other error, the session or the file is gone, and has no locks.
pub(super) async fn run(meta: &Meta, locks: &Arc<LockTable>, ino: Ino) -> Result<(), ClientError> {
    let next = || locks.next_repair(ino);
    while next().is_some() {
        // A downgrade that came after an unlock would take the lock again.
        let way = locks.way_alone(ino).await?;
        match (next(), &way) {
            (None, _) => {}
            (Some(Repair::Cancel { owner, wait }), _) => {
                answered(send_in_order(meta, None, pb::CancelLockOp { ino: ino.get(), wait }).await)?;
                locks.cancelled(ino, owner, wait);
            }
            (Some(Repair::Weaken { .. }), Way::Here(())) => locks.repair_here(ino),
            (Some(Repair::Weaken { op, range, session }), Way::Cluster(_)) => {
                answered(send_in_order(meta, session, op).await)?;
                locks.change_if_known(ino, LockOwner::new(op.owner), |file| file.forget_leftover(&op, range));
            }
        }
    }
    Ok(())
}

fn answered<T>(result: Result<T, ClientError>) -> Result<(), ClientError> {
    match result {
        Err(error @ ClientError::Unavailable(_)) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
