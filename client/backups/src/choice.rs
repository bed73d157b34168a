//! Chooses the backup and the changes that give the state of some time. It is always a state that has existed.
//! A time means the end of its second.

use crate::chain::Numbered;
use crate::completeness::Unsaved;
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
    /// The last object may also have changes after `time`, which are not part of the state.
    pub changes: Vec<Numbered>,
    /// The volume had this state at the end of this second, since 1970.
    pub time: i64,
    /// Set if the state is older than the asked time, and changes in between may be missing.
    pub unsaved: Option<Unsaved>,
    /// Names the missing object that a later state would need.
    pub damage: Option<String>,
}

/// The newest whole state that is not newer than `at`. `all` begins with the oldest backup.
pub fn choose(all: &[Stored], name: &str, at: Option<i64>) -> Result<Choice, ClientError> {
    let Some(oldest) = all.first() else {
        return Err(ClientError::Failed(format!("the bucket has no backup of a volume \"{name}\"")));
    };
    if let Some(at) = at.filter(|at| *at > all.iter().map(Stored::complete_until).fold(now(), i64::max)) {
        return Err(ClientError::Usage(format!("--at {} is in the future", time::show(at))));
    }
    let asked = at;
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
    let has_spanning = whole.clone().any(|stored| stored.complete_until() >= at && !may_be_later(stored, at));
    let rank = |stored: &&Stored| {
        (is_alike(&stored.backup), !(has_spanning && may_be_later(stored, at)), last_state(stored, at))
    };
    // Among equals, this takes the newest backup.
    let Some(best) = whole.max_by_key(rank) else {
        return Err(ClientError::Failed(format!(
            "{}, and no earlier one is complete",
            last.damage().unwrap_or_default()
        )));
    };
    let time = last_state(best, at);
    let hides_more = |stored: &&Stored| {
        let last_time = stored.changes.gap.map_or(stored.backup.until(), |gap| gap.last_time);
        at > time && last_time >= time
    };
    let unsaved = asked.filter(|asked| *asked > time).map(|asked| Unsaved {
        asked,
        before: time,
        after: next_state(all, &best.backup.uuid, asked),
    });
    Ok(Choice {
        backup: best.backup.clone(),
        changes: objects_for(best, time).to_vec(),
        time,
        unsaved,
        damage: candidates.filter(hides_more).find_map(Stored::damage),
    })
}

/// The last second until `at` whose state a backup has. The backup is not newer than `at`.
fn last_state(stored: &Stored, at: i64) -> i64 {
    if !stored.changes.lacks_seconds || at >= stored.backup.until() {
        return stored.complete_until().min(at);
    }
    saved_at(&stored.backup, objects_for(stored, at))
}

/// The first second after `at` whose state a backup of the volume has, if no backup has that of `at`.
fn next_state(all: &[Stored], uuid: &str, at: i64) -> Option<i64> {
    let whole = all.iter().filter(|stored| stored.backup.uuid == uuid && stored.missing_part.is_none());
    let states = whole.flat_map(|stored| {
        let of_changes = stored.changes.usable.iter().map(|object| object.time);
        of_changes.chain([stored.backup.made])
    });
    states.filter(|time| *time > at).min()
}

/// Whether the backup was still reading its state at this time. It may have waited for the node, and have a later
/// state. Its first settings were written when it had read everything. The backup's own second always means the backup.
fn may_be_later(stored: &Stored, at: i64) -> bool {
    at > stored.backup.made && stored.settings.as_ref().is_some_and(|first| first.number == 0 && first.time > at)
}

/// The objects that may have changes until the end of the second `time`.
fn objects_for(stored: &Stored, time: i64) -> &[Numbered] {
    let usable = &stored.changes.usable;
    let count = usable.iter().take_while(|object| object.time <= time).count();
    // An object is named by its last change, so the next one may begin with earlier changes.
    let needs_next = !stored.changes.lacks_seconds && count < usable.len();
    &usable[..count + usize::from(needs_next)]
}

/// When the state that these changes lead to was saved.
pub(crate) fn saved_at<'a>(backup: &Backup, changes: impl IntoIterator<Item = &'a Numbered>) -> i64 {
    changes.into_iter().map(|object| object.time).fold(backup.made, i64::max)
}

impl Choice {
    /// Refuses a state that may lack changes from before the asked time.
    pub fn refuse_unsaved(&self) -> Result<(), ClientError> {
        let Some(unsaved) = self.unsaved else { return Ok(()) };
        Err(ClientError::Failed(format!("nothing was restored: {}", unsaved.refusal())))
    }

    /// Refuses a state that is older than the one that was asked for, because an object is missing.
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
    use crate::completeness::confirm;

    /// A backup of a version before 0.10.
    fn old(made: i64, changes: &[(u64, i64)]) -> Stored {
        let mut stored = stored(made, changes);
        stored.changes.lacks_seconds = true;
        stored
    }

    fn unsaved(all: &[Stored], at: i64) -> Option<Unsaved> {
        choose(all, "v", Some(at)).expect("a state").unsaved
    }

    fn gap(asked: i64, before: i64, after: Option<i64>) -> Option<Unsaved> {
        Some(Unsaved { asked, before, after })
    }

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
        assert_eq!(chosen(&all, Some(4000)), Ok((3600, 4000, 2)));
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
        let all = [old(0, &[(0, 5), (1, 35)]), old(10, &[])];
        assert_eq!(chosen(&all, Some(9)), Ok((0, 5, 1)));
        assert_eq!(chosen(&all, Some(15)), Ok((10, 10, 0)));
        assert_eq!(chosen(&all, Some(35)), Ok((0, 35, 2)));
    }

    #[test]
    fn a_backup_has_every_second_until_its_last_object_and_no_later_one() {
        let all = [stored(0, &[(0, 5), (1, 35), (2, 40)]), stored(10, &[]), stored(100, &[])];
        assert_eq!(chosen(&all, Some(15)), Ok((0, 15, 2)));
        assert!((0..=40).chain([100]).all(|at| unsaved(&all, at).is_none()));
        assert_eq!(unsaved(&all, 41), gap(41, 40, Some(100)));
        assert_eq!(unsaved(&all, 101), gap(101, 100, None));
        assert_eq!(choose(&all, "v", None).expect("a state").unsaved, None);
    }

    #[test]
    fn a_mark_counts_only_with_all_objects_before_it() {
        let mut all = [stored(0, &[(0, 5), (1, 35)])];
        all[0].changes.marks = vec![Numbered { number: 2, time: 60, key: String::new() }];
        assert_eq!(unsaved(&all, 60), None);
        assert_eq!(unsaved(&all, 61), gap(61, 60, None));
        all[0] = Stored { changes: Chain { usable: Vec::new(), ..all[0].changes.clone() }, ..stored(0, &[]) };
        assert_eq!(unsaved(&all, 60), gap(60, 0, None));
    }

    #[test]
    fn the_cluster_vouches_for_idle_time_only_after_the_newest_state() {
        let confirmed = |newest_state, cluster, at| {
            let mut all = [stored(0, &[(0, 5)]), stored(20, &[(0, 35)]), stored(30, &[])];
            confirm(&mut all, &pb::Custody { followed: 61, newest_state, ..Default::default() }, cluster);
            unsaved(&all, at)
        };
        assert_eq!(confirmed(35, "", 60), None);
        assert_eq!(confirmed(35, "", 61), gap(61, 60, None));
        assert_eq!(confirmed(35, "", 10), gap(10, 5, Some(20)));
        assert_eq!(confirmed(36, "", 60), gap(60, 35, None), "the bucket has lost an object");
        assert_eq!(confirmed(35, "another cluster", 60), gap(60, 35, None));
    }

    #[test]
    fn an_old_backup_has_only_the_states_of_its_objects() {
        let all = [old(0, &[(0, 5), (1, 35)]), old(100, &[])];
        assert!([0, 5, 35, 100].into_iter().all(|at| unsaved(&all, at).is_none()));
        assert_eq!(unsaved(&all, 20), gap(20, 5, Some(35)));
        assert_eq!(unsaved(&all, 50), gap(50, 35, Some(100)));
    }

    #[test]
    fn a_backup_that_has_waited_for_its_state_yields_to_one_that_followed_meanwhile() {
        let settings = Some(Numbered { number: 0, time: 60, key: String::new() });
        let all = [stored(0, &[(0, 5), (1, 90)]), Stored { settings, ..stored(10, &[(0, 70)]) }];
        assert_eq!(chosen(&all, Some(10)), Ok((10, 10, 1)));
        assert_eq!(chosen(&all, Some(30)), Ok((0, 30, 2)));
        assert_eq!(chosen(&all, Some(60)), Ok((10, 60, 1)));
        assert_eq!(chosen(&all[1..], Some(30)), Ok((10, 30, 1)));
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
