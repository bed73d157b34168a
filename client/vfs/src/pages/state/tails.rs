//! Pure: a thread that takes a smaller size from a reply clears the tail of the new last page. It does not lock the
//! inode, so it may clear the bytes of a write that the mount has not read yet.
//!
//! Invariant: a write with only zeros in a tail is accepted only when `retries` has proved them real.

use super::retries::{Retries, TailId};
use super::transfers::overlap;
use super::{Fill, Next, Pages, Pending, REPLY_TIMEOUT, Route, Write};
use crate::pages::page_bytes;
use std::ops::Range;
use std::time::Instant;

/// The bytes from the size in a reply to the end of their page.
#[derive(Debug)]
struct Tail {
    id: TailId,
    range: Range<u64>,
    replies: Pending,
    /// The end of a fill for which the threads may have waited.
    unlock: Pending,
    /// The thread has sent its next request. That may have overtaken a write which the thread has cleared.
    is_confirmed: bool,
}

/// What the kernel may still clear of one file.
#[derive(Debug, Default)]
pub(super) struct Tails {
    /// Another client has shortened the file, and the kernel may not have taken that yet.
    pub is_shortened: bool,
    /// Since then, no page behind this offset was filled.
    filled_end: u64,
    pending: Vec<Tail>,
    shortenings: u64,
    retries: Retries,
}

impl Tails {
    pub fn shorten(&mut self, size: u64) {
        self.is_shortened = true;
        self.shortenings += 1;
        self.filled_end = size.next_multiple_of(page_bytes());
    }

    pub fn confirm_by(&mut self, thread: u32) {
        for tail in &mut self.pending {
            tail.is_confirmed |= tail.replies.is_of(thread);
        }
    }

    /// They cannot clear a write that begins from now on.
    fn forget_confirmed(&mut self) {
        self.pending.retain(|tail| !tail.is_confirmed);
    }

    /// The mount's own stat(2) has seen the smaller size, and has ended. If only one thread got replies, that was it.
    pub fn shrunk(&mut self) {
        self.is_shortened = false;
        self.pending.pop_if(|tail| tail.replies.thread != 0);
    }

    pub fn end_fill(&mut self, fill: &Fill, now: Instant) {
        self.filled_end = self.filled_end.max(fill.range.end);
        for tail in &mut self.pending {
            if tail.replies.is_pending(fill.arrived) && fill.range.contains(&tail.range.start) {
                tail.unlock.add(0, now);
            }
        }
    }

    /// Until then, a thread that has waited for a fill may clear the new bytes of its page.
    pub fn late_until(&self, now: Instant) -> Option<Instant> {
        let late = self.pending.iter().filter(|tail| !tail.is_confirmed && tail.unlock.is_pending(now));
        late.filter_map(|tail| tail.unlock.until).max()
    }

    fn may_have_cleared(&self, tail: &Tail, write: &Write, bytes: &[u8]) -> bool {
        let Some(part) = overlap(&tail.range, &write.range) else { return false };
        // The kernel keeps a page locked during the request, unless it has all the bytes of that page.
        let page_end = tail.range.end;
        let is_whole = write.range.start <= page_end - page_bytes() && page_end <= write.range.end;
        let is_unlocked = is_whole || page_end <= self.filled_end;
        let index = |offset: u64| (offset - write.range.start) as usize;
        let is_zeros = bytes[index(part.start)..index(part.end)].iter().all(|byte| *byte == 0);
        is_unlocked && is_zeros && !tail.replies.is_of(write.thread)
    }
}

impl Pages {
    /// A thread gets a reply with this size.
    pub(super) fn add_tail(&mut self, thread: u32, size: u64, now: Instant) {
        if !self.tails.is_shortened || size >= self.kept.size_max || self.kept.resizes > 0 {
            return;
        }
        let range = size..size.next_multiple_of(page_bytes());
        if range.is_empty() {
            return;
        }
        let id = TailId { shortenings: self.tails.shortenings, start: size };
        let same = self.tails.pending.pop_if(|tail| tail.id == id);
        let new = Tail { id, range, replies: Pending::default(), unlock: Pending::default(), is_confirmed: false };
        let mut tail = same.filter(|tail| !tail.is_confirmed).unwrap_or(new);
        // An earlier thread may wait for the page beyond its timeout.
        let is_alone = tail.replies.until.is_none() || tail.replies.is_of(thread);
        tail.replies.add(if is_alone { thread } else { 0 }, now);
        self.tails.pending.push(tail);
    }

    pub(super) fn expire_tails(&mut self, now: Instant) {
        self.tails.is_shortened &= self.may_be_long();
        let mut pending = std::mem::take(&mut self.tails.pending);
        pending.retain(|it| it.replies.is_pending(now) || it.unlock.is_pending(now) || self.is_filling(&it.range));
        self.tails.pending = pending;
    }

    /// Done when the holder of a lock may write. While further replies may lower the size, waiting is of no use.
    pub fn wait_for_tails(&mut self, now: Instant) -> Next<()> {
        self.tails.forget_confirmed();
        if self.tails.is_shortened || self.tails.pending.is_empty() {
            return Next::Done(());
        }
        Next::Wait(Some(now + REPLY_TIMEOUT))
    }

    /// Whether the program must repeat a write, because it has only zeros in a tail.
    pub fn may_be_cleared(&mut self, write: &Write, bytes: &[u8]) -> bool {
        self.tails.confirm_by(write.thread);
        if write.route != Route::Pages {
            return false;
        }
        let suspects = self.tails.pending.iter().filter(|tail| self.tails.may_have_cleared(tail, write, bytes));
        let suspects = suspects.map(|tail| tail.id).collect();
        // This write has locked the inode, so no other one is on its way.
        self.tails.forget_confirmed();
        if self.tails.retries.is_intact(write, bytes, suspects) {
            return false;
        }
        self.leave_blank(write.range.end);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Another client shortens the file, and this thread gets the new size.
    fn shorten(pages: &mut Pages, thread: u32, size: u64) {
        pages.kept.size_max = 1 << 30;
        pages.tails.shorten(size);
        pages.add_tail(thread, size, Instant::now());
    }

    fn refuses_zeros(pages: &mut Pages, range: Range<u64>) -> bool {
        let zeros = vec![0; (range.end - range.start) as usize];
        pages.may_be_cleared(&Write { thread: 1, route: Route::Pages, range, appends: false }, &zeros)
    }

    #[test]
    fn a_file_that_is_written_anew_beside_a_watcher_gets_no_refusal() {
        let mut pages = Pages::default();
        shorten(&mut pages, 2, 0);
        pages.add_tail(2, 100, Instant::now());
        assert!(!refuses_zeros(&mut pages, 100..100 + page_bytes()));
        assert!(refuses_zeros(&mut pages, 0..page_bytes()), "a whole page is unlocked");
    }

    #[test]
    fn a_refusal_vouches_for_no_other_write() {
        let mut pages = Pages::default();
        shorten(&mut pages, 2, 100);
        assert!(refuses_zeros(&mut pages, 100..110));
        assert!(refuses_zeros(&mut pages, 200..210));
        assert!(!refuses_zeros(&mut pages, 200..210));
        assert!(refuses_zeros(&mut pages, 200..210), "this is a new write");
    }

    #[test]
    fn a_second_shortening_may_clear_the_retry() {
        for size in [100, 50] {
            let mut pages = Pages::default();
            shorten(&mut pages, 2, 100);
            assert!(refuses_zeros(&mut pages, 100..110));
            shorten(&mut pages, 3, size);
            assert!(refuses_zeros(&mut pages, 100..110), "at {size}");
        }
    }

    #[test]
    fn each_of_two_tails_may_clear_one_attempt() {
        for size in [100, 50] {
            let mut pages = Pages::default();
            shorten(&mut pages, 2, 100);
            shorten(&mut pages, 3, size);
            let refusals = [(); 3].map(|()| refuses_zeros(&mut pages, 100..110));
            assert_eq!(refusals, [true, true, false], "at {size}");
        }
    }

    #[test]
    fn a_tail_that_is_confirmed_between_two_attempts_still_counts() {
        let mut pages = Pages::default();
        shorten(&mut pages, 2, 100);
        shorten(&mut pages, 3, 50);
        assert!(refuses_zeros(&mut pages, 100..110));
        pages.confirm_replies_to(2);
        assert!(refuses_zeros(&mut pages, 100..110));
        assert!(!refuses_zeros(&mut pages, 100..110));
    }

    #[test]
    fn a_confirmed_tail_concerns_only_the_next_write() {
        let mut pages = Pages::default();
        shorten(&mut pages, 2, 100);
        pages.confirm_replies_to(2);
        assert!(refuses_zeros(&mut pages, 100..110));
        assert!(!refuses_zeros(&mut pages, 200..210));
    }
}
