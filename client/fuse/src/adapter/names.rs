//! Names: what the kernel may have cached of this mount. Without a cache, it looks up each directory of a path at each
//! call, and each file once more for each of its extended attributes.
//!
//! The kernel may cache a name for a moment if leases cover it. That time starts when the thread that asked runs again,
//! which is late on a busy machine. So a recall is done when each thread that got such a reply has run since, and the
//! time has passed after that.
//!
//! The kernel gets 20 ms for a directory that was looked up, and for up to 1 024 names in each part of a listing. After
//! a recall has had to wait, the kernel caches less for a while (pauses.rs). docs/design/leases.md has the risk that
//! remains.
//!
//! The kernel caches no names where `/proc` does not show all threads: in a container with process numbers of its own,
//! and with `hidepid`. Programs reach a directory also without a lookup: as the mount's root, as a working directory,
//! or by a descriptor. So the kernel may cache its attributes only under a lease, and a recall waits for them as for a
//! name. Where the mount does not watch threads (also with `root_squash`), a recall waits only for the time, so the
//! risk of a stale name begins at 20 ms. Without a lease, each directory of a path costs two queries: its lookup, and
//! its attributes for the permission check.
//!
//! - **A file that was looked up by itself is not cached.** Programs rename such files to where others wait for them
//!   (mail, build results), and each of those renames would wait for the caches of other mounts.
//! - **The time of birth does not come with a listing.** A program that asks for it sends a request for each file:
//!   `ls --time=birth`, and `fs::metadata` of Rust.
//! - **The mount does not use `FUSE_NOTIFY_INC_EPOCH`**, which drops all names at once. It also unmounts everything
//!   that is mounted below.

use super::pauses::Pauses;
use super::thread::{self, Answered};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_meta::NameCache;
use holdfast_proto::lease::link_group;
use holdfast_vfs::NameInDir;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long the kernel may cache a name that leases cover, with its attributes. `ls -l` gets about 800 names at once,
/// and takes so long to ask for the ACL of each.
pub(crate) const TTL: Duration = Duration::from_millis(20);
/// The kernel counts in ticks of its clock, and may take so many more.
const TICKS_MORE: u32 = 2;
/// Pause between two checks of the threads.
const CHECK_EVERY: Duration = Duration::from_millis(20);
const CHECK_EVERY_AT_RECALL: Duration = Duration::from_millis(1);
/// A recall is done after this time in any case. The leader waits as long for a client that is stopped.
const RECALL_MAX: Duration = Duration::from_millis(150);
/// With more threads to check, the kernel caches no further names.
const THREADS_MAX: usize = 256;

/// What the kernel may cache of one reply.
#[derive(Debug)]
struct Entry {
    /// Where the names are. Renames add to it.
    parents: Vec<Ino>,
    /// None: many names.
    name: Option<Bytes>,
    /// Directories whose attributes came with their names.
    dirs: Vec<Ino>,
    /// The same for other inodes.
    files: Vec<Ino>,
}

impl Entry {
    fn new(parent: Ino, name: Option<Bytes>) -> Entry {
        Entry { parents: vec![parent], name, dirs: Vec::new(), files: Vec::new() }
    }

    /// Whether it is stale when these inodes or link groups change.
    fn depends_on(&self, recalled: &[Ino]) -> bool {
        recalled.iter().any(|one| self.parents.contains(one) || self.dirs.contains(one) || self.has_file(*one))
    }

    fn has_file(&self, file_or_group: Ino) -> bool {
        self.files.iter().any(|file| recalled_as(*file).contains(&file_or_group))
    }

    fn has(&self, place: &NameInDir) -> bool {
        self.parents.contains(&place.parent) && self.name.as_ref().is_none_or(|name| *name == place.name)
    }
}

/// A recall names a file, or its link group.
fn recalled_as(file: Ino) -> [Ino; 2] {
    [file, Ino::new(link_group(file.get()))]
}

/// A reply to a thread.
#[derive(Debug)]
struct Reply {
    number: u64,
    entry: Entry,
    /// None: it is not sent yet.
    answered: Option<Answered>,
}

#[derive(Debug)]
struct Table {
    /// How long the kernel caches a name at most.
    ttl_max: Duration,
    /// The last reply to each thread. The thread may not have run since.
    replies: HashMap<u32, Reply>,
    replies_count: u64,
    /// Entries of threads that have run since, and when they expire. The earliest is first.
    cached: VecDeque<(Instant, Entry)>,
    pauses: Pauses,
    /// The watcher checks the threads, and will look for further replies by itself.
    is_watched: bool,
    /// When the check under way began.
    check_began: Option<Instant>,
    /// A recall may wait until then.
    recall_until: Option<Instant>,
}

impl Table {
    fn new() -> Table {
        let tick = thread::tick();
        let ttl_max = TTL.max(tick) + tick * TICKS_MORE;
        Table {
            ttl_max,
            replies: HashMap::new(),
            replies_count: 0,
            cached: VecDeque::new(),
            pauses: Pauses::default(),
            is_watched: false,
            check_began: None,
            recall_until: None,
        }
    }

    /// Returns the number of the reply.
    fn add(&mut self, thread: u32, entry: Entry, now: Instant) -> u64 {
        self.replies_count += 1;
        let reply = Reply { number: self.replies_count, entry, answered: None };
        // A thread that asks again has run since its last reply.
        if let Some(before) = self.replies.insert(thread, reply) {
            self.cached.push_back((now + self.ttl_max, before.entry));
        }
        self.expire(now);
        self.replies_count
    }

    fn expire(&mut self, now: Instant) {
        while self.cached.front().is_some_and(|(until, _)| *until < now) {
            self.cached.pop_front();
        }
    }

    /// Threads that have a reply, each with the reply's number.
    fn answered(&self) -> Vec<(u64, Answered)> {
        self.replies.values().filter_map(|reply| Some((reply.number, reply.answered?))).collect()
    }

    /// Notes what a check has found out about the thread of a reply.
    fn checked(&mut self, (number, answered): (u64, Answered), has_run: bool, now: Instant) {
        let thread = answered.thread;
        let Some(reply) = self.replies.get_mut(&thread).filter(|reply| reply.number == number) else { return };
        reply.answered = Some(answered);
        if has_run && let Some(reply) = self.replies.remove(&thread) {
            self.cached.push_back((now + self.ttl_max, reply.entry));
        }
    }

    /// The time until the next check of the threads.
    fn pause(&mut self, now: Instant) -> Duration {
        self.is_watched = !self.replies.is_empty();
        match self.is_recalled(now) {
            _ if !self.is_watched => Duration::MAX,
            true => CHECK_EVERY_AT_RECALL,
            false => CHECK_EVERY,
        }
    }

    /// The files beside a recalled one often change next, so its directory pauses too.
    fn begin_recall(&mut self, recalled: &[Ino], deadline: Instant) {
        self.recall_until = Some(deadline);
        let mut concerned = self.dirs_of(recalled);
        concerned.extend(recalled);
        self.pauses.begin(concerned, TTL, Instant::now());
    }

    fn is_recalled(&self, now: Instant) -> bool {
        self.recall_until.is_some_and(|until| now < until)
    }

    /// /proc makes the watcher wait, so nobody can tell which threads have run.
    fn is_check_late(&self, now: Instant) -> bool {
        self.check_began.is_some_and(|began| now > began + RECALL_MAX)
    }

    fn entries(&mut self) -> impl Iterator<Item = &mut Entry> {
        let cached = self.cached.iter_mut().map(|(_, entry)| entry);
        self.replies.values_mut().map(|reply| &mut reply.entry).chain(cached)
    }

    /// The directories of the listings that have one of these files or link groups.
    fn dirs_of(&mut self, files: &[Ino]) -> Vec<Ino> {
        let listings = self.entries().filter(|entry| files.iter().any(|file| entry.has_file(*file)));
        listings.flat_map(|entry| entry.parents.clone()).collect()
    }

    /// Each of two names may lead now to what the other led to. Returns whether the kernel may have cached any of them.
    fn rename(&mut self, from: &NameInDir, to: &NameInDir) -> bool {
        let mut is_cached = false;
        for entry in self.entries().filter(|entry| entry.has(from) || entry.has(to)) {
            entry.parents.extend([from.parent, to.parent]);
            entry.parents.sort_unstable();
            entry.parents.dedup();
            entry.name = None;
            is_cached = true;
        }
        is_cached
    }
}

/// What the kernel may have cached of one mount.
#[derive(Debug)]
pub struct KernelNames {
    /// Wakes the watcher, which ends when this is dropped. None: the kernel caches no names.
    watcher: Option<SyncSender<()>>,
    table: Mutex<Table>,
}

/// A reply that is about to be sent. A recall waits for it.
#[derive(Debug)]
pub struct Sending {
    names: Arc<KernelNames>,
    thread: u32,
    number: u64,
    is_sent: bool,
}

impl Sending {
    /// None: the thread has the reply, and asks for something else already.
    fn reply<'a>(&self, table: &'a mut Table) -> Option<&'a mut Reply> {
        table.replies.get_mut(&self.thread).filter(|reply| reply.number == self.number)
    }

    /// Attributes of this directory come with its name. Call it before you find out whether a lease covers them.
    /// Returns whether the kernel may cache them then.
    pub(crate) fn add_dir(&self, dir: Ino) -> bool {
        self.add_unless_paused(&[dir], |entry| entry.dirs.push(dir))
    }

    /// The same for any other inode.
    pub(super) fn add_file(&self, ino: Ino) -> bool {
        self.add_unless_paused(&recalled_as(ino), |entry| entry.files.push(ino))
    }

    fn add_unless_paused(&self, inos: &[Ino], add: impl FnOnce(&mut Entry)) -> bool {
        let (now, mut table) = (Instant::now(), self.names.table.lock());
        let is_paused = inos.iter().any(|ino| table.pauses.has(*ino, now));
        let reply = self.reply(&mut table).filter(|_| !is_paused);
        reply.map(|reply| add(&mut reply.entry)).is_some()
    }

    /// The kernel has the reply. Without this call, nothing in it may be cached.
    pub fn sent(mut self) {
        self.is_sent = true;
        let mut table = self.names.table.lock();
        if let Some(reply) = self.reply(&mut table) {
            reply.answered = Some(Answered::new(self.thread));
        }
        if !std::mem::replace(&mut table.is_watched, true) {
            self.names.wake_watcher();
        }
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        if self.is_sent {
            return;
        }
        let mut table = self.names.table.lock();
        if self.reply(&mut table).is_some() {
            table.replies.remove(&self.thread);
        }
    }
}

impl KernelNames {
    pub fn new(is_on: bool) -> Arc<KernelNames> {
        Arc::new_cyclic(|names| {
            let watcher = is_on.then(|| start_watcher(names.clone()));
            let failed = |error| tracing::warn!(%error, "the kernel caches no names: cannot start a thread");
            let watcher = watcher.and_then(|started| started.map_err(failed).ok());
            KernelNames { watcher, table: Mutex::new(Table::new()) }
        })
    }

    pub fn is_on(&self) -> bool {
        self.watcher.is_some()
    }

    /// Announces a reply to this thread, with a name of this directory, or with many (None). The kernel may cache those
    /// that leases still cover afterwards. None: it may not cache any.
    pub(crate) fn sending(self: &Arc<Self>, thread: u32, parent: Ino, name: Option<Bytes>) -> Option<Sending> {
        // 0: the thread is in another container, so /proc does not show it here.
        if !self.is_on() || thread == 0 {
            return None;
        }
        let now = Instant::now();
        let mut table = self.table.lock();
        let is_paused = table.pauses.has(parent, now) || table.is_check_late(now);
        if is_paused || table.replies.len() >= THREADS_MAX {
            return None;
        }
        let number = table.add(thread, Entry::new(parent, name), now);
        Some(Sending { names: self.clone(), thread, number, is_sent: false })
    }

    /// The same for a reply that lets the kernel cache only the attributes of a directory, for one tick. If the thread
    /// cannot be watched, a recall waits for as long as for a name, which gives the thread `TTL` to run.
    pub(super) fn sending_attr(self: &Arc<Self>, thread: u32, dir: Ino) -> Option<Sending> {
        let name = Some(Bytes::from_static(b"."));
        if self.is_on() && thread != 0 {
            return self.sending(thread, dir, name);
        }
        let mut table = self.table.lock();
        let now = Instant::now();
        if table.pauses.has(dir, now) {
            return None;
        }
        table.expire(now);
        let expiry = now + table.ttl_max;
        table.cached.push_back((expiry, Entry::new(dir, name)));
        // No reply in the table has the number 0.
        Some(Sending { names: self.clone(), thread, number: 0, is_sent: false })
    }

    /// Call it after a rename, before the reply. The kernel then renames its cache entries, and they keep their time. A
    /// directory without a lease may change unnoticed, so this waits until the kernel has no entry in it.
    pub async fn renamed(self: &Arc<Self>, from: &NameInDir, to: &NameInDir, has_lease: impl Fn(Ino) -> bool) {
        if self.table.lock().rename(from, to) {
            self.clear_unleased(vec![from.parent, to.parent], has_lease).await;
        }
    }

    async fn clear_unleased(self: &Arc<Self>, mut dirs: Vec<Ino>, has_lease: impl Fn(Ino) -> bool) {
        dirs.retain(|dir| !has_lease(*dir));
        if let Some(cleared) = self.recalled(&dirs) {
            cleared.await;
        }
    }

    /// Whether the kernel may have names of a listing, with attributes of files.
    pub(crate) fn has_listings(&self) -> bool {
        let mut table = self.table.lock();
        table.expire(Instant::now());
        table.entries().any(|entry| entry.name.is_none())
    }

    /// Call it before the reply when a file has got a name in a second directory. It is under another lease now. The
    /// reply replaces its attributes in the kernel, and a name from a listing stays true while a lease covers that
    /// directory. So this waits only for listings of directories without a lease.
    pub async fn linked(self: &Arc<Self>, file: Ino, has_lease: impl Fn(Ino) -> bool) {
        let dirs = self.table.lock().dirs_of(&[file]);
        self.clear_unleased(dirs, has_lease).await;
    }

    fn wake_watcher(&self) {
        // If the queue is full, the watcher wakes up anyway.
        let _ = self.watcher.as_ref().map(|watcher| watcher.try_send(()));
    }

    /// Checks the threads once. The table is not locked while /proc is read.
    fn check_threads(&self) {
        let mut answered = {
            let mut table = self.table.lock();
            table.check_began = Some(Instant::now());
            table.answered()
        };
        let has_run: Vec<bool> = answered.iter_mut().map(|(_, answered)| answered.has_run()).collect();
        let (now, mut table) = (Instant::now(), self.table.lock());
        for (answered, has_run) in answered.into_iter().zip(has_run) {
            table.checked(answered, has_run, now);
        }
        table.check_began = None;
    }

    /// Waits until the kernel has no entry that depends on these inodes or link groups.
    async fn clear(self: Arc<Self>, recalled: Vec<Ino>) {
        let deadline = Instant::now() + RECALL_MAX;
        self.table.lock().begin_recall(&recalled, deadline);
        self.wake_watcher();
        loop {
            {
                let (now, mut table) = (Instant::now(), self.table.lock());
                table.expire(now);
                if now >= deadline {
                    // A thread that hangs must not delay the next recall as well.
                    table.replies.retain(|_, reply| !reply.entry.depends_on(&recalled));
                }
                if now >= deadline || !table.entries().any(|entry| entry.depends_on(&recalled)) {
                    return;
                }
            }
            tokio::time::sleep(CHECK_EVERY_AT_RECALL).await;
        }
    }
}

/// Starts the thread that asks /proc. Nobody waits for it, because /proc may make it wait for a process that waits for
/// this mount.
fn start_watcher(names: Weak<KernelNames>) -> std::io::Result<SyncSender<()>> {
    let (watcher, woken) = mpsc::sync_channel(1);
    std::thread::Builder::new().name("names".into()).spawn(move || watch(&names, &woken))?;
    Ok(watcher)
}

fn watch(names: &Weak<KernelNames>, woken: &Receiver<()>) {
    let mut pause = Duration::MAX;
    loop {
        let is_due = match woken.recv_timeout(pause) {
            Ok(()) => false,
            Err(RecvTimeoutError::Timeout) => true,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let Some(names) = names.upgrade() else { return };
        if is_due || names.table.lock().is_recalled(Instant::now()) {
            names.check_threads();
        }
        pause = names.table.lock().pause(Instant::now());
    }
}

/// The names as the cache that recalls must clear.
#[derive(Debug)]
pub struct Recalls(pub Arc<KernelNames>);

impl NameCache for Recalls {
    fn recalled(&self, dirs: &[u64]) -> Option<BoxFuture<'static, ()>> {
        let dirs: Vec<Ino> = dirs.iter().copied().map(Ino::new).collect();
        self.0.recalled(&dirs)
    }
}

impl KernelNames {
    fn recalled(self: &Arc<Self>, dirs: &[Ino]) -> Option<BoxFuture<'static, ()>> {
        let mut table = self.table.lock();
        table.expire(Instant::now());
        let is_cached = table.entries().any(|entry| entry.depends_on(dirs));
        drop(table);
        is_cached.then(|| -> BoxFuture<'static, ()> { Box::pin(self.clone().clear(dirs.to_vec())) })
    }
}

#[cfg(test)]
#[path = "names_test.rs"]
mod tests;
