//! Pure: what the kernel may have of one file, and the next step that brings it up to date. The rules and their reasons
//! are in docs/internals/pages.md.
//!
//! Invariant: the kernel's size lies between `size_min` and `size_max`, and its pages lack no change up to `version`.

mod refresh;
mod replies;
mod retries;
mod tails;
mod transfers;
#[cfg(test)]
mod versions_test;

use std::ops::Range;
use std::time::{Duration, Instant};
pub use transfers::{Fill, Route, ShortRead, Write};

/// The kernel does not confirm a reply. A thread that sends no further request is given so long to take it.
pub const REPLY_TIMEOUT: Duration = Duration::from_millis(100);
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

/// A notification to the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Drops attributes and all pages, and voids the attributes that are on their way.
    Drop,
    /// Raises the kernel's size to this value.
    Grow(u64),
}

/// The answer of the state to a caller, who asks again until it is `Done`.
#[derive(Debug)]
pub enum Next<T> {
    Done(T),
    /// Take this step, and report its end to `Pages::end_step`.
    Take(Step),
    /// Ask again after the next event, or at this time.
    Wait(Option<Instant>),
}

/// Replies or notifications that the kernel may not have acted on yet.
#[derive(Clone, Copy, Debug, Default)]
struct Pending {
    /// The thread that gets the reply. 0: unknown, or several.
    thread: u32,
    /// From then on they count as taken. None: there are none, or the thread has confirmed them.
    until: Option<Instant>,
}

impl Pending {
    fn to(thread: u32, now: Instant) -> Pending {
        Pending { thread, until: Some(now + REPLY_TIMEOUT) }
    }

    fn add(&mut self, thread: u32, now: Instant) {
        let is_alone = self.thread == thread || !self.is_pending(now);
        *self = Pending::to(if is_alone { thread } else { 0 }, now);
    }

    fn is_pending(&self, now: Instant) -> bool {
        self.until > Some(now)
    }

    fn is_of(&self, thread: u32) -> bool {
        thread != 0 && self.thread == thread
    }

    /// A thread's next request proves that it has taken its last reply.
    fn confirm_by(&mut self, thread: u32) {
        if self.is_of(thread) {
            self.until = None;
        }
    }
}

/// The part of `Pages` that outlives the last close, as the kernel's cache does.
#[derive(Clone, Debug, Default)]
pub struct Kept {
    /// The data version that the pages have at least. 0: unknown.
    version: u64,
    /// Data version of the newest attributes that the kernel was given. 0: none.
    pub newest: u64,
    /// The smallest size that the kernel can have.
    size_min: u64,
    /// The largest size that the kernel can have.
    size_max: u64,
    /// There are no pages outside of these bytes, unless `version` is 0.
    cached: Range<u64>,
    /// As `Transfers::blank_end`, at the last close.
    blank_end: u64,
    /// Replies with attributes. They may overtake a short read.
    attr_replies: Pending,
    forced: Option<ForcedSize>,
    /// Until then, new readers bypass the pages, because another client keeps changing the size.
    volatile_until: Option<Instant>,
    /// Truncations, fallocates and copies through this mount that have no reply yet.
    pub resizes: u32,
}

/// A reply to a setattr, a link or a create. The kernel takes its size however old it is.
#[derive(Clone, Copy, Debug)]
struct ForcedSize {
    reply: Pending,
    size: u64,
}

/// The size that the kernel has at least when the current call of a thread has returned.
#[derive(Clone, Copy, Debug, Default)]
struct Growth {
    /// The last reply that moves the size. Such calls lock the inode, so the earlier ones have returned.
    reply: Pending,
    size: u64,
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
    /// As `Transfers::blank_end`, for the pages that were added since the beginning.
    blank_end: u64,
}

/// The goal of one call of `refresh`. Each part is fixed once, so a file that changes all the time starves nobody.
#[derive(Debug, Default)]
pub struct RefreshGoal {
    /// The data version that the first drop must reach.
    version: Option<u64>,
    /// The count of invalidations that the first drop must complete.
    first_drop: Option<u64>,
    /// The size that the kernel must have at least.
    size: Option<u64>,
    /// The count of invalidations that the drop after a growth must complete.
    second_drop: Option<u64>,
}

impl RefreshGoal {
    pub fn of_version(version: u64) -> RefreshGoal {
        RefreshGoal { version: Some(version), ..RefreshGoal::default() }
    }
}

/// The mount's model of the kernel's cache of one file. Each `Pending` is a timer for one kind of message.
#[derive(Debug, Default)]
pub struct Pages {
    pub kept: Kept,
    /// How often the file is open on this mount.
    pub handles: u32,
    /// The size that goes with the pages. No reply shows a larger one.
    size: u64,
    /// How often the pages were declared stale.
    invalidations: u64,
    /// How many of those times a drop has followed. The pages are valid if both counts are equal.
    invalidations_done: u64,
    running: Option<RunningStep>,
    /// The first open has told the kernel to drop the pages, and no request proves yet that it has.
    is_drop_unconfirmed: bool,
    /// An earlier process of the mount may have left the kernel a size above `size_max`.
    is_inherited: bool,
    /// Pages may have bytes behind this size, which the kernel may clear when it extends the file by itself.
    gap: Option<u64>,
    growth: Growth,
    /// A writer that bypasses the pages may extend the file.
    pub has_direct_writer: bool,
    /// The file was empty at an open, and the next read must move its access time.
    pub awaits_read: bool,
    /// Notifications. They make the kernel ignore the size of a short read that it has sent before.
    notifications: Pending,
    /// Forced replies, and those to direct reads. No drop voids them, so they may overtake a read after it.
    unvoidable_replies: Pending,
    /// Replies with a larger size than `size`. They may overtake a short read, and not lower the size in its place.
    longer_replies: Pending,
    /// While it is pending, messages that could overtake a short read wait, so that the read lowers the kernel's size.
    barrier: Pending,
    /// The end of that short read. It becomes `size_max` when the barrier has ended.
    next_size_max: Option<u64>,
    /// The end of the last drop. Reads behind the end wait for it, so that a new lock holder's seek comes first.
    last_drop: Pending,
    tails: tails::Tails,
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
        self.is_inherited = !may_drop;
        self.set_size(known.size);
        if self.may_be_long() && self.kept.forced.is_none_or(|it| it.size > known.size) {
            self.tails.shorten(known.size);
        }
        self.leave_blank(self.kept.blank_end);
        let kept = &mut self.kept;
        let has_size = (kept.newest, kept.size_min, kept.size_max) == (known.version, known.size, known.size);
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

    /// Whether the kernel may answer a read by itself after the next refresh. It needs no page for an empty file.
    pub fn may_answer_reads(&self, known: Known) -> bool {
        let are_current =
            self.invalidations_done == self.invalidations && self.kept.version >= known.own_since.min(known.version);
        known.size == 0 || (are_current && self.kept.cached.start < self.kept.cached.end.min(known.size))
    }

    /// Uncounts a handle. The last one waits for the running step.
    pub fn release(&mut self) -> Next<()> {
        if self.handles == 1 && self.running.is_some() {
            return Next::Wait(None);
        }
        self.handles = self.handles.saturating_sub(1);
        if self.handles == 0 {
            self.kept.blank_end = self.transfers.blank_end;
            self.raise_size_min(self.growth.size);
            if self.invalidations_done < self.invalidations || self.gap.is_some() {
                self.kept.version = 0;
            }
        }
        Next::Done(())
    }

    // ---- events ------------------------------------------------------------------------------------------------

    /// Ends the timers that have expired, and takes over this mount's own commits. Call it before each other event.
    pub fn advance(&mut self, known: Known, now: Instant) {
        if self.kept.forced.is_some_and(|forced| !forced.reply.is_pending(now)) {
            self.end_forced();
        }
        if let Some(next_size_max) = self.next_size_max.take_if(|_| !self.barrier.is_pending(now)) {
            self.kept.size_max = next_size_max;
        }
        self.expire_tails(now);
        // What this mount has written is in the pages, or has dropped them.
        if self.handles > 0 && self.invalidations_done == self.invalidations && self.kept.version >= known.own_since {
            self.kept.version = self.kept.version.max(known.version);
            self.kept.newest = self.kept.newest.max(known.version);
        }
    }

    /// A request that is neither a read nor a write: the thread's earlier calls have returned.
    pub fn confirm_replies_to(&mut self, thread: u32) {
        if self.growth.reply.is_of(thread) {
            self.end_growth();
        }
        if self.kept.forced.is_some_and(|forced| forced.reply.is_of(thread)) {
            self.end_forced();
        }
        self.barrier.confirm_by(thread);
        self.tails.confirm_by(thread);
        self.transfers.write_replies.confirm_by(thread);
    }

    /// A request for which the kernel has locked the inode: all earlier writes and truncations have returned.
    pub fn confirm_all_replies(&mut self) {
        self.end_growth();
        self.end_forced();
        self.transfers.forget_fills();
    }

    /// The pages may have bytes that the file does not.
    pub fn invalidate(&mut self) {
        self.invalidations += 1;
        self.kept.version = 0;
        self.kept.newest = self.kept.newest.min(1);
    }

    /// The kernel got an error in place of a reply that this state has counted. It may have any earlier size.
    pub fn miss_reply(&mut self) {
        self.kept.forced = None;
        self.kept.size_min = 0;
        self.growth = Growth::default();
        self.next_size_max = None;
        self.is_inherited = true;
    }

    /// Done when the kernel may be told to drop the attributes. It may then ignore the last ones.
    pub fn invalidate_attr(&mut self, now: Instant) -> Next<()> {
        if self.barrier.is_pending(now) {
            return Next::Wait(self.barrier.until);
        }
        self.notifications.add(0, now);
        if self.handles == 0 {
            self.kept.size_min = 0;
        }
        Next::Done(())
    }

    /// False: to drop cached attributes would void a reply that lowers the size.
    pub fn may_cache_attr(&self, now: Instant) -> bool {
        !self.may_be_long() && !self.barrier.is_pending(now)
    }

    /// A truncation, a fallocate or a copy has come. Until its reply, the kernel takes no size.
    pub fn begin_resize(&mut self) {
        self.kept.resizes += 1;
        self.next_size_max = None;
    }

    /// A fallocate or a copy gets its reply. The kernel then raises its size to `end` by itself.
    pub fn extended(&mut self, thread: u32, end: u64, known: Known, now: Instant) {
        self.confirm_all_replies();
        self.grown(Pending::to(thread, now), end, end.min(known.size));
        self.transfers.write_replies.add(thread, now);
    }

    /// The kernel will take `kernel_end` for the end of a change that ends at `end`.
    fn grown(&mut self, reply: Pending, kernel_end: u64, end: u64) {
        self.raise_size_max(kernel_end);
        self.size = self.size.max(end);
        self.running.iter_mut().for_each(|running| running.known.size = running.known.size.max(end));
        self.growth = Growth { reply, size: self.growth.size.max(end.min(kernel_end)) };
    }

    fn raise_size_max(&mut self, size: u64) {
        self.kept.size_max = self.kept.size_max.max(size);
        self.next_size_max = self.next_size_max.map(|next_size_max| next_size_max.max(size));
    }

    /// Whether the kernel may take the file for longer than it is.
    pub fn may_be_long(&self) -> bool {
        self.kept.size_max > self.running.as_ref().map_or(self.size, |running| running.known.size.min(self.size))
    }

    /// Done when no forced reply can bring the kernel an old, larger size.
    pub fn wait_for_longer_forced(&self) -> Next<()> {
        match self.kept.forced {
            Some(forced) if forced.size > self.size => Next::Wait(forced.reply.until),
            _ => Next::Done(()),
        }
    }

    /// The argument for `shrunk`, if the holder of a lock might get an old, larger size.
    pub fn wants_shrink(&self) -> Option<u64> {
        (self.may_be_long() || self.is_inherited).then_some(self.kept.version)
    }

    /// The kernel was seen to have the size of a reply since `version`.
    pub fn shrunk(&mut self, version: u64, now: Instant) {
        self.is_inherited = false;
        self.tails.shrunk();
        let is_quiet = self.running.is_none() && self.kept.forced.is_none() && self.kept.resizes == 0;
        let may_grow = self.transfers.is_writing() || self.growth.reply.is_pending(now);
        if is_quiet && self.kept.version == version && !may_grow {
            self.kept.size_max = self.size;
            self.next_size_max = None;
        }
    }

    /// Whether the size moves without the kernel's pages.
    pub fn is_volatile(&self, now: Instant) -> bool {
        self.has_direct_writer || self.kept.volatile_until > Some(now)
    }

    fn is_dropping(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.step == Step::Drop)
    }

    fn end_growth(&mut self) {
        self.growth.reply = Pending::default();
        self.raise_size_min(self.growth.size);
    }

    fn end_forced(&mut self) {
        if let Some(ForcedSize { size, .. }) = self.kept.forced.take() {
            self.kept.size_max = size;
        }
    }

    fn set_size(&mut self, size: u64) {
        if size < self.size {
            self.longer_replies = self.kept.attr_replies;
            self.tails.shorten(size);
        }
        self.size = size;
        self.kept.size_min = self.kept.size_min.min(size);
        self.growth.size = self.growth.size.min(size);
    }

    /// The kernel is told that the file ends here at the latest.
    fn cut(&mut self, size: u64, now: Instant) {
        if size < self.size {
            self.kept.volatile_until = Some(now + VOLATILE_FOR);
        }
        self.set_size(self.size.min(size));
        self.running.iter_mut().for_each(|running| running.known.size = running.known.size.min(size));
    }

    fn raise_size_min(&mut self, size: u64) {
        self.kept.size_min = self.kept.size_min.max(size);
        if self.gap.take_if(|gap| self.kept.size_min > *gap).is_some() {
            self.invalidations += 1;
        }
    }
}
