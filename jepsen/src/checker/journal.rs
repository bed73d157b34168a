//! Journal: one client appends rising numbers to a file. `append` {"file", "record"}, `sync` {"file"}, `read-back`
//! {"file"} -> {"records": [...]}, with null for zeros.
//!
//! - No record is there twice, out of order, or without its append.
//! - A record is there if the first sync after it has succeeded. So data is never lost in silence.

use super::linearizable::partitions;
use super::{Checker, Findings, Verdict, judge};
use crate::history::{History, Operation};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub struct Journal;

impl Checker for Journal {
    fn name(&self) -> &str {
        "journal"
    }

    fn check(&self, history: &History) -> Verdict {
        judge(self.name(), history, |operations, findings| {
            let (mut synced, mut lost) = (0, 0);
            for (file, operations) in partitions(operations, "file") {
                operations.iter().for_each(|operation| findings.look_at(operation));
                let (of_file, lost_of_file) = check_one(&file, &operations, findings);
                (synced, lost) = (synced + of_file, lost + lost_of_file);
            }
            if synced == 0 {
                findings.unknown("no record was synced and read back");
            }
            findings.figures = json!({"synced": synced, "lost_unsynced": lost});
        })
    }
}

fn record_of(append: &Operation) -> Option<u64> {
    append.input.get("record")?.as_u64()
}

/// Returns how many records were synced and are there, and how many others were lost.
fn check_one(file: &str, operations: &[&Operation], findings: &mut Findings) -> (u64, u64) {
    let of = |f: &'static str| operations.iter().copied().filter(move |operation| operation.f == f);
    let Some(read) = of("read-back").rfind(|read| read.output().is_some()) else {
        if of("sync").any(Operation::is_acknowledged) {
            findings.unknown(format!("file {file} was not read back"));
        }
        return (0, 0);
    };
    let found = check_order(file, read, &of("append").filter_map(record_of).collect(), findings);
    let (mut synced, mut lost) = (0, 0);
    for append in of("append").filter(|append| append.is_acknowledged()) {
        let is_there = record_of(append).is_some_and(|record| found.contains(&record));
        let sync = of("sync").find(|sync| append.is_before(sync));
        match sync.filter(|sync| sync.is_acknowledged() && sync.is_before(read)) {
            Some(_) if is_there => synced += 1,
            Some(sync) => {
                let text = format!("file {file}: {append} is missing after {sync}; reading it gave {}", read.result());
                findings.anomaly("lost", text, [append.start, sync.start, read.start]);
            }
            None => lost += u64::from(!is_there),
        }
    }
    (synced, lost)
}

/// Returns the records that were read.
fn check_order(file: &str, read: &Operation, appended: &BTreeSet<u64>, findings: &mut Findings) -> BTreeSet<u64> {
    let records = read.field("records").and_then(Value::as_array).into_iter().flatten();
    let mut found = BTreeSet::new();
    for record in records.filter(|record| !record.is_null()) {
        let number = record.as_u64().filter(|number| appended.contains(number));
        let flaw = match number {
            None => Some(("strange", "was never appended")),
            Some(number) if found.contains(&number) => Some(("done-twice", "is there twice")),
            Some(_) if found.last().copied() > number => Some(("out-of-order", "follows a later one")),
            Some(_) => None,
        };
        if let Some((kind, what)) = flaw {
            findings.anomaly(kind, format!("file {file}: record {record} {what}"), [read.start]);
        }
        found.extend(number);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;

    /// Records 1 and 3 are synced. The sync of 2 has failed, and 4 has none.
    fn written() -> Build {
        let mut build = Build::default();
        for record in 1..=4 {
            build.run(1, "append", json!({"file": "f", "record": record}), json!({}));
            let result = if record == 2 { json!({"errno": "EIO"}) } else { json!({}) };
            if record < 4 {
                build.run(1, "sync", json!({"file": "f"}), result);
            }
        }
        build
    }

    #[test]
    fn a_record_is_there_once_unless_its_sync_has_failed() {
        for (output, expected) in [
            (json!({"records": [1, 2, 3, 4]}), &[][..]),
            (json!({"records": [1, 3]}), &[]),
            (json!({"records": [1, null, 3]}), &[]),
            (json!({"records": [1, 2, 4]}), &["lost"]),
            (json!({"errno": "EIO"}), &["lost", "lost"]),
            (json!({"records": [1, 3, 3]}), &["done-twice"]),
            (json!({"records": [1, 3, 2]}), &["out-of-order"]),
            (json!({"records": [1, [2, null], 3, 5]}), &["strange", "strange"]),
        ] {
            let mut build = written();
            build.run(2, "read-back", json!({"file": "f"}), output.clone());
            let verdict = Journal.check(&build.history());
            let kinds: Vec<_> = verdict.anomalies().iter().map(|anomaly| anomaly.kind.as_str()).collect();
            assert_eq!((&kinds[..], verdict.is_valid()), (expected, expected.is_empty()), "{output}");
        }
        assert!(!Journal.check(&written().history()).is_valid(), "nothing was read back");
    }
}
