//! Keeps one backup job running for each volume. Unless the operator says so, it neither keeps fewer backups than a
//! volume has, nor ends their encryption.

use super::{End, POLL, Runner, before, is_among};
use crate::backup::{self, Job, Options};
use crate::operator::Unattended;
use futures::StreamExt;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use holdfast_common::error::ClientError;
use holdfast_daemon::show::hex;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tracing::Instrument;

const KEEP_MIN: usize = 24;
/// Jobs that start after one look at the volumes.
const STARTS_MAX: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The smallest `keep` with which a job that follows would have left backups of these times, oldest first.
fn keep_of(made: &[i64]) -> usize {
    let span_s = made.first().zip(made.last()).map_or(0, |(oldest, newest)| newest.abs_diff(*oldest));
    made.len().min(span_s.div_ceil(3600) as usize).max(KEEP_MIN)
}

impl Runner<'_> {
    pub(super) async fn back_up(&self, end: &End<'_>) {
        let (mut jobs, mut running) = (FuturesUnordered::new(), BTreeMap::<u32, AbortHandle>::new());
        let lists = futures::stream::unfold(Duration::ZERO, |pause| async move {
            tokio::time::sleep(pause).await;
            Some((self.volumes().await, POLL))
        });
        let mut lists = pin!(lists.take_until(end.clone()));
        loop {
            let mut volumes = tokio::select! {
                list = lists.next() => match list {
                    Some(Ok(volumes)) => volumes,
                    // The renewal of the lease reports a silent cluster.
                    Some(Err(_)) => continue,
                    None => break,
                },
                Some(_) = jobs.next() => continue,
            };
            let ids: BTreeSet<u32> = volumes.iter().map(|volume| volume.id).collect();
            running.extract_if(.., |id, _| !ids.contains(id)).for_each(|(_, job)| job.abort());
            volumes.retain(|volume| self.backs_up(volume) && !running.contains_key(&volume.id));
            for volume in volumes.into_iter().take(STARTS_MAX) {
                let (id, span) = (volume.id, tracing::error_span!("backup", volume = volume.name));
                let (job, handle) = abortable(Box::pin(self.follow(volume, end)).instrument(span));
                running.insert(id, handle);
                jobs.push(job);
            }
        }
        // Each job copies its last changes.
        while jobs.next().await.is_some() {}
    }

    /// Returns how many have failed.
    pub(super) async fn back_up_once(&self, volumes: &[pb::VolumeSettings], end: &End<'_>) -> usize {
        let mut failed = 0;
        for volume in volumes.iter().filter(|volume| self.backs_up(volume)) {
            let made = before(end, Box::pin(async { self.begin(volume).await?.once().await })).await;
            match &made {
                Some(Ok(_)) => self.operator.tell(&format!("{}: backup: done", volume.name)),
                Some(Err(error)) => self.operator.remark(&format!("{}: backup: {error}", volume.name)),
                None => {}
            }
            failed += usize::from(!matches!(made, Some(Ok(_))));
        }
        failed
    }

    fn backs_up(&self, volume: &pb::VolumeSettings) -> bool {
        !is_among(&self.options.without_backups, volume)
    }

    async fn follow(&self, volume: pb::VolumeSettings, end: &End<'_>) {
        while let Some(begun) = before(end, self.begin(&volume)).await {
            match begun {
                Ok(job) => return job.follow(end.clone()).await,
                Err(error) => self.operator.remark(&format!("{}: backup: {error}", volume.name)),
            }
            before(end, tokio::time::sleep(RETRY_PAUSE)).await;
        }
    }

    async fn begin(&self, volume: &pb::VolumeSettings) -> Result<Job, ClientError> {
        let key_file = self.options.backup_key.clone();
        let mut old = backup::list(self.config.clone(), &volume.name, key_file.as_deref()).await?;
        old.retain(|backup| backup.uuid == hex(&volume.uuid));
        if key_file.is_none() && old.last().is_some_and(|newest| newest.is_encrypted) {
            let why = "its backups are encrypted: pass --key, or run `holdfast backup` once without a key";
            return Err(ClientError::Failed(why.to_owned()));
        }
        let made: Vec<i64> = old.iter().map(|backup| backup.made).collect();
        let options = Options { key_file, keep: self.options.keep.unwrap_or_else(|| keep_of(&made)) };
        Job::begin(self.config.clone(), &volume.name, &options, Arc::new(Unattended)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_history_is_kept_and_does_not_grow_with_restarts() {
        let keep = |count: i64, step_s: i64| keep_of(&(0..count).map(|at| at * step_s).collect::<Vec<_>>());
        assert_eq!([keep(0, 0), keep(25, 3600), keep(145, 600)], [KEEP_MIN; 3]);
        assert_eq!([keep(168, 3601), keep(169, 3600), keep(30, 86_400)], [168, 168, 30]);
    }
}
