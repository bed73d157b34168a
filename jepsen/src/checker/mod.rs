//! Checkers: each checks one promise, from the history alone. `suite` says which ones check which workload. Pure: a
//! history in, a verdict out.

use crate::history::{History, Operation};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

pub(crate) mod after_run;
pub(crate) mod ahead;
pub mod append;
pub(crate) mod availability;
pub mod bytes;
pub mod calls;
pub(crate) mod close_to_open;
pub(crate) mod conservation;
pub(crate) mod exactly_once;
pub(crate) mod faults;
pub(crate) mod journal;
pub(crate) mod levels;
pub mod linearizable;
pub mod lock;
pub(crate) mod locked_file;
pub(crate) mod manifest;
pub(crate) mod mapped;
pub(crate) mod occurrence;
pub(crate) mod replay;
mod search;
pub(crate) mod set_full;
pub(crate) mod shell;
pub(crate) mod suite;
#[cfg(test)]
mod test_random;
pub(crate) mod times;
pub(crate) mod unlinked;

/// Anomalies that are described. Further ones are only counted.
pub(crate) const ANOMALIES_TOLD_MAX: usize = 50;

/// Checks one promise.
pub trait Checker: Send + Sync {
    fn name(&self) -> &str;

    fn check(&self, history: &History) -> Verdict;
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Anomaly {
    /// A short name, such as `lost` or `stale`.
    pub kind: String,
    /// What is wrong, for a reader who has not seen the history.
    pub text: String,
    /// Indices of the events that show it.
    pub events: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "outcome", content = "because", rename_all = "lowercase")]
pub enum Outcome {
    Valid,
    Invalid(Vec<Anomaly>),
    /// The checker cannot decide, for this reason. This never counts as a pass.
    Unknown(String),
}

/// The result of one checker.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Verdict {
    pub checker: String,
    #[serde(flatten)]
    pub outcome: Outcome,
    /// Checked operations, by name and by result (`ok`, an errno, `fail`, `info`).
    pub counts: BTreeMap<String, BTreeMap<String, u64>>,
    /// All anomalies, including those that are not described.
    pub anomalies_count: usize,
    pub notes: Vec<String>,
    /// Measurements, for tables.
    pub figures: Value,
}

impl Verdict {
    pub fn is_valid(&self) -> bool {
        self.outcome == Outcome::Valid
    }

    pub fn anomalies(&self) -> &[Anomaly] {
        match &self.outcome {
            Outcome::Invalid(anomalies) => anomalies,
            Outcome::Valid | Outcome::Unknown(_) => &[],
        }
    }

    /// How many operations were checked.
    pub(crate) fn looked_at(&self) -> u64 {
        self.counts.values().flat_map(BTreeMap::values).sum()
    }
}

/// Collects what a checker finds, and turns it into a verdict.
#[derive(Debug, Default)]
pub struct Findings {
    anomalies: Vec<Anomaly>,
    anomalies_count: usize,
    unknown: Option<String>,
    counts: BTreeMap<String, BTreeMap<String, u64>>,
    notes: Vec<String>,
    pub figures: Value,
}

impl Findings {
    pub(crate) fn look_at(&mut self, operation: &Operation) {
        self.count(&operation.f, operation.result());
    }

    pub(crate) fn count(&mut self, f: &str, result: &str) {
        *self.counts.entry(f.into()).or_default().entry(result.into()).or_default() += 1;
    }

    pub fn anomaly(&mut self, kind: &str, text: impl Into<String>, events: impl Into<Vec<u64>>) {
        self.anomalies_count += 1;
        if self.anomalies.len() < ANOMALIES_TOLD_MAX {
            self.anomalies.push(Anomaly { kind: kind.into(), text: text.into(), events: events.into() });
        }
    }

    /// Keeps the run from passing. Only the first reason is reported, and any anomaly outweighs it.
    pub(crate) fn unknown(&mut self, reason: impl Into<String>) {
        self.unknown.get_or_insert_with(|| reason.into());
    }

    pub(crate) fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    /// A checker passes only if it saw at least one known result. Operations that failed, or whose outcome is unknown,
    /// show nothing.
    pub fn verdict(mut self, checker: &str) -> Verdict {
        let mut results = self.counts.values().flat_map(BTreeMap::keys);
        if !results.any(|result| !matches!(result.as_str(), "fail" | "info")) {
            self.unknown("there was nothing to check");
        }
        let outcome = match self.unknown {
            _ if self.anomalies_count > 0 => Outcome::Invalid(self.anomalies),
            Some(reason) => Outcome::Unknown(reason),
            None => Outcome::Valid,
        };
        let Findings { counts, anomalies_count, notes, figures, .. } = self;
        Verdict { checker: checker.into(), outcome, counts, anomalies_count, notes, figures }
    }
}

/// Runs a checker on the operations of a history. A malformed history is invalid.
pub(crate) fn judge(checker: &str, history: &History, check: impl FnOnce(&[Operation], &mut Findings)) -> Verdict {
    let mut findings = Findings::default();
    match history.operations() {
        Ok(operations) => check(&operations, &mut findings),
        Err(malformed) => {
            for broken in malformed {
                findings.anomaly("malformed", broken.what, [broken.index]);
            }
        }
    }
    findings.verdict(checker)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;
    use serde_json::json;

    #[test]
    fn nothing_to_check_and_not_knowing_are_no_pass() {
        assert!(matches!(Findings::default().verdict("x").outcome, Outcome::Unknown(_)));
        let mut failed = Findings::default();
        failed.count("read", "info");
        failed.count("write", "fail");
        assert_eq!(failed.verdict("x").outcome, Outcome::Unknown("there was nothing to check".into()));
        let mut unsure = Findings::default();
        unsure.count("read", "ok");
        unsure.unknown("too long");
        unsure.unknown("too wide");
        assert_eq!(unsure.verdict("x").outcome, Outcome::Unknown("too long".into()));
        let mut wrong = Findings::default();
        wrong.unknown("too long");
        for _ in 0..60 {
            wrong.anomaly("lost", "a", [1]);
        }
        let verdict = wrong.verdict("x");
        assert_eq!((verdict.anomalies().len(), verdict.anomalies_count), (50, 60));
    }

    #[test]
    fn a_history_that_is_none_is_invalid() {
        let mut build = Build::default();
        build.invoke(1, "a", json!(1));
        build.invoke(1, "a", json!(1));
        let verdict = judge("x", &build.history(), |_, findings| findings.count("a", "ok"));
        assert_eq!(verdict.anomalies()[0].kind, "malformed");
    }
}
