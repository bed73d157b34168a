//! Pure: what the kernel may have of one file, and the next step that brings it up to date. The rules and their reasons
//! are in docs/internals/pages.md.
//!
//! Invariant: the kernel's size lies between `floor` and `ceiling`, and its pages lack no change up to `version`.

mod transfers;

use holdfast_proto::faults::{LaterBug, planted_later};
use std::ops::Range;
use std::time::{Duration, Instant};
pub use transfers::{Fill, Route, Verdict, Write};

/// The kernel does not confirm a reply. A thread that sends no further request is given so long to take it.
pub const GRACE: Duration = Duration::from_millis(100);
/// A file whose size another client has moved under its readers counts as restless for so long.
const RESTLESS: Duration = Duration::from_secs(5);
pub const WHOLE: Range<u64> = 0..u64::MAX;

/// A file as `data` knows it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Known {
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
    Grow(u64),
}

#[derive(Debug)]
pub enum Next<T> {
    Done(T),
    /// Take this step, and report its end to `Pages::stepped`.
    Take(Step),
    /// Ask again after the next event, or at this time.
    Wait(Option<Instant>),
}

/// Something that the kernel may not have acted on yet.
#[derive(Clone, Copy, Debug, Default)]
struct Pending {
    /// 0: unknown, or several.
    thread: u32,
    until: Option<Instant>,
}

impl Pending {
    fn add(&mut self, thread: u32, now: Instant) {
        let is_alone = self.thread == thread || !self.lasts(now);
        *self = Pending { thread: if is_alone { thread } else { 0 }, until: Some(now + GRACE) };
    }

    fn lasts(&self, now: Instant) -> bool {
        self.until > Some(now)
    }

    fn is_of(&self, thread: u32) -> bool {
        thread != 0 && self.thread == thread
    }

    /// A thread's next request proves that it has taken its last reply.
    fn end_by(&mut self, thread: u32) {
        if self.is_of(thread) {
            self.until = None;
        }
    }
}

/// The part of `Pages` that outlives the last close.
#[derive(Clone, Debug, Default)]
pub struct Kept {
    /// 0: the pages are of no known version.
    version: u64,
    /// Data version of the newest attributes that the kernel was given. 0: none.
    pub newest: u64,
    floor: u64,
    ceiling: u64,
    /// There are no pages outside of these bytes, unless `version` is 0.
    cached: Range<u64>,
    /// As `Transfers::blank_end`, at the last close.
    blank_end: u64,
    /// Replies with attributes.
    shown: Pending,
    /// A reply whose size the kernel takes however old it is, and that size.
    forced: Option<(Pending, u64)>,
    restless_until: Option<Instant>,
    /// Truncations, fallocates and copies through this mount that have no reply yet.
    pub resizes: u32,
}

#[derive(Debug)]
struct Running {
    step: Step,
    /// What holds when the step has ended.
    known: Known,
    spoils: u64,
    fills: u64,
    blank_end: u64,
}

/// What one caller of `refresh` waits for. Each part is fixed once, so a file that changes all the time starves nobody.
#[derive(Debug, Default)]
pub struct Wanted {
    pages: Option<(u64, u64)>,
    size: Option<u64>,
    sweep: Option<u64>,
}

#[derive(Debug, Default)]
pub struct Pages {
    pub kept: Kept,
    pub handles: u32,
    /// The size that goes with the pages. No reply shows a larger one.
    size: u64,
    /// How often the pages were declared wrong, and how many of those times a drop has followed.
    spoils: u64,
    swept: u64,
    running: Option<Running>,
    /// The first open has told the kernel to drop the pages, and no request proves yet that it has.
    is_unproven: bool,
    /// An earlier process of the mount may have left the kernel a size above `ceiling`.
    is_inherited: bool,
    /// Pages may have bytes behind this size, which the kernel may clear when it extends the file by itself.
    gap: Option<u64>,
    /// The size that the kernel has at least when this thread's call has returned.
    growth: (u32, u64),
    /// A writer that bypasses the pages may extend the file.
    pub has_direct_writer: bool,
    notified: Pending,
    /// Forced replies, and those to direct reads. No drop voids them, so they may overtake a read after it.
    imposed: Pending,
    /// While it lasts, nothing may overtake a short read.
    hush: Pending,
    /// The ceiling when the hush has ended.
    lowered: Option<u64>,
    /// The end of the last drop.
    refreshed: Pending,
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
            self.spoils += u64::from(std::mem::take(&mut self.is_unproven));
            return true;
        }
        self.is_inherited = !may_drop;
        self.set_size(known.size);
        self.leave_blank(self.kept.cached.end.max(self.kept.blank_end));
        let kept = &mut self.kept;
        let has_size = (kept.newest, kept.floor, kept.ceiling) == (known.version, known.size, known.size);
        if kept.version == known.version && kept.version != 0 {
            return true;
        }
        if has_size && may_drop {
            // No other descriptor can read before the open returns. This saves a cold open the notification.
            (kept.version, kept.cached, self.is_unproven) = (known.version, 0..0, true);
            return false;
        }
        (kept.cached, self.spoils) = (WHOLE, 1);
        true
    }

    /// Whether the kernel may answer a read by itself after the next refresh. It needs no page for an empty file.
    pub fn may_answer_reads(&self, known: Known) -> bool {
        let are_current = self.swept == self.spoils && self.kept.version >= known.own_since.min(known.version);
        known.size == 0 || (are_current && self.kept.cached.start < self.kept.cached.end.min(known.size))
    }

    pub fn release(&mut self) -> Next<()> {
        if self.handles == 1 && self.running.is_some() {
            return Next::Wait(None);
        }
        self.handles = self.handles.saturating_sub(1);
        if self.handles == 0 {
            self.kept.blank_end = self.transfers.blank_end;
            self.raise_floor(self.growth.1);
            if self.swept < self.spoils || self.gap.is_some() {
                self.kept.version = 0;
            }
        }
        Next::Done(())
    }

    // ---- events ------------------------------------------------------------------------------------------------

    /// Call it before each other event.
    pub fn learn(&mut self, known: Known, now: Instant) {
        if self.kept.forced.is_some_and(|(reply, _)| !reply.lasts(now)) {
            self.end_forced();
        }
        if let Some(lowered) = self.lowered.take_if(|_| !self.hush.lasts(now)) {
            self.kept.ceiling = lowered;
        }
        // What this mount has written is in the pages, or has dropped them.
        if self.handles > 0 && self.swept == self.spoils && self.kept.version >= known.own_since {
            self.kept.version = self.kept.version.max(known.version);
            self.kept.newest = self.kept.newest.max(known.version);
        }
    }

    /// A request that is neither a read nor a write: the thread's earlier calls have returned.
    pub fn seen(&mut self, thread: u32) {
        if thread != 0 && self.growth.0 == thread {
            self.raise_floor(self.growth.1);
        }
        if self.kept.forced.is_some_and(|(reply, _)| reply.is_of(thread)) {
            self.end_forced();
        }
        self.hush.end_by(thread);
        self.transfers.written.end_by(thread);
        self.transfers.appended.end_by(thread);
    }

    /// A request for which the kernel has locked the inode: all earlier writes and truncations have returned.
    pub fn seen_alone(&mut self) {
        self.raise_floor(self.growth.1);
        self.end_forced();
        self.transfers.forget_fills();
    }

    /// The pages may have bytes that the file does not.
    pub fn spoil(&mut self) {
        self.spoils += 1;
        (self.kept.version, self.kept.newest) = (0, self.kept.newest.min(1));
    }

    /// Done when the kernel may be told to drop the attributes. It may then ignore the last ones.
    pub fn void_attr(&mut self, now: Instant) -> Next<()> {
        if self.hush.lasts(now) {
            return Next::Wait(self.hush.until);
        }
        self.notified.add(0, now);
        if self.handles == 0 {
            self.kept.floor = 0;
        }
        Next::Done(())
    }

    /// False: to drop cached attributes would void a reply that lowers the size.
    pub fn may_cache_attr(&self, now: Instant) -> bool {
        !self.may_be_long() && !self.hush.lasts(now)
    }

    /// A truncation, a fallocate or a copy has come. Until its reply, the kernel takes no size.
    pub fn begin_resize(&mut self) {
        (self.kept.resizes, self.lowered) = (self.kept.resizes + 1, None);
    }

    /// A fallocate or a copy gets its reply. The kernel then raises its size to `end` by itself.
    pub fn extended(&mut self, thread: u32, end: u64, known: Known, now: Instant) {
        self.seen_alone();
        self.grown(thread, end, end.min(known.size));
        self.transfers.written.add(thread, now);
    }

    /// The kernel will take `believed` for the end of a change that ends at `end`.
    fn grown(&mut self, thread: u32, believed: u64, end: u64) {
        self.may_grow(believed);
        self.size = self.size.max(end);
        self.running.iter_mut().for_each(|running| running.known.size = running.known.size.max(end));
        self.growth = (thread, self.growth.1.max(end.min(believed)));
    }

    fn may_grow(&mut self, size: u64) {
        self.kept.ceiling = self.kept.ceiling.max(size);
        self.lowered = self.lowered.map(|lowered| lowered.max(size));
    }

    /// Whether the kernel may take the file for longer than it is.
    pub fn may_be_long(&self) -> bool {
        self.kept.ceiling > self.running.as_ref().map_or(self.size, |running| running.known.size.min(self.size))
    }

    /// The argument for `shrunk`, if the holder of a lock might get an old, larger size.
    pub fn wants_shrink(&self) -> Option<u64> {
        (self.may_be_long() || self.is_inherited).then_some(self.kept.version)
    }

    /// The kernel was seen to have the size of a reply since `version`.
    pub fn shrunk(&mut self, version: u64, now: Instant) {
        self.is_inherited = false;
        let is_calm = self.running.is_none() && self.kept.forced.is_none() && self.kept.resizes == 0;
        if is_calm && self.kept.version == version && !self.transfers.is_writing(now) {
            (self.kept.ceiling, self.lowered) = (self.size, None);
        }
    }

    /// Whether the size moves without the kernel's pages.
    pub fn is_restless(&self, now: Instant) -> bool {
        self.has_direct_writer || self.kept.restless_until > Some(now)
    }

    fn is_dropping(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.step == Step::Drop)
    }

    fn end_forced(&mut self) {
        if let Some((_, size)) = self.kept.forced.take() {
            self.kept.ceiling = size;
        }
    }

    fn set_size(&mut self, size: u64) {
        self.size = size;
        self.kept.floor = self.kept.floor.min(size);
        self.growth.1 = self.growth.1.min(size);
    }

    /// The kernel is told that the file ends here at the latest.
    fn cut(&mut self, size: u64, now: Instant) {
        if size < self.size {
            self.kept.restless_until = Some(now + RESTLESS);
        }
        self.set_size(self.size.min(size));
        self.running.iter_mut().for_each(|running| running.known.size = running.known.size.min(size));
    }

    fn raise_floor(&mut self, size: u64) {
        self.kept.floor = self.kept.floor.max(size);
        if self.gap.take_if(|gap| self.kept.floor > *gap).is_some() {
            self.spoils += 1;
        }
    }

    // ---- the refresh -------------------------------------------------------------------------------------------

    /// Done when the kernel has the bytes and at least the size that were known at the first call. Gives that size.
    pub fn refresh(&mut self, wanted: &mut Wanted, known: Known, now: Instant) -> Next<u64> {
        if self.handles == 0 {
            return Next::Done(known.size);
        }
        let (version, spoils) = *wanted.pages.get_or_insert((known.own_since, self.spoils));
        // A loss of `--writeback` sets the version back, and the last close the count of spoils.
        if self.kept.version < version.min(known.version) || self.swept < spoils.min(self.spoils) {
            return self.begin(Step::Drop, known, now);
        }
        let size = self.size.min(*wanted.size.get_or_insert(self.size));
        if self.kept.floor < size && !planted_later(LaterBug::UnpushedSize) {
            return match self.kept.forced {
                Some((reply, forced)) if forced < self.size => Next::Wait(reply.until),
                _ => self.begin(Step::Grow(self.size), Known { size: self.size, ..known }, now),
            };
        }
        if self.swept < self.spoils.min(*wanted.sweep.get_or_insert(self.spoils)) {
            return self.begin(Step::Drop, known, now);
        }
        Next::Done(size)
    }

    fn begin<T>(&mut self, step: Step, known: Known, now: Instant) -> Next<T> {
        if self.running.is_some() {
            return Next::Wait(None);
        }
        if self.hush.lasts(now) {
            return Next::Wait(self.hush.until);
        }
        if let Step::Grow(size) = step {
            self.may_grow(size);
            self.leave_blank(size);
        }
        self.notified.add(0, now);
        self.running =
            Some(Running { step, known, spoils: self.spoils, fills: self.transfers.fills_count, blank_end: 0 });
        Next::Take(step)
    }

    pub fn stepped(&mut self, now: Instant) {
        let Some(Running { step, known, spoils, fills, blank_end }) = self.running.take() else { return };
        if let Step::Grow(size) = step {
            return self.raise_floor(size.min(known.size));
        }
        if known.size != self.size && self.kept.version != 0 {
            self.kept.restless_until = Some(now + RESTLESS);
        }
        self.set_size(known.size);
        self.gap = (self.kept.floor < self.size).then_some(self.kept.floor);
        (self.kept.version, self.swept) = (known.version, spoils);
        // The drop has waited for each read that these could overtake.
        (self.notified, self.kept.shown) = Default::default();
        self.transfers.blank_end = blank_end;
        self.refreshed.add(0, now);
        self.dropped(&WHOLE, fills);
    }

    // ---- replies with attributes -------------------------------------------------------------------------------

    /// The size for a reply that the kernel ignores if anything has overtaken it. `attr`: the file as of that reply.
    pub fn show(&mut self, wanted: &mut Wanted, (thread, attr): (u32, Known), known: Known, now: Instant) -> Next<u64> {
        if self.handles == 0 {
            let kept = &mut self.kept;
            kept.floor = if kept.newest == 0 { attr.size } else { kept.floor.min(attr.size) };
            let is_alone = !kept.shown.lasts(now) && kept.resizes == 0;
            kept.ceiling = if is_alone { attr.size } else { kept.ceiling.max(attr.size) };
            kept.forced.iter_mut().for_each(|(_, size)| *size = attr.size.max(*size));
            kept.newest = kept.newest.max(attr.version);
            kept.shown.add(thread, now);
            return Next::Done(attr.size);
        }
        if planted_later(LaterBug::SizeBeforePages) && attr.size > self.size {
            return Next::Done(attr.size);
        }
        let next = self.refresh(wanted, known, now);
        let Next::Done(size) = next else { return next };
        self.reply(thread, size.min(attr.size), known, now)
    }

    /// A reply with an old, larger size would overtake a short read, and not lower the size in its place.
    fn reply(&mut self, thread: u32, size: u64, known: Known, now: Instant) -> Next<u64> {
        if size > known.size && self.hush.lasts(now) {
            return Next::Wait(self.hush.until);
        }
        self.kept.shown.add(thread, now);
        Next::Done(size)
    }

    /// Whether a reply may show this smaller size without a refresh, which would make the kernel ignore it.
    pub fn show_shorter(&mut self, (thread, attr): (u32, Known), known: Known, now: Instant) -> bool {
        let is_current = (attr.version, attr.size) == (known.version, known.size);
        let shows = self.handles > 0
            && is_current
            && attr.size <= self.kept.floor.max(self.growth.1)
            && attr.size < self.kept.ceiling;
        if shows {
            self.cut(attr.size, now);
            self.kept.shown.add(thread, now);
        }
        shows
    }

    /// The size for a reply that the kernel takes in any case.
    pub fn force(&mut self, (thread, attr): (u32, Known), is_truncation: bool, now: Instant) -> Next<u64> {
        // The step sets the size first. It may then wait for a page that waits for this reply.
        if self.running.is_some() && !self.is_dropping() && self.notified.lasts(now) {
            return Next::Wait(self.notified.until);
        }
        if !is_truncation && self.hush.lasts(now) {
            return Next::Wait(self.hush.until);
        }
        self.kept.shown.add(thread, now);
        self.imposed.add(thread, now);
        if self.handles == 0 || (is_truncation && self.kept.version < attr.version) {
            self.set_size(attr.size);
            self.kept.newest = self.kept.newest.max(attr.version);
            match &mut self.running {
                Some(running) if running.known.version < attr.version => running.known.size = attr.size,
                Some(running) if running.step != Step::Drop => running.known.size = attr.size,
                None if self.handles > 0 && self.kept.cached.is_empty() => self.kept.version = attr.version,
                _ => {}
            }
        }
        self.may_grow(self.size);
        self.kept.forced = Some((Pending { thread, until: Some(now + GRACE) }, self.size));
        self.growth = (thread, self.size);
        Next::Done(self.size)
    }
}
