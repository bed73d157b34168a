//! Pure: which backups a retention keeps.

use super::store::{Backup, History, Stored};
use holdfast_proto::custody::{DAY_S, DEFAULT_RETENTION, HOUR_S, WEEK_S};
use holdfast_proto::pb::Retention;

/// The rules for pruning the backups of one volume in one bucket. Times are seconds since 1970.
pub struct Rules<'a> {
    pub retention: Retention,
    /// The history of the job that prunes.
    pub history: &'a History,
    /// All backups from this time on are kept.
    pub since: i64,
    /// The volume has inherited the backups of other histories, and keeps them all.
    pub inherits: bool,
    pub now: i64,
}

impl Rules<'_> {
    /// Whether each backup is kept. `all` begins with the oldest.
    pub fn kept(&self, all: &[Stored]) -> Vec<bool> {
        let is_own = |stored: &Stored| stored.history == *self.history;
        // Backups of another cluster age like all others, but never push out those of this one.
        let among_own = self.choose(all.iter().filter(|stored| is_own(stored)).collect());
        let among_all = self.choose(all.iter().collect());
        let is_kept = |stored: &Stored| {
            let chosen = if is_own(stored) { &among_own } else { &among_all };
            let Backup { made, held_until, .. } = stored.backup;
            made >= self.since
                || chosen.contains(&made)
                || held_until.is_some_and(|until| until > self.now)
                || (self.inherits && !is_own(stored))
        };
        all.iter().map(is_kept).collect()
    }

    /// The times of the backups that the retention wants. An incomplete one takes the place of no complete one.
    fn choose(&self, all: Vec<&Stored>) -> Vec<i64> {
        let complete = all.iter().filter(|stored| stored.missing_part.is_none() && !stored.lacks_blocks);
        let complete: Vec<i64> = complete.map(|stored| stored.backup.made).collect();
        let newest = all.iter().rev().take(self.retention.hourly as usize).map(|stored| stored.backup.made);
        let mut chosen: Vec<i64> = newest.chain(complete.last().copied()).collect();
        for (period_s, count) in [(DAY_S, self.retention.daily), (WEEK_S, self.retention.weekly)] {
            let mut firsts = complete.clone();
            firsts.dedup_by_key(|made| made.div_euclid(period_s));
            chosen.extend(firsts.into_iter().rev().take(count as usize));
        }
        chosen
    }
}

/// The smallest hourly retention with which a job that follows would have left backups of these times, oldest first.
/// It is the default at least.
pub fn hourly_of(made: &[i64]) -> u32 {
    let span_s = made.first().zip(made.last()).map_or(0, |(oldest, newest)| newest.abs_diff(*oldest));
    let hours = span_s.div_ceil(HOUR_S as u64).min(made.len() as u64);
    u32::try_from(hours).unwrap_or(u32::MAX).max(DEFAULT_RETENTION.hourly)
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use holdfast_proto::pb;

    pub fn stored(made: i64, cluster: &str) -> Stored {
        Stored {
            backup: Backup::of(&pb::VolumeSettings::default(), made),
            history: History { cluster: cluster.to_owned(), volume_id: 1 },
            lacks_blocks: false,
            changes: Default::default(),
            missing_part: None,
            settings: None,
            unneeded: Vec::new(),
        }
    }

    fn kept(all: &[Stored], change: impl FnOnce(&mut Rules<'_>)) -> Vec<i64> {
        let history = stored(0, "own").history;
        let retention = Retention { hourly: 1, daily: 0, weekly: 0 };
        let mut rules = Rules { retention, history: &history, since: i64::MAX, inherits: false, now: 100 };
        change(&mut rules);
        all.iter().zip(rules.kept(all)).filter(|(_, is_kept)| *is_kept).map(|(stored, _)| stored.backup.made).collect()
    }

    #[test]
    fn the_newest_the_held_and_the_last_complete_backup_stay() {
        let mut all = [0, 10, 20, 30].map(|made| stored(made, "own"));
        assert_eq!(kept(&all, |_| ()), [30]);
        assert_eq!(kept(&all, |rules| rules.since = 15), [20, 30]);
        all[0].backup.held_until = Some(101);
        all[1].backup.held_until = Some(99);
        all[3].lacks_blocks = true;
        assert_eq!(kept(&all, |_| ()), [0, 20, 30]);
    }

    #[test]
    fn hourly_pruning_leaves_days_and_weeks_and_a_bounded_number() {
        let mut all = Vec::new();
        for hour in 0..60 * 24 {
            all.push(stored(hour * HOUR_S, "own"));
            let times = kept(&all, |rules| rules.retention = Retention { hourly: 24, daily: 7, weekly: 4 });
            all.retain(|stored| times.contains(&stored.backup.made));
            assert!(all.len() <= 24 + 7 + 4);
        }
        let days: Vec<i64> = all.iter().map(|stored| stored.backup.made / DAY_S).collect();
        assert_eq!(days[..10], [35, 42, 49, 53, 54, 55, 56, 57, 58, 59]);
    }

    #[test]
    fn another_history_stays_while_it_is_inherited_and_pushes_out_nothing() {
        let all = [stored(0, "old"), stored(10, "own"), stored(20, "old")];
        assert_eq!(kept(&all, |rules| rules.inherits = true), [0, 10, 20]);
        assert_eq!(kept(&all, |_| ()), [10, 20]);
    }

    #[test]
    fn a_longer_history_is_recognised_and_does_not_grow_with_restarts() {
        let hourly = |count: i64, step_s: i64| hourly_of(&(0..count).map(|at| at * step_s).collect::<Vec<_>>());
        assert_eq!([hourly(0, 0), hourly(25, 3600), hourly(145, 600)], [24; 3]);
        assert_eq!([hourly(168, 3601), hourly(169, 3600), hourly(30, 86_400)], [168, 168, 30]);
    }
}
