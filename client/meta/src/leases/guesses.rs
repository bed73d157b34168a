//! Guesses in the cache: what each query pays to the planner, and what the answer to a guess teaches. A guessed
//! directory obeys the same rules as any other (docs/internals/metadata-read-ahead.md).

use super::contents::KEPT_FOR;
use super::planner::{Need, Tree, Want, Way, worth};
use super::returns::Era;
use super::{Answered, DIR_ENTRIES_MAX, Dir, Known, Leases, Listed, State};
use holdfast_proto::guess::{self, ENTRY_BYTES};
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{self, FileKind, query::Ask};
use prost::Message;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A guess that is used pays up to so many times its cost. So guesses grow while they are right.
const GROWTH: usize = 2;

/// How far a directory has what one `Want` names.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fetched {
    pub listed: Listed,
    /// It counts as missing again from then on.
    until: Option<Instant>,
    /// What its use may still pay, bytes.
    unpaid: usize,
}

#[derive(Debug, PartialEq)]
pub enum Cached {
    Known(Known),
    Slices(pb::ReadSlicesReply),
    Target(pb::ReadlinkReply),
}

/// What the cache says to a query.
#[derive(Debug)]
pub struct Advice {
    /// None: ask the cluster.
    pub cached: Option<Cached>,
    /// Send it, and give its outcome to `Leases::guessed`.
    pub guess: Option<pb::GuessQuery>,
    /// For the answers to both.
    pub era: Era,
    /// Ask for a new promise.
    pub renews: bool,
    /// Call `Leases::keep_promise` from now on.
    pub keeps_promise: bool,
}

/// Whether a guess may have brought the answer, and no lease alone. Checks, exports and commits in doubt must see the
/// cluster's own pieces. Unlike readers, they ask for none ahead.
pub fn is_for_content(ask: &Ask) -> bool {
    matches!(ask, Ask::Readlink(_) | Ask::ReadSlices(pb::ReadSlicesQuery { ahead: 1.., .. }))
}

impl Leases {
    /// `has_guesses`: the cluster's feature level has them.
    #[doc(hidden)]
    pub fn advise(&self, ask: &Ask, has_guesses: bool) -> Advice {
        let mut state = self.lock();
        let (now, cached) = (state.now, state.cached(ask));
        // Older nodes may end all leases of a client and say nothing.
        state.promise.grace = if has_guesses { state.grace } else { Duration::ZERO };
        let guess = if has_guesses { state.pay(ask, cached.as_ref()) } else { None };
        let cached = cached.filter(|_| state.is_promised());
        let renews = cached.is_some() && state.promise.renews(now);
        let keeps_promise = state.promise.is_kept(Duration::ZERO) && state.kept_since.replace(now).is_none();
        Advice { cached, guess, era: state.returns.era, renews, keeps_promise }
    }

    /// For a query that has had its advice.
    pub(crate) fn cached(&self, ask: &Ask) -> Option<Cached> {
        let state = self.lock();
        state.is_promised().then(|| state.cached(ask))?
    }

    /// Whether to ask for a new promise. None: programs have stopped asking, so stop calling this.
    pub(crate) fn keep_promise(&self) -> Option<bool> {
        let State { promise, kept_since, now, .. } = &mut *self.lock();
        *kept_since = kept_since.filter(|since| promise.is_kept(now.duration_since(*since)));
        kept_since.map(|_| promise.renews(*now))
    }

    pub(crate) fn set_grace(&self, grace: Duration) {
        self.lock().grace = grace;
    }

    pub(crate) fn stop_guessing(&self) {
        self.lock().guesses = false;
    }

    pub(crate) fn forget_content(&self, ino: u64) {
        let State { contents, now, .. } = &mut *self.lock();
        contents.forget(ino, *now);
    }

    /// Remembers the answer to a guess, and lets others use the cache between its pages. None: it has failed.
    #[doc(hidden)]
    pub fn guessed(&self, ask: &pb::GuessQuery, era: Era, answered: Option<&Answered>) {
        let reply = answered.and_then(|answered| pb::GuessReply::decode(answered.reply.clone().ok()?).ok());
        let pb::GuessReply { pages, mut left_out, .. } = reply.unwrap_or_default();
        if pages.is_empty() {
            left_out.extend(ask.starts.iter().map(|start| start.ino));
        }
        let lease = answered.map_or(0, |answered| answered.lease);
        for page in pages.into_iter().filter_map(|page| pb::GuessedPage::decode(page).ok()) {
            let mut state = self.lock();
            let is_valid = state.is_valid(lease, era);
            state.take_guessed(page, Want::of(ask), is_valid);
        }
        let State { planner, now, .. } = &mut *self.lock();
        left_out.into_iter().for_each(|dir| planner.leave_out(dir, *now));
        planner.ended(ask);
        self.knows_more.notify_waiters();
    }
}

impl State {
    fn cached(&self, ask: &Ask) -> Option<Cached> {
        match ask {
            Ask::Readlink(link) => self.contents.target(&self.attr(link.ino)?, self.now).map(Cached::Target),
            Ask::ReadSlices(read) => self.contents.slices(&self.attr(read.ino)?, read, self.now).map(Cached::Slices),
            _ => self.known(ask).map(Cached::Known),
        }
    }

    fn need(&self, ask: &Ask) -> Option<Need> {
        Some(match ask {
            Ask::Lookup(ask) => Need { dir: ask.parent, want: Want::Names, way: Way::Name(cookie(&ask.name)) },
            Ask::Readdir(ask) => Need { dir: ask.ino, want: Want::Names, way: Way::Listing },
            Ask::Readlink(pb::ReadlinkQuery { ino }) | Ask::ReadSlices(pb::ReadSlicesQuery { ino, .. }) => {
                Need { dir: *self.homes.get(ino)?, want: Want::Pieces, way: Way::Into(*ino) }
            }
            _ => return None,
        })
    }

    fn pay(&mut self, ask: &Ask, cached: Option<&Cached>) -> Option<pb::GuessQuery> {
        let need = self.need(ask).filter(|_| self.guesses && self.promise.is_of_use())?;
        let mut bytes = worth(self.promise.round_trip);
        if let Some(cached) = cached {
            let entries = if let Cached::Known(Known::Page(page)) = cached { page.entries.len() } else { 1 };
            let unpaid = &mut self.dirs.get_mut(&need.dir)?.fetched[need.want as usize].unpaid;
            bytes = Some((bytes + GROWTH * entries * ENTRY_BYTES).min(*unpaid)).filter(|bytes| *bytes > 0)?;
            *unpaid -= bytes;
        }
        let (room, tree) = (self.room_for_guesses(), CachedTree { dirs: &self.dirs, now: self.now });
        let ask = self.planner.pay(&tree, need, bytes, room, self.now)?;
        Some(pb::GuessQuery { unwanted: self.returns.unwanted(), ..ask })
    }

    fn take_guessed(&mut self, page: pb::GuessedPage, want: Want, is_valid: bool) {
        let attrs = page.listing.iter().flat_map(|listing| &listing.entries).flat_map(|entry| &entry.attr);
        let leased = attrs.chain(&page.dir).filter(|attr| attr.kind() == FileKind::Directory).map(|attr| attr.ino);
        let unused: Vec<u64> = leased.filter(|ino| self.dirs.get(ino).is_none_or(Dir::is_unused)).collect();
        if is_valid && self.takes_guesses() {
            self.learn_guessed(page, want);
        }
        for ino in unused {
            match self.dirs.get_mut(&ino) {
                Some(dir) => (dir.guessed, dir.used) = (Some(self.now), None.into()),
                None => self.returns.add(ino),
            }
        }
    }

    fn learn_guessed(&mut self, page: pb::GuessedPage, want: Want) {
        let (cost, after, index) = (guess::cost(&page), page.after, page.log_index);
        let (Some(attr), Some(listing)) = (page.dir, page.listing) else { return };
        if !self.counts(attr.ino, index) {
            return;
        }
        let reached = Listed::reached(after, &listing);
        self.learn_attr(attr, index);
        self.learn_page((attr.ino, after), listing, index);
        page.contents.iter().for_each(|content| self.contents.learn(content, self.now));
        let Some(dir) = self.dirs.get_mut(&attr.ino) else { return };
        dir.guessed = Some(self.now);
        let fetched = &mut dir.fetched[want as usize];
        if want == Want::Pieces && after == 0 {
            *fetched = Fetched { until: Some(self.now + KEPT_FOR), ..Fetched::default() };
        }
        fetched.listed.extend(after, reached);
        fetched.unpaid += GROWTH * cost;
    }
}

struct CachedTree<'a> {
    dirs: &'a HashMap<u64, Dir>,
    now: Instant,
}

impl Tree for CachedTree<'_> {
    fn parent(&self, dir: u64) -> Option<u64> {
        Some(self.dirs.get(&dir)?.parent).filter(|parent| ![0, dir].contains(parent))
    }

    fn subdirs(&self, dir: u64) -> impl Iterator<Item = u64> {
        self.dirs.get(&dir).into_iter().flat_map(|dir| dir.subdirs.values().copied())
    }

    fn missing_after(&self, dir: u64, want: Want) -> Option<u64> {
        let Some(dir) = self.dirs.get(&dir) else { return Some(0) };
        let fetched = dir.fetched[want as usize];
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
#[path = "guesses_test.rs"]
mod tests;
