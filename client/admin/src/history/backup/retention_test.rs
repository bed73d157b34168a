//! The rules of retention, by examples and over random weeks.

use super::Fate::{Continuous, Expired, Sparse};
use super::*;
use holdfast_backups::choice::choose;
use holdfast_proto::custody::DEFAULT_RETENTION;
use holdfast_proto::pb;
use std::hash::{DefaultHasher, Hash, Hasher};

fn single(made: i64) -> Record {
    let entry = pb::CatalogEntry { made, log_index: 1, ..Default::default() };
    let mut record = Record::lost(&pb::VolumeSettings::default(), entry);
    record.stored.missing_part = None;
    record
}

fn followed(made: i64) -> Record {
    let mut record = single(made);
    record.entry.is_followed = true;
    record
}

fn rules(now: i64) -> Rules {
    let retention = Retention { hourly: 1, daily: 0, weekly: 0 };
    Rules {
        retention,
        counts_only: false,
        history_s: 0,
        since: i64::MAX,
        inherits: false,
        has_follower: false,
        unfinished: None,
        now,
    }
}

fn prune(all: &mut Vec<Record>, rules: &Rules) {
    let mut fates = rules.fates(all).into_iter();
    all.retain(|_| fates.next() != Some(Expired));
}

#[test]
fn the_newest_the_held_and_the_last_complete_backup_stay() {
    let mut all = [0, 10, 20, 30].map(single);
    assert_eq!(rules(100).fates(&all), [Expired, Expired, Expired, Continuous]);
    assert_eq!(Rules { since: 15, ..rules(100) }.fates(&all), [Expired, Expired, Continuous, Continuous]);
    all[0].stored.backup.held_until = Some(101);
    all[1].stored.backup.held_until = Some(99);
    all[3].stored.lacks_blocks = true;
    assert_eq!(rules(100).fates(&all), [Sparse, Expired, Sparse, Continuous]);
}

#[test]
fn hourly_pruning_leaves_days_and_weeks_and_a_bounded_number() {
    let mut all = Vec::new();
    for now in (0..60 * 24).map(|hour| hour * HOUR_S) {
        all.push(single(now));
        prune(&mut all, &Rules { retention: Retention { hourly: 24, daily: 7, weekly: 4 }, ..rules(now) });
        assert!(all.len() <= 24 + 7 + 4);
    }
    let days: Vec<i64> = all.iter().map(|record| record.made() / DAY_S).collect();
    assert_eq!(days[..10], [35, 42, 49, 53, 54, 55, 56, 57, 58, 59]);
}

#[test]
fn another_history_stays_while_it_is_inherited_and_pushes_out_nothing() {
    let all = [0, 10, 20].map(|made| Record { is_own: made == 10, ..single(made) });
    assert_eq!(Rules { inherits: true, ..rules(100) }.fates(&all), [Continuous; 3]);
    assert_eq!(rules(100).fates(&all), [Expired, Continuous, Continuous]);
}

#[test]
fn a_backup_that_may_name_more_slices_releases_nothing() {
    let mut all = [single(0), followed(DAY_S), single(DAY_S + HOUR_S + 1)];
    all.iter_mut().for_each(|record| record.entry.pinned = 1);
    assert_eq!(rules(all[2].made()).fates(&all), [Sparse, Continuous, Continuous]);
    assert_eq!(rules(WEEK_S).fates(&all), [Sparse, Sparse, Continuous]);
    assert_eq!(Rules { unfinished: Some(DAY_S + 1), ..rules(WEEK_S) }.fates(&all), [Continuous; 3]);
}

#[test]
fn an_unfinished_backup_keeps_the_last_earlier_state_for_a_day() {
    let all = [0, HOUR_S, 3 * HOUR_S, 4 * HOUR_S].map(single);
    let rules = Rules { unfinished: Some(3 * HOUR_S + 1), ..rules(5 * HOUR_S) };
    assert_eq!(rules.fates(&all), [Expired, Continuous, Continuous, Continuous]);
    assert_eq!(rules.next_change(all[1..].to_vec(), 4 * HOUR_S), DAY_S + 4 * HOUR_S);
}

fn idle(made: i64, until: i64) -> Record {
    let mut record = followed(made);
    record.stored.backup.changes_until = Some(until);
    record
}

#[test]
fn the_moments_before_the_first_change_in_weeks_are_kept_for_a_day() {
    let mut all = vec![idle(0, 3 * WEEK_S)];
    all.extend((1..100).map(|second| single(3 * WEEK_S + second)));
    let after = |hours| Rules { retention: DEFAULT_RETENTION, ..rules(3 * WEEK_S + hours * HOUR_S) }.fates(&all)[0];
    assert_eq!([after(24), after(25)], [Continuous, Expired]);
}

#[test]
fn idle_hours_push_out_older_backups_and_need_few_prunings() {
    for (daily, expected) in [(0, DAY_S + HOUR_S), (3, 3 * DAY_S)] {
        let at = |now| Rules { retention: Retention { daily, ..DEFAULT_RETENTION }, ..rules(now) };
        let mut now = HOUR_S;
        let mut all = vec![followed(0), followed(now)];
        let mut prunings = 0;
        while all.len() > 1 {
            now = at(now).next_change(all.clone(), HOUR_S);
            all[1] = idle(HOUR_S, now);
            prune(&mut all, &at(now));
            prunings += 1;
            assert!(prunings <= 3);
        }
        assert_eq!(now, expected);
    }
}

/// The time of the state that a restore gives.
fn state_at(all: &[Record], at: i64) -> Option<i64> {
    let stored: Vec<_> = all.iter().map(|record| record.stored.clone()).collect();
    choose(&stored, "v", Some(at)).ok().map(|choice| choice.time)
}

#[test]
fn no_seed_loses_a_promised_state_or_keeps_without_a_bound() {
    for seed in 0..2000 {
        let mut hasher = DefaultHasher::new();
        let mut below = |end: u32| {
            seed.hash(&mut hasher);
            hasher.finish() as u32 % end
        };
        let retention = Retention { hourly: 1 + below(4), daily: below(3), weekly: below(3) };
        let history_s = i64::from(below(3)) * DAY_S;
        let mut rules = Rules { retention, history_s: history_s as u64, ..rules(WEEK_S) };
        // The same backups with and without pruning.
        let mut kept: Vec<Record> = Vec::new();
        let mut ever: Vec<Record> = Vec::new();
        let mut following = None;
        for _ in 0..25 {
            rules.now += [1, 600, HOUR_S, HOUR_S, 4 * DAY_S][below(5) as usize];
            following = following.filter(|_| below(8) > 0);
            let changed = following.filter(|_| below(2) > 0);
            let pinned = kept.get(below(40) as usize).map(Record::made);
            for record in kept.iter_mut().chain(&mut ever) {
                record.entry.pinned |= i64::from(Some(record.made()) == pinned);
                if Some(record.made()) == changed {
                    record.stored.backup.changes_until = Some(rules.now - 1);
                }
            }
            let new = if below(3) == 0 { followed(*following.insert(rules.now)) } else { single(rules.now) };
            kept.push(new.clone());
            ever.push(new);
            rules.has_follower = following.is_some();
            prune(&mut kept, &rules);
            for record in &ever {
                let is_recent = record.entry.is_followed && rules.renewed(record) >= rules.hours_since();
                let is_promised = is_recent || record.is_pinned() || Some(record.made()) == following;
                assert!(!is_promised || kept.iter().any(|it| it.made() == record.made()), "seed {seed}");
            }
        }
        for at in [rules.now - history_s, rules.now - i64::from(below(history_s as u32 + 1))] {
            assert_eq!(state_at(&kept, at), state_at(&ever, at), "seed {seed}");
        }
        let window = rules.hours_since().min(rules.now - history_s) - HOUR_S;
        let mut old: Vec<_> = kept.iter().zip(rules.fates(&kept)).collect();
        old.retain(|(record, _)| record.stored.backup.until() < window && Some(record.made()) != following);
        assert!(old.iter().all(|(_, fate)| *fate == Sparse), "seed {seed}");
        let unpinned = old.iter().filter(|(record, _)| !record.is_pinned()).count() as u32;
        assert!(unpinned <= retention.hourly + retention.daily + retention.weekly, "seed {seed}");
    }
}
