//! System calls on one file, as the kernel's FUSE turns them into work on its inode and into requests.

use crate::dice::{self, pause};
use crate::inode::{ALL, Inode, Linux, Page};
use crate::server::{Attr, Cell, NAME, PAGE, Route, Thread, bytes_of, cells_of};
use holdfast_common::Ino;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::LockMode;
use holdfast_vfs::locks::{LockKind, LockRequest};
use holdfast_vfs::process::system_call::SystemCall;
use holdfast_vfs::{Access, AskedMode, Fh, LockOwner, Opened, SetattrRequest, WriteMode};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use tokio::sync::{RwLock, oneshot};
use tokio::time::Instant;

const FOLIO_PAGES: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lock {
    Flock,
    Fcntl,
    Ofd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    Plain,
    Direct,
    /// Uses the size that the kernel has.
    Sendfile,
    /// Ends at the first SIGBUS.
    Mapped,
}

/// An open file of one thread.
pub struct File {
    pub inode: Arc<Inode>,
    pub access: Access,
    thread: Thread,
    pub fh: Fh,
    address: u64,
    bypasses_pages: bool,
    /// Read-ahead shares it, and the release waits for it.
    in_use: Arc<RwLock<()>>,
}

/// stat(2) by name.
pub async fn stat(inode: &Inode, thread: Thread) -> usize {
    inode.state.lock().references += 1;
    let version = inode.state.lock().attr_version;
    let attr = inode.server.lookup(thread).await;
    inode.take_attr(Some(version), attr).await;
    let size = update_attr(inode, thread, None).await.size;
    inode.state.lock().references -= 1;
    size
}

/// `fuse_update_get_attr`: the caller gets the attributes of the reply, also if the inode does not.
async fn update_attr(inode: &Inode, thread: Thread, fh: Option<Fh>) -> Attr {
    let version = {
        let state = inode.state.lock();
        if state.attr_until > Some(Instant::now()) {
            return Attr { size: state.size, links_count: state.links_count, has_lifetime: true };
        }
        state.attr_version
    };
    let attr = inode.server.getattr(thread, fh).await;
    inode.take_attr(Some(version), attr).await;
    attr
}

/// `fuse_do_setattr`: truncate(2), or chmod(2). Nothing makes the kernel ignore this reply.
pub async fn setattr(inode: &Inode, thread: Thread, size: Option<usize>) {
    let (_lock, server) = (inode.lock.lock().await, &inode.server);
    let no_write_backs = if size.is_some() { Some(inode.write_backs.write().await) } else { None };
    inode.state.lock().is_size_unstable = size.is_some();
    let set = SetattrRequest { size: size.map(bytes_of), mode: size.is_none().then_some(0o644), ..Default::default() };
    let set = &set;
    let reply = server.ask(thread, ("setattr", size), |vfs, state| async move {
        Ok(cells_of(vfs.setattr(state.context(), thread.caller(), server.ino, set.clone()).await?.size))
    });
    let size = reply.await;
    inode.state.lock().invalidate_attr();
    drop(no_write_backs);
    inode.resize(size).await;
    inode.state.lock().is_size_unstable = false;
}

/// `fuse_link`: it holds the inode's lock, and nothing makes the kernel ignore its reply.
pub async fn link(inode: &Inode, thread: Thread) {
    let _lock = inode.lock.lock().await;
    let reply = inode.server.ask(thread, "link", |vfs, state| async move {
        let name = dice::below(usize::MAX).to_string();
        Ok(cells_of(vfs.link(state.context(), thread.caller(), inode.server.ino, Ino::ROOT, name.into()).await?.size))
    });
    let size = reply.await;
    inode.state.lock().invalidate_attr();
    inode.resize(size).await;
}

impl File {
    pub async fn open(inode: &Arc<Inode>, thread: Thread, flags: i32) -> File {
        let address = File::allocate(inode);
        stat(inode, thread).await;
        let (access, server) = (Access::of_flags(flags), &inode.server);
        let opened = server.ask(thread, ("open", flags), |vfs, state| async move {
            vfs.open(state.context(), thread.caller(), server.ino, access).await
        });
        File::finish_open(inode, thread, access, address, opened.await).await
    }

    /// `fuse_create_open`, after a lookup that has not found the name. None: ESTALE, so the caller opens the file.
    pub async fn create(inode: &Arc<Inode>, thread: Thread) -> Option<File> {
        let address = File::allocate(inode);
        let created = inode.server.ask(thread, "create", |vfs, state| async move {
            let mode = AskedMode { mode: 0o644, umask: 0 };
            match vfs.create(state.context(), thread.caller().into(), Ino::ROOT, NAME, mode, libc::O_RDWR).await {
                Ok((attr, opened)) => {
                    Ok(Some((Attr { has_lifetime: vfs.may_cache_created(&attr), ..Attr::uncached(&attr) }, opened)))
                }
                Err(error) if error.errno() == FsErrno::Stale => Ok(None),
                Err(error) => Err(error),
            }
        });
        let Some((attr, opened)) = created.await else {
            inode.state.lock().addresses.remove(&address);
            inode.state.lock().references -= 1;
            return None;
        };
        inode.take_attr(None, attr).await;
        Some(File::finish_open(inode, thread, Access::of_flags(libc::O_RDWR), address, opened).await)
    }

    /// Returns the address of a new open file.
    fn allocate(inode: &Inode) -> u64 {
        inode.state.lock().references += 1;
        (1 << 32..).find(|address| inode.state.lock().addresses.insert(*address)).expect("a free one")
    }

    async fn finish_open(inode: &Arc<Inode>, thread: Thread, access: Access, address: u64, opened: Opened) -> File {
        inode.state.lock().files_count += 1;
        if !opened.keep_cache {
            inode.state.lock().drops_count += 1;
            inode.invalidate(ALL).await;
        }
        let (fh, bypasses_pages) = (opened.fh, opened.bypasses_pages);
        File { inode: inode.clone(), access, thread, fh, address, bypasses_pages, in_use: Arc::default() }
    }

    /// The release comes later, when the address is free for the next open already.
    pub async fn close(self) {
        let File { inode, thread, fh, address, in_use, .. } = self;
        inode.write_back().await;
        drop(inode.lock.lock().await);
        let flush = inode.server.ask(thread, "flush", |vfs, _| async move {
            vfs.begin_close(fh, thread.caller().pid);
            vfs.close(fh.closed_by(LockOwner::new(thread.number.into()))).await
        });
        flush.await;
        inode.state.lock().files_count -= 1;
        inode.state.lock().addresses.remove(&address);
        tokio::spawn(async move {
            drop(in_use.write().await);
            dice::sleep(dice::pick(&[0, 0, 40])).await;
            let what = ("release", inode.machine, fh);
            inode.server.ask(Thread::KERNEL, what, |vfs, _| async move { vfs.release(fh).await }).await;
            inode.state.lock().references -= 1;
        });
    }

    pub async fn fstat(&self) -> usize {
        update_attr(&self.inode, self.thread, None).await.size
    }

    /// The same call.
    pub async fn links_count(&self) -> u32 {
        update_attr(&self.inode, self.thread, None).await.links_count
    }

    pub async fn seek_end(&self) -> usize {
        let _lock = self.inode.lock.lock().await;
        let update = update_attr(&self.inode, self.thread, Some(self.fh));
        self.inode.in_system_call(self.thread, SystemCall::Seek, update).await;
        self.inode.size()
    }

    pub async fn fsync(&self) {
        let _lock = self.inode.lock.lock().await;
        self.inode.write_back().await;
        self.inode
            .server
            .ask(self.thread, "fsync", |vfs, state| async move { vfs.fsync(state.context(), self.fh).await })
            .await;
    }

    pub async fn lock(&self, lock: Lock, mode: LockMode, bytes: &RangeInclusive<u64>) {
        let owner = LockOwner::new(if lock == Lock::Fcntl { self.thread.number.into() } else { self.address });
        let kind = if lock == Lock::Flock { LockKind::Flock } else { LockKind::Range };
        let request = LockRequest { fh: self.fh, owner, kind, mode, first: *bytes.start(), last: *bytes.end(), pid: 0 };
        let locked = self.inode.server.ask(self.thread, (lock, mode, owner, bytes), |vfs, state| async move {
            loop {
                match vfs.set_lock(state.context(), self.thread.caller(), request, true).await {
                    // Only /proc tells that the lock is of an open file, which has no deadlocks.
                    Err(error) if self.thread.is_hidden && lock == Lock::Ofd && error.errno() == FsErrno::Deadlk => {
                        dice::sleep(99).await
                    }
                    ended => return ended,
                }
            }
        });
        let call = if lock == Lock::Ofd { SystemCall::OfdLockWait } else { SystemCall::Other };
        self.inode.in_system_call(self.thread, call, locked).await;
    }

    pub async fn fallocate(&self, end: usize) {
        let (inode, _lock) = (&self.inode, self.inode.lock.lock().await);
        inode.state.lock().is_size_unstable = true;
        let reply = inode.server.ask(self.thread, ("fallocate", end), |vfs, state| async move {
            vfs.fallocate(state.context(), self.thread.caller(), self.fh, 0, bytes_of(end), 0).await
        });
        reply.await;
        self.clear_gap(end).await;
        inode.state.lock().extend(end);
        inode.state.lock().is_size_unstable = false;
    }

    /// New kernels clear what their pages have between the old end and a place behind it.
    async fn clear_gap(&self, to: usize) {
        if self.inode.linux >= Linux::V7_3 && to > self.inode.size() {
            self.inode.truncate_pages(self.inode.size()..to).await;
        }
    }

    // ---- reading -----------------------------------------------------------------------------------------------

    /// None: a read of a page has failed. The program gets EIO or SIGBUS, or after the first page a short count.
    pub async fn read(&self, way: Read, cells: Range<usize>) -> Option<Vec<Cell>> {
        let inode = &self.inode;
        if way == Read::Direct || (self.bypasses_pages && way != Read::Mapped) {
            let read = inode.server.read(self.thread, self.fh, Route::Direct, cells.start, cells.len()).await;
            // `fuse_aio_complete`
            inode.state.lock().attr_version += 1;
            return read;
        }
        if self.bypasses_pages {
            inode.invalidate(ALL).await;
        }
        if way == Read::Plain && cells.end > inode.size() {
            update_attr(inode, self.thread, Some(self.fh)).await;
        }
        let end = || cells.end.min(inode.size().next_multiple_of(if way == Read::Mapped { PAGE } else { 1 }));
        let (mut read, mut at) = (Vec::new(), cells.start);
        while at < end() {
            // `filemap_read` looks at the size again when it has the page.
            let page = self.get_page(at / PAGE, way == Read::Mapped).await?;
            let stop = end().min((at / PAGE + 1) * PAGE);
            read.extend((at..stop).map(|at| page[at % PAGE]));
            at = at.max(stop);
            pause().await;
        }
        Some(read)
    }

    /// `filemap_get_pages`: reads ahead, ignores a failure of that, and then reads the one page.
    async fn get_page(&self, index: usize, is_fault: bool) -> Option<[Cell; PAGE]> {
        let (inode, uptodate) = (&self.inode, |page: &Page| page.is_uptodate.then_some(page.cells));
        // MADV_RANDOM
        let reads_ahead = !is_fault || !dice::one_in(4);
        loop {
            if let Some(cells) = inode.state.lock().pages.get(&index).and_then(uptodate) {
                return Some(cells);
            }
            if reads_ahead {
                let next = self.read_ahead(index);
                dice::one_in(3).then(|| self.read_ahead(next));
            }
            pause().await;
            // `filemap_create_folio`: the page may have been dropped since the read-ahead.
            let is_missing = !inode.state.lock().pages.contains_key(&index);
            if !inode.lock_page(index, is_missing).await {
                continue;
            }
            if inode.page(index, |page| page.is_uptodate) {
                inode.unlock_page(index);
                continue;
            }
            let (holder, mut removed) = oneshot::channel();
            inode.page(index, |page| page.holders.push(holder));
            inode.fill(self.thread, self.fh, index..index + 1).await.then_some(())?;
            if !is_fault && inode.state.lock().stalls_readers {
                dice::sleep(12).await;
                if let Ok(cells) = removed.try_recv() {
                    return Some(cells);
                }
            }
        }
    }

    /// Returns the first page that it has left out.
    fn read_ahead(&self, first: usize) -> usize {
        let state = &mut *self.inode.state.lock();
        let wanted = first..state.size.div_ceil(PAGE).min(first + 1 + dice::below(3));
        let end = first + wanted.take_while(|index| !state.pages.contains_key(index)).count();
        if end > first {
            state.pages.extend((first..end).map(|index| (index, Page { is_locked: true, ..Page::default() })));
            let (inode, thread, fh) = (self.inode.clone(), self.thread, self.fh);
            let in_use = self.in_use.clone().try_read_owned();
            tokio::spawn(async move {
                inode.fill(thread, fh, first..end).await;
                drop(in_use);
            });
        }
        end
    }

    // ---- writing -----------------------------------------------------------------------------------------------

    /// Without `at`, it writes at the kernel's end of the file: O_APPEND, or RWF_APPEND, of which no request tells.
    pub async fn write(&self, at: Option<usize>, cells: &[Cell], is_direct: bool) {
        let inode = &self.inode;
        let _lock = inode.lock.lock().await;
        let start = at.unwrap_or(inode.size());
        let plain = SystemCall::Write { len: bytes_of(cells.len()) };
        let call = if at.is_none() && !self.access.appends { SystemCall::AppendByFlag } else { plain };
        if is_direct || self.bypasses_pages {
            inode.in_system_call(self.thread, call, self.write_directly(start, cells)).await;
        } else {
            inode.in_system_call(self.thread, call, self.write_through_pages(start, cells)).await;
        }
    }

    fn write_mode(&self) -> WriteMode {
        WriteMode { appends: self.access.appends, syncs: self.access.syncs }
    }

    /// `fuse_direct_write_iter`, or with O_DIRECT `generic_file_direct_write`, which raises the size twice.
    async fn write_directly(&self, start: usize, cells: &[Cell]) {
        let inode = &self.inode;
        let end = start + cells.len();
        let drops_pages = inode.linux >= Linux::V6_18 || !self.bypasses_pages;
        if drops_pages {
            inode.invalidate(start..end).await;
        }
        inode.server.write(self.thread, self.fh, Route::Direct, start, self.write_mode(), cells).await;
        if inode.linux == Linux::V6_18 && self.bypasses_pages {
            // `fuse_direct_io`
            pause().await;
            inode.invalidate(start..end).await;
            pause().await;
            return inode.state.lock().extend(end);
        }
        inode.state.lock().extend(end);
        if drops_pages {
            pause().await;
            inode.invalidate(start..end).await;
        }
        if !self.bypasses_pages {
            inode.state.lock().extend(end);
        }
    }

    /// `fuse_perform_write`
    async fn write_through_pages(&self, start: usize, cells: &[Cell]) {
        let inode = &self.inode;
        let end = start + cells.len();
        self.clear_gap(start).await;
        inode.state.lock().is_size_unstable = end > inode.size();
        let mut at = start;
        while at < end {
            at += self.write_pages(at, &cells[at - start..]).await;
        }
        inode.state.lock().extend(end);
        inode.state.lock().is_size_unstable = false;
    }

    /// `fuse_fill_write_pages`: pages that are up to date are unlocked before the request. Any other one ends it.
    async fn write_pages(&self, start: usize, cells: &[Cell]) -> usize {
        let (inode, mut len, mut locked) = (&self.inode, 0, None);
        while len < cells.len() && locked.is_none() {
            let (index, from) = ((start + len) / PAGE, (start + len) % PAGE);
            let part = &cells[len..cells.len().min(len + PAGE - from)];
            inode.lock_page(index, true).await;
            let is_uptodate = inode.page(index, |page| {
                page.cells[from..from + part.len()].copy_from_slice(part);
                page.is_uptodate |= part.len() == PAGE;
                page.is_uptodate
            });
            inode.state.lock().unsent.extend((start + len..).zip(part.iter().copied()));
            if is_uptodate {
                inode.unlock_page(index)
            } else {
                locked = Some(index)
            }
            len += part.len();
            pause().await;
        }
        let delay = inode.state.lock().write_delay;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let sent: Vec<_> = inode.state.lock().unsent.values().copied().collect();
        inode.server.write(self.thread, self.fh, Route::Pages, start, self.write_mode(), &sent).await;
        inode.state.lock().unsent.clear();
        locked.inspect(|index| inode.unlock_page(*index));
        len
    }

    /// A store through a mapping. None: a read of the page has failed.
    pub async fn store(&self, at: usize, cell: Cell) -> Option<()> {
        let (inode, index) = (&self.inode, at / PAGE);
        loop {
            assert!(index < inode.size().div_ceil(PAGE), "SIGBUS for a store inside the file");
            self.get_page(index, true).await?;
            if inode.lock_page(index, false).await {
                let store = |page: &mut Page| (page.cells[at % PAGE], page.dirty) = (cell, Some(self.fh));
                let stored = inode.page(index, |page| page.is_uptodate.then(|| store(page)));
                inode.unlock_page(index);
                if stored.is_some() {
                    self.dirty_folio(index);
                    return stored;
                }
            }
        }
    }

    /// `folio_mark_dirty`. Pages that are being read or dropped count as folios of their own.
    fn dirty_folio(&self, index: usize) {
        if self.inode.linux < Linux::V7_4 {
            return;
        }
        let first = index - index % FOLIO_PAGES;
        for (_, page) in self.inode.state.lock().pages.range_mut(first..first + FOLIO_PAGES) {
            if page.is_uptodate && !page.is_locked {
                page.dirty = Some(self.fh);
            }
        }
    }
}
