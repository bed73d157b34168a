//! Pure: what the kernel may have of one file, and the next step that brings it up to date. The rules and their reasons
//! are in client/vfs/src/pages/rules.md.
//!
//! Invariant: the kernel's size lies within `bounds`, and its pages lack no change up to `version`.

mod appends;
mod blocked_write;
mod bounds;
mod refresh;
mod replies;
mod resize;
mod stall;
mod transfers;
#[cfg(test)]
mod versions_test;

use crate::Fh;
pub use appends::AppendCheck;
use bounds::Bounds;
pub use replies::Delivery;
pub use resize::LockHolder;
pub use stall::Stall;
use std::ops::{Range, RangeInclusive};
use std::time::{Duration, Instant};
pub use transfers::{Fill, Hold, Route, ShortRead, Write};

/// The kernel does not say when its size changes, so a request that waits for that observes it so often.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A truncation blocks the write-back of pages, for which a store may wait. So it waits no longer for that store.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// A file whose size another client has moved under its readers counts as volatile for so long.
const VOLATILE_FOR: Duration = Duration::from_secs(5);
pub const WHOLE: Range<u64> = 0..u64::MAX;

/// A file as `data` knows it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Known {
    /// Data version of the last commit.
    pub version: u64,
    /// Since this data version, only this mount has changed the file.
    pub own_since: u64,
    /// With uncommitted writes.
    pub size: u64,
}

/// A notification to the kernel, or a call of the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Drops attributes and all pages, and voids the attributes that are on their way.
    Drop,
    /// Raises the kernel's size to this value.
    Grow(u64),
    /// Gets a descriptor of the file.
    Attach,
    /// Sends a request that holds the inode's lock.
    Lock,
    /// Calls stat(2), whose reply lowers the kernel's size. It has the argument for `Pages::end_lowering`.
    Lower(u64),
}

/// The answer of the state to a caller, who asks again until it is `Done`.
#[derive(Debug)]
pub enum Next<T> {
    Done(T),
    /// Take this step, and report its end.
    Take(Step),
    /// Ask again after the next event, or at this time.
    Wait(Option<Instant>),
}

pub fn poll<T>(now: Instant) -> Next<T> {
    Next::Wait(Some(now + POLL_INTERVAL))
}

/// How a handle can use the pages.
#[derive(Clone, Copy, Debug)]
pub struct HandleUse {
    pub fh: Fh,
    pub writes: bool,
    /// `FileHandle::may_change_pages`
    pub changes_pages: bool,
    pub bypasses_pages: bool,
}

/// The part of `Pages` that outlives the last close, as the kernel's cache does.
#[derive(Clone, Debug, Default)]
pub struct Kept {
    /// The data version that the pages have at least. 0: unknown.
    version: u64,
    /// Data version of the newest attributes that the kernel was given. 0: none.
    pub newest: u64,
    bounds: Bounds,
    /// The bounds come from the first reply. If the kernel has ignored it, it may have a size that the mount forgot.
    is_size_assumed: bool,
    /// There are no pages outside of these bytes, unless `version` is 0.
    cached: Range<u64>,
    /// Until then, new readers bypass the pages, because another client keeps changing the size.
    volatile_until: Option<Instant>,
    /// Truncations, fallocates and copies through this mount that have no reply yet.
    pub resizes: u32,
    pub lock_holder: Option<LockHolder>,
}

impl Kept {
    /// The kernel is told to drop the attributes. It may then ignore the last ones.
    pub fn invalidate_attr(&mut self) {
        if std::mem::take(&mut self.is_size_assumed) {
            self.bounds.offer(0);
            self.bounds.offer(u64::MAX);
        }
    }
}

/// A notification that the kernel is working on. A file has at most one.
#[derive(Debug)]
struct RunningStep {
    step: Step,
    /// The version and the size that the kernel has when the step has ended.
    known: Known,
    /// `Pages::invalidations` at the beginning of the step. A drop completes only those.
    invalidations: u64,
    /// `Transfers::fills_count` at the beginning. Later fills may survive a drop.
    fills: u64,
}

/// The goal of one call of `refresh`. Each part is fixed once, so a file that changes all the time starves nobody.
#[derive(Debug, Default)]
pub struct RefreshGoal {
    /// The data version that the first drop must reach.
    version: Option<u64>,
    /// The count of invalidations that the first drop must complete.
    first_drop: Option<u64>,
    /// The kernel's size has been no larger than the file's.
    is_lowered: bool,
    /// The size that the kernel must have at least.
    size: Option<u64>,
    /// The count of invalidations that the drop after a growth must complete.
    second_drop: Option<u64>,
}

impl RefreshGoal {
    pub(crate) fn of_version(version: u64) -> RefreshGoal {
        RefreshGoal { version: Some(version), ..RefreshGoal::default() }
    }
}

/// The mount's model of the kernel's cache of one file.
#[derive(Debug, Default)]
pub struct Pages {
    pub kept: Kept,
    /// How often the file is open on this mount.
    pub handles: u32,
    paged_writers: u32,
    /// Writers that bypass the pages, and that a program can map all the same. They are `direct_writers` too.
    direct_mappers: u32,
    direct_writers: u32,
    direct_readers: u32,
    /// Of the inode. The agent needs it for a file handle.
    pub generation: u64,
    /// The size that goes with the pages. No reply shows a larger one.
    size: u64,
    /// How often the pages were declared stale.
    invalidations: u64,
    /// How many of those times a drop has followed. The pages are valid if both counts are equal.
    invalidations_done: u64,
    running: Option<RunningStep>,
    /// The first open has told the kernel to drop the pages, and no request proves yet that it has.
    is_drop_unconfirmed: bool,
    /// Another client has shortened the file while it was open.
    was_shortened: bool,
    /// Pages may have bytes behind this size, which the kernel may clear when it extends the file by itself.
    gap: Option<u64>,
    /// A writer that bypasses the pages may extend the file.
    pub has_direct_writer: bool,
    /// The file was empty at an open, and the next read must move its access time.
    pub awaits_read: bool,
    /// The sizes that the kernel may have had since the last reply that changed it under the inode's lock.
    append_offsets: Option<RangeInclusive<u64>>,
    /// Where the last admitted request of an append ends. The next one of its call begins there, whatever the size is.
    append_end: Option<u64>,
    answered_write: Option<blocked_write::AnsweredWrite>,
    agent: resize::AgentCalls,
    transfers: transfers::Transfers,
}

impl Pages {
    pub fn new(kept: Kept) -> Pages {
        Pages { kept, ..Pages::default() }
    }

    // ---- handles -----------------------------------------------------------------------------------------------

    /// Returns whether the kernel keeps its pages. `may_drop`: the reply to an open can still tell it not to.
    pub fn open(&mut self, known: Known, may_drop: bool) -> bool {
        self.handles += 1;
        if self.handles > 1 {
            self.invalidations += u64::from(std::mem::take(&mut self.is_drop_unconfirmed));
            return true;
        }
        self.size = known.size;
        let kept = &mut self.kept;
        kept.is_size_assumed = false;
        self.transfers.may_have_dropped = kept.bounds.exact().is_none();
        let has_size = kept.newest == known.version && kept.bounds.exact() == Some(known.size);
        if kept.version == known.version && kept.version != 0 {
            return true;
        }
        if has_size && may_drop {
            // No other descriptor can read before the open returns. This saves a cold open the notification.
            kept.version = known.version;
            kept.cached = 0..0;
            self.is_drop_unconfirmed = true;
            return false;
        }
        kept.cached = WHOLE;
        self.invalidations = 1;
        true
    }

    /// Whether replies from before the first open may still change the kernel's size.
    pub(crate) fn has_stray_replies(&self) -> bool {
        self.handles == 1 && self.kept.bounds.exact().is_none()
    }

    /// Call it after `open`. `drops_pages`: the kernel drops all pages when it takes the reply.
    pub(crate) fn add_use(&mut self, handle: HandleUse, drops_pages: bool) {
        for count in self.counts_of(handle) {
            *count += 1;
        }
        if drops_pages {
            self.transfers.dropping_open = Some(handle.fh);
        }
    }

    /// Call it before `release`.
    pub(crate) fn remove_use(&mut self, handle: HandleUse) {
        for count in self.counts_of(handle) {
            *count = count.saturating_sub(1);
        }
        self.transfers.may_have_dropped |= handle.bypasses_pages;
        self.confirm_open(handle.fh);
    }

    fn counts_of(&mut self, handle: HandleUse) -> impl Iterator<Item = &mut u32> {
        let count = match (handle.writes, handle.bypasses_pages) {
            (true, false) => Some(&mut self.paged_writers),
            (true, true) => Some(&mut self.direct_writers),
            (false, true) => Some(&mut self.direct_readers),
            (false, false) => None,
        };
        let is_direct_mapper = handle.changes_pages && handle.bypasses_pages;
        count.into_iter().chain(is_direct_mapper.then_some(&mut self.direct_mappers))
    }

    /// Whether a program can have a shared mapping that changes pages.
    pub(crate) fn has_paged_writer(&self) -> bool {
        self.paged_writers + self.direct_mappers > 0
    }

    pub(crate) fn has_bypassing_writer(&self) -> bool {
        self.direct_writers > 0
    }

    pub(crate) fn may_have_pages(&self) -> bool {
        !self.kept.cached.is_empty()
    }

    /// Whether the kernel may answer a read by itself after the next refresh. It needs no page for an empty file.
    pub(crate) fn may_answer_reads(&self, known: Known) -> bool {
        known.size == 0 || self.current_pages(known).is_some()
    }

    /// The range in which the kernel may have pages that the next refresh keeps.
    pub(crate) fn current_pages(&self, known: Known) -> Option<Range<u64>> {
        let are_current =
            self.invalidations_done == self.invalidations && self.kept.version >= known.own_since.min(known.version);
        self.pages_in(&(0..known.size)).filter(|_| are_current)
    }

    /// The part of a range in which the kernel may have pages.
    pub(crate) fn pages_in(&self, range: &Range<u64>) -> Option<Range<u64>> {
        transfers::overlap(&self.kept.cached, range)
    }

    /// Uncounts a handle. The last one waits for the running steps.
    pub fn release(&mut self) -> Next<()> {
        if self.handles == 1 && (self.running.is_some() || self.agent.is_busy()) {
            return Next::Wait(None);
        }
        self.handles = self.handles.saturating_sub(1);
        if self.handles == 0 {
            // Only a setattr or a link needs no handle.
            if self.kept.bounds.pending_set().is_none() {
                self.kept.bounds.confirm();
            }
            if self.invalidations_done < self.invalidations || self.gap.is_some() {
                self.kept.version = 0;
            }
        }
        Next::Done(())
    }

    // ---- events ------------------------------------------------------------------------------------------------

    /// Takes over a smaller size and this mount's own commits. Call it before each other event.
    pub fn advance(&mut self, known: Known, now: Instant) {
        if known.size < self.size && self.kept.resizes == 0 {
            self.kept.volatile_until = Some(now + VOLATILE_FOR);
            self.was_shortened = true;
        }
        self.size = self.size.min(known.size);
        self.running.iter_mut().for_each(|running| running.known.size = running.known.size.min(known.size));
        // An asynchronous write can arrive after its call has released the lock.
        if self.kept.lock_holder.is_some() && !self.transfers.is_writing() {
            self.kept.bounds.confirm();
        }
        self.check_gap();
        // What this mount has written is in the pages, or has dropped them.
        if self.handles > 0 && self.invalidations_done == self.invalidations && self.kept.version >= known.own_since {
            self.kept.version = self.kept.version.max(known.version);
            self.kept.newest = self.kept.newest.max(known.version);
        }
    }

    /// A request that is neither a read nor a write: the thread's earlier calls have returned.
    pub(crate) fn confirm_replies_to(&mut self, thread: u32) {
        if thread != 0 && self.kept.bounds.reply.is_some_and(|reply| reply.thread == thread) {
            self.kept.bounds.confirm();
            self.check_gap();
        }
    }

    /// A request for which the kernel has locked the inode: all earlier writes and truncations have returned.
    fn confirm_all_replies(&mut self) {
        self.kept.bounds.confirm();
        self.forget_fills();
    }

    /// The pages may have bytes that the file does not.
    pub fn invalidate(&mut self) {
        self.invalidations += 1;
        self.kept.version = 0;
        self.kept.newest = self.kept.newest.min(1);
    }

    /// The kernel got an error in place of a reply that this state has counted. It may have any earlier size.
    pub(crate) fn miss_reply(&mut self) {
        self.kept.bounds.miss_reply();
    }

    /// False: fstat(2) might show another size than the one that goes with the pages.
    pub fn may_cache_attr(&self) -> bool {
        self.kept.bounds.max == self.size
    }

    /// A truncation, a fallocate or a copy has come. Until its reply, the kernel takes no size from attributes.
    pub(crate) fn begin_resize(&mut self) {
        self.confirm_all_replies();
        self.kept.resizes += 1;
    }

    /// Done when that request may change the file.
    pub(crate) fn admit_resize(&self, stall: &mut Stall, now: Instant) -> Next<()> {
        if self.agent.is_lowering() {
            return Next::Wait(None);
        }
        let has_timed_out = stall.measure(!self.is_filling(&WHOLE), now) > STORE_TIMEOUT;
        if self.kept.bounds.has_pending_store() && !has_timed_out { poll(now) } else { Next::Done(()) }
    }

    /// A fallocate or a copy gets its reply. The kernel then raises its size to `end` by itself.
    pub fn extended(&mut self, thread: u32, end: u64, known: Known) {
        self.answered_write = None;
        self.append_offsets = None;
        self.append_end = None;
        self.kept.bounds.expect_raise(thread, end, false);
        self.grown(end.min(known.size));
    }

    /// A change by this mount ends here.
    fn grown(&mut self, end: u64) {
        self.size = self.size.max(end);
        self.running.iter_mut().for_each(|running| running.known.size = running.known.size.max(end));
    }

    /// Whether the size moves without the kernel's pages.
    pub(crate) fn is_volatile(&self, now: Instant) -> bool {
        self.has_direct_writer || self.is_resized_by_others(now)
    }

    pub(crate) fn is_resized_by_others(&self, now: Instant) -> bool {
        self.kept.volatile_until > Some(now)
    }

    fn check_gap(&mut self) {
        if self.gap.take_if(|gap| self.kept.bounds.min > *gap).is_some() {
            self.invalidations += 1;
        }
    }
}
