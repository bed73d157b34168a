//! Measures how long the state machine takes for each log entry. Heartbeats wait meanwhile, so a slow entry can cost an
//! election.

use holdfast_proto::op::op_name;
use holdfast_proto::pb;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Longer than the interval of heartbeats.
const SLOW: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Steps {
    /// ns
    longest: AtomicU64,
}

impl Steps {
    /// `worked`: time to compute the changes. `took`: the same, and the time to write them to the store.
    pub fn note(&self, index: u64, entry: &pb::LogEntry, worked: Duration, took: Duration) {
        metrics::histogram!(crate::metrics::APPLY_SECONDS).record(took.as_secs_f64());
        let nanos = took.as_nanos() as u64;
        if self.longest.fetch_max(nanos, Ordering::Relaxed) < nanos {
            metrics::gauge!(crate::metrics::APPLY_LONGEST).set(took.as_secs_f64());
        }
        if took > SLOW {
            let (took_ms, worked_ms) = (took.as_millis() as u64, worked.as_millis() as u64);
            let operations = operations(entry);
            tracing::warn!(index, took_ms, worked_ms, operations, "a log entry took long; all requests waited for it");
        }
    }
}

/// The number of operations of each kind, as text.
fn operations(entry: &pb::LogEntry) -> String {
    let mut counts = BTreeMap::new();
    for op in entry.mutations.iter().filter_map(|mutation| mutation.op.as_ref()) {
        *counts.entry(op_name(op)).or_insert(0) += 1;
    }
    counts.iter().map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use pb::mutation::Op;

    #[test]
    fn operations_are_counted_by_name() {
        let mutation = |op| pb::Mutation { op: Some(op), ..Default::default() };
        let make = || mutation(Op::Mkdir(pb::MkdirOp::default()));
        let mutations = vec![make(), mutation(Op::Unlink(pb::UnlinkOp::default())), make()];
        assert_eq!(operations(&pb::LogEntry { mutations, ..Default::default() }), "2 mkdir, 1 unlink");
    }
}
