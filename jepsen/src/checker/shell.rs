//! Shell: an outage costs no data, also for programs that ignore the result of close(2). `rename` {"file", "version"},
//! `read` {"file"} -> {"version"}, `append` {"file", "writer", "line"}, `read-log` {"file"} -> {"lines": [...]}.
//!
//! - No call fails, whatever the faults are.
//! - Each read finds the whole version of the last rename. A file has one writer, which does not read meanwhile.
//! - A log has each appended line exactly once, and those of one writer in their order.

use super::linearizable::partitions;
use super::{Checker, Findings, Verdict, judge};
use crate::history::{History, Operation, label};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub struct Shell;

impl Checker for Shell {
    fn name(&self) -> &str {
        "shell"
    }

    fn check(&self, history: &History) -> Verdict {
        judge(self.name(), history, |operations, findings| {
            for (file, operations) in partitions(operations, "file") {
                check_versions(&operations, findings);
                check_lines(&file, &operations, findings);
                let is_read = |last: &&Operation| last.f.starts_with("read");
                if !operations.last().is_some_and(is_read) {
                    findings.unknown(format!("file {file} was not read after its last change"));
                }
            }
            for call in operations {
                findings.look_at(call);
                if !call.is_acknowledged() {
                    let why = call.error.as_deref().unwrap_or(call.result());
                    findings.anomaly("failed", format!("{call} ({why})"), [call.start]);
                }
            }
        })
    }
}

fn check_versions(operations: &[&Operation], findings: &mut Findings) {
    let mut last_rename = None;
    for &call in operations.iter().filter(|call| call.is_acknowledged()) {
        match (call.f.as_str(), last_rename) {
            ("rename", _) => last_rename = Some(call),
            ("read", Some(rename)) if call.field("version") != rename.field("version") => {
                let is_whole = call.field("version").is_some_and(Value::is_u64);
                let kind = if is_whole { "stale" } else { "not-whole" };
                findings.anomaly(kind, format!("{call}, after {rename}"), [rename.start, call.start]);
            }
            _ => {}
        }
    }
}

fn check_lines(file: &str, operations: &[&Operation], findings: &mut Findings) {
    let Some(read) = operations.iter().rfind(|call| call.f == "read-log" && call.is_acknowledged()) else { return };
    let appends = operations.iter().filter(|call| call.f == "append");
    let appends: BTreeMap<String, &Operation> = appends.filter_map(|&call| Some((call.key("line")?, call))).collect();
    let mut found = BTreeSet::new();
    let mut last_of_writer = BTreeMap::new();
    for line in read.field("lines").and_then(Value::as_array).into_iter().flatten().map(label) {
        let Some(append) = appends.get(&line) else {
            findings.anomaly("strange", format!("file {file}: nobody has appended {line:?}"), [read.start]);
            continue;
        };
        let before = last_of_writer.insert(append.key("writer"), append.start);
        if !found.insert(line) {
            findings.anomaly("done-twice", format!("the line of {append} is there twice"), [append.start, read.start]);
        } else if before > Some(append.start) {
            let text = format!("the line of {append} follows a later one");
            findings.anomaly("out-of-order", text, [append.start, read.start]);
        }
    }
    for (line, append) in &appends {
        if append.is_acknowledged() && !found.contains(line) {
            findings.anomaly("lost", format!("the line of {append} is missing"), [append.start, read.start]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;
    use serde_json::json;

    fn assert_finds(build: &Build, expected: &[&str]) {
        let verdict = Shell.check(&build.history());
        let kinds: Vec<_> = verdict.anomalies().iter().map(|anomaly| anomaly.kind.as_str()).collect();
        assert_eq!(kinds, expected);
        assert_eq!(verdict.is_valid(), expected.is_empty());
    }

    #[test]
    fn a_file_has_the_whole_version_of_its_last_rename() {
        for (output, expected) in [
            (json!({"version": 2}), &[][..]),
            (json!({"version": 1}), &["stale"]),
            (json!({"version": null}), &["not-whole"]),
            (json!({"version": [2, null]}), &["not-whole"]),
            (json!({"errno": "ENOENT"}), &["failed"]),
        ] {
            let mut build = Build::default();
            for version in [1, 2] {
                build.run(1, "rename", json!({"file": "f", "version": version}), json!({}));
            }
            assert!(!Shell.check(&build.history()).is_valid(), "nothing was read");
            build.run(1, "read", json!({"file": "f"}), output);
            assert_finds(&build, expected);
        }
    }

    #[test]
    fn a_log_has_each_line_once_and_in_the_order_of_its_writer() {
        for (lines, expected) in [
            (json!(["a1", "b1", "a2"]), &[][..]),
            (json!(["a1", "a2", "b1"]), &[]),
            (json!(["a1", "a2"]), &["lost"]),
            (json!(["a1", "b1", "a2", "b1"]), &["done-twice"]),
            (json!(["a2", "b1", "a1"]), &["out-of-order"]),
            (json!(["a1", "b1", "a2", "a"]), &["strange"]),
        ] {
            let mut build = Build::default();
            for (writer, line) in [(1, "a1"), (2, "b1"), (1, "a2")] {
                build.run(writer, "append", json!({"file": "log", "writer": writer, "line": line}), json!({}));
            }
            build.run(3, "read-log", json!({"file": "log"}), json!({"lines": lines}));
            assert_finds(&build, expected);
        }
    }

    #[test]
    fn no_fault_excuses_a_failed_call() {
        let mut build = Build::default();
        build.fault("client-pause", 1, true);
        build.invoke(1, "write", json!({"file": "f", "version": 1}));
        build.info(1, "EIO");
        assert_finds(&build, &["failed"]);
    }
}
