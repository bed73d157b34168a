//! Pure: tells where one removal ends and the next one begins, among the entries that the trash has from a tree.

use super::found::{Found, SECOND, Time, is_by_command, is_dir, time_of};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::pb::Removal;
use std::collections::HashMap;
use std::ops::Range;

/// A longer pause ends the removal of a program that also does other things.
const PAUSE_MAX: Time = 10 * SECOND;

/// The entries from one tree. Their numbers here are their places in `all`.
pub struct History<'a> {
    pub found: &'a Found,
    /// Newest first, each with its place in `found`.
    pub all: Vec<(usize, &'a Removal)>,
    /// When their inodes were made, in ascending order.
    births: Vec<Time>,
    /// For each command, the number of its first removal.
    starts: HashMap<(u32, Option<u64>), usize>,
}

/// The entries of one removal, with those that other programs have removed meanwhile.
pub struct Span {
    pub entries: Range<usize>,
    /// Files that were made and removed by others after this time are no part of the tree. None: all are.
    pub began: Option<Time>,
}

/// All removals whose client has named no process count as those of one.
fn process_of(removal: &Removal) -> (u32, Option<u64>) {
    (removal.uid, removal.remover.as_ref().map(|remover| remover.process))
}

impl<'a> History<'a> {
    pub fn of(found: &'a Found, places: Vec<usize>) -> History<'a> {
        let all: Vec<_> = places.into_iter().map(|at| (at, &found.removals[at])).collect();
        let mut births: Vec<Time> = all.iter().map(|(_, removal)| time_of(removal.born)).collect();
        births.sort_unstable();
        let of_commands = all.iter().enumerate().filter(|(_, (_, removal))| is_by_command(removal));
        let starts = of_commands.map(|(number, (_, removal))| (process_of(removal), number)).collect();
        History { found, all, births, starts }
    }

    pub fn time(&self, number: usize) -> Time {
        time_of(self.all[number].1.time)
    }

    /// A file that a rename has replaced is no part of a removal.
    pub fn next_removal(&self, from: usize) -> Option<usize> {
        (from..self.all.len()).find(|number| !self.all[*number].1.was_replaced)
    }

    /// Whether there was no pause between two removals, and nothing was made in the tree.
    fn are_close(&self, earlier: usize, later: usize) -> bool {
        let made_by = |number| self.births.partition_point(|born| *born <= self.time(number));
        self.time(later) - self.time(earlier) <= PAUSE_MAX && made_by(earlier) == made_by(later)
    }

    /// The first entry of the removal that one process has ended with this one.
    fn start_in_process(&self, last: usize) -> usize {
        let process = process_of(self.all[last].1);
        if let Some(start) = self.starts.get(&process) {
            return last.max(*start);
        }
        let mut first = last;
        for (earlier, (_, removal)) in self.all.iter().enumerate().skip(last + 1) {
            if !self.are_close(earlier, first) {
                break;
            }
            if process_of(removal) == process && !removal.was_replaced {
                first = earlier;
            }
        }
        first
    }

    /// The first entry of the removal that ends with `last`. With `joins`, or if its process has removed only empty
    /// directories, the commands just before it belong to it too.
    pub fn start(&self, last: usize, joins: bool) -> usize {
        let mut first = self.start_in_process(last);
        let joins = joins || self.all[last..=first].iter().all(|(_, removal)| is_dir(removal));
        while joins && let Some(earlier) = self.next_removal(first + 1) {
            let both = [self.all[earlier].1, self.all[first].1];
            if !both.into_iter().all(is_by_command) || both[0].uid != both[1].uid || !self.are_close(earlier, first) {
                break;
            }
            first = self.start_in_process(earlier);
        }
        first
    }

    fn count_since(&self, time: Time) -> usize {
        self.all.partition_point(|(_, removal)| time_of(removal.time) >= time)
    }

    /// All that was removed since a second.
    pub fn since(&self, second: i64) -> Span {
        Span { entries: 0..self.count_since(Time::from(second) * SECOND), began: None }
    }

    /// The removal that ends with this entry. `joins`: as in `start`.
    pub fn ending_with(&self, last: usize, joins: bool) -> Span {
        if planted(Bug::OldRemovals) {
            return Span { entries: last..self.all.len(), began: None };
        }
        let first = self.start(last, joins);
        let began = self.time(first);
        Span { entries: last..self.count_since(began).max(first + 1), began: Some(began) }
    }
}
