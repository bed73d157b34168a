//! Ahead: one client makes numbered files in a directory, others list it. `make` {"dir", "file"}, `sync` {"dir"},
//! `list` {"dir"} -> {"files": [...]}.
//!
//! - Files that a later `sync` covers are in every listing that began after they were made.
//! - The others may be lost with their mount, but only from the end: what is left is 1, 2, 3 and so on.

use super::linearizable::partitions;
use super::{Checker, Findings, Verdict, judge};
use crate::history::{History, Operation};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub struct Ahead;

impl Checker for Ahead {
    fn name(&self) -> &str {
        "ahead"
    }

    fn check(&self, history: &History) -> Verdict {
        judge(self.name(), history, |operations, findings| {
            let (mut synced, mut lost) = (0, 0);
            for (dir, operations) in partitions(operations, "dir") {
                operations.iter().for_each(|operation| findings.look_at(operation));
                let (of_dir, lost_of_dir) = check_one(&dir, &operations, findings);
                (synced, lost) = (synced + of_dir, lost + lost_of_dir);
            }
            if synced == 0 {
                findings.unknown("no file was synced and listed");
            }
            findings.figures = json!({"synced": synced, "lost_unsynced": lost});
        })
    }
}

/// Returns how many files were synced and listed later, and how many others were lost.
fn check_one(dir: &str, operations: &[&Operation], findings: &mut Findings) -> (u64, u64) {
    let of = |f: &'static str| operations.iter().copied().filter(move |operation| operation.f == f);
    // Then files that were made before and after a loss are side by side.
    let has_told_loss = of("sync").any(|sync| !sync.is_acknowledged());
    let syncs: Vec<_> = of("sync").filter(|sync| sync.is_acknowledged()).collect();
    let is_synced = |make: &Operation| syncs.iter().any(|sync| make.is_before(sync));
    let (mut synced, mut lost) = (0, 0);
    for list in of("list").filter(|list| list.is_acknowledged()) {
        let files: BTreeSet<u64> = list
            .output()
            .and_then(|output| output.get("files")?.as_array())
            .map(|files| files.iter().filter_map(Value::as_u64).collect())
            .unwrap_or_default();
        let before = of("make").filter(|make| make.is_acknowledged() && make.is_before(list));
        let (listed, missing): (Vec<_>, Vec<_>) = before.partition(|make| files.contains(&file_of(make)));
        let (missing_synced, missing_unsynced): (Vec<_>, Vec<_>) = missing.into_iter().partition(|it| is_synced(it));
        synced += listed.into_iter().filter(|make| is_synced(make)).count() as u64;
        lost += missing_unsynced.len() as u64;
        if let Some(first) = missing_synced.first() {
            let is_seen_later = of("list").any(|later| list.is_before(later) && has(later, file_of(first)));
            let kind = if is_seen_later { "stale" } else { "lost" };
            let count = missing_synced.len();
            let text = format!("directory {dir}: {count} files from {first} on were synced, and are missing in {list}");
            findings.anomaly(kind, text, [first.start, list.start]);
        }
        let is_quiet = of("make").all(|make| make.is_before(list) || list.is_before(make));
        let is_in_order = files.last().is_none_or(|last| *last == files.len() as u64);
        if is_quiet && !has_told_loss && !is_in_order {
            let text = format!("directory {dir}: a file is missing before later ones in {list}");
            findings.anomaly("gap", text, [list.start]);
        }
    }
    (synced, lost)
}

fn file_of(make: &Operation) -> u64 {
    make.input.get("file").and_then(Value::as_u64).unwrap_or_default()
}

fn has(list: &Operation, number: u64) -> bool {
    let files = list.output().and_then(|output| output.get("files")?.as_array());
    files.is_some_and(|files| files.contains(&json!(number)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;

    fn make(build: &mut Build, first: u64, last: u64) {
        for file in first..=last {
            build.run(1, "make", json!({"dir": "d", "file": file}), json!({}));
        }
    }

    fn sync(build: &mut Build) {
        build.run(1, "sync", json!({"dir": "d"}), json!({}));
    }

    fn list(build: &mut Build, files: &[u64]) {
        build.run(2, "list", json!({"dir": "d"}), json!({"files": files}));
    }

    fn kinds(build: &Build) -> Vec<String> {
        Ahead.check(&build.history()).anomalies().iter().map(|anomaly| anomaly.kind.clone()).collect()
    }

    /// Two files are synced, and two more made.
    fn begun() -> Build {
        let mut build = Build::default();
        make(&mut build, 1, 2);
        sync(&mut build);
        make(&mut build, 3, 4);
        build
    }

    #[test]
    fn what_was_synced_stays_and_the_rest_is_lost_from_the_end_only() {
        for (files, expected) in [
            (&[1, 2, 3, 4][..], &[][..]),
            (&[1, 2, 3], &[]),
            (&[1, 2], &[]),
            (&[1], &["lost"]),
            (&[], &["lost"]),
            (&[1, 2, 4], &["gap"]),
        ] {
            let mut build = begun();
            list(&mut build, files);
            assert_eq!(kinds(&build), expected, "{files:?}");
            assert_eq!(Ahead.check(&build.history()).is_valid(), expected.is_empty());
        }
    }

    #[test]
    fn a_sync_covers_what_others_should_have_seen_before_it() {
        let mut build = begun();
        list(&mut build, &[1, 2]);
        sync(&mut build);
        list(&mut build, &[1, 2, 3, 4]);
        assert_eq!(kinds(&build), ["stale"]);
    }

    #[test]
    fn after_a_loss_that_was_told_the_client_may_have_gone_on() {
        let mut build = begun();
        build.invoke(1, "sync", json!({"dir": "d"}));
        build.info(1, "EIO");
        list(&mut build, &[1, 2, 4]);
        assert!(Ahead.check(&build.history()).is_valid());
    }

    #[test]
    fn files_that_are_made_meanwhile_may_be_listed_or_not() {
        let mut build = begun();
        build.invoke(2, "list", json!({"dir": "d"}));
        make(&mut build, 5, 7);
        build.ok(2, json!({"files": [1, 2, 3, 4, 6]}));
        sync(&mut build);
        assert!(Ahead.check(&build.history()).is_valid());
    }
}
