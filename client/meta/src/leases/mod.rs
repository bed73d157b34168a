//! Leases: what this client may answer by itself. The leader recalls a directory before anybody can see a change of it
//! (metad/src/rpc/clients/leases.rs). Until then, and as long as its promise lasts, the answers that it gave are true.
//!
//! What this client changes itself, it forgets before it sends the operation. Answers that were read before the change
//! may still arrive later, so everything here knows from which log index on an answer counts.

mod holes;
mod own_changes;

use crate::outcome::Answered;
use bytes::Bytes;
use holdfast_common::memory;
use holdfast_common::suspend::Suspends;
use holdfast_proto::faults::{self, Bug};
use holdfast_proto::lease::covering;
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{self, query};
use holdfast_proto::xattr::{self, ACL_ACCESS, ACL_DEFAULT};
use holdfast_proto::{FsErrno, ROOT_INO, TRASH_INO, limits};
use holes::Holes;
pub use own_changes::{Changing, Unsent};
use parking_lot::Mutex;
use prost::Message;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// Names and attributes in the cache. With more, it starts again from none: about 60 MiB.
const ENTRIES_MAX: usize = 200_000;
/// Names of one directory, and files. Those of a larger one are asked for each time.
const DIR_ENTRIES_MAX: usize = 8_192;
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
/// Clocks may run at different rates: this share of a promise is trusted, percent.
const TRUST_PERCENT: u32 = 90;
/// A promise is renewed in the background when less than this is left, and not more often than this.
const RENEW_BEFORE: Duration = Duration::from_millis(80);
const RENEW_PAUSE: Duration = Duration::from_millis(20);
/// The kernel may cache a name if the promise lasts for so long. It caches it for less: see fuse/names.rs.
pub const LEFT_FOR_KERNEL: Duration = Duration::from_millis(60);

/// Whether a lookup may find this name although no listing of the directory has it.
fn is_unlisted(parent: u64, name: &[u8]) -> bool {
    matches!(name, b"." | b"..") || (parent == ROOT_INO && name == b".trash")
}

/// Which names of a directory are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
    until: Instant,
    /// When the frame left that has brought that promise.
    asked: Instant,
    suspends: Suspends,
    /// When the leader was last asked for a new promise, because an old one ran out.
    renewed: Instant,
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
    made: HashSet<u64>,
    holes: Holes,
}

/// The cache of one client.
#[derive(Debug)]
pub struct Leases {
    began: Instant,
    state: Mutex<State>,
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
        let state = State {
            until: Instant::now(),
            asked: Instant::now(),
            suspends: Suspends::default(),
            renewed: Instant::now(),
            streams: 0,
            generation: 0,
            dirs: HashMap::new(),
            homes: HashMap::new(),
            entries_count: 0,
            changes: HashMap::new(),
            forgotten: 0,
            epoch: 0,
            made: HashSet::new(),
            holes: Holes::default(),
        };
        Leases { began: Instant::now(), state: Mutex::new(state) }
    }
}

impl Leases {
    /// The time now, for a frame to the leader. Never 0.
    pub fn moment_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64 + 1
    }

    /// A new stream: the leader knows nothing of earlier leases.
    pub fn void(&self) {
        let mut state = self.state.lock();
        (state.until, state.generation) = (self.began, 0);
        state.streams += 1;
        state.clear();
    }

    /// Names a lease of the current stream by its generation; 0: none.
    pub fn lease(&self, generation: u32) -> u64 {
        if generation == 0 { 0 } else { self.state.lock().lease(generation) }
    }

    pub fn promised(&self, promise: &pb::Promise) {
        let mut state = self.state.lock();
        let generation = state.lease(promise.generation);
        if state.generation != generation {
            state.generation = generation;
            state.clear();
        }
        let lasts = Duration::from_micros(u64::from(promise.lasts_us)) * TRUST_PERCENT / 100;
        state.asked = self.moment_of(promise);
        state.until = state.asked + lasts;
    }

    /// When this client sent the frame that a promise answers.
    pub fn moment_of(&self, promise: &pb::Promise) -> Instant {
        self.began + Duration::from_micros(promise.moment_us.saturating_sub(1))
    }

    pub fn recalled(&self, recall: &pb::Recall) {
        let mut state = self.state.lock();
        for dir in &recall.dirs {
            state.forget_dir(*dir);
            state.note_change(*dir, |change| change.log_index = change.log_index.max(recall.log_index));
        }
    }

    /// Answers a question from the cache. Also returns whether the promise should be renewed.
    pub fn answer(&self, ask: &query::Ask) -> Option<(Known, bool)> {
        let now = Instant::now();
        let mut state = self.state.lock();
        let until = if faults::planted(Bug::LongLease) { now + RENEW_BEFORE } else { state.until };
        let left = until.checked_duration_since(now).filter(|_| !state.suspends.any_since(state.asked))?;
        let known = match ask {
            query::Ask::Lookup(lookup) => match state.find(lookup.parent, &lookup.name)? {
                0 => Known::Refused(FsErrno::NoEnt),
                ino => Known::Attr(state.attr(ino)?),
            },
            query::Ask::Getattr(pb::GetattrQuery { ino }) | query::Ask::Open(pb::OpenQuery { ino }) => {
                Known::Attr(state.attr(*ino)?)
            }
            // Most inodes have no extended attributes, and their attributes say so.
            query::Ask::GetXattr(pb::GetXattrQuery { ino, name }) if is_plain(name) => {
                let is_absent = xattr::is_absent(state.attr(*ino)?.xattrs, name);
                is_absent.then_some(Known::Refused(FsErrno::NoData))?
            }
            query::Ask::ListXattr(list) => (state.attr(list.ino)?.xattrs == 0).then_some(Known::NoXattrs)?,
            query::Ask::Readdir(listing) => Known::Page(state.page(listing.ino, listing.after)?),
            _ => return None,
        };
        let is_late = left < RENEW_BEFORE && now >= state.renewed + RENEW_PAUSE;
        if is_late {
            state.renewed = now;
        }
        Some((known, is_late))
    }

    /// Whether there is a lease on a directory that lasts long enough for the kernel's cache.
    pub fn has_lease(&self, dir: u64) -> bool {
        let state = self.state.lock();
        state.is_promised_for(LEFT_FOR_KERNEL) && state.dirs.contains_key(&dir)
    }

    /// The attributes behind a name, if such leases cover both.
    pub fn leased_attr(&self, parent: u64, name: &Bytes) -> Option<pb::Attr> {
        let state = self.state.lock();
        let is_promised = state.is_promised_for(LEFT_FOR_KERNEL);
        state.find(parent, name).filter(|_| is_promised).and_then(|ino| state.attr(ino))
    }

    /// Remembers an answer of the leader.
    pub fn learn(&self, ask: &query::Ask, answered: &Answered) {
        let (mut state, index) = (self.state.lock(), answered.log_index);
        if answered.lease == 0 || answered.lease != state.generation {
            return;
        }
        match (ask, &answered.reply) {
            (query::Ask::Lookup(lookup), Err(_)) => {
                if state.learn_name(lookup.parent, &lookup.name, 0, index)
                    && let Some(dir) = state.dirs.get_mut(&lookup.parent)
                {
                    dir.misses = dir.misses.saturating_add(1);
                }
            }
            (query::Ask::Readdir(listing), Ok(reply)) => {
                let Ok(page) = pb::ReaddirReply::decode(reply.clone()) else { return };
                state.learn_page((listing.ino, listing.after), page, index);
            }
            (query::Ask::GetXattr(_) | query::Ask::ListXattr(_), _) => {}
            (_, Ok(reply)) => {
                let Ok(pb::EntryReply { attr: Some(attr), .. }) = pb::EntryReply::decode(reply.clone()) else { return };
                if let query::Ask::Lookup(lookup) = ask {
                    state.learn_name(lookup.parent, &lookup.name, attr.ino, index);
                }
                state.holes.told(&attr);
                state.learn_attr(attr, index);
            }
            _ => {}
        }
    }

    /// Whether to ask for all names of a directory in place of one: they are few, and more will be asked for. True
    /// once.
    pub fn wants_names(&self, dir: u64) -> bool {
        let mut state = self.state.lock();
        if state.made.remove(&dir) {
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
        self.until > Instant::now() + time && !self.suspends.any_since(self.asked)
    }

    fn is_leased_since(&self, dir: u64, log_index: u64) -> bool {
        self.dirs.get(&dir).is_some_and(|dir| dir.since <= log_index)
    }

    fn leased(&mut self, dir: u64, since: u64) -> &mut Dir {
        self.dirs.entry(dir).or_insert_with(|| Dir { since, ..Dir::default() })
    }

    fn attr(&self, ino: u64) -> Option<pb::Attr> {
        match self.homes.get(&ino) {
            Some(dir) => self.dirs.get(dir)?.files.get(&ino).copied(),
            None => self.dirs.get(&ino)?.attr,
        }
    }

    /// The inode of a name; 0: there is none.
    fn find(&self, parent: u64, name: &Bytes) -> Option<u64> {
        let dir = self.dirs.get(&parent)?;
        let is_absent = || dir.listed == Listed::All && !self.is_changing(parent) && !is_unlisted(parent, name);
        dir.names.get(name).copied().or_else(|| is_absent().then_some(0))
    }

    /// The entries after a cookie, as the leader lists them. None: a name may be unknown, or what it leads to.
    fn page(&self, ino: u64, after: u64) -> Option<pb::ReaddirReply> {
        let dir = self.dirs.get(&ino).filter(|dir| dir.listed == Listed::All && !self.is_changing(ino))?;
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
        self.dirs.clear();
        self.homes.clear();
        self.entries_count = 0;
    }

    /// Whether an answer of this log index may be remembered for a directory or file.
    fn counts(&self, ino: u64, log_index: u64) -> bool {
        let is_newer = |ino| self.changes.get(&ino).is_none_or(|change| log_index >= change.log_index);
        log_index >= self.forgotten && !self.is_changing(ino) && is_newer(ino) && is_newer(EVERYTHING)
    }

    /// False: it cannot be remembered.
    fn learn_name(&mut self, parent: u64, name: &Bytes, ino: u64, log_index: u64) -> bool {
        if !self.counts(parent, log_index) {
            return false;
        }
        self.make_room();
        let dir = self.leased(parent, log_index);
        if ino == 0 && dir.listed == Listed::All {
            let had = usize::from(dir.names.remove(name).is_some());
            self.entries_count -= had;
            return true;
        }
        let has_room = dir.names.len() < DIR_ENTRIES_MAX || dir.names.contains_key(name);
        if has_room {
            // A copy: the name may be a part of a large reply.
            let is_new = dir.names.insert(Bytes::copy_from_slice(name), ino).is_none();
            self.entries_count += usize::from(is_new);
        }
        has_room
    }

    /// A part of a listing, which begins after a cookie.
    fn learn_page(&mut self, (ino, after): (u64, u64), page: pb::ReaddirReply, log_index: u64) {
        if !self.counts(ino, log_index) {
            return;
        }
        self.leased(ino, log_index);
        let last = page.entries.last().map_or(after, |entry| entry.cookie);
        let mut is_whole = true;
        for entry in &page.entries {
            is_whole &= self.learn_name(ino, &entry.name, entry.ino, log_index);
            if let Some(attr) = entry.attr {
                self.holes.told(&attr);
                self.learn_attr(attr, log_index);
            }
        }
        let Some(dir) = self.dirs.get_mut(&ino).filter(|dir| dir.listed != Listed::All) else { return };
        // A full cache may have been emptied meanwhile.
        is_whole &= page.entries.iter().all(|entry| dir.names.contains_key(&entry.name));
        let goes_on = after == 0 || dir.listed == Listed::UpTo(after);
        dir.listed = match (is_whole, goes_on) {
            (false, _) => Listed::Some,
            (true, false) => dir.listed,
            (true, true) if page.end => Listed::All,
            (true, true) => Listed::UpTo(last),
        };
    }

    fn learn_attr(&mut self, attr: pb::Attr, log_index: u64) {
        let dir = covering(&attr);
        if dir == 0 || !self.counts(dir, log_index) || !self.counts(attr.ino, log_index) {
            return;
        }
        self.make_room();
        let leased = self.leased(dir, log_index);
        if dir == attr.ino {
            leased.attr = Some(attr);
        } else if leased.files.len() < DIR_ENTRIES_MAX || leased.files.contains_key(&attr.ino) {
            self.entries_count += usize::from(leased.files.insert(attr.ino, attr).is_none());
            self.homes.insert(attr.ino, dir);
        }
    }

    fn make_room(&mut self) {
        if self.entries_count >= memory::fitted(ENTRIES_MAX) {
            self.clear();
        }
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
            let file = self.dirs.get_mut(&dir).and_then(|dir| dir.files.remove(&ino));
            self.entries_count -= usize::from(file.is_some());
        } else if let Some(dir) = self.dirs.get_mut(&ino) {
            dir.attr = None;
        }
    }
}

#[cfg(test)]
#[path = "leases_test.rs"]
mod tests;
