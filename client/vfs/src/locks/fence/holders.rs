//! The rule of the fence. A process holds a lost lock if it has the locked file open, unless other opens
//! explain all its descriptors. Holders and their descendants are fenced.

use super::{Fence, Holders, LostLock};
use crate::Fh;
use crate::process::descriptions::Descriptor;
use crate::process::tree;
use std::collections::BTreeSet;

impl Fence {
    /// Whether the process of a thread, or one of its ancestors, is a holder. None: /proc hides the thread, or all
    /// holders.
    pub(super) async fn descends_from_holder(&self, lost: &LostLock, thread: u32) -> Option<bool> {
        let inspector = self.inspector.get()?;
        let known = self.visible_holders(lost).await?;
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

    /// Whether the first process of a lineage may have a descriptor of the lost lock.
    pub(super) async fn is_holder(&self, lost: &LostLock, known: &Holders, lineage: &[u32]) -> bool {
        // Twice, because a short open of its own may begin and end within one look.
        self.looks_like_holder(lost, known, lineage).await && self.looks_like_holder(lost, known, lineage).await
    }

    /// /proc names only the file behind a descriptor. So this goes up through the ancestors that have the file open,
    /// until one is a `known` holder, or they have made as many other opens as they have open file descriptions.
    async fn looks_like_holder(&self, lost: &LostLock, known: &Holders, lineage: &[u32]) -> bool {
        let Some(inspector) = self.inspector.get() else { return true };
        let mut descriptors = Vec::new();
        let mut opens = BTreeSet::new();
        for &pid in lineage {
            // Asked before and after, because the process may open or close the file meanwhile.
            opens.extend(self.own_opens(lost, pid));
            let is_known = known.processes.contains_key(&pid);
            let files = match inspector.descriptors(pid).await {
                Ok(files) if files.has(lost.ino) => files,
                Err(_) if is_known => return true,
                Ok(_) | Err(_) => break,
            };
            if is_known {
                return true;
            }
            opens.extend(self.own_opens(lost, pid));
            descriptors.extend(files.numbers(lost.ino).map(|fd| Descriptor { pid, fd }));
            if inspector.has_at_most(pid, &descriptors, opens.len()).await {
                return self.shares_with_holder(lost, known, &descriptors).await;
            }
        }
        !descriptors.is_empty()
    }

    /// An open outlives its opener's descriptor in a mapping or a child, and then explains one descriptor too many. So
    /// this compares the descriptors with the only one of a known holder.
    async fn shares_with_holder(&self, lost: &LostLock, known: &Holders, descriptors: &[Descriptor]) -> bool {
        let Some(inspector) = self.inspector.get() else { return true };
        let Some(&pid) = known.processes.keys().find(|pid| self.own_opens(lost, **pid).is_empty()) else {
            return false;
        };
        let numbers: Vec<_> = inspector.descriptors(pid).await.unwrap_or_default().numbers(lost.ino).collect();
        let [fd] = numbers[..] else { return false };
        inspector.is_among(Descriptor { pid, fd }, descriptors).await
    }

    /// The handles that a process has opened or locked the file with, except those of the lost lock.
    fn own_opens(&self, lost: &LostLock, pid: u32) -> Vec<Fh> {
        let lost_handles = self.table.handles_of(lost.ino, lost.owner);
        let openers = self.files.openers(|_, handle| handle.ino == lost.ino);
        let opened = openers.iter().filter(|opener| tree::is_thread_of(opener.thread, pid)).map(|opener| opener.fh);
        // A hand-over keeps only the openers of handles with locks.
        opened.chain(self.table.handles_of_process(lost.ino, pid)).filter(|fh| !lost_handles.contains(fh)).collect()
    }
}
