//! Pure: when the agent observes the kernel's size, takes the inode's lock and lowers the size, and when a notification
//! raises it.
//!
//! Invariant: while the kernel clears its pages behind a smaller size, nothing writes into them or raises the size.

use super::bounds::Effect;
use super::{Known, Next, Pages, Step, poll};
use crate::kernel::AgentError;
use holdfast_proto::bugs::{Bug, planted};
use std::time::{Duration, Instant};

/// After a failure of the agent, requests do without it for so long.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// If the kernel ignores so many smaller sizes in a row, the agent has failed.
const IGNORED_MAX: u32 = 100;

/// Whether the agent has a descriptor of the file. With one, the size is observed before each event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Attachment {
    #[default]
    Detached,
    Attaching,
    Attached,
    Lost {
        until: Instant,
    },
}

/// A stat(2) of the agent. It returns when the kernel has cleared its pages, for which it may wait for a held fill.
#[derive(Debug)]
struct Lowering {
    id: u64,
    /// The agent's process, once its request has arrived.
    process: Option<u32>,
    /// The size in the reply.
    target: Option<u64>,
    /// The kernel has taken that size.
    is_observed: bool,
}

/// A request that holds the inode's lock and writes nothing. It gets no reply during a lowering.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockHolder {
    pub token: u64,
    /// The kernel's number of the request.
    pub request: Option<u64>,
}

/// The calls of the agent on one file.
#[derive(Debug, Default)]
pub(super) struct AgentCalls {
    attachment: Attachment,
    is_locking: bool,
    lowerings: Vec<Lowering>,
    pub lowerings_count: u64,
    ignored_count: u32,
}

impl AgentCalls {
    pub fn is_lowering(&self) -> bool {
        !self.lowerings.is_empty()
    }

    /// Whether a notification or a direct read could make the kernel ignore the agent's reply.
    pub fn needs_quiet(&self) -> bool {
        self.lowerings.iter().any(|lowering| !lowering.is_observed)
    }

    pub fn is_busy(&self) -> bool {
        self.attachment == Attachment::Attaching || self.is_locking || self.is_lowering()
    }

    pub fn has_failed(&self, now: Instant) -> bool {
        matches!(self.attachment, Attachment::Lost { until } if now < until)
    }

    /// The next step towards a descriptor. None: the agent has one.
    pub fn attach<T>(&mut self) -> Option<Next<T>> {
        match self.attachment {
            Attachment::Attached => None,
            Attachment::Attaching => Some(Next::Wait(None)),
            Attachment::Detached | Attachment::Lost { .. } => {
                self.attachment = Attachment::Attaching;
                Some(Next::Take(Step::Attach))
            }
        }
    }

    fn add_lowering(&mut self, process: Option<u32>, is_observed: bool) -> u64 {
        self.lowerings_count += 1;
        self.lowerings.push(Lowering { id: self.lowerings_count, process, target: None, is_observed });
        self.lowerings_count
    }

    /// A new attachment reports its own result.
    fn note_result(&mut self, result: Result<(), AgentError>, now: Instant) {
        if result.is_err() && self.attachment == Attachment::Attached {
            self.attachment = Attachment::Lost { until: now + RETRY_AFTER };
        }
    }
}

impl Pages {
    // ---- the descriptor ----------------------------------------------------------------------------------------

    pub(crate) fn end_attach(&mut self, result: Result<(), AgentError>, now: Instant) {
        self.agent.attachment = Attachment::Attached;
        self.agent.note_result(result, now);
    }

    pub(crate) fn is_attaching(&self) -> bool {
        self.agent.attachment == Attachment::Attaching
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.handles > 0 && self.agent.attachment == Attachment::Attached
    }

    /// Whether the agent makes calls on the file, or will soon.
    pub(crate) fn occupies_agent(&self) -> bool {
        self.agent.is_busy() || (self.is_attached() && self.kept.bounds.max > self.size)
    }

    /// The descriptor would keep the mount busy. Returns whether it is gone.
    pub(crate) fn detach_if_idle(&mut self) -> bool {
        if self.is_attached() && !self.agent.is_busy() && !self.transfers.holds_fills() {
            self.agent.attachment = Attachment::Detached;
        }
        !self.is_attached()
    }

    /// The kernel has this size now.
    pub(crate) fn observe(&mut self, size: Result<u64, AgentError>, now: Instant) {
        let Ok(size) = size else { return self.agent.note_result(size.map(drop), now) };
        // With O_DIRECT, `generic_file_direct_write` raises the size again after it has waited for pages.
        self.kept.bounds.observe(size, self.paged_writers == 0);
        for lowering in self.agent.lowerings.iter_mut().filter(|lowering| !lowering.is_observed) {
            let Some(target) = lowering.target else { continue };
            lowering.is_observed = size <= target;
            self.kept.bounds.min = self.kept.bounds.min.min(target);
        }
    }

    // ---- the inode's lock --------------------------------------------------------------------------------------

    pub(crate) fn hold_lock(&mut self, holder: LockHolder) {
        self.confirm_all_replies();
        self.kept.lock_holder = Some(holder);
    }

    /// Done when the holder may get its reply.
    pub(crate) fn release_lock(&mut self, holder: LockHolder) -> Next<()> {
        if self.agent.is_lowering() {
            return Next::Wait(None);
        }
        self.kept.lock_holder.take_if(|current| *current == holder);
        Next::Done(())
    }

    /// Whether the agent waits for the lock. Its holder may be a request that waits for the agent.
    pub(crate) fn waits_for_lock(&self) -> bool {
        self.agent.is_locking && self.kept.lock_holder.is_none()
    }

    pub(crate) fn end_lock(&mut self, result: Result<(), AgentError>, now: Instant) {
        self.agent.is_locking = false;
        self.agent.note_result(result, now);
    }

    /// Has the agent take the lock, unless it is held or asked for.
    fn lock<T>(&mut self) -> Option<Next<T>> {
        if self.kept.lock_holder.is_some() || self.agent.is_locking {
            return None;
        }
        self.agent.is_locking = true;
        Some(Next::Take(Step::Lock))
    }

    // ---- lowering ----------------------------------------------------------------------------------------------

    /// Whether the kernel may take the file for longer than it is.
    pub(crate) fn may_be_long(&self, known: Known) -> bool {
        self.kept.bounds.max > known.size
    }

    /// Whether the agent has failed to lower a size that may be too large.
    pub(crate) fn stays_long(&self) -> bool {
        self.kept.bounds.max > self.size && matches!(self.agent.attachment, Attachment::Lost { .. })
    }

    /// The next step towards a kernel that is not too long, and has cleared its pages. None: there is none.
    pub(super) fn lower<T>(&mut self, known: Known, now: Instant) -> Option<Next<T>> {
        if !self.may_be_long(known) || self.agent.has_failed(now) {
            return self.agent.is_lowering().then_some(Next::Wait(None));
        }
        if let Some(next) = self.agent.attach() {
            return Some(next);
        }
        let has_rivals = self.paged_writers + self.direct_writers > 0 || self.may_undo_lowering(known);
        if has_rivals
            && self.kept.resizes == 0
            && let Some(next) = self.lock()
        {
            return Some(next);
        }
        if !self.may_lower(known) || self.agent.needs_quiet() {
            return Some(poll(now));
        }
        Some(Next::Take(self.begin_lowering()))
    }

    pub(super) fn begin_lowering(&mut self) -> Step {
        self.transfers.may_have_dropped = true;
        Step::Lower(self.agent.add_lowering(None, false))
    }

    fn may_undo_lowering(&self, known: Known) -> bool {
        self.kept.bounds.reply.is_some_and(|reply| reply.effect == Effect::Sets || reply.size > known.size)
    }

    fn may_lower(&self, known: Known) -> bool {
        // A direct write can wait for its reply instead. But each append brings its old offset back as the size, so
        // that way serves only a held fill, for whose page the holder of the lock may wait.
        let needs_lock = self.paged_writers > 0 || (self.direct_writers > 0 && !self.transfers.holds_fills());
        let is_safe = self.kept.lock_holder.is_some() || !needs_lock || planted(Bug::UnlockedLowering);
        is_safe && self.kept.resizes == 0 && !self.may_undo_lowering(known) && !self.kept.bounds.has_pending_store()
    }

    /// The size for the reply to the agent's stat(2). None: the kernel must ignore that reply.
    pub(crate) fn reply_to_agent(&mut self, process: u32, known: Known) -> Option<u64> {
        let is_allowed = self.may_lower(known) || self.has_blocked_write(known);
        let lowers = self.is_attached() && self.may_be_long(known) && is_allowed;
        let lowering = self.agent.lowerings.iter_mut().find(|lowering| lowering.process.is_none())?;
        lowering.process = Some(process);
        lowering.target = lowers.then_some(known.size);
        self.kept.bounds.min = self.kept.bounds.min.min(lowering.target?);
        lowering.target
    }

    /// An agent of the last server may still be clearing pages. Returns the argument for `end_lowering`.
    pub(crate) fn inherit_lowering(&mut self, process: u32) -> u64 {
        self.agent.add_lowering(Some(process), true)
    }

    /// The agent's stat(2) has returned. Gives its process.
    pub(crate) fn end_lowering(&mut self, id: u64, result: Result<(), AgentError>, now: Instant) -> Option<u32> {
        let agent = &mut self.agent;
        let lowering = agent.lowerings.extract_if(.., |lowering| lowering.id == id).next()?;
        agent.ignored_count = if lowering.is_observed { 0 } else { agent.ignored_count + 1 };
        // Without a process, the kernel has not named the agent in its request.
        let is_futile = lowering.process.is_none() || agent.ignored_count >= IGNORED_MAX;
        let progress = if is_futile { Err(AgentError) } else { Ok(()) };
        agent.note_result(result.and(progress), now);
        lowering.process
    }

    // ---- raising -----------------------------------------------------------------------------------------------

    /// The next step towards a kernel that has at least the size that goes with its pages.
    pub(super) fn raise<T>(&mut self, known: Known, now: Instant) -> Next<T> {
        if self.agent.is_lowering() || self.kept.resizes > 0 || self.running.is_some() {
            return Next::Wait(None);
        }
        let bounds = &self.kept.bounds;
        let would_be_undone = bounds.pending_set().is_some_and(|size| size < self.size);
        // A store waits for its page. If a held fill has that one, only an observation can prove that the store has
        // raised the size. So where fills are likely to be held, no write and no store may have the same end.
        // The first fill of a reader beside a direct writer may still be in the kernel's queue.
        let may_fill = self.transfers.has_filled || (self.direct_writers > 0 && self.handles > self.direct_writers);
        let may_meet_hold = may_fill && (self.paged_writers == 0 || self.was_shortened);
        let has_twin = bounds.max >= self.size || self.transfers.is_writing_to(self.size);
        let must_wait = would_be_undone || (may_meet_hold && has_twin);
        let must_observe = must_wait || (may_meet_hold && bounds.reply.is_some());
        if self.agent.has_failed(now) {
            self.kept.bounds.confirm_set();
        } else if must_observe && let Some(next) = self.agent.attach() {
            return next;
        } else if must_wait {
            return self.lock().unwrap_or(poll(now));
        }
        self.begin_step(Step::Grow(self.size), known, now)
    }
}
