//! Stores replies of the leader in the cache. A reply is cached only under a lease that still holds, and only if it is
//! not older than the last change that this client knows of.

use super::planner::PrefetchKind;
use super::returns::Era;
use super::{Answered, LINK_GROUPS, Leases, Listed, Name, State};
use bytes::Bytes;
use holdfast_proto::lease::{is_link_group, scope};
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{self, FileKind, query};
use holdfast_proto::prefetch;
use prost::Message;

impl Listed {
    /// Where a page ends that begins after a cookie.
    pub(super) fn reached(after: u64, page: &pb::ReaddirReply) -> Listed {
        if page.end { Listed::All } else { Listed::UpTo(page.entries.last().map_or(after, |entry| entry.cookie)) }
    }

    /// Adds such a page, unless it leaves a gap. Pages of a prefetch and of a listing may overlap.
    pub(super) fn extend(&mut self, after: u64, reached: Listed) {
        if after == 0 || *self >= Listed::UpTo(after) {
            *self = reached.max(*self);
        }
    }
}

impl Leases {
    /// Remembers an answer of the leader.
    pub fn learn(&self, ask: &query::Ask, answered: &Answered) {
        self.learn_in(self.era(), ask, answered);
    }

    /// The same for a client that gives leases back.
    pub fn learn_in(&self, era: Era, ask: &query::Ask, answered: &Answered) {
        let mut state = self.lock();
        let index = answered.log_index;
        if let query::Ask::GetXattr(ask) = ask {
            return state.learn_xattr(ask, answered);
        }
        if !state.is_valid(answered.lease, era) {
            return;
        }
        let encoded = answered.reply.clone().unwrap_or_default();
        let Ok(terms) = pb::LeaseTerms::decode(encoded.clone()) else { return };
        if terms.covers_paths
            && let Ok(reply) = pb::EntryReply::decode(encoded)
        {
            state.learn_path(ask, &reply, index);
        }
        if terms.only_paths {
            return;
        }
        let covers = |attr: &pb::Attr| {
            !terms.withheld.contains(&attr.ino) && (terms.covers_links || !is_link_group(scope(attr)))
        };
        if let query::Ask::Lookup(pb::LookupQuery { parent: dir, .. })
        | query::Ask::Readdir(pb::ReaddirQuery { ino: dir, .. }) = *ask
            && !terms.withheld.contains(&dir)
        {
            state.hold(dir, dir, index);
        }
        match (ask, &answered.reply) {
            (query::Ask::Lookup(lookup), Err(_)) => {
                if state.cache_name(lookup.parent, &lookup.name, 0, index)
                    && let Some(dir) = state.dirs.get_mut(&lookup.parent)
                {
                    dir.misses = dir.misses.saturating_add(1);
                }
            }
            (query::Ask::Readdir(listing), Ok(reply)) => {
                let Ok(mut page) = pb::ReaddirReply::decode(reply.clone()) else { return };
                page.entries.iter_mut().for_each(|entry| entry.attr = entry.attr.filter(covers));
                state.cache_page(listing.ino, listing.after, page, index);
            }
            (query::Ask::Lookup(_) | query::Ask::Getattr(_) | query::Ask::Open(_), Ok(reply)) => {
                let Ok(pb::EntryReply { attr: Some(attr), .. }) = pb::EntryReply::decode(reply.clone()) else { return };
                state.holes.record(&attr);
                if covers(&attr) {
                    state.cache_attr(attr, index);
                }
                if let query::Ask::Lookup(lookup) = ask {
                    state.cache_name(lookup.parent, &lookup.name, attr.ino, index);
                    state.note_place(lookup.parent, &lookup.name, &attr);
                }
            }
            _ => {}
        }
    }
}

impl State {
    /// Whether the lease that came with a reply has neither ended nor possibly been returned.
    pub(super) fn is_valid(&self, lease: u64, era: Era) -> bool {
        lease != 0 && lease == self.generation && era == self.returns.era
    }

    /// Whether an answer of this log index may be remembered for a directory or file.
    pub(super) fn can_cache(&self, ino: u64, log_index: u64) -> bool {
        let is_newer = |ino| self.changes.get(&ino).is_none_or(|change| log_index >= change.log_index);
        let is_settled = |ino| !self.is_changing(ino) && is_newer(ino);
        let is_recent = log_index >= self.log_index_min;
        is_recent && is_settled(ino) && (!is_link_group(ino) || is_settled(LINK_GROUPS))
    }

    /// Caches a name, or with `ino` 0 its absence. False: the reply is too old, or the directory is too large.
    pub(super) fn cache_name(&mut self, parent: u64, name: &Bytes, ino: u64, log_index: u64) -> bool {
        self.cache_dated_name(parent, name, Name { ino, log_index }, log_index)
    }

    /// The same for an entry that may be dated before `log_index`, which is that of the reply.
    pub(super) fn cache_dated_name(&mut self, parent: u64, name: &Bytes, entry: Name, log_index: u64) -> bool {
        if !self.can_cache(parent, log_index) {
            return false;
        }
        let bytes_max = self.budget.dir_bytes_max();
        self.drop_stale_names(parent);
        let dir = self.leased(parent, log_index);
        if dir.names.get(name).is_some_and(|cached| cached.log_index > log_index) {
            return true;
        }
        if entry.ino == 0 && (dir.listed == Listed::All || dir.own.is_none()) {
            self.resize(parent, |dir| dir.names.remove(name));
            return true;
        }
        let has_room = dir.bytes() < bytes_max || dir.names.get(name).is_some();
        has_room && self.resize(parent, |dir| dir.names.insert(name, entry)) == Some(true)
    }

    /// A part of a listing, which begins after a cookie.
    pub(super) fn cache_page(&mut self, ino: u64, after: u64, page: pb::ReaddirReply, log_index: u64) {
        if !self.can_cache(ino, log_index) {
            return;
        }
        self.leased(ino, log_index);
        let mut is_whole = true;
        for entry in &page.entries {
            is_whole &= self.cache_name(ino, &entry.name, entry.ino, log_index);
            if let Some(attr) = entry.attr {
                self.holes.record(&attr);
                self.cache_attr(attr, log_index);
                self.note_place(ino, &entry.name, &attr);
            }
        }
        let Some(dir) = self.dirs.get_mut(&ino) else { return };
        is_whole &= dir.is_held_since(log_index);
        is_whole &= page.entries.iter().all(|entry| dir.names.get(&entry.name).is_some());
        let reached = Listed::reached(after, &page);
        dir.fetched[PrefetchKind::Names as usize].listed.extend(after, reached);
        if is_whole {
            dir.listed.extend(after, reached);
        } else if dir.listed != Listed::All {
            dir.listed = Listed::Some;
        }
    }

    /// Holds an inode with its attributes. False: it cannot be cached.
    pub(super) fn cache_attr(&mut self, attr: pb::Attr, log_index: u64) -> bool {
        let Some(held) = self.hold(attr.ino, scope(&attr), log_index) else { return false };
        held.attr = Some(attr);
        if attr.parent != 0 {
            held.found_in = attr.parent;
        }
        if let Some(dir) = self.dirs.get_mut(&attr.ino) {
            dir.parent = attr.parent;
        }
        true
    }

    /// Records the hints for prefetching.
    fn note_place(&mut self, parent: u64, name: &[u8], attr: &pb::Attr) {
        if attr.parent == 0
            && let Some(held) = self.held_mut(attr.ino)
        {
            held.found_in = parent;
        }
        if attr.kind() == FileKind::Directory
            && prefetch::is_entered(name)
            && let Some(dir) = self.dirs.get_mut(&parent).filter(|dir| dir.subdirs.len() < dir.names.len())
        {
            dir.subdirs.insert(cookie(name), attr.ino);
        }
    }
}
