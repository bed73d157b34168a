//! Replies with attributes, and the kernel's cache of them. `state/replies.rs` has their rules.

use super::state::{Delivery, Known, Next, RefreshGoal, Stall, poll};
use super::{DropGuard, PageCache, Pages};
use crate::RequestContext;
use crate::process::system_call::SystemCall;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Duration;

/// A request for attributes may hold a lock that the agent needs. These limit its wait for a blocked agent.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);
const GETATTR_TIMEOUT: Duration = Duration::from_secs(1);
/// The agent gets a free lock sooner, which saves a look into /proc.
const SEEK_CHECK_AFTER: Duration = Duration::from_millis(2);
/// If no other request explains for so long who has the lock, a hidden caller counts as its holder.
const HIDDEN_SEEK_AFTER: Duration = Duration::from_millis(100);

/// A request for attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttrRequest {
    /// It may hold the lock of the directory through which the agent reaches files.
    Lookup,
    Getattr,
    /// A getattr with a handle: a read behind the kernel's end, or SEEK_END, which holds the inode's lock.
    /// It has the number of the request.
    ReadOrSeek(Option<u64>),
    /// The same with a handle that bypasses the pages. Its reads do not ask.
    Seek(Option<u64>),
}

fn known_of(attr: &pb::Attr) -> Option<Known> {
    let known = Known { version: attr.data_version, own_since: attr.data_version, size: attr.size };
    (attr.kind() == pb::FileKind::Regular).then_some(known)
}

impl PageCache {
    /// Prepares the kernel for a reply to a lookup or a getattr.
    pub async fn show(self: &Arc<Self>, thread: u32, attr: &mut pb::Attr, request: AttrRequest) {
        let Some((kernel, shown)) = self.kernel.get().zip(known_of(attr)) else { return };
        let ino = attr.ino();
        let is_done = self.with(ino, |pages, _, _| {
            pages.confirm_replies_to(thread);
            pages.generation = attr.generation;
            if pages.handles == 0 {
                pages.show_closed(shown);
            }
            pages.handles == 0 || planted(Bug::SizeBeforePages)
        });
        if is_done == Some(true) {
            return;
        }
        // The file may have been opened since the query.
        self.data.observe(attr);
        let mut goal = self.refresh_goal(ino, shown.version).await;
        let limit = self.refresh_for(ino, &mut goal, thread, request).await;
        attr.size = attr.size.min(limit.unwrap_or(u64::MAX));
        let shown = Known { size: attr.size, ..shown };
        if self.run(ino, |pages, _, now| pages.show(shown, limit.is_some(), now)).await == Some(Delivery::Voided) {
            kernel.drop_attr(ino);
        }
    }

    /// As `Pages::refresh`. None: the request must get its reply first.
    async fn refresh_for(
        self: &Arc<Self>,
        ino: Ino,
        goal: &mut RefreshGoal,
        thread: u32,
        request: AttrRequest,
    ) -> Option<u64> {
        let timeout = match request {
            AttrRequest::Lookup => LOOKUP_TIMEOUT,
            AttrRequest::Getattr => GETATTR_TIMEOUT,
            AttrRequest::ReadOrSeek(_) | AttrRequest::Seek(_) => SEEK_CHECK_AFTER,
        };
        let is_blocked =
            |pages: &Pages| pages.waits_for_lock() || (request == AttrRequest::Lookup && pages.is_attaching());
        match (self.refresh_unless(ino, goal, is_blocked, timeout).await, request) {
            (None, AttrRequest::Seek(id)) => Box::pin(self.refresh_with_lock(ino, id, goal)).await,
            (None, AttrRequest::ReadOrSeek(id)) => Box::pin(self.refresh_for_read_or_seek(ino, id, goal, thread)).await,
            (limit, _) => limit,
        }
    }

    async fn refresh_for_read_or_seek(
        self: &Arc<Self>,
        ino: Ino,
        id: Option<u64>,
        goal: &mut RefreshGoal,
        thread: u32,
    ) -> Option<u64> {
        match self.callers().system_call(thread).await {
            Some(SystemCall::Seek) => return self.refresh_with_lock(ino, id, goal).await,
            Some(_) => return self.refresh_unless(ino, goal, Pages::waits_for_lock, GETATTR_TIMEOUT).await,
            None => {}
        }
        let is_blocked =
            |pages: &Pages| pages.waits_for_lock() && (pages.holds_fills() || !pages.may_have_active_writer());
        match self.refresh_unless(ino, goal, is_blocked, HIDDEN_SEEK_AFTER).await {
            None if !self.with(ino, |pages, _, _| pages.holds_fills())? => self.refresh_with_lock(ino, id, goal).await,
            limit => limit,
        }
    }

    async fn refresh_with_lock(self: &Arc<Self>, ino: Ino, id: Option<u64>, goal: &mut RefreshGoal) -> Option<u64> {
        self.holding_lock(ino, id, || self.run(ino, |pages, known, now| pages.refresh(goal, known, now))).await
    }

    /// A refresh that gives up when `is_blocked` has been true for `timeout`.
    async fn refresh_unless(
        self: &Arc<Self>,
        ino: Ino,
        goal: &mut RefreshGoal,
        is_blocked: impl Fn(&Pages) -> bool,
        timeout: Duration,
    ) -> Option<u64> {
        let mut stall = Stall::default();
        let decide = |pages: &mut Pages, known, now| match pages.refresh(goal, known, now) {
            Next::Done(limit) => Next::Done(Some(limit)),
            Next::Take(step) => Next::Take(step),
            Next::Wait(_) if stall.measure(is_blocked(pages), now) >= timeout => Next::Done(None),
            Next::Wait(_) if pages.waits_for_lock() || is_blocked(pages) => poll(now),
            Next::Wait(until) => Next::Wait(until),
        };
        self.run(ino, decide).await?
    }

    /// As `show`, without waiting. False: the file is open, and the reply must leave the attributes out.
    pub(crate) fn show_closed(&self, attr: &pb::Attr) -> bool {
        let Some(shown) = known_of(attr) else { return true };
        let show = |pages: &mut Pages, _, _| (pages.handles == 0).then(|| pages.show_closed(shown)).is_some();
        self.with(attr.ino(), show).unwrap_or(true)
    }

    /// As `Pages::show_created`.
    pub(crate) fn show_created(&self, attr: &pb::Attr) {
        if let Some(shown) = known_of(attr) {
            self.with(attr.ino(), |pages, _, _| pages.show_created(shown));
        }
    }

    /// Runs a link, or a setattr that does not truncate. The kernel takes the size in its reply in any case.
    pub(crate) async fn keeping_size<E, F: Future<Output = Result<pb::Attr, E>>>(
        self: &Arc<Self>,
        cx: RequestContext<'_>,
        ino: Ino,
        thread: u32,
        change: impl FnOnce() -> F,
    ) -> Result<pb::Attr, E> {
        let work = || async move {
            let mut attr = change().await?;
            if let Some(shown) = known_of(&attr) {
                self.refresh(ino).await;
                let size = self.run(ino, |pages, _, now| pages.repeat_size(thread, shown, now)).await;
                attr.size = size.unwrap_or(shown.size);
            }
            Ok(attr)
        };
        self.holding_lock(ino, cx.id(), work).await
    }

    /// Counts a truncation, a fallocate or a copy while the result lives. Returns when it may change the file.
    pub(crate) async fn resizing(self: &Arc<Self>, ino: Ino) -> DropGuard<impl FnMut()> {
        self.update(ino, Pages::begin_resize);
        let guard = DropGuard(move || _ = self.update(ino, |pages| pages.kept.resizes -= 1));
        let mut stall = Stall::default();
        self.run(ino, |pages, _, now| pages.admit_resize(&mut stall, now)).await;
        guard
    }

    /// Prepares the reply to a truncation. It has no refresh: the kernel writes no page back, so it could drop none.
    pub(crate) fn truncated(&self, thread: u32, attr: &mut pb::Attr) {
        let Some(shown) = known_of(attr) else { return };
        attr.size =
            self.with(attr.ino(), |pages, known, _| pages.truncated(thread, shown, known)).unwrap_or(shown.size);
    }

    /// As `Pages::extended`.
    pub fn extended(&self, ino: Ino, thread: u32, end: u64) {
        self.with(ino, |pages, known, _| pages.extended(thread, end, known));
    }

    /// Whether the kernel may cache the attributes in a reply. `is_covered`: `drop_attr` will follow a change.
    pub fn may_cache_attr(&self, ino: Ino, is_covered: impl FnOnce() -> bool) -> bool {
        let mut table = self.table.lock();
        let Some(pages) = table.open.get(&ino) else { return true };
        if !pages.may_cache_attr() {
            return false;
        }
        table.with_attr.insert(ino);
        drop(table);
        is_covered()
    }

    /// Makes the kernel ask for the attributes of an inode again.
    pub fn drop_attr(&self, ino: Ino) {
        let Some(kernel) = self.kernel.get() else { return };
        let mut table = self.table.lock();
        if table.open.contains_key(&ino) && !table.with_attr.remove(&ino) {
            return;
        }
        if let Some(kept) = table.closed.peek_mut(&ino) {
            kept.invalidate_attr();
        }
        drop(table);
        kernel.drop_attr(ino);
    }

    /// The same for all open files.
    pub(crate) fn drop_open_attrs(&self) {
        let inos: Vec<Ino> = self.table.lock().with_attr.iter().copied().collect();
        inos.into_iter().for_each(|ino| self.drop_attr(ino));
    }
}
