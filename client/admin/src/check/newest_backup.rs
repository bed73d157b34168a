//! The part of `fsck` that reads the newest backup, so that a status which names a backup means that it restores.

use super::record::Finding;
use crate::inspection::Inspection;
use holdfast_backups::store::Backups;
use holdfast_common::error::ClientError;
use holdfast_daemon::key_ring::KeyRing;

/// A backup job may replace the backup while it is read, so one failure proves nothing.
const ATTEMPTS: usize = 3;

/// Also warns the operator.
pub(super) async fn finding(volume: &Inspection<'_>) -> Finding {
    let mut error = check(volume).await.err()?;
    for _ in 1..ATTEMPTS {
        error = check(volume).await.err()?;
    }
    let finding = match error {
        ClientError::Damaged(why) => {
            format!("the newest backup does not restore ({why}): run `holdfast backup`, then `holdfast fsck`")
        }
        error => format!("the newest backup could not be checked ({error}): run `holdfast fsck` again"),
    };
    volume.operator.remark(&format!("warning: {finding}"));
    Some(finding)
}

async fn check(volume: &Inspection<'_>) -> Result<(), ClientError> {
    let status = volume.meta.volume(&volume.settings.name).await?;
    if status.backed_up.is_none() {
        return Ok(());
    }
    let noted_index = status.custody.map_or(0, |custody| custody.newest_backup_index);
    let settings = status.settings.unwrap_or_default();
    let storage = settings.storage.clone().unwrap_or_default();
    let backups = Backups::open(&storage, &settings.name, KeyRing::default())?;
    backups.check_newest(&settings, volume.meta.cluster_id(), noted_index).await
}
