//! Leases: what this client may answer by itself. The leader recalls a directory before anybody can see a change of it
//! (metad/src/rpc/clients/leases.rs). Until then, and as long as its promise lasts, the answers that it gave are true.
//!
//! What this client changes itself, it forgets before it sends the operation. Answers that were read before the change
//! may still arrive later, so everything here knows from which log index on an answer counts.

mod contents;
#[doc(hidden)]
pub mod guesses;
mod holes;
mod learn;
mod own_changes;
mod planner;
pub(crate) mod promise;
#[doc(hidden)]
pub mod returns;

use crate::outcome::Answered;
use bytes::Bytes;
use contents::Contents;
use guesses::Fetched;
use holdfast_common::lru::Lru;
use holdfast_common::memory;
use holdfast_common::suspend::Suspends;
use holdfast_proto::faults::{self, Bug};
use holdfast_proto::guess::DIR_ENTRIES_MAX;
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{self, query};
use holdfast_proto::xattr::{self, ACL_ACCESS, ACL_DEFAULT};
use holdfast_proto::{FsErrno, ROOT_INO, TRASH_INO, limits};
use holes::Holes;
pub use own_changes::{Changing, Unsent};
use parking_lot::{Mutex, MutexGuard};
use planner::{Planner, Want};
use promise::Promise;
use returns::Returns;
use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Names and attributes in the cache. With more, it starts again from none: about 60 MiB.
const ENTRIES_MAX: usize = 200_000;
/// Memory for guessed pieces and targets.
const CONTENT_BYTES_MAX: usize = 32 << 20;
/// Entries in one part of a listing, which waits in memory until it is read. About as many as the leader sends.
const PAGE_ENTRIES: usize = 1_024;
/// Directories and files whose changes are remembered.
const CHANGES_MAX: usize = 16_384;
/// New directories that are remembered to be empty.
const MADE_MAX: usize = 4_096;
/// After so many questions for names that are not there, all names of the directory are asked for.
const MISSES_MAX: u32 = 2;
/// Stands for all directories and files in the table of changes.
const EVERYTHING: u64 = 0;
/// The kernel may cache a name if the promise lasts for so long. It caches it for less: see fuse/names.rs.
pub const LEFT_FOR_KERNEL: Duration = Duration::from_millis(60);

/// Whether a lookup may find this name although no listing of the directory has it.
fn is_unlisted(parent: u64, name: &[u8]) -> bool {
    matches!(name, b"." | b"..") || (parent == ROOT_INO && name == b".trash")
}

/// Which names of a directory are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Listed {
    #[default]
    Some,
    /// All up to this cookie.
    UpTo(u64),
    All,
}

#[derive(Debug, Default)]
struct Dir {
    /// The lease holds since this log index, or longer.
    since: u64,
    attr: Option<pb::Attr>,
    /// 0: there is no such name.
    names: HashMap<Bytes, u64>,
    /// Files whose names are all in this directory.
    files: HashMap<u64, pb::Attr>,
    listed: Listed,
    /// Questions for names that are not there.
    misses: u32,
    /// None: only a guess has brought it.
    used: Cell<Option<Instant>>,
    /// When a guess last brought something of it.
    guessed: Option<Instant>,
    /// For each `Want`.
    fetched: [Fetched; 2],
    /// Hints for guesses, which may be stale. 0: unknown.
    parent: u64,
    /// Likewise, by cookie.
    subdirs: BTreeMap<u64, u64>,
}

/// The newest change of a directory or file that this client knows of.
#[derive(Clone, Copy, Debug, Default)]
struct Change {
    /// Older answers do not count.
    log_index: u64,
    /// Own operations whose outcome is unknown. Until then, no answer counts.
    under_way: u32,
}

#[derive(Debug)]
struct State {
    /// When the lock was taken.
    now: Instant,
    promise: Promise,
    /// For the promise, if the cluster's level allows it.
    grace: Duration,
    /// The last query, while a task renews the promise.
    kept_since: Option<Instant>,
    suspends: Suspends,
    /// Counts streams. A new one begins with the same generations.
    streams: u64,
    generation: u64,
    dirs: HashMap<u64, Dir>,
    /// In which directory a file's attributes are.
    homes: HashMap<u64, u64>,
    entries_count: usize,
    changes: HashMap<u64, Change>,
    /// Changes before this log index are forgotten. So answers from before do not count at all.
    forgotten: u64,
    /// Counts sessions. What an operation of an earlier one has changed is forgotten.
    epoch: u64,
    /// Directories that this client has made, and not looked into.
    made: Lru<u64, (), MADE_MAX>,
    holes: Holes,
    /// Metadata is read ahead.
    guesses: bool,
    planner: Planner,
    contents: Contents,
    returns: Returns,
}

/// The cache of one client.
#[derive(Debug)]
pub struct Leases {
    began: Instant,
    state: Mutex<State>,
    /// Wakes queries that wait for the leader: a guess has arrived, or a promise after a gap.
    pub(crate) knows_more: Notify,
}

/// An answer from the cache.
#[derive(Clone, Debug, PartialEq)]
pub enum Known {
    Attr(pb::Attr),
    /// A part of a listing.
    Page(pb::ReaddirReply),
    /// The list of extended attributes is empty.
    NoXattrs,
    Refused(FsErrno),
}

/// Whether the answer to such a question may be remembered.
pub fn can_answer(ask: &query::Ask) -> bool {
    use query::Ask;
    matches!(
        ask,
        Ask::Lookup(_) | Ask::Getattr(_) | Ask::Open(_) | Ask::Readdir(_) | Ask::GetXattr(_) | Ask::ListXattr(_)
    )
}

/// Whether this is a valid name of an extended attribute that anybody may ask for.
fn is_plain(name: &[u8]) -> bool {
    let is_in = |space: &[u8]| name.len() > space.len() && name.starts_with(space);
    let is_usual = name.len() <= limits::XATTR_NAME_BYTES_MAX && !name.contains(&0);
    [ACL_ACCESS, ACL_DEFAULT].contains(&name) || is_usual && (is_in(b"user.") || is_in(b"security."))
}

impl Default for Leases {
    fn default() -> Leases {
        let now = Instant::now();
        let state = State {
            now,
            promise: Promise::none(now),
            grace: Duration::ZERO,
            kept_since: None,
            suspends: Suspends::default(),
            streams: 0,
            generation: 0,
            dirs: HashMap::new(),
            homes: HashMap::new(),
            entries_count: 0,
            changes: HashMap::new(),
            forgotten: 0,
            epoch: 0,
            made: Lru::default(),
            holes: Holes::default(),
            guesses: true,
            planner: Planner::default(),
            contents: Contents::new(memory::fitted(CONTENT_BYTES_MAX)),
            returns: Returns::new(now),
        };
        Leases { began: now, state: Mutex::new(state), knows_more: Notify::new() }
    }
}

impl Leases {
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.now = Instant::now();
        state
    }

    /// The time now, for a frame to the leader. Never 0.
    pub fn moment_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64 + 1
    }

    /// A new stream: the leader knows nothing of earlier leases.
    pub fn void(&self) {
        let mut state = self.lock();
        state.promise.void();
        state.generation = 0;
        state.streams += 1;
        state.clear();
    }

    /// Names a lease of the current stream by its generation; 0: none.
    pub fn lease(&self, generation: u32) -> u64 {
        if generation == 0 { 0 } else { self.lock().lease(generation) }
    }

    pub fn promised(&self, promise: &pb::Promise) {
        let mut state = self.lock();
        let generation = state.lease(promise.generation);
        if state.generation != generation {
            state.generation = generation;
            state.clear();
        }
        let (lasts, now) = (Duration::from_micros(promise.lasts_us.into()), state.now);
        let had_gap = state.kept_since.is_some() && !state.promise.serves(now);
        state.promise.heard(self.moment_of(promise), lasts, now);
        if had_gap && state.promise.serves(now) {
            self.knows_more.notify_waiters();
        }
    }

    /// When this client sent the frame that a promise answers.
    pub fn moment_of(&self, promise: &pb::Promise) -> Instant {
        self.began + Duration::from_micros(promise.moment_us.saturating_sub(1))
    }

    pub fn recalled(&self, recall: &pb::Recall) {
        let mut state = self.lock();
        state.yield_to_writer(&recall.dirs);
        for dir in &recall.dirs {
            state.forget_dir(*dir);
            state.note_change(*dir, |change| change.log_index = change.log_index.max(recall.log_index));
        }
    }

    /// Answers a question from the cache. Also returns whether the promise should be renewed.
    pub fn answer(&self, ask: &query::Ask) -> Option<(Known, bool)> {
        let state = &mut *self.lock();
        let known = state.is_promised().then(|| state.known(ask))??;
        Some((known, state.promise.renews(state.now)))
    }

    /// Whether there is a lease on a directory that lasts long enough for the kernel's cache.
    pub fn has_lease(&self, dir: u64) -> bool {
        let state = self.lock();
        state.is_promised_for(LEFT_FOR_KERNEL) && state.used(dir).is_some()
    }

    /// The attributes behind a name, if such leases cover both.
    pub fn leased_attr(&self, parent: u64, name: &Bytes) -> Option<pb::Attr> {
        let state = self.lock();
        let is_promised = state.is_promised_for(LEFT_FOR_KERNEL);
        state.find(parent, name).filter(|_| is_promised).and_then(|ino| state.attr(ino))
    }

    /// Whether to ask for all names of a directory in place of one: they are few, and more will be asked for. True
    /// once.
    pub fn wants_names(&self, dir: u64) -> bool {
        let mut state = self.lock();
        if state.made.remove(&dir).is_some() {
            return true;
        }
        let Some(dir) = state.dirs.get_mut(&dir) else { return false };
        let wants = dir.misses == MISSES_MAX && dir.listed != Listed::All;
        dir.misses += u32::from(wants);
        wants
    }
}

impl State {
    fn lease(&self, generation: u32) -> u64 {
        self.streams << 32 | u64::from(generation)
    }

    fn is_promised_for(&self, time: Duration) -> bool {
        self.promise.until() > self.now + time && !self.suspends.any_since(self.promise.asked)
    }

    /// Whether the cache may answer now.
    fn is_promised(&self) -> bool {
        (self.promise.serves(self.now) || faults::planted(Bug::LongLease))
            && !self.suspends.any_since(self.promise.asked)
    }

    fn is_leased_since(&self, dir: u64, log_index: u64) -> bool {
        self.dirs.get(&dir).is_some_and(|dir| dir.since <= log_index)
    }

    fn leased(&mut self, dir: u64, since: u64) -> &mut Dir {
        let dir = self.dirs.entry(dir).or_insert_with(|| Dir { since, ..Dir::default() });
        dir.used.set(Some(self.now));
        dir
    }

    fn known(&self, ask: &query::Ask) -> Option<Known> {
        Some(match ask {
            query::Ask::Lookup(lookup) => match self.find(lookup.parent, &lookup.name)? {
                0 => Known::Refused(FsErrno::NoEnt),
                ino => Known::Attr(self.attr(ino)?),
            },
            query::Ask::Getattr(pb::GetattrQuery { ino }) | query::Ask::Open(pb::OpenQuery { ino }) => {
                Known::Attr(self.attr(*ino)?)
            }
            // Most inodes have no extended attributes, and their attributes say so.
            query::Ask::GetXattr(pb::GetXattrQuery { ino, name }) if is_plain(name) => {
                let is_absent = xattr::is_absent(self.attr(*ino)?.xattrs, name);
                is_absent.then_some(Known::Refused(FsErrno::NoData))?
            }
            query::Ask::ListXattr(list) => (self.attr(list.ino)?.xattrs == 0).then_some(Known::NoXattrs)?,
            query::Ask::Readdir(listing) => Known::Page(self.page(listing.ino, listing.after)?),
            _ => return None,
        })
    }

    /// For an answer, which counts as a use.
    fn used(&self, dir: u64) -> Option<&Dir> {
        self.dirs.get(&dir).inspect(|dir| dir.used.set(Some(self.now)))
    }

    fn attr(&self, ino: u64) -> Option<pb::Attr> {
        match self.homes.get(&ino) {
            Some(dir) => self.used(*dir)?.files.get(&ino).copied(),
            None => self.used(ino)?.attr,
        }
    }

    /// The inode of a name; 0: there is none.
    fn find(&self, parent: u64, name: &Bytes) -> Option<u64> {
        let dir = self.used(parent)?;
        let is_absent = || dir.listed == Listed::All && !self.is_changing(parent) && !is_unlisted(parent, name);
        dir.names.get(name).copied().or_else(|| is_absent().then_some(0))
    }

    /// The entries after a cookie, as the leader lists them. None: a name may be unknown, or what it leads to.
    fn page(&self, ino: u64, after: u64) -> Option<pb::ReaddirReply> {
        let dir = self.used(ino).filter(|dir| dir.listed == Listed::All && !self.is_changing(ino))?;
        let mut names = Vec::with_capacity(dir.names.len());
        names.extend(dir.names.iter().map(|(name, ino)| (cookie(name), name, *ino)));
        // Lookups have learnt names that the leader does not list. A file in the root may be called like the trash.
        let is_listed = |name: &[u8], ino| !matches!(name, b"." | b"..") && ino != TRASH_INO;
        names.retain(|(cookie, name, ino)| *cookie > after && *ino != 0 && is_listed(name, *ino));
        names.sort_unstable();
        // No cookie leads between two entries that share one, so they stay together.
        let is_cut = |at: &usize| names[*at].0 != names[*at - 1].0;
        let len = (PAGE_ENTRIES..names.len()).find(is_cut).unwrap_or(names.len());
        let end = len == names.len();
        names.truncate(len);
        let mut entries = Vec::with_capacity(len);
        for (cookie, name, ino) in names {
            let attr = self.attr(ino)?;
            entries.push(pb::DirEntry { name: name.clone(), ino, kind: attr.kind, cookie, attr: Some(attr) });
        }
        Some(pb::ReaddirReply { entries, end })
    }

    /// Whether an own operation on this directory or file has no outcome yet.
    fn is_changing(&self, ino: u64) -> bool {
        [ino, EVERYTHING].iter().any(|ino| self.changes.get(ino).is_some_and(|change| change.under_way > 0))
    }

    fn clear(&mut self) {
        if !self.dirs.is_empty() {
            self.returns.wait_for_kernel(self.now);
        }
        self.give_back(Dir::is_unused);
        self.dirs.clear();
        self.homes.clear();
        self.entries_count = 0;
    }

    fn note_change(&mut self, ino: u64, note: impl FnOnce(&mut Change)) {
        if self.changes.len() >= CHANGES_MAX && !self.changes.contains_key(&ino) {
            let newest = self.changes.values().map(|change| change.log_index).max().unwrap_or(0);
            self.forgotten = self.forgotten.max(newest);
            self.changes.retain(|_, change| change.under_way > 0);
        }
        note(self.changes.entry(ino).or_default());
    }

    fn forget_dir(&mut self, dir: u64) {
        let Some(gone) = self.dirs.remove(&dir) else { return };
        self.entries_count -= gone.names.len() + gone.files.len();
        for ino in gone.files.keys() {
            self.homes.remove(ino);
        }
    }

    fn forget_attr(&mut self, ino: u64) {
        if let Some(dir) = self.homes.remove(&ino) {
            let Some(dir) = self.dirs.get_mut(&dir) else { return };
            self.entries_count -= usize::from(dir.files.remove(&ino).is_some());
            dir.fetched[Want::Names as usize].listed = Listed::Some;
        } else if let Some(dir) = self.dirs.get_mut(&ino) {
            (dir.attr, dir.fetched[Want::Names as usize].listed) = (None, Listed::Some);
        }
    }
}

#[cfg(test)]
#[path = "leases_test.rs"]
mod tests;
