//! The kernel's pages and sizes of files. `state` decides; this file keeps a state for each file, and takes its steps.
//!
//! Invariant: nothing else tells the kernel about the data or the size of a file. A client without a kernel keeps no
//! state here.

mod state;

use crate::kernel::KernelCache;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_daemon::task;
use holdfast_data::{Data, OpenFile, Payload};
use holdfast_meta::MetaApi;
use holdfast_notes::request;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use state::{Fill, Kept, Known, Next, REPLY_TIMEOUT, RefreshGoal, ShortRead, Step};
pub use state::{Pages, Route, Write};
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};

/// A lock does not wait longer for the kernel to take a smaller size.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of each file, by inode.
struct Table {
    open: HashMap<u64, Pages>,
    closed: Lru<u64, Kept>,
    /// Open files whose attributes the kernel may have cached.
    with_attr: HashSet<u64>,
}

/// Keeps the kernel's cache of all files of a mount consistent with `data`.
pub struct PageCache<M: MetaApi> {
    data: Arc<Data<M>>,
    /// Unset in a client without a mount.
    pub kernel: OnceLock<Box<dyn KernelCache>>,
    table: Mutex<Table>,
    /// Wakes the callers of `run` after each event.
    changed: Notify,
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

pub fn page_bytes() -> u64 {
    // SAFETY: a plain query.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as u64 }
}

fn known_of(attr: &pb::Attr) -> Option<Known> {
    let known = Known { version: attr.data_version, own_since: attr.data_version, size: attr.size };
    (attr.kind() == pb::FileKind::Regular).then_some(known)
}

impl<M: MetaApi> PageCache<M> {
    /// So many closed files are remembered. The others lose their pages at the next open.
    pub fn new(data: Arc<Data<M>>, closed_max: usize) -> Arc<Self> {
        let table = Table {
            open: HashMap::new(),
            closed: Lru::sparing(closed_max, |kept| kept.resizes > 0),
            with_attr: HashSet::new(),
        };
        Arc::new(PageCache { data, kernel: OnceLock::new(), table: Mutex::new(table), changed: Notify::new() })
    }

    /// Visits the state of a file, and moves it between the two tables. None: there is no kernel.
    fn with<T>(&self, ino: u64, visit: impl FnOnce(&mut Pages, Known, Instant) -> T) -> Option<T> {
        self.kernel.get()?;
        let Table { open, closed, with_attr } = &mut *self.table.lock();
        let known =
            self.data.known(ino).map(|(own, size)| Known { version: *own.end(), own_since: *own.start(), size });
        let known = known.unwrap_or_default();
        let now = now();
        let pages = open.entry(ino).or_insert_with(|| Pages::new(std::mem::take(closed.get_or_default(ino))));
        pages.advance(known, now);
        let was_open = pages.handles > 0;
        let result = visit(pages, known, now);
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
    pub fn update<T>(&self, ino: u64, event: impl FnOnce(&mut Pages) -> T) -> Option<T> {
        self.with(ino, |pages, _, _| event(pages)).inspect(|_| self.changed.notify_waiters())
    }

    /// Asks until the state is done.
    async fn run<T>(
        self: &Arc<Self>,
        ino: u64,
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
    fn start_step(self: &Arc<Self>, kernel: &dyn KernelCache, ino: u64, step: Step) {
        let (done, ended) = oneshot::channel();
        let cache = self.clone();
        match step {
            Step::Drop => {
                self.table.lock().with_attr.remove(&ino);
                kernel.drop_pages(ino, 0, 0, done);
            }
            Step::Grow(size) => kernel.grow(ino, size, done),
        }
        task::spawn(async move {
            // There is no answer after an unmount.
            let _ = ended.await;
            cache.update(ino, |pages| pages.end_step(now()));
        });
    }

    /// Attributes may overtake the answer to a commit. Until that answer, the commit looks like another client's.
    /// So the goal comes from a moment without such a commit, if `data` knew of `version_min` by then.
    async fn refresh_goal(&self, ino: u64, version_min: u64) -> RefreshGoal {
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
    pub fn open(&self, ino: u64, may_drop: bool) -> bool {
        self.with(ino, |pages, known, _| pages.open(known, may_drop)).unwrap_or(false)
    }

    pub fn may_answer_reads(&self, ino: u64) -> bool {
        self.with(ino, |pages, known, _| pages.may_answer_reads(known)) == Some(true)
    }

    /// Then the kernel must not cache the size. Its request for the size is the only sign of a read of an empty file.
    pub fn awaits_read(&self, attr: &pb::Attr) -> bool {
        attr.size == 0 && self.table.lock().open.get(&attr.ino).is_some_and(|pages| pages.awaits_read)
    }

    /// The pages of a volatile file would not last, and a direct read does not depend on the kernel's size.
    pub fn is_better_bypassed(&self, ino: u64) -> bool {
        self.kernel.get().is_some_and(|kernel| kernel.maps_direct_files())
            && self.with(ino, |pages, _, now| pages.is_volatile(now)) == Some(true)
    }

    /// Whether the kernel was given newer attributes than `data` knows of.
    pub fn is_ahead(&self, ino: u64) -> bool {
        self.with(ino, |pages, known, _| pages.kept.newest > known.version).unwrap_or(false)
    }

    /// Call it while `data` still has the handle.
    pub async fn release(self: &Arc<Self>, ino: u64) {
        self.run(ino, |pages, _, _| pages.release()).await;
    }

    // ---- the refresh -------------------------------------------------------------------------------------------

    /// Returns when the kernel shows all that `data` knows of an open file now.
    pub async fn refresh(self: &Arc<Self>, ino: u64) {
        let mut goal = self.refresh_goal(ino, 0).await;
        self.run(ino, |pages, known, now| pages.refresh(&mut goal, known, now)).await;
    }

    /// After the refresh for a lock: returns when the kernel has no larger size either, and has cleared its last page.
    pub async fn shrink(self: &Arc<Self>, ino: u64, thread: u32) {
        self.lower_size(ino, thread).await;
        self.run(ino, |pages, _, now| pages.wait_for_tails(now)).await;
    }

    async fn lower_size(self: &Arc<Self>, ino: u64, thread: u32) {
        // The descriptor of a hidden thread cannot be found.
        if thread == 0 {
            return;
        }
        self.run(ino, |pages, _, _| pages.wait_for_longer_forced()).await;
        let wanted = self.with(ino, |pages, _, _| pages.wants_shrink()).flatten();
        let (Some(kernel), Some(version)) = (self.kernel.get(), wanted) else { return };
        let (done, ended) = oneshot::channel();
        kernel.shrink(ino, thread, done);
        if let Ok(Ok(())) = Box::pin(tokio::time::timeout(SHRINK_TIMEOUT, ended)).await {
            self.with(ino, |pages, _, now| pages.shrunk(version, now));
        }
    }

    /// The pages may have bytes that the file does not. Begins to drop them.
    pub fn invalidate(self: &Arc<Self>, ino: u64) {
        if self.update(ino, Pages::invalidate).is_some() {
            let cache = self.clone();
            task::spawn(async move { cache.refresh(ino).await });
        }
    }

    // ---- attributes --------------------------------------------------------------------------------------------

    /// Prepares the kernel for a reply to a lookup or a getattr. `is_for_size`: no program sees the reply.
    pub async fn show(self: &Arc<Self>, thread: u32, attr: &mut pb::Attr, is_for_size: bool) {
        let Some(shown) = known_of(attr) else { return };
        let mut goal = self.refresh_goal(attr.ino, shown.version).await;
        let decide = |pages: &mut Pages, known: Known, now| {
            pages.confirm_replies_to(thread);
            if pages.handles > 0 && known.version < shown.version && self.data.is_open(attr.ino) {
                // The file was opened just now.
                self.data.observe(attr);
                return Next::Wait(Some(now));
            }
            if is_for_size && pages.show_shorter(thread, shown, known, now) {
                return Next::Done(shown.size);
            }
            pages.show(&mut goal, thread, shown, known, now)
        };
        attr.size = self.run(attr.ino, decide).await.unwrap_or(shown.size);
    }

    /// The same without waiting. False: the file is open, and the reply must leave the attributes out.
    pub fn show_closed(&self, attr: &pb::Attr) -> bool {
        let Some(shown) = known_of(attr) else { return true };
        let show = |pages: &mut Pages, known, now| {
            pages.handles == 0 && matches!(pages.show(&mut RefreshGoal::default(), 0, shown, known, now), Next::Done(_))
        };
        self.with(attr.ino, show).unwrap_or(true)
    }

    /// The same for a reply to a setattr, a link or a create.
    pub async fn force(self: &Arc<Self>, thread: u32, attr: &mut pb::Attr, is_truncation: bool) {
        let Some(shown) = known_of(attr) else { return };
        // During a truncation the kernel writes no pages back, so it could not drop them.
        if !is_truncation {
            self.refresh(attr.ino).await;
        }
        let decide = |pages: &mut Pages, _, now| pages.force(thread, shown, is_truncation, now);
        attr.size = self.run(attr.ino, decide).await.unwrap_or(shown.size);
    }

    /// As `Pages::extended`.
    pub fn extended(&self, ino: u64, thread: u32, end: u64) {
        self.with(ino, |pages, known, now| pages.extended(thread, end, known, now));
    }

    /// Counts a truncation, a fallocate or a copy while the result lives.
    pub fn resizing(&self, ino: u64) -> DropGuard<impl FnMut()> {
        self.update(ino, Pages::begin_resize);
        DropGuard(move || _ = self.update(ino, |pages| pages.kept.resizes -= 1))
    }

    /// Whether the kernel may cache the attributes in a reply. `is_covered`: `drop_attr` will follow a change.
    pub fn may_cache_attr(&self, ino: u64, is_covered: impl FnOnce() -> bool) -> bool {
        let mut table = self.table.lock();
        let Some(pages) = table.open.get(&ino) else { return true };
        if !pages.may_cache_attr(now()) {
            return false;
        }
        table.with_attr.insert(ino);
        drop(table);
        is_covered()
    }

    /// Makes the kernel ask for the attributes of an inode again: at once, unless that would overtake a short read.
    pub fn drop_attr(self: &Arc<Self>, ino: u64) {
        let Some(kernel) = self.kernel.get() else { return };
        let mut table = self.table.lock();
        let is_open = table.open.contains_key(&ino);
        if is_open && !table.with_attr.remove(&ino) {
            return;
        }
        let is_known = is_open || table.closed.peek(&ino).is_some();
        drop(table);
        let void = |pages: &mut Pages, _, now| pages.invalidate_attr(now);
        if !is_known || matches!(self.with(ino, void), Some(Next::Done(()))) {
            return kernel.drop_attr(ino);
        }
        let cache = self.clone();
        task::spawn(async move {
            cache.run(ino, void).await;
            cache.kernel.get().inspect(|kernel| kernel.drop_attr(ino));
        });
    }

    /// The same for all open files.
    pub fn drop_open_attrs(self: &Arc<Self>) {
        let inos: Vec<u64> = self.table.lock().with_attr.iter().copied().collect();
        inos.into_iter().for_each(|ino| self.drop_attr(ino));
    }

    // ---- reads and writes --------------------------------------------------------------------------------------

    /// Reads for the kernel's pages.
    ///
    /// # Errors
    /// As `Data::read`. EINTR: `ShortRead::Refuse`.
    pub async fn fill(
        self: &Arc<Self>,
        thread: u32,
        file: &OpenFile,
        range: Range<u64>,
    ) -> Result<Vec<Bytes>, ClientError> {
        let ino = file.ino;
        let offset = range.start;
        let len = range.end - range.start;
        let fill = Fill { thread, range, is_ahead: len > page_bytes(), arrived: now() };
        self.update(ino, |pages| pages.begin_fill(&fill));
        let _open = DropGuard(|| _ = self.with(ino, |pages, _, now| pages.end_fill(&fill, now)));
        loop {
            let pieces = self.data.read(file, offset, len as u32).await?;
            let end = offset + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
            if end == fill.range.end {
                return Ok(pieces);
            }
            match self.run(ino, |pages, known, now| pages.check_short_read(&fill, end, known, now)).await {
                Some(ShortRead::ReadAgain) => {}
                Some(ShortRead::Refuse) => return Err(FsErrno::Intr.into()),
                Some(ShortRead::Answer) | None => return Ok(pieces),
            }
        }
    }

    /// Returns when a read of `Route::Direct` may get its reply.
    pub async fn end_direct_read(self: &Arc<Self>, ino: u64) {
        self.run(ino, |pages, _, now| pages.end_direct_read(now)).await;
    }

    /// Commits what a mapping has changed, if munmap(2) may be waiting for it.
    pub async fn commit_mapped(&self, file: &OpenFile, range: &Range<u64>) {
        let is_one_page = range.end - range.start <= page_bytes();
        if self.with(file.ino, |pages, _, now| pages.begin_write_back(range.start, is_one_page, now)) == Some(true) {
            self.data.flush_together(file).await;
        }
        self.with(file.ino, |pages, _, now| pages.end_write_back(range.end, now));
    }

    /// Whether the kernel may take this offset for the end of a file that another client has shortened.
    pub fn may_be_old_end(&self, ino: u64, offset: u64) -> bool {
        self.with(ino, |pages, known, _| offset > known.size && pages.may_be_long()) == Some(true)
    }

    /// Counts a write while the result lives.
    ///
    /// # Errors
    /// EINTR: `Pages::may_be_cleared`.
    pub fn writing<'a>(
        &'a self,
        ino: u64,
        write: &'a Write,
        data: &Payload,
    ) -> Result<DropGuard<impl FnMut() + use<'a, M>>, ClientError> {
        let may_be_cleared = self.update(ino, |pages| {
            pages.begin_write(write);
            data.with(|bytes| pages.may_be_cleared(write, bytes))
        });
        let guard = DropGuard(move || _ = self.with(ino, |pages, _, _| pages.end_write(write)));
        if may_be_cleared == Some(true) {
            return Err(FsErrno::Intr.into());
        }
        Ok(guard)
    }

    /// `data` has the bytes of a write at `place`. Returns when the kernel may get the reply.
    pub async fn wrote(self: &Arc<Self>, ino: u64, write: &Write, place: u64) {
        let is_repeated = request::is_repeated();
        let stale = self.run(ino, |pages, _, now| pages.stale_after_write(write, place, is_repeated, now)).await;
        if let Some(stale) = stale.filter(|stale| !stale.range.is_empty())
            && Box::pin(self.drop_written(ino, write.route, &stale.range)).await
        {
            self.update(ino, |pages| pages.dropped(&stale.range, stale.fills_count));
        }
        self.run(ino, |pages, known, now| pages.wrote(write, place, known, now)).await;
    }

    /// False: the drop still waits for the write's last page. The kernel keeps that one locked if it has no old bytes.
    async fn drop_written(&self, ino: u64, route: Route, stale: &Range<u64>) -> bool {
        let Some(kernel) = self.kernel.get() else { return false };
        let (done, mut dropped) = oneshot::channel();
        kernel.drop_pages(ino, stale.start, u32::try_from(stale.end - stale.start).unwrap_or(0), done);
        loop {
            let waits_for_fill = self.with(ino, |pages, _, _| pages.is_filling(stale)) == Some(true);
            match tokio::time::timeout(REPLY_TIMEOUT, &mut dropped).await {
                Err(_) if route == Route::Direct || waits_for_fill => {}
                ended => return ended.is_ok(),
            }
        }
    }
}
