//! Lets the kernel walk through a directory that other clients keep changing, without a query.
//!
//! Invariant: the stale times of a path lease reach no program. They go only into replies without a lifetime, and only
//! for a lookup or a permission check. stat(2) then sends a request of its own, which the cluster answers.

use crate::{Caller, Vfs, process};
use bytes::Bytes;
use holdfast_daemon::task;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;
use std::time::Duration;

/// For the thread to fall asleep after its request, and for /proc to answer.
const PROC_TIMEOUT: Duration = Duration::from_millis(50);

impl<M: MetaApi> Vfs<M> {
    /// As `MetaApi::attr_for_path`. A squashed caller takes the usual way, which checks its permissions.
    pub(crate) fn attr_for_path(&self, caller: &Caller, dir: u64, name: Option<&Bytes>) -> Option<pb::Attr> {
        if self.options.kernel_caches || caller.squashed {
            return None;
        }
        self.meta.attr_for_path(dir, name)
    }

    /// The attributes of a busy directory, if the kernel asks for them only to check a permission.
    pub(crate) async fn attr_for_permission(&self, caller: &Caller, dir: u64) -> Option<pb::Attr> {
        self.attr_for_path(caller, dir, None)?;
        let thread = caller.pid;
        if thread == 0 || !process::shows_kernel_stacks() {
            return None;
        }
        let asked = task::spawn_blocking(move || process::checks_permission(thread, PROC_TIMEOUT));
        let checks_permission = Box::pin(tokio::time::timeout(PROC_TIMEOUT, asked)).await.ok()?.ok()?;
        self.attr_for_path(caller, dir, None).filter(|_| checks_permission)
    }
}
