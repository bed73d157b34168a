//! Deletes the backups that the retention does not keep, and tells the cluster which objects the others need. Only
//! the owner of the volume's prefix deletes, and never its newest complete backup or the followed one.

use super::retention::Rules;
use super::store::{Backup, Backups, HELD, History, Stored, store_error};
use super::{Job, followed, newer};
use crate::time;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_daemon::key_ring::KeyRing;
use holdfast_daemon::show::hex;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::custody::{DAY_S, HOUR_S};
use holdfast_proto::limits::BACKUP_KEEPS_OBJECTS_S;
use holdfast_proto::pb::{self, Retention};
use holdfast_volume::layers::owner::{Guard, Permit};
use std::collections::BTreeSet;

/// A pin is a hold that never ends, so older versions respect it too.
const PINNED_UNTIL: i64 = 999_999_999_999;

/// The backups of a volume in one bucket, divided into kept and expired ones.
pub(super) struct Plan {
    /// The backups that stay, oldest first.
    pub kept: Vec<Stored>,
    /// The backups to delete.
    old: Vec<Stored>,
    /// One of the kept backups stays only because a job appends changes to it.
    spares_followed: bool,
    retention: Retention,
    /// The retention is a setting of the volume, and no default or flag.
    is_configured: bool,
    /// The right to delete. None: the owner is in doubt, and all backups are kept.
    pub permit: Option<Permit>,
}

impl Plan {
    pub fn kept_backups(&self) -> Vec<Backup> {
        self.kept.iter().map(|stored| stored.backup.clone()).collect()
    }

    /// Protects the kept backups, if clients before version 0.6 would prune more of them.
    pub async fn protect(&self, backups: &Backups, now: i64) {
        let is_sole_owner = self.permit.as_ref().is_some_and(|permit| permit.first_own_session.is_none());
        if let Some(oldest) = self.kept.first()
            && (self.is_configured || !is_sole_owner)
        {
            backups.hold_for_old_clients(&oldest.backup, now).await;
        }
    }

    /// Deletes the old backups, and the remains of killed ones.
    pub async fn execute(&self, backups: &Backups) -> Result<(), ClientError> {
        let Some((_, newest)) = self.permit.as_ref().zip(self.kept.last()) else { return Ok(()) };
        let old: BTreeSet<String> = self.old.iter().map(|stored| stored.backup.name()).collect();
        // A later one may still be written.
        let given_up = (newest.backup.made - DAY_S).max(self.kept[0].backup.made);
        let given_up = Backup { made: given_up, ..newest.backup.clone() }.name();
        let is_due = |name: &str, is_complete: bool| old.contains(name) || (!is_complete && name < given_up.as_str());
        backups.delete(&newest.backup, is_due).await
    }
}

impl Job {
    /// Decides which backups stay.
    ///
    /// `guard`: of the volume's own bucket, also for a replica. `follows`: a busy volume then has more than one backup
    /// an hour, which must not push out those of earlier hours.
    pub(super) async fn plan(&self, backups: &Backups, guard: &Guard, follows: bool) -> Result<Plan, ClientError> {
        let standing = guard.check().await?;
        let settings = self.status_now().await?.settings.unwrap_or_default();
        let uuid = hex(&settings.uuid);
        let mut all = backups.stored().await?;
        all.retain(|stored| stored.backup.uuid == uuid);
        let retention = self.retention(&settings, &all).await?;
        let is_configured = settings.retention.is_some();
        let permit = match standing {
            Ok(permit) => permit,
            Err(doubt) => {
                self.operator.remark(&format!("warning: no backup or object is deleted, because {doubt}"));
                return Ok(Plan {
                    kept: all,
                    old: Vec::new(),
                    spares_followed: false,
                    retention,
                    is_configured,
                    permit: None,
                });
            }
        };
        let now = self.now();
        let hours_since = if follows { now - i64::from(retention.hourly) * HOUR_S } else { i64::MAX };
        // The operator needs some days to get back what a recovery has lost.
        let recovery = self.recovery.filter(|recovery| now - recovery.recovered < BACKUP_KEEPS_OBJECTS_S);
        let plain: Vec<Backup> = all.iter().map(|stored| stored.backup.clone()).collect();
        let newer = recovery.and_then(|recovery| newer::than(&recovery, &plain));
        let since = newer.map_or(hours_since, |newer| hours_since.min(newer.made));
        let history = self.history(&settings);
        let rules = Rules { retention, history: &history, since, inherits: permit.first_own_session.is_some(), now };
        let mut plan = Plan {
            kept: Vec::new(),
            old: Vec::new(),
            spares_followed: false,
            retention,
            is_configured,
            permit: Some(permit),
        };
        for (is_kept, stored) in rules.kept(&all).into_iter().zip(all) {
            if is_kept { plan.kept.push(stored) } else { plan.old.push(stored) }
        }
        Ok(plan)
    }

    /// The same for the primary bucket, where another job may be appending changes to an expired backup. A replica
    /// needs no such care, because its lease admits one job at a time.
    pub(super) async fn plan_primary(
        &self,
        backups: &Backups,
        guard: &Guard,
        follows: bool,
    ) -> Result<Plan, ClientError> {
        let mut plan = self.plan(backups, guard, follows).await?;
        if plan.old.is_empty() {
            return Ok(plan);
        }
        let status = self.status_now().await?;
        let history = self.history(&status.settings.unwrap_or_default());
        let heartbeat = status.custody.map_or(0, |custody| custody.followed);
        let own: Vec<&Stored> = plan.kept.iter().chain(&plan.old).filter(|stored| stored.history == history).collect();
        let followed = followed::find(backups, &own, heartbeat, self.now()).await?;
        if let Some(index) = plan.old.iter().position(|stored| Some(stored.backup.made) == followed) {
            plan.kept.push(plan.old.remove(index));
            plan.kept.sort_by_key(|stored| stored.backup.made);
            plan.spares_followed = true;
        }
        Ok(plan)
    }

    /// After a new backup in the volume's own bucket. Tells the cluster first, so that it does not delete objects that
    /// a kept backup needs. `deleted_bytes`: of the slices that the backup lists as deleted.
    pub(super) async fn prune(
        &self,
        plan: &Plan,
        backups: &Backups,
        settings: &pb::VolumeSettings,
        made: &Backup,
        deleted_bytes: u64,
    ) -> Result<(), ClientError> {
        let history = self.history(settings);
        let note = pb::NoteBackupOp {
            name: made.volume.clone(),
            oldest_index: plan.kept.iter().map(|stored| needed_after(stored, &history, made)).min().unwrap_or(0),
            newest_index: made.log_index,
            uuid: settings.uuid.clone(),
            url: settings.storage.as_ref().map(|storage| storage.url.clone()).unwrap_or_default(),
            recovery: None,
        };
        self.upkeep.note_backup(note).await?;
        let history_bytes = deleted_bytes + plan.kept.iter().map(|stored| stored.backup.bytes).sum::<u64>();
        let custody = pb::NoteCustodyOp {
            history_bytes: Some(history_bytes),
            backup_cluster: Some(history.cluster),
            ..Default::default()
        };
        self.update_custody(custody).await?;
        plan.execute(backups).await
    }

    /// Prunes without a new backup, because the bucket is full. Returns what the operator should know.
    /// A job that `follows` runs unattended, so it never gives up objects of the last backup.
    pub(super) async fn free_space(
        &self,
        plan: &Plan,
        backups: &Backups,
        follows: bool,
    ) -> Result<String, ClientError> {
        let (Some(permit), Some(newest)) = (&plan.permit, plan.kept.last()) else { return Ok(String::new()) };
        let history = self.history(&self.settings);
        let needed = |stored: &Stored| if stored.history == history { stored.backup.log_index } else { 0 };
        // The next backup would have released deleted data anyway. The old one still restores all unchanged files.
        let gives_up_history = !follows
            && plan.retention == Retention { hourly: 1, daily: 0, weekly: 0 }
            && plan.kept.len() == 1 + usize::from(plan.spares_followed)
            && newest.backup.held_until.is_none()
            && permit.first_own_session.is_none()
            && self.has_custody();
        let oldest_index = if gives_up_history { Some(u64::MAX) } else { plan.kept.iter().map(needed).min() };
        plan.execute(backups).await?;
        self.update_custody(pb::NoteCustodyOp { oldest_index, ..Default::default() }).await?;
        if gives_up_history {
            return Ok("; mounts now delete the objects of removed files, so back up again in a minute".to_owned());
        }
        Ok(format!(
            "; to free the data of removed files, shorten the history (`holdfast config {} --keep-hourly 1 \
             --keep-daily 0 --keep-weekly 0`), and run `holdfast backup` by hand",
            self.settings.name
        ))
    }
}

/// The log index after which deleted objects may belong to the backup. 0, which keeps all objects, if the backup has
/// the index of another log, because the volume was restored since.
fn needed_after(stored: &Stored, history: &History, made: &Backup) -> u64 {
    let backup = &stored.backup;
    let is_comparable = if stored.history.cluster.is_empty() {
        backup.log_index <= made.log_index && !backup.is_of_another_history(made.next_session)
    } else {
        stored.history == *history
    };
    if is_comparable { backup.log_index.min(made.log_index) } else { 0 }
}

/// Whether the operator has pinned the backup.
pub fn is_pinned(backup: &Backup) -> bool {
    backup.held_until == Some(PINNED_UNTIL)
}

/// Keeps the backup of this time whatever the retention says, or ends that.
///
/// # Errors
/// There is no such backup, or the cluster or the store does not answer.
pub async fn pin(config: MetaConfig, volume: &str, made: i64, is_wanted: bool) -> Result<(), ClientError> {
    let settings = MetaClient::connect(config.clone()).await?.settings(volume).await?;
    holdfast_meta::admin::check_admin(&config).await?;
    let backups = Backups::open(&settings.storage.clone().unwrap_or_default(), volume, KeyRing::default())?;
    let wanted = Backup::of(&settings, made);
    if !backups.list().await?.iter().any(|backup| backup.name() == wanted.name()) {
        let time = time::show(made);
        return Err(ClientError::Failed(format!("there is no backup of {time}: see `holdfast backup --list`")));
    }
    let key = format!("{}/{HELD}{PINNED_UNTIL}-pinned", wanted.name());
    if !is_wanted {
        return backups.release(&key).await;
    }
    backups.store.put(&key, Bytes::from_static(b"This backup is pinned.\n")).await.map_err(store_error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::retention::tests::stored;

    #[test]
    fn a_backup_from_before_a_restore_needs_all_objects() {
        let backup = |cluster, log_index, next_session| {
            let plain = stored(0, cluster);
            Stored { backup: Backup { log_index, next_session, ..plain.backup.clone() }, ..plain }
        };
        let needed = |old: &Stored, made: Stored| needed_after(old, &made.history, &made.backup);
        let old = backup("", 500, 70);
        let restored = old.backup.session_after_restore();
        assert_eq!(needed(&old, backup("a", 900, 80)), 500);
        assert_eq!(needed(&old, backup("a", 900, restored + 9)), 0);
        assert_eq!(needed(&old, backup("a", 300, 80)), 0);
        // The volume was restored from an earlier backup than this one.
        assert_eq!(needed(&backup("", 500, 90), backup("a", 900, restored)), 0);
        assert_eq!(needed(&backup("", 600, restored), backup("a", 900, restored + 9)), 600);
        // The restore of another volume has skipped sessions.
        assert_eq!(needed(&backup("a", 500, 70), backup("a", 900, restored + 9)), 500);
        assert_eq!(needed(&backup("b", 500, 70), backup("a", 900, 80)), 0);
    }
}
