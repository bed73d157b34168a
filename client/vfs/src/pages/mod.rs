//! The kernel's pages and sizes of files. `state` decides; this file keeps a state for each file, and takes its steps.
//!
//! Invariant: nothing else tells the kernel about the data or the size of a file. A client without a kernel keeps no
//! state here.
//!
#![doc = include_str!("rules.md")]

mod agent;
mod attributes;
mod bases;
mod folios;
mod notifications;
mod state;
mod transfers;

use crate::kernel::AgentFile;
use crate::process::system_call::{Callers, Proc};
use crate::{Fh, FileHandle, KernelCache, Outages};
pub use attributes::AttrRequest;
use holdfast_common::lru::Lru;
use holdfast_common::{HasIno, Ino};
use holdfast_daemon::process::task;
use holdfast_data::Data;
use holdfast_notes::Notes;
use holdfast_notes::kinds::LastAppend;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::pb;
use parking_lot::Mutex;
pub use state::{Fill, Pages, Route, Write};
use state::{HandleUse, Kept, Known, Next, RefreshGoal, Step};
use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::sync::{Notify, oneshot};

/// The state of each file, by inode.
struct Table {
    open: HashMap<Ino, Pages>,
    closed: Lru<Ino, Kept>,
    /// Open files whose attributes the kernel may have cached.
    with_attr: HashSet<Ino>,
    /// The agent's descriptors.
    attached: HashMap<Ino, Arc<dyn AgentFile>>,
}

/// Keeps the kernel's cache of all files of a mount consistent with `data`.
pub struct PageCache {
    data: Arc<Data>,
    /// Unset in a client without a mount.
    kernel: OnceLock<Box<dyn KernelCache>>,
    table: Mutex<Table>,
    /// Wakes the callers of `run` after each event.
    changed: Notify,
    notes: Notes,
    outages: Outages,
    agent: agent::SharedAgent,
    lock_holders_count: AtomicU64,
    fingerprints: Mutex<folios::Fingerprints>,
}

/// Runs when a request ends, in whichever way.
pub struct DropGuard<F: FnMut()>(F);

impl<F: FnMut()> Drop for DropGuard<F> {
    fn drop(&mut self) {
        self.0();
    }
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

pub(crate) fn page_bytes() -> u64 {
    // SAFETY: a plain query.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as u64 }
}

fn use_of(fh: Fh, handle: &FileHandle) -> HandleUse {
    HandleUse {
        fh,
        writes: handle.writable,
        changes_pages: handle.may_change_pages(),
        bypasses_pages: handle.bypasses_pages,
    }
}

impl PageCache {
    /// So many closed files are remembered. The others lose their pages at the next open.
    pub fn new(data: Arc<Data>, notes: Notes, outages: Outages, closed_max: usize) -> Arc<Self> {
        let table = Table {
            open: HashMap::new(),
            closed: Lru::sparing(closed_max, |kept| kept.resizes > 0 || kept.lock_holder.is_some()),
            with_attr: HashSet::new(),
            attached: HashMap::new(),
        };
        Arc::new(PageCache {
            data,
            kernel: OnceLock::new(),
            table: Mutex::new(table),
            changed: Notify::new(),
            notes,
            outages,
            agent: agent::SharedAgent::default(),
            lock_holders_count: AtomicU64::new(0),
            fingerprints: Mutex::default(),
        })
    }

    /// False: there is a kernel already.
    pub(crate) fn set_kernel(&self, kernel: Box<dyn KernelCache>) -> bool {
        self.kernel.set(kernel).is_ok()
    }

    /// None: this client has no mount.
    pub fn kernel(&self) -> Option<&dyn KernelCache> {
        self.kernel.get().map(Box::as_ref)
    }

    /// Tells in which system call a thread waits.
    pub fn callers(&self) -> &dyn Callers {
        self.kernel.get().map_or(&Proc, |kernel| kernel.callers())
    }

    /// Visits the state of a file, and moves it between the two tables. None: there is no kernel.
    fn with<T>(&self, ino: Ino, visit: impl FnOnce(&mut Pages, Known, Instant) -> T) -> Option<T> {
        self.kernel.get()?;
        let Table { open, closed, with_attr, attached } = &mut *self.table.lock();
        let known =
            self.data.known(ino).map(|(own, size)| Known { version: *own.end(), own_since: *own.start(), size });
        let known = known.unwrap_or_default();
        let now = now();
        let pages = open.entry(ino).or_insert_with(|| Pages::new(std::mem::take(closed.get_or_default(ino))));
        let descriptor = if pages.is_attached() { attached.get(&ino) } else { None };
        if let Some(descriptor) = descriptor {
            pages.observe(descriptor.size(), now);
        }
        pages.advance(known, now);
        let was_open = pages.handles > 0;
        let result = visit(pages, known, now);
        pages.note_append_offsets();
        if descriptor.is_some() && !pages.is_attached() {
            attached.remove(&ino);
        }
        if pages.handles == 0 {
            *closed.get_or_default(ino) = std::mem::take(&mut pages.kept);
            open.remove(&ino);
            with_attr.remove(&ino);
        } else if !was_open {
            with_attr.insert(ino);
        }
        Some(result)
    }

    /// Applies an event to the state of a file, and wakes the tasks that wait for one.
    pub fn update<T>(&self, ino: Ino, event: impl FnOnce(&mut Pages) -> T) -> Option<T> {
        self.with(ino, |pages, _, _| event(pages)).inspect(|_| self.changed.notify_waiters())
    }

    /// Asks until the state is done.
    async fn run<T>(
        self: &Arc<Self>,
        ino: Ino,
        mut decide: impl FnMut(&mut Pages, Known, Instant) -> Next<T>,
    ) -> Option<T> {
        loop {
            let changed = self.changed.notified();
            match self.with(ino, &mut decide)? {
                Next::Done(result) => return Some(result),
                Next::Take(step) => self.start_step(self.kernel.get()?.as_ref(), ino, step),
                Next::Wait(None) => changed.await,
                Next::Wait(Some(until)) => drop(Box::pin(tokio::time::timeout_at(until.into(), changed)).await),
            }
        }
    }

    /// The step ends also if its caller stops waiting.
    fn start_step(self: &Arc<Self>, kernel: &dyn KernelCache, ino: Ino, step: Step) {
        let (done, ended) = oneshot::channel();
        let cache = self.clone();
        let mut drop_epoch = None;
        match step {
            Step::Drop => {
                drop_epoch = Some(self.data.page_drop_begins(ino));
                self.table.lock().with_attr.remove(&ino);
                self.notify(ino, state::WHOLE, move |kernel| kernel.drop_pages(ino, 0, 0, done));
            }
            Step::Grow(size) => {
                self.notify(ino, size.saturating_sub(1)..size, move |kernel| kernel.grow(ino, size, done))
            }
            Step::Attach => return self.start_attach(kernel, ino),
            Step::Lock => return self.start_lock(ino),
            Step::Lower(id) => return self.start_lowering(ino, id),
        }
        task::spawn(async move {
            // There is no answer after an unmount.
            let _ = ended.await;
            drop_epoch.inspect(|epoch| cache.data.pages_dropped(ino, *epoch));
            cache.update(ino, |pages| pages.end_step(now()));
        });
    }

    /// Attributes may overtake the answer to a commit. Until that answer, the commit looks like another client's.
    /// So the goal comes from a moment without such a commit, if `data` knew of `version_min` by then.
    async fn refresh_goal(&self, ino: Ino, version_min: u64) -> RefreshGoal {
        if self.kernel.get().is_none() || planted(Bug::OwnCommitIsForeign) {
            return RefreshGoal::default();
        }
        match self.data.settled_versions(ino).await {
            Some(own) if *own.end() >= version_min => RefreshGoal::of_version(*own.start()),
            _ => RefreshGoal::default(),
        }
    }

    // ---- handles -----------------------------------------------------------------------------------------------

    /// Counts a handle that `data` has. As `Pages::open`.
    pub fn open(&self, ino: Ino, may_drop: bool) -> bool {
        let open = |pages: &mut Pages, known, _| {
            let keeps_pages = pages.open(known, may_drop);
            // Before any observation of the size, so while the table is locked.
            if may_drop && pages.has_stray_replies() {
                self.kernel.get().inspect(|kernel| kernel.drop_attr(ino));
            }
            keeps_pages
        };
        self.with(ino, open).unwrap_or(false)
    }

    /// As `Pages::add_use`.
    pub(crate) fn add_use(&self, fh: Fh, handle: &FileHandle, drops_pages: bool) {
        self.with(handle.ino, |pages, _, _| {
            let had_paged_writer = pages.has_paged_writer();
            pages.add_use(use_of(fh, handle), drops_pages);
            // Earlier pages have no fingerprints.
            if pages.has_paged_writer() && !had_paged_writer && pages.may_have_pages() && self.has_large_folios() {
                pages.invalidate();
            }
        });
    }

    pub(crate) fn has_paged_writer(&self, ino: Ino) -> bool {
        self.table.lock().open.get(&ino).is_some_and(Pages::has_paged_writer)
    }

    /// Whether another client has changed the size in the last seconds.
    pub(crate) fn is_resized_by_others(&self, ino: Ino) -> bool {
        self.with(ino, |pages, _, now| pages.is_resized_by_others(now)) == Some(true)
    }

    pub fn is_open(&self, ino: Ino) -> bool {
        self.table.lock().open.contains_key(&ino)
    }

    pub(crate) fn may_answer_reads(&self, ino: Ino) -> bool {
        self.with(ino, |pages, known, _| pages.may_answer_reads(known)) == Some(true)
    }

    /// Then the kernel must not cache the size. Its request for the size is the only sign of a read of an empty file.
    pub fn awaits_read(&self, attr: &pb::Attr) -> bool {
        attr.size == 0 && self.table.lock().open.get(&attr.ino()).is_some_and(|pages| pages.awaits_read)
    }

    /// Whether programs can map a descriptor that bypasses the pages.
    pub(crate) fn maps_direct_files(&self) -> bool {
        self.kernel.get().is_some_and(|kernel| kernel.maps_direct_files())
    }

    /// The pages of a volatile file would not last, and a direct read does not depend on the kernel's size.
    pub(crate) fn is_better_bypassed(&self, ino: Ino) -> bool {
        self.maps_direct_files()
            && (self.with(ino, |pages, _, now| pages.is_volatile(now)) == Some(true) || self.lacks_agent(ino))
    }

    /// Whether the kernel was given newer attributes than `data` knows of.
    pub fn is_ahead(&self, ino: Ino) -> bool {
        self.with(ino, |pages, known, _| pages.kept.newest > known.version).unwrap_or(false)
    }

    /// Call it while `data` still has the handle.
    pub async fn release(self: &Arc<Self>, fh: Fh, handle: &FileHandle) {
        self.update(handle.ino, |pages| {
            let had_bypassing_writer = pages.has_bypassing_writer();
            pages.remove_use(use_of(fh, handle));
            if had_bypassing_writer && !pages.has_bypassing_writer() {
                self.notes.remove::<LastAppend>(LastAppend::key(handle.ino.get()));
            }
            if !pages.has_paged_writer() && self.has_large_folios() {
                self.fingerprints.lock().forget(handle.ino, 0..u64::MAX);
            }
        });
        self.run(handle.ino, |pages, _, _| pages.release()).await;
    }

    // ---- the refresh -------------------------------------------------------------------------------------------

    /// Returns when the kernel shows all that `data` knows of an open file now.
    pub async fn refresh(self: &Arc<Self>, ino: Ino) {
        let mut goal = self.refresh_goal(ino, 0).await;
        self.run(ino, |pages, known, now| pages.refresh(&mut goal, known, now)).await;
    }

    /// The same for the pages alone. A request that holds the inode's lock can wait for it.
    pub(crate) async fn drop_stale(self: &Arc<Self>, ino: Ino) {
        let mut goal = self.refresh_goal(ino, 0).await;
        self.run(ino, |pages, known, now| pages.drop_stale(&mut goal, known, now).unwrap_or(Next::Done(()))).await;
    }

    /// The pages may have bytes that the file does not. Begins to drop them.
    pub fn invalidate(self: &Arc<Self>, ino: Ino) {
        if self.update(ino, Pages::invalidate).is_some() {
            let cache = self.clone();
            task::spawn(async move { cache.refresh(ino).await });
        }
    }

    /// The kernel has missed the attributes of an inode. `has_changed`: also a change of its bytes or its size.
    pub(crate) fn kernel_has_missed(self: &Arc<Self>, ino: Ino, has_changed: bool) {
        self.update(ino, Pages::miss_reply);
        if has_changed {
            self.invalidate(ino);
            self.drop_attr(ino);
        }
    }
}
