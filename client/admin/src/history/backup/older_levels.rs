//! Backups below feature level 6, and those of clients that keep no catalog. There the bucket is the only record, so
//! this module infers from its objects what the catalog and the volume's settings would say.

use super::Job;
use super::store::{Backup, Backups, Stored};
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::custody::{DEFAULT_RETENTION, HOUR_S};
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, Retention};
use holdfast_volume::layers::owner::Guard;
use std::time::Duration;

/// Between two looks at the feature level, which cost no request.
const LEVEL_POLL: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(60);

impl Job {
    /// Whether the cluster has custody records, and stores these settings.
    pub(super) fn has_custody(&self) -> bool {
        Feature::Custody.is_at(self.meta.level())
    }

    pub(super) fn has_catalog(&self) -> bool {
        Feature::Catalog.is_at(self.meta.level())
    }

    /// Waits for feature level 6, and enters the backups and pins of the primary bucket into the new catalog. The next
    /// pruning of an idle volume would do that up to a day later. `followed`: the backup that gets this job's changes.
    pub(super) async fn fill_new_catalog(&self, backups: &Backups, guard: &Guard, followed: &Backup) {
        while !self.has_catalog() {
            tokio::time::sleep(LEVEL_POLL).await;
        }
        while let Err(error) = self.catalog(&self.settings).reconcile(backups, guard, Some(followed)).await {
            tracing::warn!(%error, "cannot enter the backups into the new catalog; trying again in a minute");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Before level 5, only the backups themselves show how many their operator wants. `all`: those of one bucket.
    pub(super) fn retention_of_older_levels(&self, all: &[&Stored]) -> Retention {
        let earlier = all.iter().filter(|stored| stored.history.cluster.is_empty() || !self.has_custody());
        let made: Vec<i64> = earlier.map(|stored| stored.backup.made).collect();
        Retention { hourly: hourly_of(&made), ..DEFAULT_RETENTION }
    }
}

/// The smallest hourly retention with which a job that follows would have left backups of these times, oldest first.
/// It is the default at least.
fn hourly_of(made: &[i64]) -> u32 {
    let span_s = made.first().zip(made.last()).map_or(0, |(oldest, newest)| newest.abs_diff(*oldest));
    let hours = span_s.div_ceil(HOUR_S as u64).min(made.len() as u64);
    u32::try_from(hours).unwrap_or(u32::MAX).max(DEFAULT_RETENTION.hourly)
}

/// False if a version without fingerprints has encrypted the newest backup with another key.
pub(super) async fn opens_newest(backups: &Backups, uuid: &str) -> Result<bool, ClientError> {
    let all = backups.stored().await?;
    let newest = all.iter().rfind(|stored| stored.backup.uuid == uuid);
    let encrypted = newest.filter(|newest| newest.backup.is_encrypted && newest.history.cluster.is_empty());
    let Some(object) = encrypted.and_then(|newest| newest.settings.as_ref()) else { return Ok(true) };
    match backups.settings(object).await {
        Err(ClientError::Damaged(_)) => Ok(false),
        read => read.map(|_| true),
    }
}

/// Below feature level 6, the cluster knows only the log index of its newest backup. Returns the time of that backup
/// and its damage, if it has any.
pub(crate) async fn check_newest(
    meta: &MetaClient,
    status: &pb::VolumeStatusReply,
    backups: &Backups,
) -> Option<(i64, String)> {
    let noted = status.backed_up.filter(|_| !Feature::Catalog.is_at(meta.level()))?;
    let settings = status.settings.as_ref()?;
    let index = status.custody.as_ref().map_or(0, |custody| custody.newest_backup_index);
    let check = || backups.check_newest(settings, meta.cluster_id(), index);
    // A job may replace the backup while it is read.
    check().await.err()?;
    Some((noted.sec, check().await.err()?.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_history_is_recognised_and_does_not_grow_with_restarts() {
        let hourly = |count: i64, step_s: i64| hourly_of(&(0..count).map(|at| at * step_s).collect::<Vec<_>>());
        assert_eq!([hourly(0, 0), hourly(25, 3600), hourly(145, 600)], [24; 3]);
        assert_eq!([hourly(168, 3601), hourly(169, 3600), hourly(30, 86_400)], [168, 168, 30]);
    }
}
