//! Pure: the removals that a user may mean by a path.
//!
//! Invariant: a removal comes back without its number only if no other one fits, and no other user has a newer one.

use super::found::{Found, Time, second_of, time_of};
use super::history::{History, Span};
use super::plan::Plan;
use bytes::Bytes;
use holdfast_proto::pb::Removal;
use std::cmp::Reverse;

/// One removal that can be taken back.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The id of one of its entries, so it does not change with other removals.
    pub number: u64,
    time: Time,
    /// Who has removed it.
    pub uid: u32,
    /// Empty: unknown.
    pub program: Bytes,
    /// Files and directories.
    pub count: usize,
    /// It has had the path itself. Otherwise it was in the directory that has the path now.
    pub is_top: bool,
    pub was_replaced: bool,
    /// As `Removal::is_transient`, for all its entries.
    pub is_transient: bool,
    /// An earlier run has left it, it is before `--since`, or it is an earlier version of a removed file.
    is_passed_over: bool,
}

impl Candidate {
    fn new(last: &Removal, count: usize) -> Candidate {
        Candidate {
            number: last.id,
            time: time_of(last.time),
            uid: last.uid,
            program: last.remover.as_ref().map(|remover| remover.program.clone()).unwrap_or_default(),
            count,
            is_top: true,
            was_replaced: last.was_replaced,
            is_transient: last.is_transient(),
            is_passed_over: false,
        }
    }

    /// When it has ended, in seconds since 1970.
    pub fn time(&self) -> i64 {
        second_of(self.time)
    }
}

/// All candidates of a path.
#[derive(Debug, Default)]
pub struct Candidates {
    /// Newest first.
    pub all: Vec<Candidate>,
    withheld: Option<Time>,
}

impl Candidates {
    pub(super) fn add(&mut self, candidates: Vec<Candidate>, found: &Found) {
        self.all.extend(candidates);
        self.all.sort_by_key(|candidate| Reverse(candidate.time));
        self.withheld = self.withheld.max(found.withheld);
    }

    /// Those that a command without a number may mean. Transient ones count only if there are no others.
    pub fn fitting(&self) -> Vec<&Candidate> {
        let open = self.all.iter().filter(|candidate| !candidate.is_passed_over);
        let (transient, lasting): (Vec<_>, Vec<_>) = open.partition(|candidate| candidate.is_transient);
        if lasting.is_empty() { transient } else { lasting }
    }

    /// The second of a removal by another user that is newer than this candidate, or than none.
    pub fn withheld_after(&self, candidate: Option<&Candidate>) -> Option<i64> {
        self.withheld.filter(|time| candidate.is_none_or(|candidate| *time > candidate.time)).map(second_of)
    }
}

/// The search of a name.
pub(super) mod named {
    use super::{Candidate, Found, History, Plan, Span};

    fn span(history: &History<'_>, since: Option<i64>) -> Span {
        since.map_or_else(|| history.ending_with(0, false), |since| history.since(since))
    }

    /// `present`: the inode that has the name now.
    pub fn candidates(found: &Found, present: Option<u64>, since: Option<i64>) -> Vec<Candidate> {
        let mut is_left = false;
        let mut was_removed_later = false;
        let mut candidates = Vec::new();
        for tree in found.trees() {
            let history = History::of(found, tree);
            let (at, top) = history.all[0];
            let candidate = Candidate::new(top, history.steps(&span(&history, since), Some(at)).len());
            is_left |= Some(top.left_for) == present;
            let is_earlier_version = top.was_replaced && was_removed_later;
            let is_passed_over = is_left || is_earlier_version || since.is_some_and(|since| candidate.time() < since);
            was_removed_later |= !top.was_replaced;
            candidates.push(Candidate { is_passed_over, ..candidate });
        }
        candidates
    }

    pub fn plan(found: &Found, number: u64, since: Option<i64>) -> Plan {
        let mut trees = found.trees().into_iter();
        let Some(tree) = trees.find(|tree| found.removals[tree[0]].id == number) else { return Plan::default() };
        let top = tree[0];
        let history = History::of(found, tree);
        let mut plan = history.plan(&span(&history, since), Some(top));
        plan.left.extend(trees.next().map(|older| older[0]));
        plan
    }
}

/// The search of a directory that is still there, and has the inode `dir`.
pub(super) mod inside {
    use super::{Candidate, Found, History, Plan, Span};

    fn history(found: &Found) -> History<'_> {
        History::of(found, found.newest_first((0..found.removals.len()).collect()))
    }

    /// The number of the first entry with the mark of an earlier run, among the transient ones or the others.
    fn first_left(history: &History<'_>, dir: u64, is_transient: bool) -> usize {
        let found = history.all.iter().position(|(_, it)| it.left_for == dir && it.is_transient() == is_transient);
        found.unwrap_or(history.all.len())
    }

    /// With `since`, all removals since then are one.
    fn spans(history: &History<'_>, dir: u64, since: Option<i64>) -> Vec<Span> {
        if let Some(since) = since {
            return Some(history.since(since)).into_iter().filter(|span| !span.entries.is_empty()).collect();
        }
        let left = first_left(history, dir, false);
        let span_from = |from: usize| {
            let mut span = history.ending_with(history.next_removal(from)?, true);
            if span.entries.start < left {
                span.entries.end = span.entries.end.min(left);
            }
            Some(span)
        };
        std::iter::successors(span_from(0), |newer| span_from(newer.entries.end)).collect()
    }

    fn number_of(history: &History<'_>, span: &Span) -> u64 {
        history.all[span.entries.end - 1].1.id
    }

    pub fn candidates(found: &Found, dir: u64, since: Option<i64>) -> Vec<Candidate> {
        let history = history(found);
        let left = first_left(&history, dir, false);
        let transient_left = first_left(&history, dir, true).min(left);
        let candidate = |span: &Span| {
            let steps = history.steps(span, None);
            let last = history.next_removal(span.entries.start).filter(|_| !steps.is_empty())?;
            let is_transient = since.is_none() && steps.iter().all(|step| found.removals[step.at].is_transient());
            Some(Candidate {
                number: number_of(&history, span),
                is_top: false,
                is_transient,
                is_passed_over: since.is_none() && last >= if is_transient { transient_left } else { left },
                ..Candidate::new(history.all[last].1, steps.len())
            })
        };
        spans(&history, dir, since).iter().filter_map(candidate).collect()
    }

    pub fn plan(found: &Found, dir: u64, number: u64, since: Option<i64>) -> Plan {
        let history = history(found);
        let span = spans(&history, dir, since).into_iter().find(|span| number_of(&history, span) == number);
        span.map(|span| history.plan(&span, None)).unwrap_or_default()
    }
}

#[cfg(test)]
#[path = "candidates_test.rs"]
mod tests;
