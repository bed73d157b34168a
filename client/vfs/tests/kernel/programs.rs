//! The processes of a run: writers that take turns, and bystanders that take no lock.

use crate::calls::{self, File, Lock, Read};
use crate::dice::{self, below, one_in, pick};
use crate::inode::Inode;
use crate::oracle::{CELLS_MAX, Horizon, Oracle};
use crate::server::{Cell, Thread, bytes_of};
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::pb::LockMode;
use libc::{O_APPEND, O_RDONLY, O_RDWR, O_SYNC, O_WRONLY};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering::Relaxed};

const TURNS: usize = 4;
const RECORD: usize = 3;
/// Some writes have only zeros, like one that the kernel has cleared.
const ZEROS_EVERY: Cell = 10;
pub const WHOLE: Range<usize> = 0..CELLS_MAX;
/// The first cell, if a bystander writes it again and again.
pub const HEADER: Cell = 1;

/// What a seed has drawn.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub machines_count: usize,
    /// None: writers take turns by other means, and rely on open, fstat or fsync.
    pub lock: Option<Lock>,
    /// Each writer locks only a record.
    pub has_records: bool,
    pub resizes: bool,
    pub has_header: bool,
    pub bystanders_count: usize,
}

impl Plan {
    /// A limit of FUSE: a program writes through the pages without a lock, while another machine shortens the file.
    fn is_wild(self) -> bool {
        self.resizes && self.machines_count > 1 && self.has_header
    }
}

pub struct World {
    pub plan: Plan,
    pub oracle: Mutex<Oracle>,
    /// One for each cell at which a locked range may begin.
    pub turns: [tokio::sync::Mutex<()>; CELLS_MAX],
    pub last_cell: AtomicU16,
    pub is_over: AtomicBool,
}

pub struct Process {
    pub world: Arc<World>,
    pub inode: Arc<Inode>,
    pub thread: Thread,
}

impl Process {
    fn horizon(&self) -> Horizon {
        self.world.oracle.lock().horizon(self.inode.machine)
    }

    fn say(&self, what: impl std::fmt::Debug) {
        dice::trace(format_args!("{} {what:?}", self.thread.number));
    }

    fn has_failed(&self) {
        assert!(self.world.plan.is_wild(), "EIO: no writer can have kept the agent from its lock");
    }

    pub async fn read(&self, file: &File, horizon: Horizon, cells: Range<usize>) -> usize {
        let way = pick(&[Read::Plain, Read::Plain, Read::Sendfile, Read::Mapped, Read::Direct]);
        loop {
            self.say((way, &cells));
            if let Some(read) = file.read(way, cells.clone()).await {
                self.say(("has read", &read));
                let has_tail = way == Read::Mapped;
                self.world.oracle.lock().check_read(&horizon, &cells, &read, has_tail);
                return read.len();
            }
            self.has_failed();
        }
    }

    fn check_size(&self, horizon: Horizon, size: usize) -> usize {
        self.say(("has the size", size));
        self.world.oracle.lock().check_size(&horizon, size);
        size
    }

    /// An fstat does not wait for ever if the agent cannot get the inode's lock.
    fn may_find_old_end(&self) -> bool {
        self.world.plan.is_wild() && self.world.plan.lock.is_none() && self.thread.is_hidden
    }

    async fn seek_end(&self, file: &File, horizon: Horizon) {
        let mut end = file.seek_end().await;
        while self.may_find_old_end() && end > self.world.oracle.lock().size {
            end = file.seek_end().await;
        }
        self.check_size(horizon, end);
    }

    async fn open_to_write(&self, kept: Option<File>) -> File {
        let modes = [O_RDWR, O_RDWR, O_RDWR, O_RDWR | O_APPEND, O_WRONLY | O_APPEND, O_WRONLY | O_APPEND | O_SYNC];
        let flags = if self.world.plan.has_records { O_RDWR } else { pick(&modes) };
        match kept {
            Some(file) => file,
            None => {
                if one_in(3) {
                    self.inode.state.lock().reclaim();
                }
                File::open(&self.inode, self.thread, flags).await
            }
        }
    }

    /// Its last descriptor may stay open, without a lock.
    pub async fn writer(self) {
        let mut kept = None;
        for _ in 0..TURNS {
            dice::sleep(pick(&[0, 0, 10, 10, 150])).await;
            self.inode.server.client().sometimes_earn_directory().await;
            kept = match self.world.plan.lock {
                Some(lock) => self.turn_by_lock(lock, kept).await,
                None => self.turn_by_agreement(kept).await,
            };
        }
    }

    async fn turn_by_lock(&self, lock: Lock, kept: Option<File>) -> Option<File> {
        let (file, first) = (self.open_to_write(kept).await, 1 + RECORD * below(CELLS_MAX / RECORD));
        let (cells, bytes) = match self.world.plan.has_records {
            true => (first..first + RECORD, bytes_of(first)..=bytes_of(first + RECORD) - 1),
            false => (WHOLE, 0..=LOCK_LAST_BYTE),
        };
        let before = self.horizon();
        file.lock(lock, LockMode::Exclusive, &bytes).await;
        let turn = self.world.turns[cells.start].try_lock().expect("two holders of one lock");
        self.world.oracle.lock().publish(None, &cells);
        self.work(&file, before, &cells).await;
        if one_in(4) {
            file.lock(lock, LockMode::Shared, &bytes).await;
            self.world.oracle.lock().publish(None, &cells);
            dice::sleep(30).await;
        }
        drop(turn);
        if one_in(2) {
            file.close().await;
            return None;
        }
        file.lock(lock, LockMode::Unlock, &bytes).await;
        Some(file)
    }

    async fn turn_by_agreement(&self, kept: Option<File>) -> Option<File> {
        let _turn = self.world.turns[0].lock().await;
        match &kept {
            Some(file) if one_in(2) => file.fsync().await,
            Some(file) => _ = self.check_size(self.horizon(), file.fstat().await),
            None => {}
        }
        let file = self.open_to_write(kept).await;
        self.work(&file, self.horizon(), &WHOLE).await;
        let mut kept = None;
        if one_in(2) {
            self.sync_own_changes(kept.insert(file)).await
        } else {
            file.close().await
        }
        self.world.oracle.lock().publish(None, &WHOLE);
        kept
    }

    /// An fsync by the only process that may change the size. Then the nodes have that size, also with `--writeback`.
    async fn sync_own_changes(&self, file: &File) {
        file.fsync().await;
        let (durable, size) = (self.inode.server.durable_size(), self.world.oracle.lock().size);
        assert_eq!(durable, size, "not durable: after an fsync, the nodes have another size");
    }

    /// `before`: as of the request for the turn. It counts for the cells of others.
    async fn work(&self, file: &File, before: Horizon, cells: &Range<usize>) {
        for _ in 0..=below(4) {
            let horizon = before.with(self.horizon(), cells);
            match below(8) {
                0..2 if file.access.reads => _ = self.read(file, horizon, cells.clone()).await,
                2 => self.seek_end(file, horizon).await,
                _ if self.world.plan.has_records => self.write(file, Some(cells.start), RECORD).await,
                _ => self.change(file).await,
            }
            self.world.oracle.lock().publish(Some(self.inode.machine), cells);
        }
    }

    fn announce(&self, at: usize, len: usize) -> Vec<Cell> {
        let number = self.world.last_cell.fetch_add(1, Relaxed) + 1;
        let cell = if number.is_multiple_of(ZEROS_EVERY) { 0 } else { number };
        let cells = vec![cell; len.min(CELLS_MAX - at)];
        self.say(("writes", at, &cells));
        self.world.oracle.lock().write(at, &cells);
        cells
    }

    async fn write(&self, file: &File, at: Option<usize>, len: usize) {
        let size = self.world.oracle.lock().size;
        file.write(at, &self.announce(at.unwrap_or(size), len), one_in(5)).await;
    }

    async fn change(&self, file: &File) {
        let (plan, size) = (self.world.plan, self.world.oracle.lock().size);
        let first = usize::from(plan.has_header);
        let at = first + below((size + 3).min(CELLS_MAX) - first);
        match below(6) {
            0 | 1 if plan.resizes => {
                self.world.oracle.lock().resize(at);
                match at > size && one_in(2) {
                    true => file.fallocate(at).await,
                    false => calls::setattr(&self.inode, self.thread, Some(at)).await,
                }
            }
            2 if at < size && file.access.reads => {
                let cell = self.announce(at, 1)[0];
                while file.store(at, cell).await.is_none() {
                    self.has_failed();
                }
                dice::pause().await;
                self.sync_own_changes(file).await;
            }
            0..4 if !file.access.appends => self.write(file, Some(at), 1 + below(6)).await,
            _ if size < CELLS_MAX => {
                if self.may_find_old_end() {
                    self.seek_end(file, self.horizon()).await;
                }
                self.write(file, None, 1 + below(2)).await;
            }
            _ => {}
        }
    }

    pub async fn bystander(self) {
        let (inode, thread, rest) = (&self.inode, self.thread, pick(&[3, 20, 100]));
        let (mut horizon, mut file) = (self.horizon(), File::open(inode, thread, O_RDONLY).await);
        while !self.world.is_over.load(Relaxed) {
            let (now, mut shown) = (self.horizon(), 0);
            match below(12) {
                0 | 1 => {
                    file.close().await;
                    dice::sleep(rest).await;
                    (horizon, file) = (self.horizon(), File::open(inode, thread, O_RDONLY).await);
                }
                2 | 3 => (horizon, shown) = (now, self.check_size(now, file.fstat().await)),
                4 => (horizon, ()) = (now, file.fsync().await),
                5 => _ = self.check_size(now, calls::stat(inode, thread).await),
                6 => calls::setattr(inode, thread, None).await,
                7 => inode.state.lock().reclaim(),
                8 => calls::link(inode, thread).await,
                _ => {}
            }
            let from = pick(&[0, below(inode.size()), inode.size().saturating_sub(1)]);
            let end = from + self.read(&file, horizon, from..CELLS_MAX).await;
            assert!(end >= shown || self.world.plan.resizes, "too short: fstat shows {shown}, a read ends at {end}");
            dice::sleep(rest).await;
        }
        // Without any call, an open descriptor catches up within a second, and the time that the store takes.
        if one_in(2) {
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
            self.read(&file, self.horizon(), 0..inode.size()).await;
        }
    }

    pub async fn header_writer(self) {
        let file = File::open(&self.inode, self.thread, O_WRONLY).await;
        while !self.world.is_over.load(Relaxed) {
            file.write(Some(0), &[HEADER], false).await;
            dice::sleep(10).await;
        }
    }
}
