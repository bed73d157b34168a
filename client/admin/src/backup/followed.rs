//! Protects the backup to which a job appends changes in the primary bucket. Pruning keeps that backup. If it is
//! deleted nevertheless, as clients up to version 0.6 do, the job notices and makes a new one.

use super::Job;
use super::store::{Backup, Backups, MANIFEST, Stored, store_error};
use bytes::Bytes;
use holdfast_blocks::object::ObjectError;
use holdfast_common::error::ClientError;
use holdfast_proto::custody::{FOLLOW_LAG_MAX_S, has_stopped_following};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// Shortest time between two checks that the backup exists. Each costs a request.
const CHECK_PAUSE: Duration = Duration::from_secs(10);
/// The backup of an idle volume is checked after this time.
const IDLE_CHECK_AFTER: Duration = Duration::from_secs(120);

fn marker_key(backup: &Backup) -> String {
    format!("{}/followed", backup.name())
}

/// Marks a backup as one that will get changes. Must precede the manifest, so that no pruning sees it unmarked.
pub(super) async fn mark(backups: &Backups, backup: &Backup) -> Result<(), ClientError> {
    let text = Bytes::from_static(b"Changes are appended to this backup.\n");
    backups.store.put(&marker_key(backup), text).await.map_err(store_error)
}

/// The time of the backup to which a running job appends. `heartbeat`: the time that such a job has last reported.
pub(super) async fn find(
    backups: &Backups,
    candidates: &[&Stored],
    heartbeat: i64,
    now: i64,
) -> Result<Option<i64>, ClientError> {
    let listed = backups.store.list("").await.map_err(store_error)?;
    let keys: BTreeSet<String> = listed.into_iter().map(|(key, _)| key).collect();
    // Jobs of version 0.6 write no marker.
    let was_followed = |backup: &&Backup| backup.changes_until.is_some() || keys.contains(&marker_key(backup));
    let newest = candidates.iter().map(|stored| &stored.backup).filter(was_followed).max_by_key(|backup| backup.made);
    // The backup's own time covers a job that has sent no heartbeat yet.
    let is_running = |backup: &&Backup| now.saturating_sub(heartbeat.max(backup.until())) <= FOLLOW_LAG_MAX_S;
    Ok(newest.filter(is_running).map(|backup| backup.made))
}

/// Waits for the end of the second that names a single backup, if another job appends changes. A restore prefers the
/// single backup to changes of the same second, so its state must include all of them.
pub(super) async fn wait_for_next_second(job: &Job, single: &Backup) -> Result<(), ClientError> {
    let custody = job.status_now().await?.custody.unwrap_or_default();
    if custody.followed != 0 && !has_stopped_following(&custody, job.now()) {
        let left_ms = (single.made + 1) * 1000 - job.now_ms();
        sleep(Duration::from_millis(left_ms.clamp(0, 1000).unsigned_abs())).await;
    }
    Ok(())
}

/// Returns when the backup has lost its manifest. `appended` is notified after each write of changes.
pub(super) async fn until_deleted(backups: &Backups, backup: &Backup, appended: &Notify) {
    let manifest = format!("{}/{MANIFEST}", backup.name());
    loop {
        let _ = timeout(IDLE_CHECK_AFTER, appended.notified()).await;
        if matches!(backups.store.head(&manifest).await, Err(ObjectError::NotFound(_))) {
            return;
        }
        sleep(CHECK_PAUSE).await;
    }
}
