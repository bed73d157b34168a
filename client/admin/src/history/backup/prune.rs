//! Deletes the backups that the retention does not keep, and then tells the cluster which objects the others need.
//! Only the owner of the volume's prefix deletes, and a backup goes before any of its data.

use super::retention::{Fate, Rules, has_earlier_state};
use super::store::{Backup, Backups, Stored};
use super::unfinished::{Bucket, Unfinished};
use super::{Job, newer};
use crate::volume::catalog::{Catalog, Contents};
use crate::volume::records::Record;
use holdfast_backups::holds::{PINNED_UNTIL, pin_key};
use holdfast_backups::survey::Survey;
use holdfast_common::error::ClientError;
use holdfast_proto::custody::{DAY_S, HOUR_S, has_follower};
use holdfast_proto::date::rfc3339;
use holdfast_proto::limits::BACKUP_KEEPS_OBJECTS_S;
use holdfast_proto::pb::{self, Retention};
use holdfast_volume::layers::owner::{Guard, Permit};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

pub use super::marks::pin;

const SHORTEST: Retention = Retention { hourly: 1, daily: 0, weekly: 0 };

/// The facts in the cluster on which a plan depends.
#[derive(Clone, PartialEq)]
struct Conditions {
    retention: Option<Retention>,
    history_s: u64,
    pins: Vec<i64>,
    doubt: String,
    inherits_until: i64,
    /// The log index of the newest backup in the primary bucket.
    newest_index: u64,
}

impl Conditions {
    fn of(status: &pb::VolumeStatusReply) -> Conditions {
        let pb::VolumeSettings { retention, history_s, .. } = status.settings.clone().unwrap_or_default();
        let pb::Custody { pins, doubt, inherits_until, newest_backup_index, .. } =
            status.custody.clone().unwrap_or_default();
        Conditions { retention, history_s, pins, doubt, inherits_until, newest_index: newest_backup_index }
    }
}

/// Spares an idle volume the listings of a pruning that would delete nothing.
#[derive(Clone)]
pub(super) struct LastPruning {
    conditions: Conditions,
    valid_until: i64,
    /// The log indexes of the kept backups.
    pub indexes: RangeInclusive<u64>,
}

impl LastPruning {
    pub(crate) fn is_current(&self, status: &pb::VolumeStatusReply, now: i64) -> bool {
        now < self.valid_until && self.conditions == Conditions::of(status)
    }
}

/// The backups of a volume in one bucket, each with its fate.
pub(super) struct Plan {
    /// Oldest first.
    backups: Vec<(Record, Fate)>,
    survey: Survey,
    unfinished: Unfinished,
    rules: Rules,
    conditions: Conditions,
    /// The right to delete. None: the owner is in doubt, and all backups are kept.
    pub permit: Option<Permit>,
}

impl Plan {
    fn with_fate(&self, is_wanted: fn(Fate) -> bool) -> impl DoubleEndedIterator<Item = &Record> + Clone {
        self.backups.iter().filter(move |(_, fate)| is_wanted(*fate)).map(|(record, _)| record)
    }

    pub fn kept(&self) -> impl DoubleEndedIterator<Item = &Record> + Clone {
        self.with_fate(|fate| fate != Fate::Expired)
    }

    pub(crate) fn continuous(&self) -> impl Iterator<Item = &Record> {
        self.with_fate(|fate| fate == Fate::Continuous)
    }

    fn expired(&self) -> impl Iterator<Item = &Record> {
        self.with_fate(|fate| fate == Fate::Expired)
    }

    pub(crate) fn kept_backups(&self) -> Vec<Backup> {
        self.kept().filter(|record| !record.is_lost()).map(|record| record.stored.backup.clone()).collect()
    }

    /// Whether an unfinished backup may have an older state than all others. Then it may need any deleted slice.
    pub(crate) fn needs_all_slices(&self) -> bool {
        self.rules.unfinished.is_some_and(|made| !self.kept().any(|record| has_earlier_state(record, made)))
    }

    /// The log index after which these backups and the unfinished ones need deleted slices.
    fn oldest_index_of<'a>(&self, records: impl Iterator<Item = &'a Record>) -> Option<u64> {
        if self.needs_all_slices() { Some(0) } else { records.map(|record| record.entry.log_index).min() }
    }

    fn oldest_index(&self) -> Option<u64> {
        self.oldest_index_of(self.kept())
    }

    /// Takes the log index of a new backup. A slow one ends after those with later states.
    pub(crate) fn set_newest_index(&mut self, made: &Backup) {
        let own = self.kept().filter(|record| record.is_own && !record.is_lost());
        self.conditions.newest_index = own.map(|record| record.entry.log_index).fold(made.log_index, u64::max);
    }

    pub(crate) fn is_continuous(&self, backup: &Backup) -> bool {
        self.continuous().any(|record| record.made() == backup.made)
    }

    /// After `execute`. `followed`: the backup that gets this job's changes.
    pub fn finish(self, followed: &Backup) -> LastPruning {
        let indexes = self.oldest_index().unwrap_or(0).min(followed.log_index)..=self.conditions.newest_index;
        let kept = self.backups.into_iter().filter(|(_, fate)| *fate != Fate::Expired).map(|(record, _)| record);
        // The job's hours did not begin exactly with this plan.
        let valid_until = self.rules.next_change(kept.collect(), followed.made) - HOUR_S / 2;
        LastPruning { conditions: self.conditions, valid_until, indexes }
    }

    /// Puts lost pins back, for the readers that have no catalog.
    pub(crate) async fn mirror_pins(&self, backups: &Backups, catalog: Catalog<'_>) -> Result<(), ClientError> {
        for (record, _) in &self.backups {
            if record.is_pinned() && !record.is_lost() && !is_pinned(&record.stored.backup) {
                catalog.mirror_pin(backups, &record.stored.backup).await?;
            }
        }
        Ok(())
    }

    /// Deletes the expired backups, and the remains of killed ones. One that has got a hold or a pin meanwhile is kept.
    /// `catalog`: None for a replica.
    pub(crate) async fn execute(&mut self, backups: &Backups, catalog: Option<Catalog<'_>>) -> Result<(), ClientError> {
        let kept = self.kept_backups();
        let (Some(_), Some(oldest), Some(newest)) = (&self.permit, kept.first(), kept.last()) else { return Ok(()) };
        for (record, fate) in &mut self.backups {
            let backup = &record.stored.backup;
            if !record.is_pinned() && self.survey.directory(backup).is_pinned() {
                tracing::warn!(backup = backup.made(), "removing the object of a pin that the catalog does not have");
                backups.release(&pin_key(backup)).await?;
            }
            if *fate != Fate::Expired {
                backups.remove_stale_marks(backup, self.survey.directory(backup), self.rules.now).await?;
            } else if !backups.condemn(backup, self.rules.now).await? {
                *fate = Fate::Continuous;
            }
        }
        if let Some(catalog) = catalog {
            let pinned = catalog.remove(self.expired().map(Record::made).collect()).await?;
            for (_, fate) in self.backups.iter_mut().filter(|(record, _)| pinned.contains(&record.made())) {
                *fate = Fate::Continuous;
            }
        }
        let name_of = |record: &Record| record.stored.backup.name();
        let expired: BTreeSet<String> = self.expired().map(name_of).collect();
        let Unfinished { running, given_up } = &self.unfinished;
        // A directory that has appeared since the listing is being written, however old its name is.
        let listed = self.survey.of_volume(&newest.uuid).map(|(made, _)| made);
        let is_spared = |made: &i64| running.contains(made) || self.kept().any(|record| record.made() == *made);
        let old = listed.filter(|made| *made < oldest.made.max(newest.made - DAY_S) && !is_spared(made));
        let remains: BTreeSet<String> =
            old.chain(given_up.iter().copied()).map(|made| Backup { made, ..newest.clone() }.name()).collect();
        let is_due = |name: &str, is_complete: bool| expired.contains(name) || (!is_complete && remains.contains(name));
        backups.delete(newest, is_due).await
    }

    /// Names the oldest pins and holds, with the commands that end them.
    fn obstacles(&self, volume: &str) -> String {
        let describe = |record: &Record| {
            let made = record.stored.backup.made();
            if record.is_pinned() {
                return format!("; the backup of {made} is pinned (`holdfast backup {volume} --unpin {made}`)");
            }
            let hosts = self.survey.directory(&record.stored.backup).holders(self.rules.now).join(", ");
            format!("; the backup of {made} is held by {hosts} (`holdfast backup {volume} --release {made}`)")
        };
        self.kept().filter(|record| record.is_held(self.rules.now)).take(3).map(describe).collect()
    }

    /// Keeps only the newest complete backup, and the one that gets changes.
    fn keep_only_current(&mut self) {
        let newest =
            |is_wanted: fn(&Record) -> bool| self.kept().rfind(|it| it.is_own && is_wanted(it)).map(Record::made);
        let Some(complete) = newest(Record::is_complete) else { return };
        let followed = newest(|record| record.entry.is_followed);
        for (record, fate) in &mut self.backups {
            if record.made() != complete && Some(record.made()) != followed {
                *fate = Fate::Expired;
            }
        }
    }
}

impl Job {
    /// Decides which backups stay. `guard`: of the volume's own bucket, also for a replica.
    pub(super) async fn plan(
        &self,
        contents: Contents,
        guard: &Guard,
        bucket: Bucket<'_>,
    ) -> Result<Plan, ClientError> {
        let is_primary = !matches!(bucket, Bucket::Replica);
        let standing = guard.check().await?;
        let warn =
            |doubt: &String| self.operator.remark(&format!("warning: no backup or object is deleted, because {doubt}"));
        let permit = standing.inspect_err(warn).ok();
        let status = self.status_now().await?;
        let conditions = Conditions::of(&status);
        let settings = status.settings.unwrap_or_default();
        let now = self.now();
        let unfinished = Unfinished::sort_out(&contents, &settings, bucket, permit.is_some(), now).await?;
        let Contents { records, survey } = contents;
        let present: Vec<&Stored> = records.iter().filter(|it| !it.is_lost()).map(|record| &record.stored).collect();
        let retention = self.retention(&settings, &present).await?;
        // The operator needs some days to get back what a recovery has lost.
        let recovery = self.recovery.filter(|recovery| now - recovery.recovered < BACKUP_KEEPS_OBJECTS_S);
        let plain: Vec<Backup> = present.iter().map(|stored| stored.backup.clone()).collect();
        let newer = recovery.and_then(|recovery| newer::than(&recovery, &plain));
        let rules = Rules {
            retention,
            counts_only: self.is_single && self.keep.is_some() && settings.retention.is_none(),
            history_s: settings.history_s,
            since: newer.map_or(i64::MAX, |newer| newer.made),
            inherits: permit.as_ref().is_some_and(|permit| permit.first_own_session.is_some()),
            // The lease of a replica admits one job at a time, and that follows the newest backup.
            has_follower: is_primary && has_follower(&status.custody.unwrap_or_default(), now),
            unfinished: unfinished.running.first().copied(),
            now,
        };
        let fates = if permit.is_some() { rules.fates(&records) } else { vec![Fate::Continuous; records.len()] };
        let backups = records.into_iter().zip(fates).collect();
        Ok(Plan { backups, survey, unfinished, rules, conditions, permit })
    }

    /// After a new or renewed backup in the primary bucket. `deleted_bytes`: of the slices that it lists as deleted.
    pub(super) async fn prune(
        &self,
        plan: &mut Plan,
        backups: &Backups,
        settings: &pb::VolumeSettings,
        made: &Backup,
        deleted_bytes: u64,
    ) -> Result<(), ClientError> {
        let newest_index = plan.conditions.newest_index;
        let note =
            |oldest_index: Option<u64>| note_of(settings, oldest_index.unwrap_or(0).min(made.log_index)..=newest_index);
        // This fails if the volume has left the bucket.
        let oldest_index = plan.oldest_index_of(plan.backups.iter().map(|(record, _)| record));
        self.upkeep.note_backup(note(oldest_index)).await?;
        let custody = pb::NoteCustodyOp {
            history_bytes: Some(deleted_bytes + plan.kept().map(|record| record.stored.backup.bytes).sum::<u64>()),
            backup_cluster: Some(self.cluster.clone()),
            newest_state: Some(made.until()),
            ..Default::default()
        };
        self.update_custody(custody).await?;
        plan.mirror_pins(backups, self.catalog(settings)).await?;
        plan.execute(backups, Some(self.catalog(settings))).await?;
        for damage in plan.kept().filter(|it| it.stored.missing_part.is_some()).filter_map(|it| it.stored.damage()) {
            self.operator.remark(&format!("warning: {damage}: run `holdfast fsck`"));
        }
        if let Some(made) = plan.rules.unfinished.map(rfc3339) {
            self.operator.remark(&format!(
                "note: the backup of {made} is unfinished, so the data that it may need stays for up to a day; if its \
                 process has ended, run `holdfast backup {} --delete {made}`",
                settings.name
            ));
        }
        if plan.oldest_index() != oldest_index {
            self.upkeep.note_backup(note(plan.oldest_index())).await?;
        }
        Ok(())
    }

    /// Prunes without a new backup, because the bucket is full. Returns what the operator should know.
    /// A job that follows runs unattended, so it never gives up objects of the last backup.
    pub(super) async fn free_space(&self, mut plan: Plan, backups: &Backups) -> Result<String, ClientError> {
        if plan.permit.is_none() || plan.backups.is_empty() {
            return Ok(String::new());
        }
        let name = &self.settings.name;
        let obstacles = plan.obstacles(name);
        let rules = &plan.rules;
        let is_shortest = rules.retention == SHORTEST && rules.history_s == 0;
        let is_protected =
            !obstacles.is_empty() || rules.inherits || rules.since != i64::MAX || rules.unfinished.is_some();
        // The next backup would have released deleted data anyway. The old one still restores all unchanged files.
        let may_give_up = self.is_single && is_shortest && !is_protected;
        if may_give_up {
            plan.keep_only_current();
        }
        let kept_count = plan.kept().count();
        plan.execute(backups, Some(self.catalog(&self.settings))).await?;
        let gives_up_history = may_give_up && plan.kept().count() == kept_count;
        let oldest_index = if gives_up_history { Some(u64::MAX) } else { plan.oldest_index() };
        self.update_custody(pb::NoteCustodyOp { oldest_index, ..Default::default() }).await?;
        if gives_up_history {
            return Ok("; mounts now delete the objects of removed files, so back up again in a minute".to_owned());
        }
        if plan.rules.inherits {
            return Ok(format!(
                "{obstacles}; inherited objects stay for a week, or until `holdfast gc {name} --adopt`"
            ));
        }
        if is_shortest && !obstacles.is_empty() {
            return Ok(format!("{obstacles}; end that, and run `holdfast backup` by hand"));
        }
        let history = if plan.rules.history_s > 0 { " --history 0" } else { "" };
        Ok(format!(
            "{obstacles}; to free the data of removed files, shorten the history (`holdfast config {name}{history} \
             --keep-hourly 1 --keep-daily 0 --keep-weekly 0`), and run `holdfast backup` by hand"
        ))
    }
}

/// Tells the cluster that the volume is backed up now, and which log indexes its backups have.
pub(super) fn note_of(settings: &pb::VolumeSettings, indexes: RangeInclusive<u64>) -> pb::NoteBackupOp {
    pb::NoteBackupOp {
        name: settings.name.clone(),
        oldest_index: *indexes.start(),
        newest_index: *indexes.end(),
        uuid: settings.uuid.clone(),
        url: settings.storage.as_ref().map(|storage| storage.url.clone()).unwrap_or_default(),
        recovery: None,
    }
}

/// Whether the operator has pinned the backup.
pub fn is_pinned(backup: &Backup) -> bool {
    backup.held_until == Some(PINNED_UNTIL)
}
