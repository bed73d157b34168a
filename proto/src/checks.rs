//! Pure: the life of a periodic check: what a result changes, when the check is due, and when it is overdue.

use crate::pb::{Check, CheckPeriods, CheckState, NoteCheckOp, VolumeStatusReply};

pub const ALL: [Check; 4] = [Check::Verify, Check::Fsck, Check::Gc, Check::Scrub];
/// Parts of a scrub. Each costs a scan of the slices, and a restart repeats one at most.
pub const PARTS: u32 = 30;
/// Of an error, a finding, or the name of a process.
pub const TEXT_BYTES_MAX: usize = 1000;
pub const LEASE_S: i64 = 30;
/// Of one `UpkeepMachine`.
pub const KEYLESS_VOLUMES_MAX: usize = 256;

const DAY_S: u64 = 24 * 3600;
const RETRY_S: u64 = 3600;
/// What is expected of a cluster in which `holdfast upkeep` has never run.
const BY_HAND: CheckPeriods = CheckPeriods { check_s: 30 * DAY_S, scrub_s: 0 };

pub fn name(check: Check) -> &'static str {
    match check {
        Check::Verify => "verify",
        Check::Fsck => "fsck",
        Check::Gc => "gc",
        Check::Scrub => "scrub",
    }
}

/// None: the check is switched off.
pub fn period_s(check: Check, periods: CheckPeriods) -> Option<u64> {
    Some(if check == Check::Scrub { periods.scrub_s } else { periods.check_s }).filter(|period| *period > 0)
}

/// Takes a result, whose part is below `PARTS`. A repeated one does not advance the round.
pub fn note(state: &mut CheckState, result: &NoteCheckOp, now: i64) {
    state.first_tried.get_or_insert(now);
    (state.tried, state.error) = (Some(now), result.error.clone());
    if !result.error.is_empty() {
        return;
    }
    let mut parts: u32 = result.part.map_or((1 << PARTS) - 1, |part| 1 << part);
    if result.without_key {
        // Damage that was found with the key may be invisible without it, so those parts keep their result.
        let bad_with_key = state.bad_parts & !state.keyless_parts;
        parts &= !bad_with_key;
        state.keyless_parts |= parts;
    } else {
        state.keyless_parts &= !parts;
    }
    if result.finding.is_empty() {
        state.bad_parts &= !parts;
    } else {
        (state.bad_parts, state.finding) = (state.bad_parts | parts, result.finding.clone());
    }
    if state.bad_parts == 0 {
        state.finding.clear();
    }
    if result.part.is_some_and(|part| part != state.next_part) {
        return;
    }
    if result.part.unwrap_or(0) == 0 {
        state.round_began = Some(now);
    }
    state.next_part = result.part.map_or(0, |part| (part + 1) % PARTS);
    if state.next_part == 0 && state.bad_parts == 0 {
        state.succeeded = Some(now);
    }
}

/// When the check, or its next part, should run. None: never.
pub fn due(state: &CheckState, periods: CheckPeriods) -> Option<i64> {
    let period = period_s(state.check(), periods)?;
    let (since, wait) = match state.next_part {
        _ if !state.error.is_empty() => (state.tried, period.min(RETRY_S)),
        // The alert should end soon after a repair. A scrub costs too much for that.
        0 if !state.finding.is_empty() && state.check() != Check::Scrub => (state.tried, period.min(DAY_S)),
        0 => (state.round_began, period),
        part => (state.round_began, period.saturating_mul(part.into()) / u64::from(PARTS)),
    };
    Some(since.map_or(i64::MIN, |since| since.saturating_add_unsigned(wait)))
}

/// What an operator must know of the last results.
pub fn problem(state: &CheckState) -> Option<&str> {
    [state.finding.as_str(), state.error.as_str()].into_iter().find(|text| !text.is_empty())
}

/// The checks of a volume, each with the time at which it has had no success for two periods.
pub fn with_deadlines(volume: &VolumeStatusReply) -> impl Iterator<Item = (&CheckState, Option<i64>)> {
    let created = volume.settings.as_ref().and_then(|settings| settings.created).unwrap_or_default().sec;
    let periods = volume.upkeep.as_ref().and_then(|upkeep| upkeep.periods).unwrap_or(BY_HAND);
    volume.upkeep.iter().flat_map(|upkeep| &upkeep.checks).map(move |state| {
        let since = state.succeeded.or(state.first_tried).unwrap_or(created);
        (state, period_s(state.check(), periods).map(|period| since.saturating_add_unsigned(period.saturating_mul(2))))
    })
}

/// One line for each check of a volume that has a problem or is overdue.
pub fn complaints(volume: &VolumeStatusReply, now: i64) -> impl Iterator<Item = String> {
    let of_checks = with_deadlines(volume).filter_map(move |(state, deadline)| {
        let overdue = deadline.filter(|deadline| *deadline < now).map(|_| "overdue: see `holdfast upkeep --help`");
        Some(format!("{}: {}", name(state.check()), problem(state).or(overdue)?))
    });
    let of_replicas = volume.replicas.iter().filter_map(move |replica| crate::replicas::complaint(replica, now));
    let faults = crate::probes::recent(volume, now).into_iter().flat_map(|probe| &probe.faults);
    let of_probe = faults.map(|fault| format!("probe, {}: {}", crate::probes::name(fault.step()), fault.error));
    crate::custody::complaints(volume, now).into_iter().chain(of_checks).chain(of_probe).chain(of_replicas)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::UpkeepState;

    const DAY: i64 = DAY_S as i64;
    const PERIODS: CheckPeriods = CheckPeriods { check_s: 7 * DAY_S, scrub_s: 30 * DAY_S };

    fn fresh(check: Check) -> CheckState {
        CheckState { check: check.into(), ..CheckState::default() }
    }

    fn found(part: Option<u32>, finding: &str) -> NoteCheckOp {
        NoteCheckOp { part, finding: finding.into(), ..NoteCheckOp::default() }
    }

    #[test]
    fn a_scrub_reads_each_part_once_in_a_period_and_a_finding_stays_until_its_part_is_sound() {
        let mut state = fresh(Check::Scrub);
        for day in 0..90 {
            assert_eq!((due(&state, PERIODS).max(Some(0)), state.next_part), (Some(day * DAY), day as u32 % PARTS));
            let result = found(Some(state.next_part), if day == 35 { "damage" } else { "" });
            // The reply to the first one was lost.
            note(&mut state, &result, day * DAY);
            note(&mut state, &result, day * DAY);
            assert_eq!(problem(&state).is_some(), (35..65).contains(&day), "{day}");
            assert_eq!(state.succeeded, [89, 29].into_iter().find(|end| *end <= day).map(|end| end * DAY));
        }
    }

    #[test]
    fn an_error_is_retried_soon_and_hides_no_finding() {
        let mut state = fresh(Check::Fsck);
        note(&mut state, &found(None, "damage"), 0);
        assert_eq!(due(&state, PERIODS), Some(DAY));
        note(&mut state, &NoteCheckOp { error: "no answer".into(), ..NoteCheckOp::default() }, DAY);
        assert_eq!((due(&state, PERIODS), problem(&state), state.succeeded), (Some(DAY + 3600), Some("damage"), None));
        note(&mut state, &found(None, ""), 2 * DAY);
        assert_eq!((due(&state, PERIODS), problem(&state), state.succeeded), (Some(9 * DAY), None, Some(2 * DAY)));
        assert_eq!(due(&state, CheckPeriods::default()), None);
    }

    #[test]
    fn checks_that_nobody_runs_are_overdue_after_two_periods() {
        let counts = |periods| {
            let upkeep = Some(UpkeepState { checks: ALL.map(fresh).into(), periods, ..UpkeepState::default() });
            let volume = VolumeStatusReply { upkeep, ..VolumeStatusReply::default() };
            [14, 15, 61].map(|day| complaints(&volume, day * DAY).count())
        };
        assert_eq!([None, Some(PERIODS), Some(CheckPeriods::default())].map(counts), [[0, 0, 3], [0, 3, 4], [0; 3]]);
    }
}
