//! Everything that this mount knows about an inode, in one record each. Operations report events by the verbs of
//! `Inodes` (`opening`, `received`, `changed_here`, `wrote`, ...), and the record keeps its parts in step.
//! The bytes of open files are in `data`, and what the kernel has of them in `pages`.

pub(crate) mod file_locks;

use file_locks::FileLocks;
use holdfast_common::lru::Lru;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb;
use holdfast_proto::xattr::{ACL_ACCESS, ACL_DEFAULT, CAPABILITY, is_absent};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// Requests about one inode that are no further apart belong to the same system call. The kernel itself is no more
/// exact than a tick of its clock, up to 10 ms.
pub(crate) const SAME_CALL: Duration = Duration::from_millis(10);
/// Inodes remembered beside those in use. A record takes about 200 bytes.
const UNUSED_MAX: usize = 64 * 1024;
/// The same with `--open-cache`, which is for data sets that many processes open again and again.
const UNUSED_MAX_WITH_OPEN_CACHE: usize = 256 * 1024;
/// Reads that the server does not know of yet. Further ones are not noted, and their access times are lost.
const UNTOLD_READS_MAX: usize = 64 * 1024;
/// The server's time of a read and the one that this mount shows differ by less.
const SAME_READ: Duration = Duration::from_secs(1);

pub(crate) fn unused_max(open_cache: Duration) -> usize {
    if open_cache.is_zero() { UNUSED_MAX } else { UNUSED_MAX_WITH_OPEN_CACHE }
}

/// What decides which set-ID bits a write clears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetId {
    pub mode: u32,
    pub gid: u32,
}

/// One inode. All parts may be forgotten unless the inode is in use.
#[derive(Debug, Default)]
struct Inode {
    /// Counted from before the open is sent, so that a question about orphans which overtakes the reply finds it.
    opens: u32,
    /// The inode is removed, and the server knows that this session has it open.
    held: bool,
    /// It lost its last name through this mount, and the server has not asked about it yet.
    removed_here: bool,
    /// It was written to since it was opened.
    written: bool,
    /// This mount has created or truncated it since it was opened.
    sized_here: bool,
    /// Mode and group of an open file whose set-ID bits a write may have to clear.
    set_id: Option<SetId>,
    /// When this mount began its last change that set the ctime.
    stamped: Option<Instant>,
    /// Data version of the newest change by this mount. Attributes with a lower one are stale.
    committed: u64,
    /// When attributes arrived last, and which extended attributes they announced.
    xattrs: Option<(Instant, u32)>,
    /// Answer to the last open, for `--open-cache`.
    opened: Option<Box<(Instant, pb::Attr)>>,
    read: Option<Read>,
    /// Boxed, because few files have locks.
    locks: Option<Box<FileLocks>>,
}

impl Inode {
    fn is_in_use(&self) -> bool {
        let has_locks = self.locks.as_ref().is_some_and(|locks| !locks.is_idle());
        self.opens > 0 || self.removed_here || has_locks || self.read.as_ref().is_some_and(|read| !read.told)
    }
}

/// The last read through this mount.
#[derive(Debug)]
struct Read {
    at: Instant,
    /// Access time that this mount shows.
    shown: pb::TimeSpec,
    /// The server knows of it.
    told: bool,
}

impl Read {
    /// The access time to show in place of the server's.
    fn atime(&self, attr: &pb::Attr) -> Option<pb::TimeSpec> {
        let known = attr.atime.unwrap_or_default();
        let is_newer = match self.told {
            false => (known.sec, known.nsec) < (self.shown.sec, self.shown.nsec),
            // utimensat(2) makes atime and ctime equal.
            true => attr.atime != attr.ctime && is_same_read(known, self.shown),
        };
        is_newer.then_some(self.shown)
    }
}

/// Whether the server's atime is that of the read which this mount shows. The server takes the age of the read from its
/// own clock, so both differ by the time of the transfer and by the clocks.
fn is_same_read(known: pb::TimeSpec, shown: pb::TimeSpec) -> bool {
    let nanos = |time: pb::TimeSpec| i128::from(time.sec) * 1_000_000_000 + i128::from(time.nsec);
    (nanos(known) - nanos(shown)).unsigned_abs() < SAME_READ.as_nanos()
}

/// What the end of an open means for the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closed {
    /// Nothing: the inode is still open here, or the server does not count on it.
    Plain,
    /// The last open of a removed inode that this session holds: the server can free it.
    LastOfHeld,
}

#[derive(Debug)]
struct Table {
    inodes: Lru<Ino, Inode>,
    /// Inodes with a read that the server does not know of.
    untold: HashSet<Ino>,
}

/// The table of one mount.
#[derive(Debug)]
pub struct Inodes {
    open_cache: Duration,
    table: Mutex<Table>,
}

impl Inodes {
    /// `open_cache`: how long an open may use the answer to an earlier one.
    pub fn new(open_cache: Duration) -> Inodes {
        let table = Table { inodes: Lru::sparing(unused_max(open_cache), Inode::is_in_use), untold: HashSet::new() };
        Inodes { open_cache, table: Mutex::new(table) }
    }

    // ---- opens -------------------------------------------------------------------------------------------------

    /// Call it before the open is sent, and `closed` once for each call.
    pub fn opening(&self, ino: Ino) {
        self.table.lock().inodes.get_or_default(ino).opens += 1;
    }

    pub fn closed(&self, ino: Ino) -> Closed {
        let mut table = self.table.lock();
        let Some(inode) = table.inodes.peek_mut(&ino).filter(|inode| inode.opens > 0) else { return Closed::Plain };
        inode.opens -= 1;
        if inode.opens > 0 {
            return Closed::Plain;
        }
        (inode.written, inode.set_id) = (false, None);
        inode.sized_here = false;
        if std::mem::take(&mut inode.held) { Closed::LastOfHeld } else { Closed::Plain }
    }

    pub fn is_open(&self, ino: Ino) -> bool {
        self.table.lock().inodes.peek(&ino).is_some_and(|inode| inode.opens > 0)
    }

    /// Marks those of `inos` that are open as held, and returns them. Their last close is `LastOfHeld`.
    pub fn hold(&self, inos: &[Ino]) -> Vec<Ino> {
        let mut table = self.table.lock();
        let mut hold = |ino: &Ino| {
            let open = table.inodes.peek_mut(ino).filter(|inode| inode.opens > 0);
            open.map(|inode| inode.held = true).is_some()
        };
        inos.iter().copied().filter(|ino| hold(ino)).collect()
    }

    /// What the server said to an open that is recent enough for `--open-cache`.
    pub(crate) fn last_opened(&self, ino: Ino, now: Instant) -> Option<pb::Attr> {
        if self.open_cache.is_zero() {
            return None;
        }
        let table = self.table.lock();
        let (at, attr) = table.inodes.peek(&ino)?.opened.as_deref()?;
        (now.saturating_duration_since(*at) < self.open_cache).then_some(*attr)
    }

    /// The server has answered an open.
    pub fn opened(&self, attr: &pb::Attr, now: Instant) {
        if !self.open_cache.is_zero() {
            self.table.lock().inodes.get_or_default(attr.ino()).opened = Some(Box::new((now, *attr)));
        }
    }

    // ---- removal -----------------------------------------------------------------------------------------------

    pub(crate) fn removed_here(&self, ino: Ino) {
        self.table.lock().inodes.get_or_default(ino).removed_here = true;
    }

    /// Those of `inos` that were removed through this mount. The server has asked about them, so that is forgotten.
    pub(crate) fn take_removed_here(&self, inos: &[Ino]) -> HashSet<Ino> {
        let mut table = self.table.lock();
        let mut take =
            |ino: &Ino| table.inodes.peek_mut(ino).is_some_and(|inode| std::mem::take(&mut inode.removed_here));
        inos.iter().copied().filter(|ino| take(ino)).collect()
    }

    // ---- attributes --------------------------------------------------------------------------------------------

    /// Attributes came from the server. Puts the access time that this mount shows into them.
    pub fn received(&self, attr: &mut pb::Attr, now: Instant) {
        self.table.lock().inodes.get_or_default(attr.ino()).receive(attr, now);
    }

    /// This mount has changed data, size or attributes of an inode, and these are the new ones.
    pub(crate) fn changed_here(&self, attr: &mut pb::Attr, now: Instant) {
        let mut table = self.table.lock();
        let inode = table.inodes.get_or_default(attr.ino());
        inode.committed = inode.committed.max(attr.data_version);
        inode.opened = None;
        inode.receive(attr, now);
    }

    /// A change by this mount, which ended at `at`, has set the ctime.
    pub(crate) fn stamped(&self, ino: Ino, at: Instant) {
        self.table.lock().inodes.get_or_default(ino).stamped = Some(at);
    }

    /// Whether the ctime was set so recently that a local filesystem might give the same again.
    pub(crate) fn is_just_stamped(&self, ino: Ino, now: Instant) -> bool {
        let stamped = self.table.lock().inodes.peek(&ino).and_then(|inode| inode.stamped);
        stamped.is_some_and(|at| now.saturating_duration_since(at) < SAME_CALL)
    }

    /// Uncommitted writes are committed: the data has the newest of these versions at least. Between them, only this
    /// mount has changed the data.
    pub(crate) fn flushed(&self, ino: Ino, own: &RangeInclusive<u64>) {
        let mut table = self.table.lock();
        let Some(inode) = table.inodes.peek_mut(&ino) else { return };
        if inode.written {
            inode.committed = inode.committed.max(*own.end());
        }
    }

    /// Whether attributes with this data version are older than a change by this mount.
    pub fn is_stale(&self, ino: Ino, version: u64) -> bool {
        self.table.lock().inodes.peek(&ino).is_some_and(|inode| inode.committed > version)
    }

    /// The server says that somebody else has changed the inode.
    pub(crate) fn changed_elsewhere(&self, ino: Ino) {
        if let Some(inode) = self.table.lock().inodes.peek_mut(&ino) {
            inode.opened = None;
        }
    }

    /// The marks of the last attributes, however old.
    pub(crate) fn marks(&self, ino: Ino) -> u32 {
        self.table.lock().inodes.peek(&ino).and_then(|inode| inode.xattrs).map_or(0, |(_, marks)| marks)
    }

    /// Whether an inode certainly lacks an extended attribute that the kernel asks for by itself: an ACL after the
    /// attributes, file capabilities before a write. Mostly there is none, and the attributes have said so.
    pub(crate) fn lacks_xattr(&self, ino: Ino, name: &[u8], now: Instant) -> bool {
        if ![ACL_ACCESS, ACL_DEFAULT, CAPABILITY].contains(&name) {
            return false;
        }
        let known = self.table.lock().inodes.peek(&ino).and_then(|inode| inode.xattrs);
        known.is_some_and(|(at, marks)| now.saturating_duration_since(at) < SAME_CALL && is_absent(marks, name))
    }

    // ---- writes and reads --------------------------------------------------------------------------------------

    /// An open file was written to, and nothing is committed yet.
    pub fn wrote(&self, ino: Ino) {
        if let Some(inode) = self.table.lock().inodes.peek_mut(&ino).filter(|inode| inode.opens > 0) {
            inode.written = true;
            inode.opened = None;
        }
    }

    /// The cluster has created or truncated a file for this mount.
    pub(crate) fn sized_here(&self, ino: Ino) {
        if let Some(inode) = self.table.lock().inodes.peek_mut(&ino).filter(|inode| inode.opens > 0) {
            inode.sized_here = true;
        }
    }

    /// Whether that has happened since the file was opened.
    pub(crate) fn is_sized_here(&self, ino: Ino) -> bool {
        self.table.lock().inodes.peek(&ino).is_some_and(|inode| inode.sized_here)
    }

    /// Mode and group of an open file that has set-user-ID or set-group-ID.
    pub fn set_id(&self, ino: Ino) -> Option<SetId> {
        self.table.lock().inodes.peek(&ino).and_then(|inode| inode.set_id)
    }

    /// A read at `at` moves the access time to `shown`, which is this machine's time.
    pub fn read(&self, ino: Ino, at: Instant, shown: pb::TimeSpec) {
        let mut table = self.table.lock();
        if table.untold.len() < UNTOLD_READS_MAX || table.untold.contains(&ino) {
            table.untold.insert(ino);
            table.inodes.get_or_default(ino).read = Some(Read { at, shown, told: false });
        }
    }

    /// Somebody sets the access time. Earlier reads do not count any more.
    pub(crate) fn atime_is_set(&self, ino: Ino) {
        let mut table = self.table.lock();
        table.untold.remove(&ino);
        if let Some(inode) = table.inodes.peek_mut(&ino) {
            inode.read = None;
        }
    }

    /// Reads that the server does not know of, at most so many.
    pub(crate) fn untold_reads(&self, count_max: usize) -> Vec<(Ino, Instant)> {
        let table = self.table.lock();
        let read_at = |ino: &Ino| Some((*ino, table.inodes.peek(ino)?.read.as_ref()?.at));
        table.untold.iter().filter_map(read_at).take(count_max).collect()
    }

    /// The server knows of these reads. A newer one may have come meanwhile.
    pub(crate) fn reads_are_told(&self, reads: &[(Ino, Instant)]) {
        let mut table = self.table.lock();
        for (ino, at) in reads {
            let read = table.inodes.peek_mut(ino).and_then(|inode| inode.read.as_mut());
            if let Some(read) = read.filter(|read| read.at == *at) {
                read.told = true;
                table.untold.remove(ino);
            }
        }
    }

    /// The cluster has not taken what this mount had done. Attributes of the cluster count again.
    pub fn lost(&self, ino: Ino) {
        if let Some(inode) = self.table.lock().inodes.peek_mut(&ino) {
            (inode.committed, inode.opened, inode.removed_here) = (0, None, false);
        }
    }

    // ---- the session -------------------------------------------------------------------------------------------

    /// The session has ended, and with it all that the server has promised to this mount. Returns the open inodes.
    pub(crate) fn session_is_lost(&self) -> Vec<Ino> {
        let mut table = self.table.lock();
        let mut open = Vec::new();
        for (ino, inode) in table.inodes.iter_mut() {
            (inode.held, inode.removed_here, inode.committed, inode.opened) = (false, false, 0, None);
            if inode.opens > 0 {
                open.push(*ino);
            }
        }
        open
    }

    // ---- locks -------------------------------------------------------------------------------------------------

    /// The locks of a file. The table is locked while the guard lives.
    pub fn locks(&self, ino: Ino) -> MappedMutexGuard<'_, FileLocks> {
        MutexGuard::map(self.table.lock(), |table| {
            &mut **table.inodes.get_or_default(ino).locks.get_or_insert_default()
        })
    }

    /// The same for a file that may have none: then nothing is called.
    pub(crate) fn with_locks<R>(&self, ino: Ino, visit: impl FnOnce(&mut FileLocks) -> R) -> Option<R> {
        self.table.lock().inodes.peek_mut(&ino)?.locks.as_deref_mut().map(visit)
    }

    pub(crate) fn each_locks(&self, visit: impl FnMut((Ino, &mut FileLocks))) {
        let mut table = self.table.lock();
        table.inodes.iter_mut().filter_map(|(ino, inode)| Some((*ino, inode.locks.as_deref_mut()?))).for_each(visit);
    }
}

impl Inode {
    fn receive(&mut self, attr: &mut pb::Attr, now: Instant) {
        self.xattrs = Some((now, attr.xattrs));
        if self.opens > 0 && attr.kind() == pb::FileKind::Regular {
            let has_set_id = attr.mode & (libc::S_ISUID | libc::S_ISGID) != 0;
            self.set_id = has_set_id.then_some(SetId { mode: attr.mode, gid: attr.gid });
        }
        if let Some(atime) = self.read.as_ref().and_then(|read| read.atime(attr)) {
            attr.atime = Some(atime);
        }
    }
}

#[cfg(test)]
#[path = "inodes_test.rs"]
mod tests;
