//! Pure: the rules of `Pages` for reads that fill pages, and for writes.
//!
//! Invariant: when a write has its reply, no page has the bytes from before it.

use super::{Known, Next, Pages, Pending, REPLY_TIMEOUT, WHOLE};
use holdfast_proto::bugs::{Bug, planted};
use std::ops::Range;
use std::time::Instant;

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
    pub thread: u32,
    pub route: Route,
    /// The place of the bytes in the kernel's view. An append may land elsewhere.
    pub range: Range<u64>,
    pub appends: bool,
}

/// A read into the kernel's pages, which stay locked until its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fill {
    pub thread: u32,
    pub range: Range<u64>,
    /// It has several pages, so it is read-ahead. The kernel reports its error to nobody.
    pub is_ahead: bool,
    pub arrived: Instant,
}

/// What to do with the bytes for a fill that has met the end of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShortRead {
    Answer,
    /// The size has changed since the read.
    ReadAgain,
    /// The kernel might ignore that the answer is short, and show zeros. After an error, it or the program asks again.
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
    /// Replies to writes at an offset. They may overtake a short read.
    pub write_replies: Pending,
    /// The last reply to a short read that lowers the kernel's size.
    short_reply: Pending,
    /// The size that this reply sets.
    short_end: u64,
    /// Before this offset, writes may have left pages without their other bytes. The kernel reads those only once.
    pub blank_end: u64,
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

    pub fn forget_fills(&mut self) {
        self.fills.clear();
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

    pub(super) fn leave_blank(&mut self, end: u64) {
        self.transfers.blank_end = self.transfers.blank_end.max(end);
        self.running.iter_mut().for_each(|running| running.blank_end = running.blank_end.max(end));
    }

    /// The kernel has dropped these pages. `fills_count`: as of the beginning of the drop.
    pub fn dropped(&mut self, range: &Range<u64>, fills_count: u64) {
        if *range == WHOLE {
            self.transfers.fills.retain(|(number, _)| *number > fills_count);
        }
        if fills_count == self.transfers.fills_count && range.end >= self.kept.cached.end {
            self.kept.cached.end = self.kept.cached.end.min(range.start);
        }
    }

    // ---- fills -------------------------------------------------------------------------------------------------

    pub fn begin_fill(&mut self, fill: &Fill) {
        self.is_drop_unconfirmed = false;
        if planted(Bug::VersionSetBack) && self.transfers.fills.is_empty() {
            self.kept.version = 1;
        }
        if self.kept.forced.is_some_and(|forced| forced.reply.is_of(fill.thread)) {
            self.end_forced();
        }
        self.cache(&fill.range);
        let Transfers { fills, fills_count, open_fills, open_writes, .. } = &mut self.transfers;
        if fills.len() >= FILLS_MAX {
            let is_spare = |old: &Fill| open_writes.iter().all(|write| overlap(write, &old.range).is_none());
            fills.remove(fills.iter().position(|(_, old)| is_spare(old)).unwrap_or(0));
        }
        fills.push((*fills_count, fill.clone()));
        open_fills.push(fill.range.clone());
    }

    pub fn end_fill(&mut self, fill: &Fill, now: Instant) {
        self.tails.end_fill(fill, now);
        remove(&mut self.transfers.open_fills, &fill.range);
    }

    pub fn is_filling(&self, range: &Range<u64>) -> bool {
        self.transfers.open_fills.iter().any(|fill| overlap(fill, range).is_some())
    }

    /// The bytes for a fill stop at `end`, and the kernel will put zeros behind them. Those must lie behind its size.
    pub fn check_short_read(&mut self, fill: &Fill, end: u64, known: Known, now: Instant) -> Next<ShortRead> {
        let coming = self.running.as_ref().map_or(0, |running| running.known.size);
        if end >= self.kept.size_max.max(self.size).max(coming) || planted(Bug::HastyShortRead) {
            return Next::Done(ShortRead::Answer);
        }
        if end != known.size.max(fill.range.start) {
            return Next::Done(ShortRead::ReadAgain);
        }
        if end < self.kept.size_max {
            if self.kept.resizes > 0 || self.kept.forced.is_some() {
                return Next::Wait(self.kept.forced.and_then(|forced| forced.reply.until));
            }
            if end > known.size && fill.is_ahead {
                return self.refuse(fill);
            }
            if self.next_size_max.is_some_and(|next_size_max| next_size_max < end) {
                return Next::Wait(self.barrier.until);
            }
            // It would overtake the seek to the end with which a new holder of a lock may begin.
            if end > known.size && self.last_drop.is_pending(now) && fill.arrived + REPLY_TIMEOUT > now {
                return Next::Wait(self.last_drop.until);
            }
            // The answer must lower the kernel's size, and does so only if nothing overtakes it.
            let longer = if self.size > end { self.kept.attr_replies } else { self.longer_replies };
            let short = (self.transfers.short_end != end).then_some(self.transfers.short_reply);
            let racing = [self.notifications, self.unvoidable_replies, self.transfers.write_replies, longer]
                .into_iter()
                .chain(short);
            let quiet_at =
                racing.filter(|message| !message.is_of(fill.thread)).filter_map(|message| message.until).max();
            if let Some(quiet_at) = quiet_at.filter(|quiet_at| *quiet_at > fill.arrived) {
                // The race may be only with the reader's own write, and an error would cut its read(2) short.
                if !fill.is_ahead && (1..end.min(self.transfers.blank_end)).contains(&fill.range.start) {
                    self.cut(end, now);
                    return Next::Done(ShortRead::Answer);
                }
                self.barrier = Pending { thread: 0, until: Some(quiet_at.max(now) + REPLY_TIMEOUT) };
                return if quiet_at > now { Next::Wait(Some(quiet_at)) } else { self.refuse(fill) };
            }
            self.barrier.add(fill.thread, now);
            self.transfers.short_reply = Pending { thread: 0, ..self.barrier };
            self.transfers.short_end = end;
            self.next_size_max = (end == known.size).then_some(end);
        }
        self.cut(end, now);
        Next::Done(ShortRead::Answer)
    }

    /// The reply to an asynchronous read overtakes a short one, as that to a write does. Any direct read may be
    /// asynchronous, and no request says whether it is.
    pub fn end_direct_read(&mut self, now: Instant) -> Next<()> {
        if self.barrier.is_pending(now) {
            return Next::Wait(self.barrier.until);
        }
        self.unvoidable_replies.add(0, now);
        Next::Done(())
    }

    fn refuse(&mut self, fill: &Fill) -> Next<ShortRead> {
        self.transfers.fills.retain(|(_, other)| other != fill);
        Next::Done(ShortRead::Refuse)
    }

    // ---- writes of mappings ------------------------------------------------------------------------------------

    /// Whether the write-back may come from an munmap(2).
    pub fn begin_write_back(&mut self, offset: u64, is_one_page: bool, now: Instant) -> bool {
        let Transfers { written_back, lone_pages, .. } = &mut self.transfers;
        let follows = written_back.take().is_some_and(|(at, end)| now < at + REPLY_TIMEOUT && offset >= end);
        *lone_pages = if follows && is_one_page { lone_pages.saturating_add(1) } else { 0 };
        *lone_pages < LONE_PAGES_MAX
    }

    pub fn end_write_back(&mut self, end: u64, now: Instant) {
        self.transfers.written_back = Some((now, end));
    }

    // ---- other writes ------------------------------------------------------------------------------------------

    pub fn begin_write(&mut self, write: &Write) {
        self.is_drop_unconfirmed = false;
        self.end_forced();
        self.barrier.confirm_by(write.thread);
        self.transfers.open_writes.push(write.range.clone());
    }

    pub fn end_write(&mut self, write: &Write) {
        remove(&mut self.transfers.open_writes, &write.range);
    }

    /// Whether a write may now do what overtakes a short read. To hold an append back is of no use: the kernel would
    /// take its end for the size afterwards.
    fn passes_barrier(&mut self, write: &Write, now: Instant) -> bool {
        if !write.appends && !self.barrier.is_pending(now) {
            self.transfers.write_replies.add(write.thread, now);
            return true;
        }
        write.appends
    }

    /// `data` has the bytes, at `place`. Gives the pages that must go before the reply.
    /// `is_repeated`: an earlier process of the mount has seen the request, and perhaps fills.
    pub fn stale_after_write(
        &mut self,
        write: &Write,
        place: u64,
        is_repeated: bool,
        now: Instant,
    ) -> Next<StalePages> {
        if !self.passes_barrier(write, now) {
            return Next::Wait(self.barrier.until);
        }
        let range = &write.range;
        self.raise_size_max(range.end);
        let stale = if write.route == Route::Direct {
            let end = if write.appends || range.end >= self.size { u64::MAX } else { range.end };
            self.has_direct_writer |= range.end > self.size;
            let stale = overlap(&(range.start.min(place)..end), &self.kept.cached);
            self.transfers.idle_drops += u32::from(stale.is_some());
            let stale = stale.map(|stale| if self.transfers.idle_drops > IDLE_DROPS_MAX { WHOLE } else { stale });
            stale.filter(|_| !planted(Bug::DirectWriteKeepsPages))
        } else {
            self.cache(range);
            self.leave_blank(range.end);
            let fills = self.transfers.fills.drain(..).map(|(_, fill)| fill);
            let of_others = fills.filter(|fill| fill.thread == 0 || fill.thread != write.thread);
            let refilled = of_others.filter_map(|fill| overlap(&fill.range, range)).reduce(hull);
            match refilled {
                _ if place != range.start => Some(range.start.min(place)..u64::MAX),
                _ if is_repeated => Some(range.clone()),
                refilled => refilled.filter(|_| !planted(Bug::RefilledPageStays)),
            }
        };
        Next::Done(StalePages { range: stale.unwrap_or_default(), fills_count: self.transfers.fills_count })
    }

    /// The write gets its reply.
    pub fn wrote(&mut self, write: &Write, place: u64, known: Known, now: Instant) -> Next<()> {
        if !self.passes_barrier(write, now) {
            return Next::Wait(self.barrier.until);
        }
        // The file may have been cut since.
        let end = known.size.min(place + (write.range.end - write.range.start));
        self.grown(Pending::to(write.thread, now), write.range.end, end);
        Next::Done(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_of_another_thread_makes_the_next_lock_shrink_the_file_again() {
        for (appends, locker) in [(false, 1), (true, 1), (false, 2), (true, 2)] {
            let mut pages = Pages::default();
            let now = Instant::now();
            pages.kept.size_max = 100;
            let write = Write { thread: 1, route: Route::Pages, range: 0..1, appends };
            assert!(matches!(pages.wrote(&write, 0, Known::default(), now), Next::Done(())));
            pages.confirm_replies_to(locker);
            pages.shrunk(pages.wants_shrink().expect("may be long"), now);
            assert_eq!(pages.wants_shrink().is_some(), locker != 1, "appends: {appends}");
        }
    }
}
