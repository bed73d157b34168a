//! Infers a volume's retention and key from backups that versions before 0.6 have made. Those versions stored neither
//! in the cluster, and their backups name no cluster.

use super::store::{Backups, Stored};
use holdfast_common::error::ClientError;
use holdfast_proto::custody::{DEFAULT_RETENTION, HOUR_S};
use holdfast_proto::pb::Retention;

/// Only the backups themselves show how many their operator wanted. `all`: those of one bucket.
pub(super) fn retention(all: &[&Stored]) -> Retention {
    let earlier = all.iter().filter(|stored| stored.history.cluster.is_empty());
    let made: Vec<i64> = earlier.map(|stored| stored.backup.made).collect();
    Retention { hourly: hourly_of(&made), ..DEFAULT_RETENTION }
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
