//! Pure: the rules of `Pages` for reads that fill pages, and for writes.
//!
//! Invariant: when a write has its reply, no page has the bytes from before it. The zeros of a short fill lie
//! behind the kernel's size.

use super::{Known, Next, Pages, Stall, Step, WHOLE, poll};
use crate::Fh;
use holdfast_proto::bugs::{Bug, planted};
use std::ops::Range;
use std::time::{Duration, Instant};

/// A store of the size that has not ended so long after a fill of its page was held waits for that page.
const STORE_BLOCKED_AFTER: Duration = Duration::from_millis(500);
/// A held fill fails if the agent cannot begin for so long. The holder of the inode's lock then waits for its page.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);
/// Write-backs with shorter pauses belong to one series.
const SERIES_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Fills that are remembered for the next write. Only those between its copy into the pages and its request matter.
const FILLS_MAX: usize = 256;
/// After so many direct writes without a fill, all pages go, so that later writes have nothing to drop.
const IDLE_DROPS_MAX: u32 = 256;
/// So many pages, each written back after the last, are those of a drop or a truncation, and not of an munmap(2).
const LONE_PAGES_MAX: u32 = 8;

/// How the bytes of a request pass the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Pages,
    /// O_DIRECT, or a handle that bypasses the pages.
    Direct,
    /// The kernel writes back what a mapping has changed.
    Mapping,
}

/// A write request of the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub fh: Fh,
    pub thread: u32,
    pub route: Route,
    /// The place of the bytes in the kernel's view. An append may land elsewhere.
    pub range: Range<u64>,
    pub appends: bool,
}

/// A read into the kernel's pages, which stay locked until its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fill {
    pub fh: Fh,
    pub thread: u32,
    pub range: Range<u64>,
}

/// The wait of a short fill for a smaller size.
#[derive(Debug, Default)]
pub struct Hold {
    is_held: bool,
    stall: Stall,
    /// The same since the last outage.
    timeout: Stall,
}

impl Hold {
    pub(crate) fn restart_timeout(&mut self) {
        self.timeout = Stall::default();
    }
}

/// What to do with the bytes for a fill that has met the end of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShortRead {
    Answer,
    /// The file may have changed since the read.
    ReadAgain,
    /// Drop the pages from this offset on, except those of held fills, and then read again.
    DropFrom(u64),
    /// The kernel's size cannot be lowered now, so it would show zeros.
    Refuse,
}

/// The pages that must be dropped before a write gets its reply.
#[derive(Debug)]
pub struct StalePages {
    pub range: Range<u64>,
    /// The argument for `Pages::dropped`.
    pub fills_count: u64,
}

/// The recent reads and writes of one file.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// The fills since the last write through the pages, each with its value of `fills_count`.
    fills: Vec<(u64, Fill)>,
    /// Counts the fills and writes that have added pages.
    pub fills_count: u64,
    /// Fills without a reply.
    open_fills: Vec<Range<u64>>,
    /// Writes without a reply.
    open_writes: Vec<Range<u64>>,
    /// The open fills that wait for a smaller size. Each reads again before its reply.
    held_fills: Vec<Range<u64>>,
    /// Pages that the last write has made stale, and whose drop it has not waited for.
    undropped: Option<Range<u64>>,
    /// Bytes that fills have put behind the kernel's size, and the last such fill's value of `fills_count`.
    clearable: Option<(Range<u64>, u64)>,
    /// How often a fill has begun to wait.
    holds_count: u64,
    /// There was a fill since the first open.
    pub has_filled: bool,
    /// The kernel may have dropped pages since the last request with the inode's lock.
    pub may_have_dropped: bool,
    /// It may do so at any time, without a request.
    pub has_unseen_drops: bool,
    /// It does so when this open returns.
    pub dropping_open: Option<Fh>,
    /// Running drops of written ranges.
    range_drops: u32,
    /// Direct writes that had to drop pages since the last fill.
    idle_drops: u32,
    /// The last reply to a write-back, if none has come since, and where it ended.
    written_back: Option<(Instant, u64)>,
    /// Write-backs of single pages in a row, in ascending order.
    lone_pages: u32,
}

impl Transfers {
    pub fn is_writing(&self) -> bool {
        !self.open_writes.is_empty()
    }

    /// Whether a write without a reply reaches this offset.
    pub fn is_writing_to(&self, end: u64) -> bool {
        self.open_writes.iter().any(|write| write.end >= end)
    }

    /// Whether a write without a reply lies before this offset.
    pub fn is_writing_before(&self, offset: u64) -> bool {
        self.open_writes.iter().any(|write| write.end <= offset)
    }

    pub fn holds_fills(&self) -> bool {
        !self.held_fills.is_empty()
    }

    /// Whether this fill has pages in the range, and each other fill there is held and lies before it.
    pub fn is_last_held_in(&self, range: &Range<u64>, fill: &Fill) -> bool {
        let mut others = self.open_fills.iter().filter(|open| **open != fill.range && overlap(open, range).is_some());
        overlap(&fill.range, range).is_some()
            && others.all(|other| other.start < fill.range.start && self.held_fills.contains(other))
    }
}

pub(super) fn overlap(a: &Range<u64>, b: &Range<u64>) -> Option<Range<u64>> {
    Some(a.start.max(b.start)..a.end.min(b.end)).filter(|both| !both.is_empty())
}

fn hull(a: Range<u64>, b: Range<u64>) -> Range<u64> {
    if a.is_empty() { b } else { a.start.min(b.start)..a.end.max(b.end) }
}

fn remove(ranges: &mut Vec<Range<u64>>, range: &Range<u64>) {
    if let Some(at) = ranges.iter().position(|known| known == range) {
        ranges.swap_remove(at);
    }
}

impl Pages {
    fn cache(&mut self, range: &Range<u64>) {
        self.kept.cached = hull(self.kept.cached.clone(), range.clone());
        self.transfers.fills_count += 1;
        self.transfers.idle_drops = 0;
    }

    /// A request through a handle proves that its open has returned.
    pub(super) fn confirm_open(&mut self, fh: Fh) {
        if self.transfers.dropping_open.take_if(|dropping| *dropping == fh).is_some() {
            self.transfers.may_have_dropped |= self.handles > 1;
        }
    }

    /// Whether the kernel may drop pages now. It does at each mmap(2) of a handle that bypasses them.
    fn may_be_dropping(&self) -> bool {
        let Transfers { has_unseen_drops, dropping_open, range_drops, .. } = self.transfers;
        let is_asked = range_drops > 0 || self.running.as_ref().is_some_and(|running| running.step == Step::Drop);
        is_asked || self.agent.is_lowering() || has_unseen_drops || dropping_open.is_some() || self.direct_readers > 0
    }

    /// No write is between its copy into the pages and its request.
    pub(super) fn forget_fills(&mut self) {
        self.transfers.fills.clear();
        self.transfers.may_have_dropped = self.may_be_dropping();
    }

    /// The kernel has dropped these pages. `fills_count`: as of the beginning of the drop.
    pub fn dropped(&mut self, range: &Range<u64>, fills_count: u64) {
        let covers = |bytes: &Range<u64>| range.start <= bytes.start && bytes.end <= range.end;
        self.transfers.clearable.take_if(|(bytes, number)| covers(bytes) && *number <= fills_count);
        if *range == WHOLE {
            self.transfers.fills.retain(|(number, _)| *number > fills_count);
        }
        if fills_count == self.transfers.fills_count && range.end >= self.kept.cached.end {
            self.kept.cached.end = self.kept.cached.end.min(range.start);
        }
    }

    // ---- fills -------------------------------------------------------------------------------------------------

    pub(crate) fn begin_fill(&mut self, fill: &Fill) {
        self.is_drop_unconfirmed = false;
        if planted(Bug::VersionSetBack) && self.transfers.fills.is_empty() {
            self.kept.version = 1;
        }
        self.confirm_open(fill.fh);
        self.transfers.has_filled = true;
        self.cache(&fill.range);
        let Transfers { fills, fills_count, open_fills, open_writes, .. } = &mut self.transfers;
        if fills.len() >= FILLS_MAX {
            let is_spare = |old: &Fill| open_writes.iter().all(|write| overlap(write, &old.range).is_none());
            fills.remove(fills.iter().position(|(_, old)| is_spare(old)).unwrap_or(0));
        }
        fills.push((*fills_count, fill.clone()));
        open_fills.push(fill.range.clone());
    }

    /// For a fill that has just begun: from which offset its bytes may lie behind the kernel's size, and its number.
    pub(crate) fn clearable_from(&self) -> (u64, u64) {
        let bounds = &self.kept.bounds;
        let size = match self.gap {
            Some(gap) => gap,
            None if !self.has_direct_writer || bounds.max == u64::MAX => self.size,
            None if self.transfers.is_writing() => bounds.min,
            // A write that has its reply has raised the size, or is about to.
            None => bounds.under_lock().min,
        };
        (size, self.transfers.fills_count)
    }

    /// The fill with this number has bytes behind the kernel's size. The kernel may clear them at any time.
    pub(crate) fn filled_behind_size(&mut self, bytes: Range<u64>, number: u64) {
        let (earlier, last) = self.transfers.clearable.take().unwrap_or((bytes.clone(), number));
        self.transfers.clearable = Some((hull(earlier, bytes), last.max(number)));
    }

    /// How many bytes of a write-back count. Zeros at its end do not, where the kernel may have made them.
    pub(crate) fn uncleared_len(&self, offset: u64, bytes: &[u8]) -> usize {
        let written_back = offset..offset + bytes.len() as u64;
        let clearable = self.transfers.clearable.as_ref().and_then(|(range, _)| overlap(range, &written_back));
        let Some(clearable) = clearable else { return bytes.len() };
        let before_zeros = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        before_zeros.max((clearable.start - offset) as usize)
    }

    pub(crate) fn end_fill(&mut self, fill: &Fill) {
        self.answered_write.iter_mut().for_each(|write| write.end_fill(fill));
        remove(&mut self.transfers.held_fills, &fill.range);
        remove(&mut self.transfers.open_fills, &fill.range);
    }

    pub(crate) fn is_filling(&self, range: &Range<u64>) -> bool {
        self.transfers.open_fills.iter().any(|fill| overlap(fill, range).is_some())
    }

    /// The fills that have pages in the range, and may be waiting for the store.
    pub(crate) fn running_fills(&self, range: &Range<u64>) -> Vec<Range<u64>> {
        let Transfers { open_fills, held_fills, .. } = &self.transfers;
        open_fills.iter().filter(|fill| overlap(fill, range).is_some() && !held_fills.contains(fill)).cloned().collect()
    }

    /// The bytes for a fill stop at `end`, and the kernel will put zeros behind them. Those must lie behind its size.
    pub(crate) fn hold_short_fill(
        &mut self,
        fill: &Fill,
        end: u64,
        hold: &mut Hold,
        known: Known,
        now: Instant,
    ) -> Next<ShortRead> {
        let coming = self.running.as_ref().map_or(0, |running| running.known.size);
        let is_safe = end >= self.kept.bounds.max.max(self.size).max(coming) || planted(Bug::HastyShortRead);
        let is_stalled = !self.is_attaching() && !self.agent.needs_quiet();
        if hold.stall.measure(is_stalled, now) > STORE_BLOCKED_AFTER {
            self.kept.bounds.end_store_blocked_by(&fill.range);
        }
        let verdict = match self.agent.has_failed(now) {
            _ if is_safe => ShortRead::Answer,
            _ if end != known.size.max(fill.range.start) => ShortRead::ReadAgain,
            true => ShortRead::Refuse,
            false if hold.timeout.measure(is_stalled, now) > HOLD_TIMEOUT => ShortRead::Refuse,
            false => match self.unblock_write(fill, end, known, now) {
                Some(Next::Done(ShortRead::Answer)) => ShortRead::Answer,
                next => {
                    if !std::mem::replace(&mut hold.is_held, true) {
                        self.transfers.held_fills.push(fill.range.clone());
                        self.transfers.holds_count += 1;
                    }
                    return next.or_else(|| self.lower(known, now)).unwrap_or(poll(now));
                }
            },
        };
        if std::mem::take(&mut hold.is_held) && verdict != ShortRead::Refuse {
            // Writes have not dropped these pages meanwhile.
            remove(&mut self.transfers.held_fills, &fill.range);
            return Next::Done(ShortRead::ReadAgain);
        }
        Next::Done(verdict)
    }

    pub(crate) fn holds_fills(&self) -> bool {
        self.transfers.holds_fills()
    }

    pub(crate) fn holds_count(&self) -> u64 {
        self.transfers.holds_count
    }

    /// Whether a write or a resize may hold the inode's lock: it has a request, or may wait for a page.
    pub(crate) fn may_have_active_writer(&self) -> bool {
        self.transfers.is_writing() || self.kept.resizes > 0 || self.is_filling(&WHOLE)
    }

    /// The reply to an asynchronous read makes the kernel ignore the agent's. No request says whether a read is one.
    pub(crate) fn end_direct_read(&self, now: Instant) -> Next<()> {
        if self.agent.needs_quiet() { poll(now) } else { Next::Done(()) }
    }

    // ---- writes of mappings ------------------------------------------------------------------------------------

    /// Whether the write-back may come from an munmap(2).
    pub(crate) fn begin_write_back(&mut self, offset: u64, is_one_page: bool, now: Instant) -> bool {
        let Transfers { written_back, lone_pages, .. } = &mut self.transfers;
        let follows = written_back.take().is_some_and(|(at, end)| now < at + SERIES_PAUSE_MAX && offset >= end);
        *lone_pages = if follows && is_one_page { lone_pages.saturating_add(1) } else { 0 };
        *lone_pages < LONE_PAGES_MAX
    }

    pub(crate) fn end_write_back(&mut self, end: u64, now: Instant) {
        self.transfers.written_back = Some((now, end));
    }

    // ---- other writes ------------------------------------------------------------------------------------------

    pub(crate) fn begin_write(&mut self, write: &Write) {
        self.is_drop_unconfirmed = false;
        self.confirm_open(write.fh);
        self.kept.bounds.confirm_set();
        // An asynchronous write drops its pages when it ends.
        self.transfers.has_unseen_drops |= write.route == Route::Direct;
        self.transfers.open_writes.push(write.range.clone());
    }

    pub(crate) fn end_write(&mut self, write: &Write) {
        remove(&mut self.transfers.open_writes, &write.range);
    }

    /// `data` has the bytes, at `place`. Gives the pages that must go before the reply.
    /// `is_repeated`: an earlier process of the mount has seen the request, and perhaps fills.
    pub(crate) fn stale_after_write(&mut self, write: &Write, place: u64, is_repeated: bool) -> Next<StalePages> {
        if write.route == Route::Direct && self.agent.is_lowering() {
            return Next::Wait(None);
        }
        let range = &write.range;
        self.kept.bounds.expect_raise(0, range.end, write.appends);
        let stale = if write.route == Route::Direct {
            let end = if write.appends || range.end >= self.size { u64::MAX } else { range.end };
            self.has_direct_writer |= range.end > self.size;
            let stale = overlap(&(range.start.min(place)..end), &self.kept.cached);
            self.transfers.idle_drops += u32::from(stale.is_some());
            let stale = stale.map(|stale| if self.transfers.idle_drops > IDLE_DROPS_MAX { WHOLE } else { stale });
            stale.filter(|_| !planted(Bug::DirectWriteKeepsPages))
        } else {
            self.cache(range);
            // Only a drop can remove a page that a write refers to. And a needless drop does harm: a reader may keep
            // the removed page until the next write has raised the size, and then copies the zeros of its tail.
            let is_exposed = self.transfers.may_have_dropped || self.may_be_dropping() || planted(Bug::NeedlessDrop);
            self.transfers.may_have_dropped = false;
            let fills = self.transfers.fills.drain(..).map(|(_, fill)| fill).filter(|_| is_exposed);
            let of_others = fills.filter(|fill| fill.thread == 0 || fill.thread != write.thread);
            let refilled = of_others.filter_map(|fill| overlap(&fill.range, range)).reduce(hull);
            match refilled {
                _ if place != range.start => Some(range.start.min(place)..u64::MAX),
                _ if is_repeated => Some(range.clone()),
                refilled => refilled.filter(|_| !planted(Bug::RefilledPageStays)),
            }
        };
        let stale = stale.into_iter().chain(self.transfers.undropped.take()).reduce(hull);
        Next::Done(StalePages { range: stale.unwrap_or_default(), fills_count: self.transfers.fills_count })
    }

    /// The first request of a write(2) gets its reply before these pages are gone. The next one waits in its place.
    pub(crate) fn repeat_drop_after_next_write(&mut self, stale: Range<u64>) {
        self.transfers.undropped = Some(stale);
    }

    /// The parts of a range to drop. A drop would wait for the pages of held fills, and those may wait for the write.
    pub(crate) fn begin_range_drops(&mut self, range: &Range<u64>) -> Vec<Range<u64>> {
        let mut parts = vec![range.clone()];
        for held in &self.transfers.held_fills {
            let around = |part: Range<u64>| [part.start..part.end.min(held.start), part.start.max(held.end)..part.end];
            parts = parts.into_iter().flat_map(around).filter(|part| !part.is_empty()).collect();
        }
        self.transfers.range_drops += 1;
        parts
    }

    pub(crate) fn end_range_drops(&mut self) {
        self.transfers.range_drops = self.transfers.range_drops.saturating_sub(1);
    }

    /// The write gets its reply.
    pub fn wrote(&mut self, write: &Write, place: u64, known: Known) {
        self.transfers.may_have_dropped |= self.may_be_dropping();
        self.note_answered(write);
        self.append_offsets = None;
        self.append_end = self.append_end.filter(|_| write.appends);
        if self.kept.bounds.pending_set().is_none() {
            self.kept.bounds.reply.iter_mut().for_each(|reply| reply.thread = write.thread);
        }
        // The file may have been cut since.
        self.grown(known.size.min(place + (write.range.end - write.range.start)));
    }
}
