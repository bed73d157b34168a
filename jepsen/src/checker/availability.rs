//! Availability: the cluster keeps serving, and calls do not fail. Measured for each kind of fault: the longest time
//! without any answer (pause), the time from healing to the first answer (recovery), failed calls, and the longest
//! call. All but the pause have a limit.

use super::calls::{self, Seen};
use super::occurrence::{Occurrence, occurrences};
use super::{Checker, Findings, Verdict, judge};
use crate::history::{History, Operation};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub struct Availability {
    pub recovery_ms_max: u64,
}

/// Measurements of one kind of fault. Each list has one entry per fault.
#[derive(Debug, Default)]
pub struct Samples {
    /// The longest time in which no client got an answer.
    pub pauses_ms: Vec<u64>,
    /// From the healing to the first answer to a new operation.
    pub recoveries_ms: Vec<u64>,
    /// The longest call.
    pub calls_ms: Vec<u64>,
    /// Failed calls, of all faults of this kind.
    pub error_count: u64,
}

/// Stands for the name of a fault: calls that overlapped with none.
pub(crate) const CALM: &str = "no fault";

impl Checker for Availability {
    fn name(&self) -> &str {
        "availability"
    }

    fn check(&self, history: &History) -> Verdict {
        judge(self.name(), history, |operations, findings| {
            operations.iter().for_each(|operation| findings.look_at(operation));
            let served = served(operations);
            if served.is_empty() {
                findings.anomaly("never-served", "no operation was ever answered", []);
            }
            let by_fault = self.samples(history, operations, &served, findings);
            findings.figures = by_fault.into_iter().map(|(fault, samples)| (fault, samples.figures())).collect();
        })
    }
}

impl Samples {
    pub(crate) fn extend(&mut self, other: Samples) {
        self.pauses_ms.extend(other.pauses_ms);
        self.recoveries_ms.extend(other.recoveries_ms);
        self.calls_ms.extend(other.calls_ms);
        self.error_count += other.error_count;
    }

    fn add(&mut self, calls: Option<Seen<'_>>) {
        if let Some(seen) = calls {
            self.calls_ms.push(seen.longest_ms);
            self.error_count += seen.error_count;
        }
    }

    fn figures(self) -> Value {
        json!({
            "count": self.pauses_ms.len(),
            "pause_ms": spread(self.pauses_ms),
            "recovery_ms": spread(self.recoveries_ms),
            "longest_call_ms": spread(self.calls_ms),
            "errors": self.error_count,
        })
    }
}

/// Answered operations, in the order of their answers. A refusal is an answer too.
fn served(operations: &[Operation]) -> Vec<&Operation> {
    let mut served: Vec<_> = operations.iter().filter(|op| op.output().is_some()).collect();
    served.sort_by_key(|op| op.end_ns);
    served
}

fn end_ns(history: &History) -> u64 {
    history.events.last().map_or(0, |event| event.time)
}

impl Availability {
    /// The measurements by kind of fault. Empty if the history is malformed.
    pub(crate) fn measure(&self, history: &History) -> BTreeMap<String, Samples> {
        let Ok(operations) = history.operations() else { return BTreeMap::new() };
        self.samples(history, &operations, &served(&operations), &mut Findings::default())
    }

    fn samples(
        &self,
        history: &History,
        operations: &[Operation],
        served: &[&Operation],
        findings: &mut Findings,
    ) -> BTreeMap<String, Samples> {
        let mut by_fault: BTreeMap<String, Samples> = BTreeMap::new();
        let faults = occurrences(history);
        let mut calls = calls::check(history, operations, &faults, findings);
        by_fault.entry(CALM.to_owned()).or_default().add(calls.remove(&None));
        for one in &faults {
            let samples = by_fault.entry(one.fault.clone()).or_default();
            self.check_one(one, served, end_ns(history), samples, findings);
            samples.add(calls.remove(&Some(one.event)));
        }
        by_fault
    }

    fn check_one(
        &self,
        one: &Occurrence,
        served: &[&Operation],
        end_ns: u64,
        samples: &mut Samples,
        findings: &mut Findings,
    ) {
        if one.elections > 0 {
            let text = format!("{} #{} caused {} elections, and must cause none", one.fault, one.event, one.elections);
            findings.anomaly("election", text, [one.event]);
        }
        let Some(healed_ns) = one.end_ns else { return };
        // An operation from before the healing may be answered only now. That ends the pause, but does not show
        // recovery.
        let fresh = served.iter().filter(|op| op.start_ns >= healed_ns).map(|op| op.end_ns).min();
        let until = fresh.unwrap_or(end_ns);
        samples.pauses_ms.push(longest_pause_ms(served, one.start_ns, until));
        let recovery_ms = until.saturating_sub(healed_ns) / 1_000_000;
        let name = format!("{} #{}", one.fault, one.event);
        match fresh {
            Some(_) if recovery_ms <= self.recovery_ms_max => samples.recoveries_ms.push(recovery_ms),
            Some(_) => {
                let text = format!("after {name} was healed, the first answer took {recovery_ms} ms");
                findings.anomaly("slow-recovery", text, [one.event]);
            }
            None => findings.anomaly(
                "never-recovered",
                format!("no operation was answered after {name} was healed"),
                [one.event],
            ),
        }
    }
}

/// The longest time without an answer that overlaps with `from..to`. It may start before `from`, and is cut off at
/// `to`.
fn longest_pause_ms(served: &[&Operation], from: u64, to: u64) -> u64 {
    let first = served.partition_point(|op| op.end_ns <= from);
    let mut last = first.checked_sub(1).map_or(from, |at| served[at].end_ns);
    let mut longest = 0;
    for end in served[first..].iter().map(|op| op.end_ns).take_while(|end| *end <= to).chain([to]) {
        longest = longest.max(end.saturating_sub(last));
        last = end;
    }
    longest / 1_000_000
}

fn spread(samples: Vec<u64>) -> Value {
    let [p50, p99, max] = ranks(samples);
    json!({"p50": p50, "p99": p99, "max": max})
}

/// p50, p99 and the maximum, by nearest rank. None without samples.
pub(crate) fn ranks(mut samples: Vec<u64>) -> [Option<u64>; 3] {
    samples.sort_unstable();
    let rank = |percent: usize| samples.get((samples.len() * percent).div_ceil(100).saturating_sub(1)).copied();
    [50, 99, 100].map(rank)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;

    const BOUND: Availability = Availability { recovery_ms_max: 1_000 };

    fn serve(build: &mut Build) {
        build.run(1, "stat", json!({}), json!({}));
    }

    fn faulted(pause_ms: u64, recovery_ms: u64) -> Build {
        let mut build = Build::default();
        serve(&mut build);
        build.fault("kill", 1, true);
        build.pause_ms(pause_ms);
        build.heal(1);
        build.pause_ms(recovery_ms);
        serve(&mut build);
        build
    }

    #[test]
    fn pause_and_recovery_are_measured_for_each_fault() {
        let verdict = BOUND.check(&faulted(500, 100).history());
        assert!(verdict.is_valid(), "{verdict:?}");
        // Events are a millisecond apart.
        assert_eq!(verdict.figures["kill"]["pause_ms"]["max"], json!(606));
        assert_eq!(verdict.figures["kill"]["recovery_ms"]["p50"], json!(102));
        assert_eq!(verdict.figures["kill"]["count"], json!(1));
    }

    #[test]
    fn a_cluster_that_serves_no_more_or_late_is_found() {
        let late = BOUND.check(&faulted(10, 2_000).history());
        assert_eq!(late.anomalies()[0].kind, "slow-recovery");
        let mut never = faulted(10, 10);
        never.fault("partition", 2, true);
        never.heal(2);
        never.invoke(1, "stat", json!({}));
        assert_eq!(BOUND.check(&never.history()).anomalies()[0].kind, "never-recovered");
        let mut nothing = Build::default();
        nothing.invoke(1, "stat", json!({}));
        assert_eq!(BOUND.check(&nothing.history()).anomalies()[0].kind, "never-served");
    }

    #[test]
    fn a_fault_that_counts_elections_may_cost_none() {
        for (elections, expected) in [(0, 0), (2, 1)] {
            let mut build = faulted(10, 10);
            let evidence = json!({"slow-disk": {"bit": true, "evidence": {"elections": elections}}});
            build.events[3].value = json!({"id": 1, "bit": true, "evidence": evidence});
            assert_eq!(BOUND.check(&build.history()).anomalies_count, expected);
        }
    }

    #[test]
    fn an_answer_to_what_was_asked_during_the_fault_is_no_recovery() {
        let mut build = Build::default();
        build.fault("kill", 1, true);
        build.invoke(1, "stat", json!({}));
        build.heal(1);
        build.ok(1, json!({}));
        assert_eq!(BOUND.check(&build.history()).anomalies()[0].kind, "never-recovered");
    }

    #[test]
    fn percentiles_are_of_the_samples() {
        assert_eq!(spread((1..=100).rev().collect()), json!({"p50": 50, "p99": 99, "max": 100}));
        assert_eq!(spread(vec![]), json!({"p50": null, "p99": null, "max": null}));
    }
}
