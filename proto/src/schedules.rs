//! Pure: the schedules of snapshots in a volume's settings: which ones are valid, when one is due, and when it has
//! stopped. Times are seconds since 1970.

use crate::Name;
use crate::pb::{ScheduleState, SnapshotSchedule, VolumeStatusReply};

pub const LABEL_BYTES_MAX: usize = 64;
pub const PATH_BYTES_MAX: usize = 1024;
pub const PERIOD_MAX_S: u64 = 366 * 86_400;
/// After a failure.
const RETRY_S: i64 = 60;
/// A snapshot may be so late before its schedule counts as stopped.
const LATE_S: i64 = 3600;

pub fn label_ok(label: &str) -> bool {
    let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_plain && label.len() <= LABEL_BYTES_MAX && label.starts_with(|first: char| first.is_ascii_alphanumeric())
}

/// A directory has only one valid spelling, so it cannot have two schedules with one label.
pub fn path_ok(path: &str) -> bool {
    let is_name = |name: &str| Name::new(name.to_owned().into()).is_ok();
    let has_names = path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name));
    path == "/" || (has_names && path.len() <= PATH_BYTES_MAX)
}

pub fn is_valid(schedule: &SnapshotSchedule) -> bool {
    let has_period = (1..=PERIOD_MAX_S).contains(&schedule.every_s);
    path_ok(&schedule.path) && label_ok(&schedule.label) && has_period && schedule.keep > 0
}

pub fn period_s(schedule: &SnapshotSchedule) -> i64 {
    schedule.every_s.clamp(1, PERIOD_MAX_S) as i64
}

/// The start of the period that contains `time`.
pub fn period_start(schedule: &SnapshotSchedule, time: i64) -> i64 {
    time.saturating_sub(time.rem_euclid(period_s(schedule)))
}

/// Also after the clock was set back into another period.
pub fn is_due(schedule: &SnapshotSchedule, state: &ScheduleState, now: i64) -> bool {
    let is_new_period = period_start(schedule, state.tried) != period_start(schedule, now);
    let may_retry = !state.error.is_empty() && now.saturating_sub(state.tried) >= RETRY_S;
    is_new_period || may_retry || state.tried < schedule.since
}

/// Each schedule of a volume, with its last run.
pub fn with_states(volume: &VolumeStatusReply) -> impl Iterator<Item = (&SnapshotSchedule, ScheduleState)> {
    let states = volume.upkeep.as_ref().map_or(&[][..], |upkeep| &upkeep.schedules);
    let schedules = volume.settings.iter().flat_map(|settings| &settings.snapshot_schedules);
    schedules.map(|schedule| {
        let state = states.iter().find(|state| state.id == schedule.id);
        (schedule, state.cloned().unwrap_or_default())
    })
}

/// The schedules whose last run has failed, or whose next one is long overdue.
pub fn stopped(volume: &VolumeStatusReply, now: i64) -> impl Iterator<Item = (&SnapshotSchedule, ScheduleState)> {
    let restored = volume.settings.as_ref().and_then(|settings| settings.restored.as_ref());
    let restored = restored.map_or(0, |restored| restored.time);
    with_states(volume).filter(move |(schedule, state)| {
        let next_period = period_start(schedule, state.succeeded).saturating_add(period_s(schedule));
        let due = next_period.max(schedule.since).max(restored);
        !state.error.is_empty() || due.saturating_add(LATE_S) < now
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::{UpkeepState, VolumeSettings};

    const DAY: i64 = 86_400;

    fn daily() -> SnapshotSchedule {
        SnapshotSchedule { path: "/".into(), label: "daily".into(), every_s: DAY as u64, keep: 1, id: 1, since: DAY }
    }

    fn run_at(time: i64, error: &str) -> ScheduleState {
        ScheduleState { id: 1, succeeded: if error.is_empty() { time } else { 0 }, tried: time, error: error.into() }
    }

    #[test]
    fn a_directory_has_one_spelling() {
        assert!(["/", "/a", "/a b/c"].into_iter().all(path_ok));
        assert!(!["", "a", "/a/", "//a", "/a/./b", "/.."].into_iter().any(path_ok));
    }

    #[test]
    fn a_schedule_is_due_once_in_each_period_and_soon_after_a_failure() {
        let due = |state: ScheduleState| [DAY + 20, DAY + 99, 2 * DAY].map(|now| is_due(&daily(), &state, now));
        assert_eq!(due(ScheduleState::default()), [true; 3]);
        assert_eq!(due(run_at(DAY + 10, "")), [false, false, true]);
        assert_eq!(due(run_at(DAY + 10, "full")), [false, true, true]);
    }

    #[test]
    fn a_schedule_has_stopped_after_a_failure_or_an_hour_after_it_was_due() {
        let stops = |schedules: Vec<ScheduleState>| {
            let settings = Some(VolumeSettings { snapshot_schedules: vec![daily()], ..Default::default() });
            let upkeep = Some(UpkeepState { schedules, ..Default::default() });
            let volume = VolumeStatusReply { settings, upkeep, ..Default::default() };
            [DAY + 20, 2 * DAY, 2 * DAY + LATE_S + 1].map(|now| stopped(&volume, now).count())
        };
        assert_eq!(stops(Vec::new()), [0, 1, 1]);
        assert_eq!(stops(vec![run_at(DAY + 10, "")]), [0, 0, 1]);
        assert_eq!(stops(vec![run_at(DAY + 10, "full")]), [1, 1, 1]);
    }
}
