//! Bytes: each cell of a file has one order of values, because its writers hold a lock. A reader gets none older
//! than what was committed, or written on its own mount, before its last `open`, `acquire`, `fstat` or `fsync`.
//!
//! A file is judged up to the first turn in which a call has failed.

use super::linearizable::partitions;
use super::{Checker, Findings, Verdict, judge};
use crate::history::{History, Operation};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub struct Bytes;

struct Change<'a> {
    call: &'a Operation,
    commit: Option<&'a Operation>,
    /// None: the cell is behind the end.
    value: Option<u64>,
}

/// The changes of each cell.
struct Cells<'a>(BTreeMap<u64, Vec<Change<'a>>>);

/// A call that looks at the file, and the last one of its process that has caught up.
struct Look<'a> {
    call: &'a Operation,
    since: &'a Operation,
    /// Caches may hide commits for so long, except from a lock.
    stale_ns: u64,
}

fn number(call: &Operation, name: &str) -> u64 {
    call.field(name).and_then(Value::as_u64).unwrap_or(0).min(u16::MAX.into())
}

fn span(call: &Operation) -> std::ops::Range<u64> {
    number(call, "at")..number(call, "at") + number(call, "len")
}

fn has_records(call: &Operation) -> bool {
    call.field("records") == Some(&Value::Bool(true))
}

impl Checker for Bytes {
    fn name(&self) -> &str {
        "bytes"
    }

    fn check(&self, history: &History) -> Verdict {
        let stale_ns = history
            .meta
            .get(super::close_to_open::STALE)
            .and_then(Value::as_u64)
            .unwrap_or(0)
            .saturating_mul(1_000_000);
        judge(self.name(), history, |operations, findings| {
            let files = partitions(operations, "file");
            let judged: u64 = files.values().map(|calls| check_file(calls, stale_ns, findings)).sum();
            if judged == 0 {
                findings.unknown("nothing was read");
            }
            findings.figures = json!({"files": files.len(), "judged": judged});
        })
    }
}

/// The start of the first turn with a failure.
fn sound_until(calls: &[&Operation]) -> u64 {
    let mut turns = BTreeMap::new();
    let failures = calls.iter().filter_map(|call| {
        if call.f == "acquire" {
            turns.insert(call.process, call.start);
        }
        turns.get(&call.process).copied().filter(|_| !call.is_acknowledged())
    });
    failures.min().unwrap_or(u64::MAX)
}

/// Returns how many calls it has judged.
fn check_file(calls: &[&Operation], stale_ns: u64, findings: &mut Findings) -> u64 {
    let (cells, until, mut caught_up, mut judged) = (Cells::of(calls), sound_until(calls), BTreeMap::new(), 0);
    for call in calls.iter().copied().filter(|call| call.end < until && call.is_acknowledged()) {
        findings.look_at(call);
        if ["open", "acquire", "fstat", "fsync"].contains(&call.f.as_str()) {
            caught_up.insert(call.process, call);
        }
        let Some(since) = caught_up.get(&call.process).copied() else { continue };
        let look = Look { call, since, stale_ns };
        let flaw = match call.f.as_str() {
            "read" => cells.check_read(&look),
            "fstat" | "seek" => cells.check_size(&look),
            _ => continue,
        };
        judged += 1;
        if let Some((kind, at)) = flaw {
            let text = format!("{call}, after {since}: cell {at} should be one of {:?}", cells.allowed(&look, at));
            findings.anomaly(kind, text, [since.start, call.start]);
        }
    }
    judged
}

impl<'a> Cells<'a> {
    fn of(calls: &[&'a Operation]) -> Cells<'a> {
        let (mut cells, mut size) = (BTreeMap::<u64, Vec<Change>>::new(), 0);
        for (index, call) in
            calls.iter().copied().enumerate().filter(|(_, call)| call.f == "write" || call.f == "resize")
        {
            let commit = calls[index..].iter().copied().find(|next| next.process == call.process && next.f == "commit");
            let mut set = |at, value| cells.entry(at).or_default().push(Change { call, commit, value });
            let resized = if call.f == "resize" { number(call, "size") } else { size.max(span(call).start) };
            if !has_records(call) {
                (size.min(resized)..size.max(resized)).for_each(|at| set(at, (resized > size).then_some(0)));
            }
            span(call).for_each(|at| set(at, Some(number(call, "value"))));
            size = resized.max(span(call).end);
        }
        Cells(cells)
    }

    fn allowed(&self, &Look { call, since, stale_ns }: &Look<'_>, at: u64) -> Vec<Option<u64>> {
        let is_locked = since.f == "acquire" && span(since).contains(&at);
        let mut allowed = vec![None];
        for change in self.0.get(&at).into_iter().flatten().filter(|change| change.call.start < call.end) {
            let is_own = change.call.field("mount") == call.field("mount") && change.call.is_before(call);
            let is_old = |commit: &Operation| {
                commit.is_before(since) && commit.end_ns.saturating_add(stale_ns) <= since.start_ns
            };
            if is_own
                || change.commit.is_some_and(is_old)
                || (is_locked && change.call.is_before(call) && change.call.start < since.end)
            {
                allowed.clear();
            }
            allowed.push(change.value);
        }
        allowed
    }

    fn check_read(&self, look: &Look<'_>) -> Option<(&'static str, u64)> {
        let (read, asked) = (look.call.field("cells")?.as_array()?, span(look.call));
        // Mappings and pipes refer to pages, which have zeros behind the end. Records may have holes between them.
        let has_zeros = has_records(look.call) || matches!(look.call.key("way")?.as_str(), "Mapped" | "Pipe");
        for (at, cell) in asked.clone().zip(read) {
            let allowed = self.allowed(look, at);
            // As on ext4, a truncation clears the tail of a page while a read copies it.
            let is_cut_beside = self.0.get(&at).into_iter().flatten().any(|Change { call, value, .. }| {
                let is_beside = call.start < look.call.end && !call.is_before(look.call);
                value.is_none() && is_beside && call.field("mount") == look.call.field("mount")
            });
            let has_zeros = has_zeros || is_cut_beside;
            let is_right = |value: &Value| {
                allowed.contains(&value.as_u64()) || (*value == 0 && has_zeros && allowed.contains(&None))
            };
            let values = cell.as_array().map_or(std::slice::from_ref(cell), Vec::as_slice);
            if let Some(wrong) = values.iter().find(|value| !is_right(value)) {
                return Some((if *wrong == 0 { "zeros" } else { "old-bytes" }, at));
            }
        }
        Some(asked.start + read.len() as u64).filter(|end| *end < asked.end).and_then(|end| self.check_end(look, end))
    }

    fn check_end(&self, look: &Look<'_>, end: u64) -> Option<(&'static str, u64)> {
        self.0.range(end..).find(|(at, _)| !self.allowed(look, **at).contains(&None)).map(|(at, _)| ("too-short", *at))
    }

    fn check_size(&self, look: &Look<'_>) -> Option<(&'static str, u64)> {
        let size = number(look.call, "size");
        let gone = size.checked_sub(1).filter(|last| self.allowed(look, *last).iter().all(Option::is_none));
        gone.map(|last| ("too-long", last)).or_else(|| self.check_end(look, size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;

    #[test]
    fn a_reader_is_no_later_than_its_open_and_gets_only_what_was_written() {
        for (cells, expected) in [
            (json!([2, 2]), &[][..]),
            (json!([[2, 3], 3, 3]), &[]),
            (json!([1, 2]), &["old-bytes"]),
            (json!([2, 2, 0]), &["zeros"]),
            (json!([2]), &["too-short"]),
        ] {
            let mut build = Build::default();
            for value in 1..=3 {
                if value == 3 {
                    build.run(2, "open", json!({"file": 0, "mount": 1}), json!({}));
                }
                build.run(1, "write", json!({"file": 0, "mount": 0, "at": 0, "len": value, "value": value}), json!({}));
                build.run(1, "commit", json!({"file": 0, "mount": 0}), json!({}));
            }
            build.run(
                2,
                "read",
                json!({"file": 0, "mount": 1, "at": 0, "len": 9, "way": "Plain"}),
                json!({"cells": cells}),
            );
            let verdict = Bytes.check(&build.history());
            let kinds: Vec<_> = verdict.anomalies().iter().map(|anomaly| anomaly.kind.as_str()).collect();
            assert_eq!((&kinds[..], verdict.is_valid()), (expected, expected.is_empty()), "{cells}");
        }
    }
}
