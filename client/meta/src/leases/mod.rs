//! The client's metadata cache. It holds directories and link groups under leases. The leader recalls an inode, or its
//! whole lease, before anybody can see a change (metad/src/rpc/clients/leases.rs). So cached answers are current until
//! that recall, as long as the leases are valid (validity.rs).
//!
//! The client invalidates the entries that it changes itself before it sends the operation. Replies that were read
//! before a change may still arrive later, so each change records the log index from which replies can be cached.
//!
#![doc = include_str!("cache.md")]

mod contents;
mod eviction;
mod holes;
mod inodes;
mod learn;
mod names;
mod own_changes;
mod paths;
mod planner;
pub mod prefetch;
pub mod returns;
pub(crate) mod validity;
mod xattrs;

use crate::outcome::Answered;
use bytes::Bytes;
use contents::Contents;
use eviction::Budget;
use foldhash::HashMap;
use holdfast_common::lru::Lru;
use holdfast_common::memory;
use holdfast_common::suspend::Suspends;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{self, query};
use holdfast_proto::xattr::{self, is_acl};
use holdfast_proto::{FsErrno, ROOT_INO, TRASH_INO, limits};
use holes::Holes;
use inodes::Held;
use names::{Name, Names};
pub use own_changes::{Changing, Unsent};
use parking_lot::{Mutex, MutexGuard};
use planner::{Planner, PrefetchKind};
use prefetch::Fetched;
use returns::Returns;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use validity::Validity;

/// Memory for prefetched slice lists and link targets.
const CONTENT_BYTES_MAX: usize = 32 << 20;
/// Entries in one part of a listing, which waits in memory until it is read. About as many as the leader sends.
const PAGE_ENTRIES: usize = 1_024;
/// Directories and files whose changes are remembered.
const CHANGES_MAX: usize = 16_384;
/// New directories that are remembered to be empty.
const MADE_MAX: usize = 4_096;
/// After this many lookups of absent names, the whole directory is listed.
const MISSES_MAX: u32 = 2;
/// Stands for all link groups in the table of changes.
const LINK_GROUPS: u64 = u64::MAX;
/// The kernel may cache a name only if the leases stay valid for this long. Its own timeout is shorter
/// (client/fuse/src/adapter/names.rs).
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

/// The cached part of one leased directory. A link group has only `files`.
#[derive(Debug, Default)]
struct Dir {
    /// The lease holds since this log index, or longer.
    since: u64,
    /// The directory's own inode.
    own: Option<Held>,
    names: Names,
    /// The names that were offered since a recall has left some that are not current. None: all are current.
    offers_since_recall: Option<usize>,
    /// Memory of the extended attributes of `own` and `files`.
    xattr_bytes: usize,
    cached_at: Option<Instant>,
    /// Only for a path lease that is in use.
    path_granted_at: Option<Instant>,
    /// The kernel must not cache the directory until then.
    contended_until: Option<Instant>,
    /// Files whose names are all in this directory.
    files: HashMap<u64, Box<Held>>,
    /// More than `Some` only while `own` is held.
    listed: Listed,
    /// Lookups of absent names so far.
    misses: u32,
    /// When a query last used it. None: it was prefetched, and never used.
    used: Cell<Option<Instant>>,
    /// When a prefetch last delivered a part of it.
    prefetched_at: Option<Instant>,
    /// Prefetch progress, indexed by `PrefetchKind`.
    fetched: [Fetched; 2],
    /// The parent directory, or 0 if unknown. Only a hint for the planner: it may be stale.
    parent: u64,
    /// The subdirectories by their readdir cookie. Also only a hint.
    subdirs: BTreeMap<u64, u64>,
}

/// The newest change of a directory or file that this client knows of.
#[derive(Clone, Copy, Debug, Default)]
struct Change {
    /// Replies from before this log index are not cached.
    log_index: u64,
    /// Operations of this client whose outcome is unknown. No reply is cached while there are any.
    in_flight: u32,
}

/// The contents of the cache, behind its lock.
#[derive(Debug)]
struct State {
    /// When the lock was taken.
    now: Instant,
    validity: Validity,
    /// The time of the last query, while a background task renews the leases. None: no such task runs.
    last_query_at: Option<Instant>,
    /// Detects a suspend of the machine, during which the leases may have expired unnoticed.
    suspends: Suspends,
    /// Counts the streams to the leader. Each stream numbers its generations anew.
    streams: u64,
    /// Identifies the current set of leases (`State::lease`). When it changes, all earlier leases have ended.
    generation: u64,
    dirs: HashMap<u64, Dir>,
    /// In which directory or link group a file is held.
    dir_of_file: HashMap<u64, u64>,
    /// Memory of all `dirs`.
    bytes: usize,
    budget: Budget,
    /// Directories in which an own operation in flight removes a name whose inode is unknown, once for each.
    blind_removals: Vec<u64>,
    /// By inode number, or `LINK_GROUPS`.
    changes: HashMap<u64, Change>,
    /// Changes before this log index were evicted from `changes`, so no older reply is cached.
    log_index_min: u64,
    /// Counts sessions. What an operation of an earlier one has changed is forgotten.
    epoch: u64,
    /// Directories that this client has made, and not looked into.
    made: Lru<u64, (), MADE_MAX>,
    holes: Holes,
    /// Metadata prefetch is on.
    prefetches: bool,
    planner: Planner,
    contents: Contents,
    returns: Returns,
}

/// The cache of one client.
#[derive(Debug)]
pub struct Leases {
    /// The origin of the timestamps in frames.
    began: Instant,
    state: Mutex<State>,
    /// Wakes queries that wait for the leader when a prefetch has arrived, or expired leases are valid again.
    pub(crate) cache_updated: Notify,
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

/// Whether the reply to such a query can be cached.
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
    is_acl(name) || is_usual && (is_in(b"user.") || is_in(b"security."))
}

impl Default for Leases {
    fn default() -> Leases {
        let now = Instant::now();
        let state = State {
            now,
            validity: Validity::none(now),
            last_query_at: None,
            suspends: Suspends::default(),
            streams: 0,
            generation: 0,
            dirs: HashMap::default(),
            dir_of_file: HashMap::default(),
            bytes: 0,
            budget: Budget::new(now),
            blind_removals: Vec::new(),
            changes: HashMap::default(),
            log_index_min: 0,
            epoch: 0,
            made: Lru::default(),
            holes: Holes::default(),
            prefetches: true,
            planner: Planner::default(),
            contents: Contents::new(memory::fitted(CONTENT_BYTES_MAX)),
            returns: Returns::new(now),
        };
        Leases { began: now, state: Mutex::new(state), cache_updated: Notify::new() }
    }
}

impl Leases {
    /// Evicts only here, so no directory vanishes in the middle of an update.
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.now = Instant::now();
        state.keep_to_budget();
        state
    }

    /// The time now, for a frame to the leader. Never 0.
    pub fn moment_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64 + 1
    }

    /// A new stream: the leader knows nothing of earlier leases.
    pub fn void(&self) {
        let mut state = self.lock();
        state.validity.void();
        state.generation = 0;
        state.streams += 1;
        state.clear();
    }

    /// Names a lease of the current stream by its generation; 0: none.
    pub fn lease(&self, generation: u32) -> u64 {
        if generation == 0 { 0 } else { self.lock().lease(generation) }
    }

    /// The leader has extended the validity of the leases.
    pub fn promised(&self, promise: &pb::Promise) {
        let mut state = self.lock();
        let generation = state.lease(promise.generation);
        if state.generation != generation {
            state.generation = generation;
            state.clear();
        }
        state.budget.leases_max = promise.leases_max as usize;
        let lasts = Duration::from_micros(promise.lasts_us.into());
        let now = state.now;
        let had_gap = state.last_query_at.is_some() && !state.validity.serves(now);
        state.validity.extend(self.moment_of(promise), lasts, now);
        if had_gap && state.validity.serves(now) {
            self.cache_updated.notify_waiters();
        }
    }

    /// When this client sent the frame that a promise answers.
    pub fn moment_of(&self, promise: &pb::Promise) -> Instant {
        self.began + Duration::from_micros(promise.moment_us.saturating_sub(1))
    }

    /// Invalidates what the leader has recalled.
    pub fn recalled(&self, recall: &pb::Recall) {
        let mut state = self.lock();
        let mut scopes = recall.dirs.clone();
        scopes.extend(recall.inos.iter().map(|ino| state.scope_of(*ino)));
        state.yield_to_writer(&scopes);
        recall.dirs.iter().for_each(|dir| state.invalidate_dir(*dir));
        recall.inos.iter().for_each(|ino| state.recall_inode(*ino));
        for ino in recall.dirs.iter().chain(&recall.inos) {
            state.note_change(*ino, |change| change.log_index = change.log_index.max(recall.log_index));
        }
    }

    /// Answers a query from the cache. Also returns whether the leases should be renewed.
    pub fn answer(&self, ask: &query::Ask) -> Option<(Known, bool)> {
        let state = &mut *self.lock();
        let known = state.may_answer().then(|| state.known(ask))??;
        Some((known, state.validity.starts_renewal(state.now)))
    }

    /// Whether there is a lease on a directory that lasts long enough for the kernel's cache.
    pub fn has_lease(&self, dir: u64) -> bool {
        let state = self.lock();
        let is_held = state.used(dir).is_some_and(|dir| dir.own.is_some());
        is_held && state.stays_valid_for(LEFT_FOR_KERNEL) && !state.is_contended(dir)
    }

    /// Whether such a lease covers a file.
    pub(crate) fn covers(&self, ino: u64) -> bool {
        let state = self.lock();
        state.stays_valid_for(LEFT_FOR_KERNEL) && state.held(ino).is_some()
    }

    /// The directory in which a cached file was last found, or 0.
    pub(crate) fn found_in(&self, ino: u64) -> u64 {
        self.lock().held(ino).map_or(0, |held| held.found_in)
    }

    /// The attributes behind a name, if such leases cover both.
    pub fn leased_attr(&self, parent: u64, name: &Bytes) -> Option<pb::Attr> {
        let state = self.lock();
        let ino = state.find(parent, name)?;
        let is_calm = !state.is_contended(parent) && !state.is_contended(ino);
        state.attr(ino).filter(|_| is_calm && state.stays_valid_for(LEFT_FOR_KERNEL))
    }

    /// The attributes of a directory, if such a lease covers them. Its parent may be busy.
    pub(crate) fn leased_dir(&self, dir: u64) -> Option<pb::Attr> {
        let state = self.lock();
        state.attr(dir).filter(|_| !state.is_contended(dir) && state.stays_valid_for(LEFT_FOR_KERNEL))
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

    fn stays_valid_for(&self, time: Duration) -> bool {
        self.validity.until() > self.now + time && !self.suspends.any_since(self.validity.requested_at)
    }

    /// Whether the cache may answer now.
    fn may_answer(&self) -> bool {
        (self.validity.serves(self.now) || bugs::planted(Bug::LongLease))
            && !self.suspends.any_since(self.validity.requested_at)
    }

    fn is_contended(&self, dir: u64) -> bool {
        self.dirs.get(&dir).and_then(|dir| dir.contended_until).is_some_and(|until| self.now < until)
    }

    fn is_leased_since(&self, dir: u64, log_index: u64) -> bool {
        self.dirs.get(&dir).is_some_and(|dir| dir.since <= log_index)
    }

    /// The entry of a leased directory, which is added if necessary. Marks it as used.
    fn leased(&mut self, dir: u64, since: u64) -> &mut Dir {
        let dir = self.dirs.entry(dir).or_insert_with(|| {
            let new = Dir { since, cached_at: Some(self.now), ..Dir::default() };
            self.bytes += new.bytes();
            new
        });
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

    /// A cached directory. Marks it as used.
    fn used(&self, dir: u64) -> Option<&Dir> {
        self.dirs.get(&dir).inspect(|dir| dir.used.set(Some(self.now)))
    }

    fn attr(&self, ino: u64) -> Option<pb::Attr> {
        self.held(ino)?.attr.filter(|attr| !self.may_be_losing_name(attr))
    }

    /// The inode of a name; 0: there is none.
    fn find(&self, parent: u64, name: &Bytes) -> Option<u64> {
        let dir = self.used(parent)?;
        let is_absent = || dir.listed == Listed::All && !self.is_changing(parent) && !is_unlisted(parent, name);
        let cached = dir.names.get(name).filter(|name| self.is_current(dir, name));
        cached.map(|name| name.ino).or_else(|| is_absent().then_some(0))
    }

    /// The entries after a cookie, as the leader lists them. None: a name may be unknown, or what it leads to.
    fn page(&self, ino: u64, after: u64) -> Option<pb::ReaddirReply> {
        let dir = self.used(ino).filter(|dir| dir.listed == Listed::All && !self.is_changing(ino))?;
        // Lookups have learnt names that the leader does not list. A file in the root may be called like the trash.
        let is_listed = |text: &[u8], ino| !matches!(text, b"." | b"..") && ![0, TRASH_INO].contains(&ino);
        let mut names =
            dir.names.after(after).filter(|(text, name)| is_listed(text, name.ino) && self.is_current(dir, name));
        let mut entries = Vec::new();
        for (text, &Name { ino, .. }) in names.by_ref().take(PAGE_ENTRIES) {
            let attr = self.attr(ino)?;
            let name = Bytes::copy_from_slice(text);
            entries.push(pb::DirEntry { name, ino, kind: attr.kind, cookie: cookie(text), attr: Some(attr) });
        }
        Some(pb::ReaddirReply { entries, end: names.next().is_none() })
    }

    /// Whether an own operation on this directory or file has no outcome yet.
    fn is_changing(&self, ino: u64) -> bool {
        self.changes.get(&ino).is_some_and(|change| change.in_flight > 0)
    }

    fn clear(&mut self) {
        if !self.dirs.is_empty() {
            self.returns.wait_for_kernel(self.now);
        }
        self.evict_all(Dir::is_unused);
        self.dirs.clear();
        self.dir_of_file.clear();
        self.bytes = 0;
    }

    fn note_change(&mut self, ino: u64, note: impl FnOnce(&mut Change)) {
        if self.changes.len() >= CHANGES_MAX && !self.changes.contains_key(&ino) {
            let newest = self.changes.values().map(|change| change.log_index).max().unwrap_or(0);
            self.log_index_min = self.log_index_min.max(newest);
            self.changes.retain(|_, change| change.in_flight > 0);
        }
        note(self.changes.entry(ino).or_default());
    }

    fn invalidate_dir(&mut self, dir: u64) {
        let Some(gone) = self.dirs.remove(&dir) else { return };
        self.bytes -= gone.bytes();
        for ino in gone.files.keys() {
            self.dir_of_file.remove(ino);
        }
    }

    /// This client changes an inode, and goes on holding it.
    fn invalidate_attr(&mut self, ino: u64) {
        if let Some(held) = self.held_mut(ino) {
            held.attr = None;
        }
        if let Some(dir) = self.dirs.get_mut(&self.scope_of(ino)) {
            dir.fetched[PrefetchKind::Names as usize].listed = Listed::Some;
        }
    }
}

#[cfg(test)]
#[path = "leases_test.rs"]
mod tests;
