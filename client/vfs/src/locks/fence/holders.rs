//! The rule of the fence. A process holds a lost lock if it has the locked file open, unless that is an open of its
//! own. Holders and their descendants are fenced.

use super::{Holders, LostLock};
use crate::Vfs;
use crate::process::tree;
use holdfast_meta::MetaApi;

impl<M: MetaApi> Vfs<M> {
    /// Whether the process of a thread, or one of its ancestors, is a holder. None: /proc hides the thread, or all
    /// holders.
    pub(super) async fn descends_from_holder(&self, lost: &LostLock, thread: u32) -> Option<bool> {
        let inspector = self.fence.inspector.get()?;
        let known = self.fence.visible_holders(lost).await?;
        let lineage = tree::lineage(thread).await?;
        for (generation, pid) in lineage.iter().enumerate() {
            let is_known = known.processes.contains_key(pid);
            if is_known && known.are_presumed {
                return Some(true);
            }
            // A process may have received the descriptor since the last scan.
            let is_candidate = is_known || inspector.recently_had_open(*pid, lost.ino).await;
            if is_candidate && self.is_holder(lost, &known, &lineage[generation..]).await {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Whether the first process of a lineage has a descriptor of the lost lock.
    ///
    /// /proc names only the file behind a descriptor. So the descriptor is followed up through the ancestors that have
    /// the file open, until one is a `known` holder or has made another open of the file.
    pub(super) async fn is_holder(&self, lost: &LostLock, known: &Holders, lineage: &[u32]) -> bool {
        let Some(inspector) = self.fence.inspector.get() else { return true };
        let mut has_descriptor = false;
        for pid in lineage {
            let is_known = known.processes.contains_key(pid);
            // Asked before and after, because the process may open or close the file meanwhile.
            let had_own_open = self.has_own_open(lost, *pid);
            if !inspector.descriptors(*pid).await.map_or(is_known, |files| files.has(lost.ino)) {
                break;
            }
            if is_known {
                return true;
            }
            if had_own_open || self.has_own_open(lost, *pid) {
                return false;
            }
            has_descriptor = true;
        }
        has_descriptor
    }

    /// Whether a process has opened or locked the file by another handle than those of the lost lock.
    fn has_own_open(&self, lost: &LostLock, pid: u32) -> bool {
        let lost_handles = self.locks.handles_of(lost.ino, lost.owner);
        let is_other = |fh| !lost_handles.contains(&fh);
        let openers = self.handles.openers(|fh, handle| handle.ino == lost.ino && is_other(fh));
        // A hand-over keeps only the openers of handles with locks.
        let lockers = self.locks.holders_without(lost.ino, &lost_handles);
        lockers.iter().any(|holder| [holder.opener, holder.locker].contains(&pid))
            || openers.iter().any(|opener| tree::is_thread_of(opener.thread, pid))
    }
}
