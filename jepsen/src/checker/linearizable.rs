//! Linearizable: for each partition (a tree, a key) there must be an order in which a model can do all operations one
//! by one, each between its invocation and its completion. Operations with unknown outcome may take effect at any later
//! time, or never.

use super::search::{Found, Interval, Stuck, search};
use super::{Checker, Findings, Verdict, judge};
use crate::history::{Ending, History, Operation};
use crate::model::Model;
use std::collections::BTreeMap;

/// The search gives up on a partition after so many steps. The result is then unknown.
pub(crate) const STEPS_MAX: u64 = 20_000_000;

pub struct Linearizable<M> {
    pub name: &'static str,
    pub model: M,
    /// The field that names the partition of an operation. Operations without it are not checked.
    pub partition: &'static str,
    /// Limit for each partition.
    pub steps_max: u64,
}

impl<M: Model + Send + Sync> Checker for Linearizable<M> {
    fn name(&self) -> &str {
        self.name
    }

    fn check(&self, history: &History) -> Verdict {
        judge(self.name, history, |operations, findings| {
            let partitions = partitions(operations, self.partition);
            let mut steps_most = 0;
            for (partition, operations) in &partitions {
                operations.iter().for_each(|operation| findings.look_at(operation));
                let mut steps_left = self.steps_max;
                self.check_one(&format!("{} {partition}", self.partition), operations, &mut steps_left, findings);
                steps_most = steps_most.max(self.steps_max - steps_left);
            }
            findings.note(format!("{} partitions; {steps_most} steps at most for one", partitions.len()));
        })
    }
}

impl<M: Model> Linearizable<M> {
    pub(super) fn check_one(
        &self,
        partition: &str,
        operations: &[&Operation],
        steps_left: &mut u64,
        findings: &mut Findings,
    ) {
        let Some((operations, calls)) = calls(&self.model, operations, findings) else { return };
        let interval = |op: &&Operation| {
            let (start, end) = (op.start, op.end);
            Interval { start, end, began: start, over: end, optional: op.ending == Ending::Info }
        };
        let intervals: Vec<_> = operations.iter().map(interval).collect();
        match search(&self.model, &calls, &intervals, steps_left) {
            Found::Possible => {}
            Found::OutOfSteps => findings.unknown(format!("{partition}: no answer within {} steps", self.steps_max)),
            Found::Stuck(stuck) => explain(&self.model, partition, &operations, &stuck, findings),
        }
    }
}

/// Groups operations by the value of a field.
pub(super) fn partitions<'a>(operations: &'a [Operation], field: &str) -> BTreeMap<String, Vec<&'a Operation>> {
    let mut partitions: BTreeMap<String, Vec<&Operation>> = BTreeMap::new();
    for operation in operations {
        if let Some(key) = operation.key(field) {
            partitions.entry(key).or_default().push(operation);
        }
    }
    partitions
}

/// The operations that may have taken effect, as calls of the model. None if the model cannot interpret one, which is
/// an anomaly.
pub(super) fn calls<'a, M: Model>(
    model: &M,
    operations: &[&'a Operation],
    findings: &mut Findings,
) -> Option<(Vec<&'a Operation>, Vec<M::Call>)> {
    let operations: Vec<_> = operations.iter().copied().filter(|op| op.ending != Ending::Fail).collect();
    let mut calls = Vec::with_capacity(operations.len());
    for operation in &operations {
        match model.call(operation) {
            Ok(call) => calls.push(call),
            Err(what) => findings.anomaly("unreadable", format!("{operation}: {what}"), [operation.start]),
        }
    }
    (calls.len() == operations.len()).then_some((operations, calls))
}

/// Describes the operation that fits into no order, what came before it, and the states that were possible there.
pub(super) fn explain<M: Model>(
    model: &M,
    partition: &str,
    operations: &[&Operation],
    stuck: &Stuck<M::State>,
    findings: &mut Findings,
) {
    let told = |ops: &[usize]| ops.iter().map(|&op| operations[op].to_string()).collect::<Vec<_>>().join("; ");
    let states: Vec<_> = stuck.states.iter().map(|state| model.describe(state)).collect();
    let text = format!(
        "{partition}: no order explains {}. Before it came {}. The state was then {}.",
        operations[stuck.at],
        if stuck.before.is_empty() { "nothing".into() } else { told(&stuck.before) },
        states.join(", or ")
    );
    let mut events: Vec<_> = stuck.before.iter().map(|&op| operations[op].start).collect();
    events.push(operations[stuck.at].start);
    findings.anomaly("not-linearizable", text, events);
}

#[cfg(test)]
#[path = "linearizable_test.rs"]
mod tests;
