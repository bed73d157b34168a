//! The kernel's inode of one file: its size, its attributes and its pages. Comments name
//! the functions of Linux whose behaviour this follows.

use crate::dice::{self, pause};
use crate::server::{Attr, Cell, PAGE, Route, Server, Thread};
use holdfast_vfs::process::system_call::SystemCall;
use holdfast_vfs::{Fh, WriteMode};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;
use tokio::sync::{Notify, RwLock, oneshot};
use tokio::time::Instant;

pub const ALL: Range<usize> = 0..usize::MAX;
/// Attributes with the shortest lifetime last for some requests.
const TICKS: Duration = Duration::from_millis(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Linux {
    V5_10,
    /// A write past the pages drops them before it raises the size.
    V6_18,
    V7_3,
    /// A store dirties all pages of its folio.
    V7_4,
}

#[derive(Debug, Default)]
pub struct Page {
    /// Readers that keep a reference to it. They get its cells when it is removed.
    pub holders: Vec<oneshot::Sender<[Cell; PAGE]>>,
    pub cells: [Cell; PAGE],
    pub is_uptodate: bool,
    pub is_locked: bool,
    /// The handle of the mapping that has changed it.
    pub dirty: Option<Fh>,
}

#[derive(Debug, Default)]
pub struct State {
    pub size: usize,
    /// Each change counts. A reply is ignored if there was one since its request.
    pub attr_version: u64,
    pub attr_until: Option<Instant>,
    /// Stands for all attributes but the size.
    pub links_count: u32,
    /// A truncation or an extending write is under way.
    pub is_size_unstable: bool,
    /// The kernel has evicted the inode. The next reply to a lookup makes a new one.
    pub is_evicted: bool,
    /// System calls and open files that refer to the inode.
    pub references: u32,
    /// Open files whose open(2) has returned.
    pub files_count: u32,
    /// A reader may sleep between the read of its page and its look at the size (`filemap_read_folio`).
    pub stalls_readers: bool,
    /// A write's request waits so long in the kernel's queue.
    pub write_delay: Duration,
    /// What /proc shows of each thread.
    pub system_calls: BTreeMap<u32, SystemCall>,
    pub agents_count: u32,
    pub pages: BTreeMap<usize, Page>,
    /// The cells of a write that the server has not read yet. The request refers to the pages, and has no copy.
    pub unsent: BTreeMap<usize, Cell>,
    /// Of open files. They name the owners of locks, and the next open takes the lowest free one.
    pub addresses: BTreeSet<u64>,
    /// How often the mount has had all pages dropped.
    pub drops_count: u32,
}

impl State {
    pub fn invalidate_attr(&mut self) {
        (self.attr_version, self.attr_until) = (self.attr_version + 1, None);
    }

    /// Frees memory: some clean pages to which no write refers, and the inode if it is unused.
    pub fn reclaim(&mut self) {
        let State { pages, unsent, .. } = self;
        let is_unsent = |index: &usize| unsent.keys().any(|at| at / PAGE == *index);
        pages.retain(|index, page| page.is_locked || page.dirty.is_some() || is_unsent(index) || dice::one_in(2));
        if self.references == 0 && self.pages.values().all(|page| !page.is_locked) {
            self.pages.clear();
            self.is_evicted = true;
        }
    }

    /// `fuse_write_update_attr`
    pub fn extend(&mut self, end: usize) {
        self.size = self.size.max(end);
        self.invalidate_attr();
    }
}

pub struct Inode {
    pub machine: usize,
    pub server: Server,
    pub linux: Linux,
    pub state: Mutex<State>,
    /// `i_rwsem`
    pub lock: tokio::sync::Mutex<()>,
    /// Shared by write-backs. A truncation excludes them (`fuse_set_nowrite`).
    pub write_backs: RwLock<()>,
    unlocked: Notify,
}

impl Inode {
    pub fn new(machine: usize, server: Server, linux: Linux) -> Inode {
        let (state, lock, write_backs, unlocked) = Default::default();
        Inode { machine, server, linux, state, lock, write_backs, unlocked }
    }

    pub fn size(&self) -> usize {
        self.state.lock().size
    }

    /// /proc shows the call while `work` runs.
    pub async fn in_system_call<T>(&self, thread: Thread, call: SystemCall, work: impl Future<Output = T>) -> T {
        self.state.lock().system_calls.insert(thread.caller().pid, call);
        let output = work.await;
        self.state.lock().system_calls.remove(&thread.caller().pid);
        output
    }

    /// A page that the caller has locked.
    pub fn page<T>(&self, index: usize, visit: impl FnOnce(&mut Page) -> T) -> T {
        visit(self.state.lock().pages.get_mut(&index).expect("a locked page stays"))
    }

    /// False: there is no such page. Those who wait get the lock in any order.
    pub async fn lock_page(&self, index: usize, creates: bool) -> bool {
        loop {
            let unlocked = self.unlocked.notified();
            if !creates && !self.state.lock().pages.contains_key(&index) {
                return false;
            }
            if !std::mem::replace(&mut self.state.lock().pages.entry(index).or_default().is_locked, true) {
                return true;
            }
            unlocked.await;
            pause().await;
        }
    }

    pub fn unlock_page(&self, index: usize) {
        self.page(index, |page| page.is_locked = false);
        self.unlocked.notify_waiters();
    }

    fn remove_page(&self, index: usize) {
        let page = self.state.lock().pages.remove(&index).expect("a locked page stays");
        page.holders.into_iter().for_each(|holder| _ = holder.send(page.cells));
        self.unlocked.notify_waiters();
    }

    /// Locks the first page with some of these cells, and moves their start behind it.
    async fn lock_next(&self, cells: &mut Range<usize>) -> Option<usize> {
        loop {
            let index = *self.state.lock().pages.range(cells.start / PAGE..).next()?.0;
            (index * PAGE < cells.end).then(|| cells.start = (index + 1) * PAGE)?;
            if self.lock_page(index, false).await {
                return Some(index);
            }
        }
    }

    /// `invalidate_inode_pages2_range`
    pub async fn invalidate(&self, mut cells: Range<usize>) {
        while let Some(index) = self.lock_next(&mut cells).await {
            self.write_page(index).await;
            self.remove_page(index);
            pause().await;
        }
    }

    /// `truncate_pagecache_range`: it writes nothing back, and clears parts of pages.
    pub async fn truncate_pages(&self, cells: Range<usize>) {
        let mut rest = cells.clone();
        while let Some(index) = self.lock_next(&mut rest).await {
            let inside: Vec<_> = (0..PAGE).filter(|at| cells.contains(&(index * PAGE + at))).collect();
            if inside.len() == PAGE {
                self.remove_page(index);
                continue;
            }
            for at in inside {
                self.page(index, |page| page.cells[at] = 0);
                self.state.lock().unsent.entry(index * PAGE + at).and_modify(|cell| *cell = 0);
            }
            self.unlock_page(index);
        }
    }

    pub async fn write_back(&self) {
        while let Some(index) = self.first_dirty() {
            if self.lock_page(index, false).await {
                self.write_page(index).await;
                self.unlock_page(index);
            }
        }
    }

    fn first_dirty(&self) -> Option<usize> {
        self.state.lock().pages.iter().find_map(|(index, page)| page.dirty.map(|_| *index))
    }

    /// `fuse_send_writepage`: only what lies before the kernel's size.
    async fn write_page(&self, index: usize) {
        let (Some(fh), cells) = self.page(index, |page| (page.dirty, page.cells)) else { return };
        let _shared = self.write_backs.read().await;
        let len = self.size().saturating_sub(index * PAGE).min(PAGE);
        if len > 0 {
            self.server
                .write(Thread::KERNEL, fh, Route::Mapping, index * PAGE, WriteMode::default(), &cells[..len])
                .await;
        }
        self.page(index, |page| page.dirty = None);
    }

    /// Reads locked pages, and unlocks them. A short answer is filled with zeros (`fuse_short_read`). False: an error.
    pub async fn fill(&self, thread: Thread, fh: Fh, pages: Range<usize>) -> bool {
        let (version, at, len) = (self.state.lock().attr_version, pages.start * PAGE, pages.len() * PAGE);
        let mut read = self.server.read(thread, fh, Route::Pages, at, len).await;
        if let Some(cells) = &mut read {
            let (mut state, end) = (self.state.lock(), at + cells.len());
            if cells.len() < len && end < state.size && state.attr_version == version && !state.is_size_unstable {
                (state.size, state.attr_version) = (end, version + 1);
            }
            dice::trace(format_args!("{}   filled {pages:?}, size {}", thread.number, state.size));
            cells.resize(len, 0);
            for ((_, page), cells) in state.pages.range_mut(pages.clone()).zip(cells.chunks(PAGE)) {
                page.cells.copy_from_slice(cells);
                page.is_uptodate = true;
            }
        }
        pages.for_each(|index| self.unlock_page(index));
        read.is_some()
    }

    /// `fuse_change_attributes`. `version`: as of the request. None: nothing makes the kernel ignore the reply.
    pub async fn take_attr(&self, version: Option<u64>, attr: Attr) {
        let Attr { size, links_count, has_lifetime } = attr;
        {
            let state = &mut *self.state.lock();
            if std::mem::take(&mut state.is_evicted) {
                state.size = size;
            }
            if version.is_some_and(|version| version != state.attr_version) || state.is_size_unstable {
                return;
            }
            state.attr_version += 1;
            state.attr_until = has_lifetime.then(|| Instant::now() + TICKS);
            state.links_count = links_count;
        }
        self.resize(size).await;
    }

    /// The size changes first, and the old pages go afterwards.
    pub async fn resize(&self, size: usize) {
        if std::mem::replace(&mut self.state.lock().size, size) != size {
            dice::trace(format_args!("{}x   size {size}", self.machine));
            // A limit: the mount cannot wait for a thread that has got a new size before the first open.
            if self.state.lock().files_count > 0 {
                pause().await;
            }
            self.truncate_pages(size..usize::MAX).await;
            pause().await;
            self.invalidate(ALL).await;
        }
    }
}
