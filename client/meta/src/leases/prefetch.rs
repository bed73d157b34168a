//! Connects metadata prefetch to the cache: credits each query to the planner, and stores the replies to prefetches. A
//! prefetched directory obeys the same rules as any other. Its label in metrics is `guess`.
//!
#![doc = include_str!("prefetch.md")]

use super::contents::KEPT_FOR;
use super::planner::{Access, Demand, PrefetchKind, Tree, credit_for};
use super::returns::Era;
use super::{Answered, Dir, Known, Leases, Listed, State};
use bytes::Bytes;
use foldhash::HashMap;
use holdfast_common::lru::Lru;
use holdfast_proto::lease::scope;
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{self, query::Ask};
use holdfast_proto::prefetch::{self, DIR_ENTRIES_MAX, ENTRY_BYTES};
use holdfast_proto::xattr::ACL_ACCESS;
use prost::Message;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Hits on prefetched data earn up to this multiple of its size as credit, so successful prefetches grow.
const GROWTH: usize = 2;

/// How much of a directory was fetched, for one `PrefetchKind`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fetched {
    pub listed: Listed,
    /// When the data expires, and may be prefetched again.
    until: Option<Instant>,
    /// The credit that hits on this data can still earn, bytes.
    credit_left: usize,
}

/// An answer from the cache, including those that only a prefetch can provide.
#[derive(Debug, PartialEq)]
pub enum Cached {
    Known(Known),
    Slices(pb::ReadSlicesReply),
    Target(pb::ReadlinkReply),
    Xattr(pb::XattrReply),
    XattrNames(pb::ListXattrReply),
}

/// The result of a cache lookup, with the requests that the caller must send.
#[derive(Debug)]
pub struct Advice {
    /// None: ask the cluster.
    pub cached: Option<Cached>,
    /// A prefetch to send. Give its outcome to `Leases::prefetched`.
    pub prefetch: Option<pb::PrefetchQuery>,
    /// Pass it back with the replies to the query and to the prefetch.
    pub era: Era,
    /// Request a renewal of the leases.
    pub renews: bool,
    /// Start a task that calls `Leases::poll_renewal`.
    pub keeps_promise: bool,
}

/// Whether only a prefetch can have cached the answer. Checks, exports and commits in doubt must see the cluster's own
/// pieces. Unlike readers, they ask for none ahead.
pub fn is_for_content(ask: &Ask) -> bool {
    matches!(ask, Ask::Readlink(_) | Ask::ReadSlices(pb::ReadSlicesQuery { ahead: 1.., .. }))
}

impl Leases {
    /// Looks a query up in the cache.
    pub fn advise(&self, ask: &Ask) -> Advice {
        let mut state = self.lock();
        let now = state.now;
        let cached = state.cached(ask);
        if cached.is_none()
            && let Some(demand) = state.demand(ask)
        {
            state.budget.missed(demand.dir);
        }
        let prefetch = state.plan_prefetch(ask, cached.as_ref());
        let cached = cached.filter(|_| state.may_answer());
        let renews = cached.is_some() && state.validity.starts_renewal(now);
        let needs_task = state.validity.needs_background_renewal(Duration::ZERO);
        let keeps_promise = needs_task && state.last_query_at.is_none();
        if needs_task {
            state.last_query_at = Some(now);
        }
        Advice { cached, prefetch, era: state.returns.era, renews, keeps_promise }
    }

    /// Looks a query up again after `advise`, without crediting it twice.
    pub(crate) fn cached(&self, ask: &Ask) -> Option<Cached> {
        let state = self.lock();
        state.may_answer().then(|| state.cached(ask))?
    }

    /// Whether the background task should renew the leases now. None: programs have stopped asking, so the task must
    /// end.
    pub(crate) fn poll_renewal(&self) -> Option<bool> {
        let State { validity, last_query_at, now, .. } = &mut *self.lock();
        *last_query_at = last_query_at.filter(|since| validity.needs_background_renewal(now.duration_since(*since)));
        last_query_at.map(|_| validity.starts_renewal(*now))
    }

    pub(crate) fn set_grace(&self, grace: Duration) {
        self.lock().validity.grace = grace;
    }

    pub(crate) fn stop_prefetching(&self) {
        self.lock().prefetches = false;
    }

    pub(crate) fn forget_content(&self, ino: u64) {
        let State { contents, now, .. } = &mut *self.lock();
        contents.forget(ino, *now);
    }

    /// Stores the reply to a prefetch, and unlocks the cache between its pages. None: the prefetch has failed.
    pub fn prefetched(&self, ask: &pb::PrefetchQuery, era: Era, answered: Option<&Answered>) {
        let reply = answered.and_then(|answered| pb::PrefetchReply::decode(answered.reply.clone().ok()?).ok());
        let pb::PrefetchReply { pages, mut left_out, .. } = reply.unwrap_or_default();
        if pages.is_empty() {
            left_out.extend(ask.starts.iter().map(|start| start.ino));
        }
        let lease = answered.map_or(0, |answered| answered.lease);
        for page in pages.into_iter().filter_map(|page| pb::PrefetchedPage::decode(page).ok()) {
            let mut state = self.lock();
            let is_valid = state.is_valid(lease, era);
            state.receive_prefetched(page, PrefetchKind::of(ask), is_valid);
        }
        let State { planner, now, .. } = &mut *self.lock();
        left_out.into_iter().for_each(|dir| planner.leave_out(dir, *now));
        planner.ended(ask);
        self.cache_updated.notify_waiters();
    }
}

impl State {
    fn cached(&self, ask: &Ask) -> Option<Cached> {
        match ask {
            Ask::Readlink(link) => self.contents.target(&self.attr(link.ino)?, self.now).map(Cached::Target),
            Ask::ReadSlices(read) => self.contents.slices(&self.attr(read.ino)?, read, self.now).map(Cached::Slices),
            Ask::GetXattr(xattr) => {
                self.known(ask).map(Cached::Known).or_else(|| self.cached_xattr(xattr)).or_else(|| self.path_acl(xattr))
            }
            Ask::ListXattr(list) => self.known(ask).map(Cached::Known).or_else(|| self.cached_xattr_names(list.ino)),
            _ => self.known(ask).map(Cached::Known),
        }
    }

    fn demand(&self, ask: &Ask) -> Option<Demand> {
        Some(match ask {
            Ask::Lookup(ask) => {
                Demand { dir: ask.parent, kind: PrefetchKind::Names, access: Access::Name(cookie(&ask.name)) }
            }
            Ask::Readdir(ask) => Demand { dir: ask.ino, kind: PrefetchKind::Names, access: Access::Listing },
            Ask::Readlink(pb::ReadlinkQuery { ino }) | Ask::ReadSlices(pb::ReadSlicesQuery { ino, .. }) => {
                let dir = Some(self.held(*ino)?.found_in).filter(|dir| *dir != 0)?;
                Demand { dir, kind: PrefetchKind::Pieces, access: Access::Into(*ino) }
            }
            _ => return None,
        })
    }

    /// Credits a miss, or a hit on prefetched data. Returns the prefetch to send now.
    fn plan_prefetch(&mut self, ask: &Ask, cached: Option<&Cached>) -> Option<pb::PrefetchQuery> {
        let demand = self.demand(ask).filter(|_| self.prefetches && self.validity.outlasts_round_trip())?;
        let mut bytes = credit_for(self.validity.round_trip);
        if let Some(cached) = cached {
            let entries = if let Cached::Known(Known::Page(page)) = cached { page.entries.len() } else { 1 };
            let credit_left = &mut self.dirs.get_mut(&demand.dir)?.fetched[demand.kind as usize].credit_left;
            bytes = (bytes + GROWTH * entries * ENTRY_BYTES).min(*credit_left);
            if bytes == 0 {
                return None;
            }
            *credit_left -= bytes;
        }
        let room = self.prefetch_budget_max();
        let tree = CachedTree { dirs: &self.dirs, ghosts: &self.budget.ghosts, now: self.now };
        let ask = self.planner.add_credit(&tree, demand, bytes, room, self.now)?;
        Some(pb::PrefetchQuery { unwanted: self.returns.unwanted(), ..ask })
    }

    /// Caches a prefetched page if possible. Leases that came with it and were not cached are queued for their return.
    fn receive_prefetched(&mut self, page: pb::PrefetchedPage, kind: PrefetchKind, is_valid: bool) {
        let attrs = page.listing.iter().flat_map(|listing| &listing.entries).flat_map(|entry| &entry.attr);
        let leased = attrs.chain(&page.dir).map(scope);
        let unused: BTreeSet<u64> = leased.filter(|ino| self.dirs.get(ino).is_none_or(Dir::is_unused)).collect();
        if is_valid && self.accepts_prefetches() {
            self.cache_prefetched(page, kind);
        }
        for ino in unused {
            match self.dirs.get_mut(&ino) {
                Some(dir) => {
                    dir.prefetched_at = Some(self.now);
                    dir.used.set(None);
                }
                None => self.returns.add(ino),
            }
        }
    }

    fn cache_prefetched(&mut self, page: pb::PrefetchedPage, kind: PrefetchKind) {
        let cost = prefetch::cost(&page);
        let after = page.after;
        let index = page.log_index;
        let (Some(attr), Some(listing)) = (page.dir, page.listing) else { return };
        if !self.can_cache(attr.ino, index) {
            return;
        }
        let reached = Listed::reached(after, &listing);
        self.cache_attr(attr, index);
        self.cache_page(attr.ino, after, listing, index);
        for acl in page.acls {
            let value = Bytes::copy_from_slice(&acl.value);
            for ino in acl.inos {
                self.cache_xattr(ino, Bytes::from_static(ACL_ACCESS), Some(value.clone()), index);
            }
        }
        page.contents.iter().for_each(|content| self.contents.learn(content, self.now));
        let Some(dir) = self.dirs.get_mut(&attr.ino) else { return };
        dir.prefetched_at = Some(self.now);
        let fetched = &mut dir.fetched[kind as usize];
        if kind == PrefetchKind::Pieces && after == 0 {
            *fetched = Fetched { until: Some(self.now + KEPT_FOR), ..Fetched::default() };
        }
        fetched.listed.extend(after, reached);
        fetched.credit_left += GROWTH * cost;
    }
}

/// The planner's view of the cache.
struct CachedTree<'a> {
    dirs: &'a HashMap<u64, Dir>,
    ghosts: &'a Lru<u64, Instant>,
    now: Instant,
}

impl Tree for CachedTree<'_> {
    fn parent(&self, dir: u64) -> Option<u64> {
        Some(self.dirs.get(&dir)?.parent).filter(|parent| ![0, dir].contains(parent))
    }

    fn subdirs(&self, dir: u64) -> impl Iterator<Item = u64> {
        self.dirs.get(&dir).into_iter().flat_map(|dir| dir.subdirs.values().copied())
    }

    fn missing_after(&self, dir: u64, kind: PrefetchKind) -> Option<u64> {
        if self.ghosts.peek(&dir).is_some() {
            return None;
        }
        let Some(dir) = self.dirs.get(&dir) else { return Some(0) };
        let fetched = dir.fetched[kind as usize];
        match fetched.listed {
            _ if dir.names.len() >= DIR_ENTRIES_MAX => None,
            _ if fetched.until.is_some_and(|until| self.now >= until) => Some(0),
            Listed::Some => Some(0),
            Listed::UpTo(cookie) => Some(cookie),
            Listed::All => None,
        }
    }
}

#[cfg(test)]
#[path = "prefetch_test.rs"]
mod tests;
