//! Copies the state of a volume into a new backup. The backup is named by the time of that state, however long the job
//! has waited for the store or the node.

use super::Job;
use super::store::{Backup, Backups, Sequence};
use bytes::Bytes;
use holdfast_backups::unfinished::Claim;
use holdfast_common::error::ClientError;
use holdfast_proto::{custody, pb};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use tonic::Streaming;

/// Approximate size of a backup's objects.
pub const PART_BYTES: usize = 8 << 20;

/// A backup that lacks only its manifest.
pub struct WrittenState {
    pub backup: Backup,
    pub claim: Claim,
    /// Has all later changes, if the job follows.
    pub changes: Streaming<pb::DumpFrame>,
}

struct Writer<'a> {
    job: &'a Job,
    backups: &'a Backups,
    settings: &'a pb::VolumeSettings,
    has_replicas: bool,
    backup: Backup,
    claim: Claim,
}

/// Writes a backup without its manifest. `on_frame` gets each frame first. A failure leaves no objects behind.
pub(crate) async fn write_state(
    job: &Job,
    backups: &Backups,
    settings: &pb::VolumeSettings,
    request: pb::DumpRequest,
    on_frame: impl FnMut(&mut pb::DumpFrame) -> Result<(), ClientError>,
) -> Result<WrittenState, ClientError> {
    let has_replicas = !job.status_now().await?.replicas.is_empty();
    let second = || if has_replicas { job.seconds.first_from(job.now()) } else { job.now() };
    let (backup, claim) = backups.claim(settings, second).await?;
    job.clock.wait_until_after(backup.made - 1).await;
    let mut writer = Writer { job, backups, settings, has_replicas, backup, claim };
    let written = writer.write_parts(request, on_frame).await;
    if written.is_err() {
        backups.discard(&writer.backup).await;
    }
    written.map(|changes| WrittenState { backup: writer.backup, claim: writer.claim, changes })
}

async fn next_frame(frames: &mut Streaming<pb::DumpFrame>) -> Result<pb::DumpFrame, ClientError> {
    let interrupted = |why: &str| ClientError::Unavailable(format!("the backup was interrupted: {why}"));
    let frame = frames.message().await.map_err(|status| interrupted(status.message()))?;
    frame.ok_or_else(|| interrupted("run the command again"))
}

impl Writer<'_> {
    /// Moves the claim to the last free second that the state covers in full, if that is a later one. With a still
    /// later name, the backup would hide changes that another one has.
    async fn rename_for(&mut self, state_time: i64) -> Result<(), ClientError> {
        let step = if self.has_replicas { 2 } else { 1 };
        let last = state_time - 1 - (state_time - 1 - self.backup.made).rem_euclid(step);
        if last <= self.backup.made {
            return Ok(());
        }
        let next = AtomicI64::new(last);
        let (mut other, mut claim) = self.backups.claim(self.settings, || next.fetch_sub(step, Relaxed)).await?;
        if other.made > self.backup.made {
            std::mem::swap(&mut other, &mut self.backup);
            std::mem::swap(&mut claim, &mut self.claim);
        }
        self.backups.withdraw(&other, &claim).await
    }

    async fn write_parts(
        &mut self,
        request: pb::DumpRequest,
        mut on_frame: impl FnMut(&mut pb::DumpFrame) -> Result<(), ClientError>,
    ) -> Result<Streaming<pb::DumpFrame>, ClientError> {
        let Writer { job, backups, .. } = *self;
        let status = job.status_now().await?;
        let custody = status.custody.unwrap_or_default();
        let follows = request.follow;
        if !follows && (custody::has_follower(&custody, job.now()) || !status.replicas.is_empty()) {
            // A single backup hides the changes of its second, and so does its pinned copy in a replica.
            job.clock.wait_until_after(self.backup.made).await;
        }
        let mut frames = job.upkeep.dump(request).await?;
        let progress = job.operator.stage("copying metadata", None);
        let mut frame = next_frame(&mut frames).await?;
        self.rename_for(frame.state_time).await?;
        let backup = &mut self.backup;
        if follows {
            backups.mark_followed(backup).await?;
        }
        let mut pairs: Vec<pb::StatePair> = Vec::new();
        let mut first_keys = Vec::new();
        let mut bytes = 0;
        loop {
            on_frame(&mut frame)?;
            bytes += frame.pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum::<usize>();
            progress.advance(frame.pairs.len() as u64);
            pairs.extend(frame.pairs);
            backup.log_index = frame.index;
            backup.next_session = frame.next_session;
            if let Some(settings) = frame.settings {
                let settings = pb::BackupSettings { cluster: job.cluster.clone(), ..settings };
                backups.add_settings(backup, Sequence { time: job.now(), number: 0 }, settings).await?;
            }
            if bytes >= PART_BYTES || frame.is_end {
                bytes = 0;
                // A copy: the key is a part of a whole frame.
                first_keys.extend(pairs.first().map(|pair| Bytes::copy_from_slice(&pair.key)));
                backups.add_part(backup, std::mem::take(&mut pairs)).await?;
            }
            if frame.is_end {
                break;
            }
            frame = next_frame(&mut frames).await?;
        }
        drop(progress);
        // The slices of an earlier state may be released already.
        if backup.log_index < custody.newest_backup_index {
            return Err(ClientError::Unavailable("a node that lags has answered: run the command again".to_owned()));
        }
        backups.add_index(backup, first_keys).await?;
        Ok(frames)
    }
}
