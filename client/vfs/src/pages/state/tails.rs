//! Pure: a thread that takes a smaller size from a reply clears the tail of the new last page. It does not lock the
//! inode, so it may clear the bytes of a write that the mount has not read yet.
//!
//! Invariant: a write with only zeros in a tail is accepted only as the retry of a refused one.

use super::transfers::overlap;
use super::{Fill, Next, Pages, Pending, REPLY_TIMEOUT, Route, Write};
use crate::pages::page_bytes;
use std::ops::Range;
use std::time::Instant;

/// The bytes from the size in a reply to the end of their page.
#[derive(Debug)]
struct Tail {
    range: Range<u64>,
    replies: Pending,
    /// The end of a fill for which the threads may have waited.
    unlock: Pending,
}

/// An attempt to write into one tail.
#[derive(Debug, PartialEq, Eq)]
struct Attempt {
    tail_start: u64,
    /// The part of the write in that tail.
    part: Range<u64>,
}

/// What the kernel may still clear of one file.
#[derive(Debug, Default)]
pub(super) struct Tails {
    /// Another client has shortened the file, and the kernel may not have taken that yet.
    pub is_shortened: bool,
    /// Since then, no page behind this offset was filled.
    filled_end: u64,
    pending: Vec<Tail>,
    /// The last write to a tail, if it was refused. The kernel clears a tail only once, so its retry is sound.
    refused: Option<Attempt>,
}

impl Tails {
    pub fn shorten(&mut self, size: u64) {
        self.is_shortened = true;
        self.refused = None;
        self.filled_end = size.next_multiple_of(page_bytes());
    }

    pub fn confirm_by(&mut self, thread: u32) {
        self.pending.retain(|tail| !tail.replies.is_of(thread));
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
        let same = self.tails.pending.pop_if(|tail| tail.range == range);
        let mut tail = same.unwrap_or(Tail { range, replies: Pending::default(), unlock: Pending::default() });
        // An earlier thread may wait for the page beyond its timeout.
        let is_alone = tail.replies.until.is_none() || tail.replies.is_of(thread);
        tail.replies.add(if is_alone { thread } else { 0 }, now);
        self.tails.pending.push(tail);
    }

    pub(super) fn expire_tails(&mut self, now: Instant) {
        self.tails.is_shortened &= self.may_be_long();
        let mut pending = std::mem::take(&mut self.tails.pending);
        pending.retain(|it| it.replies.is_pending(now) || it.unlock.is_pending(now) || self.is_filling(&it.range));
        if pending.is_empty() {
            self.tails.refused = None;
        }
        self.tails.pending = pending;
    }

    /// Done when the holder of a lock may write. While further replies may lower the size, waiting is of no use.
    pub fn wait_for_tails(&self, now: Instant) -> Next<()> {
        if self.tails.is_shortened || self.tails.pending.is_empty() {
            return Next::Done(());
        }
        Next::Wait(Some(now + REPLY_TIMEOUT))
    }

    /// Whether the program must repeat a write, because it has only zeros in a tail.
    pub fn may_be_cleared(&mut self, write: &Write, bytes: &[u8]) -> bool {
        self.tails.confirm_by(write.thread);
        // The kernel keeps a page locked during the request, unless it has all the bytes of that page.
        let is_unlocked = |page_end: u64| {
            let is_whole = write.range.start <= page_end - page_bytes() && page_end <= write.range.end;
            is_whole || page_end <= self.tails.filled_end
        };
        let unlocked = self.tails.pending.iter().filter(|tail| is_unlocked(tail.range.end));
        let attempt = |tail: &Tail| {
            let part = overlap(&tail.range, &write.range)?;
            Some(Attempt { tail_start: tail.range.start, part })
        };
        let mut attempts: Vec<Attempt> = unlocked.filter_map(attempt).collect();
        if write.route != Route::Pages || attempts.is_empty() {
            return false;
        }
        let index = |offset: u64| (offset - write.range.start) as usize;
        let is_zeros = |part: &Range<u64>| bytes[index(part.start)..index(part.end)].iter().all(|byte| *byte == 0);
        let refused = self.tails.refused.take();
        let is_retry = attempts == refused.as_slice();
        if is_retry || !attempts.iter().any(|attempt| is_zeros(&attempt.part)) {
            return false;
        }
        // With several tails, another one may clear the retry.
        if attempts.len() == 1 {
            self.tails.refused = attempts.pop();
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
        let mut pages = Pages::default();
        shorten(&mut pages, 2, 100);
        shorten(&mut pages, 3, 50);
        assert!(refuses_zeros(&mut pages, 100..110));
        pages.confirm_replies_to(2);
        assert!(refuses_zeros(&mut pages, 100..110));
        assert!(!refuses_zeros(&mut pages, 100..110));
    }
}
