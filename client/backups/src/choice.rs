//! Chooses the backup and the changes that give the state of some time. It is always a state that has existed.

use crate::chain::Numbered;
use crate::store::{Backup, Stored};
use crate::time::{self, now};
use holdfast_blocks::codec::formats::DATA_KEY;
use holdfast_blocks::codec::key;
use holdfast_common::error::ClientError;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb;

#[derive(Debug)]
pub struct Choice {
    pub backup: Backup,
    pub changes: Vec<Numbered>,
    /// Of the state, in seconds since 1970.
    pub time: i64,
    /// Names the missing object that a later state would need.
    pub damage: Option<String>,
}

/// The newest whole state that is not newer than `at`. `all` begins with the oldest backup.
pub fn choose(all: &[Stored], name: &str, at: Option<i64>) -> Result<Choice, ClientError> {
    let Some((oldest, newest)) = all.first().zip(all.last()) else {
        return Err(ClientError::Failed(format!("the bucket has no backup of a volume \"{name}\"")));
    };
    if let Some(at) = at.filter(|at| *at > newest.backup.until().max(now())) {
        return Err(ClientError::Usage(format!("--at {} is in the future", time::show(at))));
    }
    let at = at.unwrap_or(i64::MAX);
    let old_enough = all.iter().filter(|stored| stored.backup.made <= at);
    let last = old_enough.clone().next_back().ok_or_else(|| {
        let oldest = time::show(oldest.backup.made);
        ClientError::Failed(format!("the oldest backup is of {oldest}: choose that time or a later one"))
    })?;
    // A backup that follows goes on when somebody makes a single one, so an older backup may have the newer state.
    let is_alike =
        |backup: &Backup| (&backup.formats, backup.is_encrypted) == (&last.backup.formats, last.backup.is_encrypted);
    let candidates = old_enough.filter(|stored| stored.backup.uuid == last.backup.uuid);
    let whole = candidates.clone().filter(|stored| stored.missing_part.is_none());
    // Changes reach the bucket late if the volume has an interval, or if a copier lags. So a backup that has later
    // changes may still have an older state at this time than a single one.
    let saved = |stored: &Stored| saved_at(&stored.backup, changes_until(stored, at));
    let has_spanning = whole.clone().any(|stored| stored.backup.until() >= at && !may_be_later(stored, at));
    let rank =
        |stored: &&Stored| (is_alike(&stored.backup), !(has_spanning && may_be_later(stored, at)), saved(stored));
    let Some(best) = whole.clone().max_by_key(rank) else {
        return Err(ClientError::Failed(format!(
            "{}, and no earlier one is complete",
            last.damage().unwrap_or_default()
        )));
    };
    let equals = whole.filter(|stored| is_alike(&stored.backup) == is_alike(&best.backup));
    let time = equals.map(|stored| stored.backup.until().min(at)).fold(best.backup.made, i64::max);
    let hides_more =
        |stored: &&Stored| at > time && stored.changes.gap.map_or(stored.backup.until(), |gap| gap.last_time) >= time;
    Ok(Choice {
        backup: best.backup.clone(),
        changes: changes_until(best, at).cloned().collect(),
        time,
        damage: candidates.filter(hides_more).find_map(Stored::damage),
    })
}

/// Whether the backup was still reading its state at this time. It may have waited for the node, and have a later
/// state. Its first settings were written when it had read everything. The backup's own second always means the backup.
fn may_be_later(stored: &Stored, at: i64) -> bool {
    at > stored.backup.made && stored.settings.as_ref().is_some_and(|first| first.number == 0 && first.time > at)
}

fn changes_until(stored: &Stored, at: i64) -> impl Iterator<Item = &Numbered> {
    stored.changes.usable.iter().take_while(move |object| object.time <= at)
}

/// When the state that these changes lead to was saved.
pub(crate) fn saved_at<'a>(backup: &Backup, changes: impl IntoIterator<Item = &'a Numbered>) -> i64 {
    changes.into_iter().map(|object| object.time).fold(backup.made, i64::max)
}

impl Choice {
    /// Refuses a state that is older than the one that was asked for.
    pub fn refuse_damage(&self) -> Result<(), ClientError> {
        let Some(damage) = &self.damage else { return Ok(()) };
        Err(ClientError::Failed(format!(
            "nothing was restored: {damage}. If the bucket is a replica, wait until it has caught up. Otherwise \
             restore the last state before the gap: --at {}",
            rfc3339(self.time)
        )))
    }
}

/// Gives a backup the data key of its living volume, because the users' key may have changed since. Returns whether the
/// two have the same keystreams.
pub fn take_key(living: &pb::Storage, backup: &mut Backup) -> bool {
    let Some((now, then)) = living.options.get(DATA_KEY).zip(backup.formats.get_mut(DATA_KEY)) else { return false };
    let ((key, salts_now), (_, salts)) = (key::split_key(now), key::split_key(then));
    let is_same = salts == salts_now;
    *then = format!("{key}{salts}");
    is_same
}

/// Whoever can write to the bucket can forge a plain backup. One that follows an encrypted backup is suspect.
pub fn is_suspect(chosen: &Backup, all: &[Stored]) -> bool {
    !chosen.is_encrypted && all.iter().any(|other| other.backup.is_encrypted && other.backup.made < chosen.made)
}

pub(crate) fn warn_if_unvouched(chosen: &Backup, all: &[Stored], operator: &dyn crate::Operator) {
    if is_suspect(chosen, all) {
        let made = chosen.made();
        operator.remark(&format!("warning: the backup of {made} is not encrypted, although earlier ones are"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chain::Chain;

    /// `changes`: numbers and times.
    fn stored(made: i64, changes: &[(u64, i64)]) -> Stored {
        let changes =
            Chain::new(changes.iter().map(|&(number, time)| Numbered { number, time, key: String::new() }).collect());
        let backup = Backup { changes_until: changes.until(), ..Backup::of(&pb::VolumeSettings::default(), made) };
        let history = Default::default();
        Stored {
            backup,
            changes,
            history,
            lacks_blocks: false,
            missing_part: None,
            settings: None,
            unneeded: Vec::new(),
        }
    }

    /// The backup, the time of the state, and the number of its changes.
    fn chosen(all: &[Stored], at: Option<i64>) -> Result<(i64, i64, usize), String> {
        let choice = choose(all, "v", at).and_then(|choice| choice.refuse_damage().map(|()| choice));
        choice.map(|choice| (choice.backup.made, choice.time, choice.changes.len())).map_err(|error| error.to_string())
    }

    #[test]
    fn the_newest_backup_that_is_old_enough_is_taken() {
        let all = [stored(0, &[]), stored(3600, &[(0, 3700), (1, 5000)]), stored(7200, &[])];
        assert_eq!(chosen(&all, None), Ok((7200, 7200, 0)));
        assert_eq!(chosen(&all, Some(7199)), Ok((3600, 5000, 2)));
        assert_eq!(chosen(&all, Some(4000)), Ok((3600, 4000, 1)));
        assert!(chosen(&all, Some(-1)).expect_err("older").contains("oldest backup"));
        assert!(chosen(&all, Some(now() + 9)).expect_err("later").contains("future"));
        assert!(chosen(&[], None).expect_err("none").contains("no backup"));
    }

    #[test]
    fn a_single_backup_does_not_hide_the_later_changes_of_one_that_follows() {
        let all = [stored(0, &[(0, 5), (1, 30)]), stored(10, &[])];
        assert_eq!(chosen(&all, None), Ok((0, 30, 2)));
        assert_eq!(chosen(&all, Some(10)), Ok((10, 10, 0)));
    }

    #[test]
    fn late_changes_do_not_hide_a_single_backup_between_them() {
        let all = [stored(0, &[(0, 5), (1, 35), (3, 50)]), stored(10, &[])];
        assert_eq!(chosen(&all, Some(9)), Ok((0, 9, 1)));
        assert_eq!(chosen(&all, Some(15)), Ok((10, 15, 0)));
        assert_eq!(chosen(&all, Some(35)), Ok((0, 35, 2)));
    }

    #[test]
    fn a_backup_that_has_waited_for_its_state_yields_to_one_that_followed_meanwhile() {
        let settings = Some(Numbered { number: 0, time: 60, key: String::new() });
        let all = [stored(0, &[(0, 5), (1, 90)]), Stored { settings, ..stored(10, &[(0, 70)]) }];
        assert_eq!(chosen(&all, Some(10)), Ok((10, 10, 0)));
        assert_eq!(chosen(&all, Some(30)), Ok((0, 30, 1)));
        assert_eq!(chosen(&all, Some(60)), Ok((10, 60, 0)));
        assert_eq!(chosen(&all[1..], Some(30)), Ok((10, 30, 0)));
    }

    #[test]
    fn a_missing_object_is_named_if_the_state_needs_it() {
        let lacks_part = Stored { missing_part: Some("part-00000".into()), ..stored(200, &[]) };
        let all = [stored(0, &[(0, 5), (2, 30)]), stored(100, &[]), lacks_part];
        assert_eq!(chosen(&all, Some(5)), Ok((0, 5, 1)));
        assert!(chosen(&all, Some(6)).expect_err("a gap").contains("changes-*-00000001"));
        assert_eq!(chosen(&all, Some(150)), Ok((100, 100, 0)));
        assert!(chosen(&all, None).expect_err("a part").ends_with("--at 1970-01-01T00:01:40Z"));
        assert!(chosen(&all[2..], None).expect_err("a part").contains("part-00000"));
    }
}
