//! Mapped: each slot of a file has one writer at a time. `update` {"file", "slots", "version"} reads the slots, stores
//! the version into them, and syncs. It and `read-back` {"file", "slots"} give {"saw": [...]}: the version of each
//! slot, 0 for one that nobody has written, and null for a mixture.
//!
//! - A slot shows the last version that was synced, or that of an update which has failed since.
//! - No two updates that succeed begin with the same version of a slot.
//! - Only an update that has failed can leave a mixture.

use super::linearizable::partitions;
use super::{Checker, Findings, Verdict, judge};
use crate::history::{History, Operation};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub struct Mapped;

/// The operations on one slot, in the order of their starts.
#[derive(Default)]
struct Slot<'a> {
    updates: Vec<&'a Operation>,
    /// Those that have succeeded, each with the version that it saw.
    reads: Vec<(&'a Operation, Option<u64>)>,
}

impl Checker for Mapped {
    fn name(&self) -> &str {
        "mapped"
    }

    fn check(&self, history: &History) -> Verdict {
        judge(self.name(), history, |operations, findings| {
            for (file, operations) in partitions(operations, "file") {
                operations.iter().for_each(|operation| findings.look_at(operation));
                for (number, slot) in slots_of(&operations) {
                    slot.check(&format!("file {file}, slot {number}"), findings);
                }
            }
            let is_synced = |operation: &&Operation| operation.f == "update" && operation.is_acknowledged();
            let synced_count = operations.iter().filter(is_synced).count();
            if synced_count == 0 {
                findings.unknown("no update was synced");
            }
            findings.figures = json!({"synced": synced_count});
        })
    }
}

fn slots_of<'a>(operations: &[&'a Operation]) -> BTreeMap<u64, Slot<'a>> {
    let mut slots = BTreeMap::<u64, Slot<'_>>::new();
    for &operation in operations {
        let numbers = operation.input["slots"].as_array().into_iter().flatten().filter_map(Value::as_u64);
        for (at, number) in numbers.enumerate() {
            let slot = slots.entry(number).or_default();
            if operation.f == "update" {
                slot.updates.push(operation);
            }
            if let Some(saw) = operation.output().and_then(|output| output["saw"].get(at)) {
                slot.reads.push((operation, saw.as_u64()));
            }
        }
    }
    slots
}

impl Slot<'_> {
    fn check(&self, place: &str, findings: &mut Findings) {
        let mut updaters = BTreeMap::new();
        for &(read, saw) in &self.reads {
            self.check_read(place, read, saw, findings);
            if let Some(version) = saw.filter(|_| read.f == "update")
                && let Some(other) = updaters.insert(version, read)
                && !other.is_before(read)
            {
                let text = format!("{place}: both {other} and {read} have replaced version {version}");
                findings.anomaly("two-writers", text, [other.start, read.start]);
            }
        }
        let is_synced = self.updates.iter().any(|update| update.is_acknowledged());
        if is_synced && !self.reads.iter().any(|(read, _)| read.f == "read-back") {
            findings.unknown(format!("{place} was not read back"));
        }
    }

    fn check_read(&self, place: &str, read: &Operation, saw: Option<u64>, findings: &mut Findings) {
        let earlier =
            || self.updates.iter().copied().filter(|update| update.start < read.end && update.start != read.start);
        let last_synced = earlier().rfind(|update| update.is_acknowledged() && update.is_before(read));
        // Also an update that has failed must not replace one that began after the failure.
        let is_current = |update: &Operation| last_synced.is_none_or(|synced| synced.start < update.left);
        let Some(version) = saw else {
            if !earlier().any(|update| !update.is_acknowledged() && is_current(update)) {
                findings.anomaly("torn", format!("{place} has bytes of several versions: {read}"), [read.start]);
            }
            return;
        };
        let source = earlier().find(|update| update.input["version"] == version);
        if source.is_none() && version != 0 {
            findings.anomaly("strange", format!("{place} never had version {version}: {read}"), [read.start]);
        } else if let Some(synced) = last_synced.filter(|_| !source.is_some_and(is_current)) {
            let text = format!("{place} has version {version} after {synced}: {read}");
            findings.anomaly("lost", text, [synced.start, read.start]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;

    fn update(version: u64) -> Value {
        json!({"file": 0, "slots": [7], "version": version})
    }

    fn kinds_after(mut build: Build, read_back: &Value) -> Vec<String> {
        build.run(9, "read-back", json!({"file": 0, "slots": [7]}), json!({"saw": [read_back]}));
        let verdict = Mapped.check(&build.history());
        assert_eq!(verdict.is_valid(), verdict.anomalies().is_empty());
        verdict.anomalies().iter().map(|anomaly| anomaly.kind.clone()).collect()
    }

    /// Versions 1 and 3 are synced, and 2 has failed.
    fn written() -> Build {
        let mut build = Build::default();
        build.run(1, "update", update(1), json!({"saw": [0]}));
        build.invoke(2, "update", update(2));
        build.info(2, "EIO");
        build.run(3, "update", update(3), json!({"saw": [2]}));
        build
    }

    #[test]
    fn a_slot_has_the_last_synced_version() {
        for (saw, expected) in [
            (json!(3), &[][..]),
            (json!(0), &["lost"]),
            (json!(1), &["lost"]),
            (json!(2), &["lost"]),
            (json!(4), &["strange"]),
            (json!(null), &["torn"]),
        ] {
            assert_eq!(kinds_after(written(), &saw), expected, "{saw}");
        }
        assert!(!Mapped.check(&written().history()).is_valid(), "nothing was read back");
    }

    #[test]
    fn the_last_update_may_have_happened_in_part_if_it_has_failed() {
        let mut build = written();
        build.invoke(3, "update", update(4));
        build.info(3, "EIO");
        for saw in [json!(3), json!(4), json!(null)] {
            assert_eq!(kinds_after(build.clone(), &saw), [""; 0], "{saw}");
        }
    }

    #[test]
    fn an_update_begins_with_the_version_of_the_one_before() {
        let mut stale = written();
        stale.run(1, "update", update(4), json!({"saw": [1]}));
        assert_eq!(kinds_after(stale, &json!(4)), ["lost"]);

        let mut overlapping = written();
        overlapping.invoke(1, "update", update(4));
        overlapping.run(3, "update", update(5), json!({"saw": [3]}));
        overlapping.ok(1, json!({"saw": [3]}));
        assert_eq!(kinds_after(overlapping, &json!(5)), ["two-writers"]);
    }
}
