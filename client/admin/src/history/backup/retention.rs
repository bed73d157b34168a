//! Pure: which backups are kept, and what they keep. Backups by hand, followers and copiers all use these rules.
//! The one backup of an idle volume counts as the hourly backups that it has made unnecessary.

use crate::volume::records::Record;
use holdfast_proto::custody::{DAY_S, HOUR_S, WEEK_S};
use holdfast_proto::pb::Retention;
use std::collections::{BTreeMap, BTreeSet};

/// A backup gets changes for an hour, and while the next one is written. Only that of an idle volume lasts longer.
const USUAL_SPAN_S: i64 = HOUR_S + 600;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Expired,
    /// The backup is kept with the slices that it names.
    Sparse,
    /// The backup is kept with all slices that were deleted since it began.
    Continuous,
}

/// The rules for the backups of one volume in one bucket. Times are seconds since 1970, by the cluster's clock.
pub struct Rules {
    pub retention: Retention,
    /// `retention.hourly` is the `--keep` of a single backup, which counts only backups and no hours.
    pub counts_only: bool,
    /// Every saved moment of so many seconds is kept.
    pub history_s: u64,
    /// All backups from this time on are kept, because a recovery has lost their changes.
    pub since: i64,
    /// The volume has inherited the backups of other histories, and keeps them all.
    pub inherits: bool,
    /// A job still appends changes to the newest followed backup, however old that is.
    pub has_follower: bool,
    /// The time of the oldest backup that may still be written. Nobody knows yet which slices it names.
    pub unfinished: Option<i64>,
    pub now: i64,
}

/// The times of the backups that the retention wants.
struct Chosen {
    newest: BTreeSet<i64>,
    others: BTreeSet<i64>,
}

impl Rules {
    /// The fate of each backup. `all` begins with the oldest.
    pub(crate) fn fates(&self, all: &[Record]) -> Vec<Fate> {
        let own: Vec<&Record> = all.iter().filter(|record| record.is_own).collect();
        // Backups of another cluster age like all others, but never push out those of this one.
        let among_own = self.choose(&own);
        let among_all = self.choose(&all.iter().collect::<Vec<_>>());
        let followed = own.iter().rfind(|record| record.entry.is_followed).filter(|_| self.has_follower);
        let current: Vec<i64> = own.last().into_iter().chain(followed).map(|record| record.made()).collect();
        let fate = |record: &Record| match (current.contains(&record.made()), record.is_own) {
            (true, _) => Fate::Continuous,
            (false, true) => self.fate(record, &among_own),
            (false, false) if self.inherits => Fate::Continuous,
            (false, false) => self.fate(record, &among_all),
        };
        let mut fates: Vec<Fate> = all.iter().map(fate).collect();
        if let Some(unfinished) = self.unfinished {
            // The unfinished backup needs no data that the last earlier state does not keep.
            for (fate, record) in fates.iter_mut().zip(all).rev() {
                *fate = Fate::Continuous;
                if has_earlier_state(record, unfinished) {
                    break;
                }
            }
        }
        fates
    }

    /// The first of the next 24 hours at which a fate changes, or the last one. The volume stays idle meanwhile, so
    /// the backup of the time `followed` is renewed each hour.
    pub(crate) fn next_change(mut self, mut all: Vec<Record>, followed: i64) -> i64 {
        let present = self.fates(&all);
        for _ in 0..DAY_S / HOUR_S {
            self.now += HOUR_S;
            if self.unfinished.is_some_and(|made| made <= self.now - DAY_S) {
                break;
            }
            if let Some(record) = all.iter_mut().find(|record| record.made() == followed) {
                record.stored.backup.changes_until = Some(self.now);
            }
            if self.fates(&all) != present {
                break;
            }
        }
        self.now
    }

    /// The time from which a backup ages.
    fn renewed(&self, record: &Record) -> i64 {
        let until = record.stored.backup.until().min(self.now);
        if until.saturating_sub(record.made()) > USUAL_SPAN_S { until } else { record.made() }
    }

    fn fate(&self, record: &Record, chosen: &Chosen) -> Fate {
        let made = record.made();
        let until = record.stored.backup.until();
        let is_followed = record.entry.is_followed;
        let is_hourly = self.renewed(record) >= self.hours_since()
            && ((is_followed && !self.counts_only) || chosen.newest.contains(&made));
        if is_hourly || made >= self.since || self.history_since().is_some_and(|since| until >= since) {
            return Fate::Continuous;
        }
        if !chosen.newest.contains(&made) && !chosen.others.contains(&made) && !record.is_held(self.now) {
            return Fate::Expired;
        }
        // Its job may be writing its last changes, which name more slices.
        let may_grow = is_followed && until.max(made.saturating_add(HOUR_S)) >= self.now - HOUR_S;
        if may_grow { Fate::Continuous } else { Fate::Sparse }
    }

    fn hours_since(&self) -> i64 {
        self.now - i64::from(self.retention.hourly) * HOUR_S
    }

    fn history_since(&self) -> Option<i64> {
        (self.history_s > 0).then(|| self.now.saturating_sub_unsigned(self.history_s))
    }

    fn choose(&self, all: &[&Record]) -> Chosen {
        let count = self.retention.hourly as usize;
        // A busy follower makes several backups an hour, which must not push out recent single ones.
        let singles =
            all.iter().rev().filter(|record| !record.entry.is_followed && record.made() >= self.hours_since());
        let newest = self.newest(all);
        let complete = all.iter().filter(|record| record.is_complete());
        let mut others = self.firsts(complete.clone().copied().collect());
        others.extend(complete.clone().next_back().map(|record| record.made()));
        others.extend(singles.take(count).map(|record| record.made()));
        // A damaged backup takes the place of no complete one. It stays too, so that checks report it.
        others.extend(self.firsts(all.iter().filter(|it| !it.stored.lacks_blocks).copied().collect()));
        if let Some(since) = self.history_since() {
            // This one has the state at the beginning of the history.
            let earlier = complete.filter(|record| record.made() <= since);
            others.extend(earlier.max_by_key(|record| record.stored.backup.until()).map(|record| record.made()));
        }
        Chosen { newest, others }
    }

    fn newest(&self, all: &[&Record]) -> BTreeSet<i64> {
        let mut chosen = BTreeSet::new();
        let mut hours_left = i64::from(self.retention.hourly);
        for record in all.iter().rev() {
            if hours_left <= 0 {
                break;
            }
            chosen.insert(record.made());
            hours_left -= (self.renewed(record).saturating_sub(record.made()) / HOUR_S).max(1);
        }
        chosen
    }

    /// The time of the first backup of each day and week that is kept.
    fn firsts(&self, all: Vec<&Record>) -> BTreeSet<i64> {
        let mut chosen = BTreeSet::new();
        for (period_s, count) in [(DAY_S, self.retention.daily), (WEEK_S, self.retention.weekly)] {
            let mut firsts = BTreeMap::new();
            for record in &all {
                let periods = record.made().div_euclid(period_s)..=self.renewed(record).div_euclid(period_s);
                for period in periods.rev().take(count as usize) {
                    firsts.entry(period).or_insert(record.made());
                }
            }
            chosen.extend(firsts.into_values().rev().take(count as usize));
        }
        chosen
    }
}

/// Whether a backup surely has an earlier state than the one that began at `made`. One that began shortly before may
/// have waited for its state, and have the later one.
pub(crate) fn has_earlier_state(record: &Record, made: i64) -> bool {
    record.made() < made - HOUR_S
}

#[cfg(test)]
#[path = "retention_test.rs"]
mod tests;
