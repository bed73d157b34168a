//! Pure: when a file is compacted. The counts outlive its descriptors, because many programs open a file anew for each
//! change.

use super::effort::{AT_REST, Effort, THRIFTY};
use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use std::time::{Duration, Instant};

/// The daily pass over the volume frees the objects of files that this table has forgotten.
const FILES_MAX: usize = 16_384;
/// New slices after which a file is compacted: while it is written, at the close of their writer, and at rest.
const SLICES_IN_USE: u32 = 1024;
const SLICES_AT_CLOSE: u32 = 256;
const SLICES_AT_REST: u32 = 64;
/// A file at rest is also compacted if one part in so many was overwritten or cut off, and at least `HIDDEN_BYTES_MIN`.
const HIDDEN_DIVISOR: u64 = 50;
const HIDDEN_BYTES_MIN: u64 = 64 << 10;
/// Without a change for so long, a file rests.
const REST: Duration = Duration::from_secs(30);

/// A commit, a truncation or a punched hole.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    pub slices: u32,
    /// Bytes that the file no longer shows.
    pub hidden_bytes: u64,
    pub size_before: u64,
}

/// The changes of one file since it was last compacted as at rest.
#[derive(Debug, Default)]
struct Wear {
    slices: u32,
    hidden_bytes: u64,
    /// Slices since a compaction of any effort began, and those of them since the last close.
    recent_slices: u32,
    slices_of_open: u32,
    /// What the last compaction has looked at.
    pieces: u32,
    /// When it is compacted unless it changes again.
    due_at: Option<Instant>,
    is_running: bool,
}

/// Call `ended` for each compaction that a method begins.
#[derive(Debug, Default)]
pub struct Schedule {
    files: Lru<Ino, Wear, FILES_MAX>,
}

impl Wear {
    fn begin(&mut self, effort: Effort) -> Option<Effort> {
        if self.is_running {
            return None;
        }
        if effort.shown_min >= AT_REST.shown_min {
            *self = Wear::default();
        }
        self.recent_slices = 0;
        self.slices_of_open = 0;
        self.is_running = true;
        Some(effort)
    }
}

impl Schedule {
    /// Returns the effort of a compaction that begins now. `always`: one that follows each commit.
    pub fn changed(&mut self, ino: Ino, change: Change, always: Option<Effort>, now: Instant) -> Option<Effort> {
        // Most files are written once, and would push the others out of the table.
        if change.size_before == 0 && change.slices <= 1 && always.is_none() {
            return None;
        }
        let wear = self.files.get_or_default(ino);
        for count in [&mut wear.slices, &mut wear.recent_slices, &mut wear.slices_of_open] {
            *count = count.saturating_add(change.slices);
        }
        wear.hidden_bytes = wear.hidden_bytes.saturating_add(change.hidden_bytes);
        let is_wasteful = wear.hidden_bytes >= (change.size_before / HIDDEN_DIVISOR).max(HIDDEN_BYTES_MIN);
        wear.due_at = (is_wasteful || wear.slices >= SLICES_AT_REST).then_some(now + REST);
        // A file of many pieces waits longer, so that looking through it stays cheap beside writing.
        let is_due = wear.recent_slices >= SLICES_IN_USE.max(wear.pieces / 4);
        wear.begin(always.or(is_due.then_some(THRIFTY))?)
    }

    /// The same for the last close of a file.
    pub fn closed(&mut self, ino: Ino, always: Option<Effort>) -> Option<Effort> {
        let wear = self.files.peek_mut(&ino).filter(|wear| wear.slices_of_open > 0)?;
        let is_due = std::mem::take(&mut wear.slices_of_open) >= SLICES_AT_CLOSE;
        wear.begin(always.or(is_due.then_some(AT_REST))?)
    }

    /// A file whose compaction with `AT_REST` begins now.
    pub fn next_at_rest(&mut self, now: Instant) -> Option<Ino> {
        let mut due = self.files.iter_mut().filter(|(_, wear)| wear.due_at.is_some_and(|at| now >= at));
        due.find_map(|(ino, wear)| wear.begin(AT_REST).map(|_| *ino))
    }

    pub fn ended(&mut self, ino: Ino, pieces: u32) {
        if let Some(wear) = self.files.peek_mut(&ino) {
            wear.is_running = false;
            wear.pieces = pieces;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INO: Ino = Ino::new(7);

    #[test]
    fn changes_add_up_across_opens_and_a_thrifty_compaction_does_not_replace_the_one_at_rest() {
        let mut schedule = Schedule::default();
        let now = Instant::now();
        let change = Change { slices: 32, hidden_bytes: 0, size_before: 1 << 30 };
        for open in 1..=32 {
            assert_eq!(schedule.changed(INO, change, None, now).is_some(), open == 32);
            assert!(schedule.closed(INO, None).is_none());
        }
        assert_eq!(schedule.next_at_rest(now + REST), None, "one at a time");
        schedule.ended(INO, 0);
        assert_eq!([now, now + REST].map(|now| schedule.next_at_rest(now)), [None, Some(INO)]);
        schedule.ended(INO, 0);
        assert_eq!(schedule.next_at_rest(now + 9 * REST), None);
    }

    #[test]
    fn one_large_overwrite_is_worth_a_look_and_a_small_one_or_a_new_file_is_not() {
        for (hidden_bytes, size_before, due) in [(3 << 20, 4 << 20, Some(INO)), (4096, 4 << 20, None), (0, 0, None)] {
            let mut schedule = Schedule::default();
            let now = Instant::now();
            schedule.changed(INO, Change { slices: 1, hidden_bytes, size_before }, None, now);
            assert_eq!(schedule.next_at_rest(now + REST), due);
        }
    }
}
