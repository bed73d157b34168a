//! Pure: what the progress of a replica means, for nodes and commands alike. Times are those of the cluster's clock.

use crate::limits::BACKUP_KEEPS_OBJECTS_S;
use crate::pb::{LogPosition, Replica, ReplicaProgress, TimeSpec, VolumeSettings};

/// Of one volume.
pub const REPLICAS_MAX: usize = 8;
pub const PROBLEM_BYTES_MAX: usize = 1024;
/// Another copier may begin after this much silence.
pub const LEASE_S: i64 = 15;
/// Objects are kept for a silent copier this long. One that comes back later begins a new backup, and needs none.
pub(crate) const ABSENCE_MAX_S: i64 = 600;
/// As the alert in deploy/monitoring.
const AGE_MAX_S: i64 = 900;
/// A copier that fails has had several attempts after this time.
const FAILING_MAX_S: i64 = 60;

pub fn position(index: u64, time: TimeSpec) -> LogPosition {
    LogPosition { index, time_ms: time.sec.saturating_mul(1000).saturating_add((time.nsec / 1_000_000).into()) }
}

fn is_within(position: Option<LogPosition>, seconds: i64, now: i64) -> bool {
    position.is_some_and(|position| now.saturating_sub(position.time_ms / 1000) < seconds)
}

pub fn has_copier(progress: &ReplicaProgress, now: i64) -> bool {
    progress.needs.is_some() && is_within(progress.noted, LEASE_S, now)
}

/// The log index after which deleted slices keep their objects for the copier. None: it is away, or too far behind.
pub fn needed_after(progress: &ReplicaProgress, now: i64) -> Option<u64> {
    let keeps = is_within(progress.noted, ABSENCE_MAX_S, now) && is_within(progress.needs, BACKUP_KEEPS_OBJECTS_S, now);
    progress.needs.filter(|_| keeps).map(|needs| needs.index)
}

/// What is wrong with a replica, as the rest of a sentence about it.
pub fn problem(replica: &Replica, now: i64) -> Option<&'static str> {
    let progress = replica.progress.clone().unwrap_or_default();
    match progress.lacking {
        1.. => Some("lacks blocks that were never uploaded"),
        0 if !progress.problem.is_empty() && !is_within(progress.stored, FAILING_MAX_S, now) => {
            Some("fails, and has no state of the last minute")
        }
        0 if is_within(progress.stored, AGE_MAX_S, now) => None,
        0 => Some("has no state of the last 15 minutes"),
    }
}

/// What an operator should look at.
pub fn complaint(replica: &Replica, now: i64) -> Option<String> {
    let what = problem(replica, now)?;
    Some(format!("replica {} {what}: see `holdfast replica list`, and the log of its copier", replica.name))
}

/// The name of the replica whose bucket a restore has made the volume's primary one. None once the volume has another
/// replica, or the operator has given this one up.
pub fn promoted(volume: &VolumeSettings) -> Option<&str> {
    let primary = &volume.storage.as_ref()?.url;
    let mut dropped = volume.restored.as_ref()?.dropped_replicas.iter();
    dropped.find(|(_, url)| *url == primary).map(|(name, _)| name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_fails_is_a_problem_after_a_minute() {
        let stored = Some(LogPosition { index: 1, time_ms: 0 });
        let replica = |error: &str| {
            let progress = ReplicaProgress { stored, problem: error.to_owned(), ..Default::default() };
            Replica { progress: Some(progress), ..Default::default() }
        };
        assert_eq!([problem(&replica("403"), 59), problem(&replica(""), 300)], [None; 2]);
        assert!(problem(&replica("403"), 60).is_some());
    }
}
