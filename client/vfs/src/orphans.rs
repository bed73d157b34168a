//! Orphans: removed files and directories that a process on this machine still uses. The server keeps an orphan while a
//! session holds it. Invariant: this mount holds each orphan that is open here, or that the kernel can still open (a
//! working directory, an O_PATH descriptor). One task owns the `Holds`, so holds and releases leave in order.
//!
//! The kernel does not tell a mount about working directories and `O_PATH` descriptors. So when the leader asks which
//! removed inodes the mount uses, the mount asks its kernel. It has unused names dropped (Linux 6.18), and sends an
//! invalidation for each inode. The result says whether the kernel still knows that inode. We rejected a table of all
//! inodes that the kernel has ever looked up.

mod under_way;

use crate::inodes::Inodes;
use crate::pages::PageCache;
use crate::{Caller, KernelUse, attr_of};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::{Meta, Notice, own_creds};
use holdfast_notes::{Found, Notes, kinds};
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use under_way::{Ticket, UnderWay};

/// How often the kernel is asked about the orphans that it uses.
pub(crate) const ASK_KERNEL_EVERY: Duration = Duration::from_secs(1);

/// How long an orphan that another mount removed is held for the kernel.
const REMOVED_ELSEWHERE_FOR: Duration = Duration::from_secs(24 * 3600);

/// An event for the orphans.
#[derive(Debug)]
pub(crate) enum Use {
    /// An orphan is opened again. The answer comes when the server knows of the hold.
    Begins(Ino, oneshot::Sender<Result<(), ClientError>>),
    /// A held orphan was closed for the last time.
    Ended(Ino),
    /// A file that was made without a name has got one. The server has dropped its holds.
    Named(Ino),
    /// An earlier process of the mount has held this orphan. If it is not open, it is held while the kernel uses it.
    Inherited(Ino, kinds::Orphan),
}

/// The orphans of one mount, as operations see them.
pub(crate) struct Orphans {
    meta: Meta,
    notes: Notes,
    inodes: Arc<Inodes>,
    pages: Arc<PageCache>,
    under_way: UnderWay,
    uses: mpsc::UnboundedSender<Use>,
    /// Until the task of `Holds` takes it.
    receiver: Mutex<Option<mpsc::UnboundedReceiver<Use>>>,
}

impl Orphans {
    pub fn new(meta: Meta, inodes: Arc<Inodes>, pages: Arc<PageCache>) -> Self {
        let (uses, receiver) = mpsc::unbounded_channel();
        let receiver = Mutex::new(Some(receiver));
        Orphans { notes: meta.notes(), meta, inodes, pages, under_way: UnderWay::default(), uses, receiver }
    }

    pub fn sender(&self) -> mpsc::UnboundedSender<Use> {
        self.uses.clone()
    }

    /// The events for `Holds::note`. Can be taken once.
    pub fn take_uses(&self) -> Option<mpsc::UnboundedReceiver<Use>> {
        self.receiver.lock().take()
    }

    /// Takes over the holds of an earlier process of the mount.
    pub fn resume(&self, found: &Found) {
        for ((ino, _), noted) in found.all() {
            // Fails only after an unmount.
            let _ = self.uses.send(Use::Inherited(Ino::new(ino), noted));
        }
    }

    /// A create or a removal is about to be sent. Drop the ticket when the inode of its reply is noted.
    pub fn begin_change(&self) -> Ticket<'_> {
        self.under_way.begin()
    }

    /// A file that was made without a name has got one.
    pub fn named(&self, ino: Ino) {
        self.inodes.take_removed_here(&[ino]);
        // Fails only at unmount.
        let _ = self.uses.send(Use::Named(ino));
    }

    /// Attributes of an orphan that is opened again, for instance through /proc/self/fd. The caller has counted the
    /// open.
    ///
    /// # Errors
    /// ESTALE: the server has deleted the inode.
    pub(crate) async fn reopen(&self, caller: &Caller, ino: Ino) -> Result<pb::Attr, ClientError> {
        let (tell, held) = oneshot::channel();
        let stale = |_| ClientError::from(FsErrno::Stale);
        self.uses.send(Use::Begins(ino, tell)).map_err(|_| FsErrno::Stale)?;
        held.await.map_err(stale)??;
        // Inode numbers are never used again: an inode that exists after the hold is held.
        attr_of(self.meta.query(&caller.creds(), pb::GetattrQuery { ino: ino.get() }).await?.reply)
    }
}

/// Decides which orphans this mount holds.
pub(crate) struct Holds<'a> {
    orphans: &'a Orphans,
    /// Orphans that are held because the kernel refers to them, open or not, and until when at most.
    used_by_kernel: BTreeMap<Ino, Option<Instant>>,
}

impl<'a> Holds<'a> {
    pub fn new(orphans: &'a Orphans) -> Self {
        Holds { orphans, used_by_kernel: BTreeMap::new() }
    }

    /// Tells the server which of these orphans are used here.
    pub async fn answer(&mut self, question: pb::OrphanQuestion) {
        if question.through_index == 0 {
            return;
        }
        let mut inos: Vec<Ino> = question.inos.into_iter().map(Ino::new).collect();
        inos.iter().for_each(|ino| self.orphans.inodes.changed_elsewhere(*ino));
        self.orphans.under_way.earlier_ended().await;
        self.ask_kernel_of_new(&inos).await;
        let open: HashSet<Ino> = self.orphans.inodes.hold(&inos).into_iter().collect();
        inos.retain(|ino| open.contains(ino) || self.used_by_kernel.contains_key(ino));
        if inos.is_empty()
            && question.takes_news
            && self.orphans.meta.notify(Notice::NoOrphans { through_index: question.through_index })
        {
            return;
        }
        // The last part carries the log index, which means: no others up to here.
        let mut parts = inos.chunks(BACKGROUND_BATCH_MAX).peekable();
        loop {
            let part = parts.next().unwrap_or_default().to_vec();
            let is_last = parts.peek().is_none();
            let through_index = if is_last { question.through_index } else { 0 };
            if let Err(error) = self.hold(through_index, part).await {
                // The leader asks again. Until then it keeps the orphans.
                tracing::warn!(%error, "could not tell the cluster which removed files are open here");
                return;
            }
            if is_last {
                return;
            }
        }
    }

    async fn hold(&self, through_index: u64, inos: Vec<Ino>) -> Result<(), ClientError> {
        let note = |ino| kinds::Orphan { is_limited: self.used_by_kernel.get(ino) != Some(&None) };
        self.orphans.notes.edit(|edit| inos.iter().for_each(|ino| edit.put((ino.get(), 0), &note(ino))));
        let inos = inos.into_iter().map(Ino::get).collect();
        self.orphans.meta.mutate(&own_creds(), pb::HoldOp { through_index, inos }).await.map(drop)
    }

    /// If this mount removed an orphan, the kernel refers to it only while a process uses it. If another mount did, the
    /// kernel's reference may be a cached name without a user. Since Linux 6.18 that happens only for parents of cached
    /// names, so such orphans are held for a day at most. Older kernels cannot tell, and nothing is held for them.
    async fn ask_kernel_of_new(&mut self, inos: &[Ino]) {
        let removed_here = self.orphans.inodes.take_removed_here(inos);
        let used = self.kernel_use(inos.to_vec()).await;
        for ino in used.inos {
            if removed_here.contains(&ino) {
                self.used_by_kernel.insert(ino, None);
            } else if !used.has_unused {
                self.used_by_kernel.entry(ino).or_insert_with(|| Some(Instant::now() + REMOVED_ELSEWHERE_FOR));
            }
        }
    }

    async fn kernel_use(&self, inos: Vec<Ino>) -> KernelUse {
        let Some(kernel) = self.orphans.pages.kernel() else { return KernelUse::default() };
        let (tell, told) = oneshot::channel();
        kernel.find_used(inos, tell);
        // There is no answer after the unmount.
        told.await.unwrap_or_default()
    }

    pub async fn note(&mut self, first: Use, more: &mut impl FnMut() -> Option<Use>) {
        let (mut next, mut ended) = (Some(first), Vec::new());
        while let Some(noted) = next {
            match noted {
                Use::Ended(ino) if self.used_by_kernel.contains_key(&ino) => {}
                Use::Ended(ino) => ended.push(ino),
                Use::Named(ino) => ended.extend(self.used_by_kernel.remove(&ino).map(|_| ino)),
                Use::Inherited(ino, note) => {
                    self.used_by_kernel.insert(ino, note.is_limited.then(|| Instant::now() + REMOVED_ELSEWHERE_FOR));
                }
                Use::Begins(ino, held) => {
                    self.release(std::mem::take(&mut ended)).await;
                    // Marked first, so that a close during the request is seen.
                    self.orphans.inodes.hold(&[ino]);
                    // The caller may have given up.
                    let _ = held.send(self.hold(0, vec![ino]).await);
                }
            }
            next = if ended.len() < BACKGROUND_BATCH_MAX { more() } else { None };
        }
        self.release(ended).await;
    }

    pub fn holds_for_kernel(&self) -> bool {
        !self.used_by_kernel.is_empty()
    }

    /// Releases orphans that neither the kernel nor an open file uses any longer.
    pub async fn ask_kernel(&mut self) {
        let closed: Vec<Ino> =
            self.used_by_kernel.keys().copied().filter(|ino| !self.orphans.inodes.is_open(*ino)).collect();
        if closed.is_empty() {
            return;
        }
        let used: HashSet<Ino> = self.kernel_use(closed.clone()).await.inos.into_iter().collect();
        let now = Instant::now();
        let is_over = |ino: &Ino| !used.contains(ino) || self.used_by_kernel[ino].is_some_and(|until| until <= now);
        let over: Vec<Ino> = closed.into_iter().filter(is_over).collect();
        for ino in &over {
            self.used_by_kernel.remove(ino);
        }
        self.release(over).await;
    }

    async fn release(&self, inos: Vec<Ino>) {
        for part in inos.chunks(BACKGROUND_BATCH_MAX) {
            let op = pb::ReleaseOp { inos: part.iter().copied().map(Ino::get).collect() };
            if let Err(error) = self.orphans.meta.mutate(&own_creds(), op).await {
                tracing::warn!(%error, "could not release removed files; their space returns when this mount ends");
            }
            self.orphans.notes.edit(|edit| part.iter().for_each(|ino| edit.remove::<kinds::Orphan>((ino.get(), 0))));
        }
    }

    /// All holds ended with the session.
    pub fn forget_session(&mut self) {
        self.used_by_kernel.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_meta::{Call, FakeMeta, say, vfs};
    use crate::{KernelCache, LastByte};
    use crate::{VfsOptions, pushes};
    use pb::mutation::Op as WireOp;

    /// A kernel that refers to these inodes.
    struct Kernel {
        used: Arc<Mutex<Vec<Ino>>>,
        has_unused: bool,
    }

    impl KernelCache for Kernel {
        fn drop_inode(&self, _ino: Ino) {}
        fn drop_attr(&self, _ino: Ino) {}
        fn refresh(&self, _ino: Ino, _drop_pages: bool, _last: Option<LastByte>, _done: oneshot::Sender<()>) {}
        fn drop_pages(&self, _ino: Ino, _offset: u64, _len: u32, _done: oneshot::Sender<()>) {}
        fn drop_name(&self, _parent: Ino, _name: &[u8]) {}
        fn find_used(&self, mut inos: Vec<Ino>, tell: oneshot::Sender<KernelUse>) {
            inos.retain(|ino| self.used.lock().contains(ino));
            tell.send(KernelUse { inos, has_unused: self.has_unused }).expect("the orphans waits");
        }
    }

    /// What a mount sends that is asked about the orphans 6, 7 and 8: within `time`, while its kernel refers to 7 and
    /// 8, and afterwards. Inode 7 was removed through this mount.
    async fn said_within(time: Duration, has_unused: bool) -> (Vec<Call>, Vec<Call>) {
        let meta = FakeMeta::new(|_| say(&pb::Empty {}));
        let vfs = vfs(&meta, VfsOptions::default());
        let used = Arc::new(Mutex::new(vec![Ino::new(7), Ino::new(8)]));
        vfs.set_kernel_cache(Box::new(Kernel { used: used.clone(), has_unused }));
        vfs.inodes.removed_here(Ino::new(7));
        let question = pb::OrphanQuestion { through_index: 5, inos: vec![6, 7, 8], takes_news: true, inos_end: 0 };
        meta.push.send(pb::Push { event: Some(pb::push::Event::Orphaned(question)) }).expect("pushes");
        let pushes = tokio::spawn(pushes::run(vfs.clone()));
        tokio::time::sleep(time).await;
        let first = meta.take_calls();
        used.lock().clear();
        tokio::time::sleep(2 * ASK_KERNEL_EVERY).await;
        pushes.abort();
        (first, meta.take_calls())
    }

    fn hold(inos: &[u64]) -> Call {
        Call::Op(WireOp::Hold(pb::HoldOp { through_index: 5, inos: inos.to_vec() }))
    }

    fn release(inos: &[u64]) -> Call {
        Call::Op(WireOp::Release(pb::ReleaseOp { inos: inos.to_vec() }))
    }

    #[tokio::test(start_paused = true)]
    async fn what_the_kernel_uses_is_held_until_it_does_so_no_longer() {
        let said = said_within(Duration::from_secs(3600), false).await;
        assert_eq!(said, (vec![hold(&[7, 8])], vec![release(&[7, 8])]));
    }

    #[tokio::test(start_paused = true)]
    async fn what_another_mount_removed_is_held_for_a_day_at_most() {
        let said = said_within(REMOVED_ELSEWHERE_FOR + 2 * ASK_KERNEL_EVERY, false).await;
        assert_eq!(said, (vec![hold(&[7, 8]), release(&[8])], vec![release(&[7])]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_kernel_that_cannot_tell_users_from_cached_names_is_believed_of_what_was_removed_here() {
        let said = said_within(Duration::from_secs(5), true).await;
        assert_eq!(said, (vec![hold(&[7])], vec![release(&[7])]));
    }
}
