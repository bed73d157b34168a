//! Finds the backup that has changes which a recovery has lost, because the recovered node had lagged.

use super::store::{Backup, Backups};
use crate::Operator;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb;

/// A change reaches the bucket within so many seconds.
const DELAY_S: i64 = 3;

/// Among the volume's backups, the one with the latest changes that the recovered node lacks.
pub fn than<'a>(recovery: &pb::Recovery, all: &'a [Backup]) -> Option<&'a Backup> {
    let is_newer = |backup: &&Backup| {
        let is_ahead = backup.made + DELAY_S >= recovery.last_change && backup.log_index > recovery.log_index;
        is_ahead || backup.until() > recovery.last_change + DELAY_S
    };
    all.iter().filter(|backup| backup.made <= recovery.recovered).filter(is_newer).max_by_key(|backup| backup.until())
}

/// Warns if the bucket or a replica has such a backup.
///
/// # Errors
/// The volume's own store does not answer.
pub async fn warn(status: &pb::VolumeStatusReply, operator: &dyn Operator) -> Result<(), ClientError> {
    let Some((recovery, settings)) = status.recovery.zip(status.settings.as_ref()) else { return Ok(()) };
    let backups = Backups::open(&settings.storage.clone().unwrap_or_default(), &settings.name, KeyRing::default())?;
    backups.prepare(settings).await?;
    warn_of(&recovery, settings, backups.list().await?, "", operator);
    warn_of_replicas(status, operator).await;
    Ok(())
}

/// The same for the replicas alone.
pub(crate) async fn warn_of_replicas(status: &pb::VolumeStatusReply, operator: &dyn Operator) {
    let Some((recovery, settings)) = status.recovery.zip(status.settings.as_ref()) else { return };
    for replica in &status.replicas {
        let storage = replica.storage.clone().unwrap_or_default();
        let listed = async { Backups::open(&storage, &settings.name, KeyRing::default())?.list().await };
        let place = format!(" --storage {} --bucket {}", storage.kind, storage.url);
        match listed.await {
            Ok(all) => warn_of(&recovery, settings, all, &place, operator),
            Err(error) => operator.remark(&format!("warning: cannot list replica {}: {error}", replica.name)),
        }
    }
}

/// `place`: the flags that name the bucket.
fn warn_of(
    recovery: &pb::Recovery,
    settings: &pb::VolumeSettings,
    mut all: Vec<Backup>,
    place: &str,
    operator: &dyn Operator,
) {
    let uuid = Backup::of(settings, 0).uuid;
    all.retain(|backup| backup.uuid == uuid);
    let Some(newer) = than(recovery, &all) else { return };
    let name = &settings.name;
    operator.remark(&format!(
        "warning: a backup is newer than the recovered node, whose last change was at {}: `holdfast restore \
         {name}{place} --as {name}-newer --at {}` has the changes that the recovery has lost",
        rfc3339(recovery.last_change),
        rfc3339(newer.until())
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backup_between_the_last_change_and_the_recovery_is_newer() {
        let recovery = pb::Recovery { recovered: 200, last_change: 100, log_index: 50 };
        let is_newer = |made, log_index, changes_until| {
            let backup = Backup { log_index, changes_until, ..Backup::of(&pb::VolumeSettings::default(), made) };
            than(&recovery, &[backup]).is_some()
        };
        assert!(is_newer(100, 51, None) && is_newer(150, 90, None) && is_newer(10, 5, Some(110)));
        assert!(!is_newer(100, 49, Some(102)), "the node has all of it");
        assert!(!is_newer(10, 999, None), "of the log before a restore");
        assert!(!is_newer(201, 60, None), "of the new cluster");
    }
}
