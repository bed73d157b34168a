//! Backups of a volume's metadata, in its bucket. A backup is the state at one moment. Clients do not wait for
//! it. The cluster keeps the objects that the remaining backups need.

pub(crate) mod chain;
pub(crate) mod changes;
#[doc(hidden)]
pub mod copier;
mod follow;
pub(crate) mod newer;
pub(crate) mod replay;
pub(crate) mod store;

pub use store::Backup;

use crate::operator::Unattended;
use crate::storage::BucketOptions;
use crate::time::now;
use crate::{Operator, upkeep, waiting};
use holdfast_common::error::ClientError;
use holdfast_daemon::key_ring::KeyRing;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{check_admin, cluster_status, leader_of};
use holdfast_meta::config::MetaConfig;
use holdfast_meta::upkeep::Upkeep;
use holdfast_proto::limits::BACKUP_KEEPS_OBJECTS_S;
use holdfast_proto::pb;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use store::{Backups, Stored, load_keys};
use tonic::Streaming;

/// Approximate size of a backup's objects.
const PART_BYTES: usize = 8 << 20;

/// The backups of a volume, oldest first.
///
/// # Errors
/// The cluster or the object store does not answer.
pub async fn list(config: MetaConfig, volume: &str, key_file: Option<&Path>) -> Result<Vec<Backup>, ClientError> {
    load_keys(key_file)?;
    list_in(config, volume, None, &Unattended).await
}

/// The same, with a warning for each damaged backup. With a bucket, the cluster is not asked.
///
/// # Errors
/// As `list`.
#[doc(hidden)]
pub async fn list_in(
    config: MetaConfig,
    volume: &str,
    bucket: Option<BucketOptions>,
    operator: &dyn Operator,
) -> Result<Vec<Backup>, ClientError> {
    let storage = match &bucket {
        Some(bucket) => bucket.storage(operator)?,
        None => {
            let settings = MetaClient::connect(config).await?.volume(volume).await?.settings;
            settings.and_then(|settings| settings.storage).unwrap_or_default()
        }
    };
    let backups = Backups::open(&storage, volume, KeyRing::default())?;
    if bucket.is_none() {
        backups.prepare().await?;
    }
    let all = backups.stored().await?;
    all.iter().filter_map(Stored::damage).for_each(|damage| operator.remark(&format!("warning: {damage}")));
    Ok(all.into_iter().filter(|stored| stored.missing_part.is_none()).map(|stored| stored.backup).collect())
}

/// Empty if no node leads.
pub(crate) async fn cluster_id(config: &MetaConfig) -> String {
    leader_of(&cluster_status(config).await).map(|leader| leader.cluster.clone()).unwrap_or_default()
}

#[derive(Clone, Debug)]
pub struct Options {
    /// None: backups are not encrypted.
    pub key_file: Option<PathBuf>,
    /// Number of backups to keep. A job that follows keeps at least those of so many hours.
    pub keep: usize,
}

/// Makes backups of one volume: [`Job::once`], or [`Job::follow`].
pub struct Job {
    upkeep: Upkeep,
    meta: Arc<MetaClient>,
    /// As they were at the beginning.
    settings: pb::VolumeSettings,
    backups: Backups,
    keys: Arc<KeyRing>,
    keep: usize,
    recovery: Option<pb::Recovery>,
    cluster: String,
    operator: Arc<dyn Operator>,
}

impl Job {
    /// From now on, the cluster keeps the objects that a backup may need.
    ///
    /// # Errors
    /// The caller is no administrator, or the cluster or the object store does not answer.
    pub async fn begin(
        config: MetaConfig,
        volume: &str,
        options: &Options,
        operator: Arc<dyn Operator>,
    ) -> Result<Job, ClientError> {
        let (job, status) = Job::connect(config, volume, options, operator).await?;
        job.backups.prepare().await?;
        keep_objects(&job.upkeep, volume, status.backed_up).await?;
        newer::warn(&status, &*job.operator).await?;
        remark_on_imports(&status, "no backup keeps", &*job.operator);
        Ok(job)
    }

    /// Changes nothing.
    async fn connect(
        config: MetaConfig,
        volume: &str,
        options: &Options,
        operator: Arc<dyn Operator>,
    ) -> Result<(Job, pb::VolumeStatusReply), ClientError> {
        let meta = Arc::new(MetaClient::connect(config.clone()).await?);
        let status = meta.volume(volume).await?;
        let settings = status.settings.clone().unwrap_or_default();
        let keys = Arc::new(load_keys(options.key_file.as_deref())?);
        let backups = Backups::open(&settings.storage.clone().unwrap_or_default(), volume, keys.clone())?;
        check_admin(&config).await?;
        let upkeep = upkeep(config, settings.id);
        let (recovery, cluster) = (status.recovery, cluster_id(&upkeep.config).await);
        Ok((Job { upkeep, meta, settings, backups, keys, keep: options.keep, recovery, cluster, operator }, status))
    }

    /// Makes one backup, and deletes the old ones. Returns it, and all that are kept.
    ///
    /// # Errors
    /// The cluster or the object store does not answer.
    pub async fn once(self) -> Result<(Backup, Vec<Backup>), ClientError> {
        let (made, _) = make(&self, &self.backups, &self.settings, false).await?;
        let kept = keep(&self, &self.backups, &self.settings, &made, i64::MAX).await?;
        Ok((made, kept))
    }
}

pub(crate) fn remark_on_imports(status: &pb::VolumeStatusReply, nothing_has: &str, operator: &dyn Operator) {
    for pb::Source { url, .. } in status.sources.iter().filter(|source| source.shown_bytes > 0) {
        operator.remark(&format!("note: {nothing_has} the imported objects of {url}; `import --copy` ends that need"));
    }
}

/// Has the cluster keep all objects from now on, unless it does so for an earlier backup. Otherwise mounts would delete
/// objects that the next backup names, while it is being written.
///
/// # Errors
/// The cluster does not answer.
async fn keep_objects(upkeep: &Upkeep, volume: &str, backed_up: Option<pb::TimeSpec>) -> Result<(), ClientError> {
    if backed_up.is_some_and(|time| now() - time.sec < BACKUP_KEEPS_OBJECTS_S) {
        return Ok(());
    }
    upkeep.note_backup(pb::NoteBackupOp { name: volume.to_owned(), ..Default::default() }).await
}

/// Makes a complete backup. With `follow`, the returned stream has all later changes.
///
/// # Errors
/// The cluster or the object store does not answer.
async fn make(
    job: &Job,
    backups: &Backups,
    settings: &pb::VolumeSettings,
    follow: bool,
) -> Result<(Backup, Streaming<pb::DumpFrame>), ClientError> {
    let request = pb::DumpRequest { volume: settings.name.clone(), follow, ..Default::default() };
    let (backup, frames) = write_state(job, backups, settings, request, |_| Ok(())).await?;
    backups.finish(&backup).await?;
    Ok((backup, frames))
}

/// Writes a backup that does not count yet. `see` gets each frame first.
async fn write_state(
    job: &Job,
    backups: &Backups,
    settings: &pb::VolumeSettings,
    request: pb::DumpRequest,
    mut see: impl FnMut(&mut pb::DumpFrame) -> Result<(), ClientError>,
) -> Result<(Backup, Streaming<pb::DumpFrame>), ClientError> {
    let (mut backup, operator) = (backups.begin(settings).await?, &*job.operator);
    let mut frames = waiting::dump(&job.upkeep, operator, request).await?;
    let progress = operator.stage("copying metadata", None);
    let (mut pairs, mut bytes, mut is_whole) = (Vec::new(), 0, false);
    let broken =
        |status: tonic::Status| ClientError::Unavailable(format!("the copy was interrupted: {}", status.message()));
    while !is_whole && let Some(mut frame) = frames.message().await.map_err(broken)? {
        see(&mut frame)?;
        bytes += frame.pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum::<usize>();
        progress.advance(frame.pairs.len() as u64);
        pairs.extend(frame.pairs);
        is_whole = frame.is_end;
        (backup.log_index, backup.next_session) = (frame.index, frame.next_session);
        if let Some(settings) = frame.settings {
            backups.add_settings(&backup, 0, pb::BackupSettings { cluster: job.cluster.clone(), ..settings }).await?;
        }
        if bytes >= PART_BYTES || is_whole {
            bytes = 0;
            backups.add_part(&mut backup, std::mem::take(&mut pairs)).await?;
        }
    }
    drop(progress);
    if !is_whole {
        return Err(ClientError::Unavailable("the copy was interrupted: run the command again".to_owned()));
    }
    Ok((backup, frames))
}

/// Keeps the newest backups of this volume, and all since some time; deletes the others. Tells the cluster first, so
/// that it does not delete objects that the oldest kept backup needs.
///
/// # Errors
/// The cluster or the object store does not answer.
async fn keep(
    job: &Job,
    backups: &Backups,
    settings: &pb::VolumeSettings,
    made: &Backup,
    since: i64,
) -> Result<Vec<Backup>, ClientError> {
    let (old, kept) = old_and_kept(job, backups, made, since).await?;
    let oldest = kept.first().unwrap_or(made);
    let note = pb::NoteBackupOp {
        name: made.volume.clone(),
        oldest_index: kept.iter().map(|backup| needed_after(backup, made)).min().unwrap_or(0),
        newest_index: made.log_index,
        uuid: settings.uuid.clone(),
        url: settings.storage.as_ref().map(|storage| storage.url.clone()).unwrap_or_default(),
        recovery: None,
    };
    job.upkeep.note_backup(note).await?;
    if !old.is_empty() {
        backups.forget_before(oldest).await?;
    }
    Ok(kept)
}

async fn old_and_kept(
    job: &Job,
    backups: &Backups,
    made: &Backup,
    since: i64,
) -> Result<(Vec<Backup>, Vec<Backup>), ClientError> {
    let mut all = backups.list().await?;
    all.retain(|backup| backup.uuid == made.uuid);
    // The operator needs some days to get back what a recovery has lost.
    let recovery = job.recovery.filter(|recovery| now() - recovery.recovered < BACKUP_KEEPS_OBJECTS_S);
    let since = recovery.and_then(|recovery| newer::than(&recovery, &all)).map_or(since, |newer| since.min(newer.made));
    let kept = all.split_off(first_kept(&all, (job.keep, since), now()));
    Ok((all, kept))
}

/// The log index after which deleted objects may belong to the backup. 0, which keeps all objects, if the backup has
/// the index of another log, because the volume was restored since.
fn needed_after(backup: &Backup, made: &Backup) -> u64 {
    let is_comparable = backup.log_index <= made.log_index && !backup.is_of_another_history(made.next_session);
    if is_comparable { backup.log_index } else { 0 }
}

/// Index of the first backup to keep. `all` begins with the oldest.
fn first_kept(all: &[Backup], (count, since): (usize, i64), now: i64) -> usize {
    let is_held = |backup: &Backup| backup.held_until.is_some_and(|until| until > now);
    let first_held = all.iter().position(is_held).unwrap_or(all.len());
    all.len().saturating_sub(count).min(all.partition_point(|backup| backup.made < since)).min(first_held)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_backups_stay_and_all_of_the_time_that_counts() {
        let all = [0, 10, 20, 30, 31, 32].map(|made| Backup::of(&pb::VolumeSettings::default(), made));
        let kept = |all: &[Backup], newest| first_kept(all, newest, 100);
        assert_eq!([(2, i64::MAX), (2, 15), (5, 31), (9, 31)].map(|newest| kept(&all, newest)), [4, 2, 1, 0]);
        let mut held = all.clone();
        (held[1].held_until, held[3].held_until) = (Some(99), Some(101));
        assert_eq!(kept(&held, (1, i64::MAX)), 3);
    }

    #[test]
    fn a_backup_from_before_a_restore_needs_all_objects() {
        let backup = |log_index, next_session| Backup {
            log_index,
            next_session,
            ..Backup::of(&pb::VolumeSettings::default(), 0)
        };
        let old = backup(500, 70);
        let restored = old.session_after_restore();
        assert_eq!(needed_after(&old, &backup(900, 80)), 500);
        assert_eq!(needed_after(&old, &backup(900, restored + 9)), 0);
        assert_eq!(needed_after(&old, &backup(300, 80)), 0);
        // The volume was restored from an earlier backup than this one.
        assert_eq!(needed_after(&backup(500, 90), &backup(900, restored)), 0);
        assert_eq!(needed_after(&backup(600, restored), &backup(900, restored + 9)), 600);
    }
}
