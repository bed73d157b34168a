//! The retention and the key of backups are settings of the volume. The flags of a process can set or lengthen them,
//! but only `holdfast config` shortens the history or drops the key.

use super::store::{Backups, Stored};
use super::{Job, legacy};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::custody::DEFAULT_RETENTION;
use holdfast_proto::pb::{self, Retention};

/// The fingerprint of a volume that takes any key, or none.
pub(crate) const FORGOTTEN: u32 = 0;

/// The settings that `configure` changes. None leaves a number as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub hourly: Option<u32>,
    pub daily: Option<u32>,
    pub weekly: Option<u32>,
    /// Seconds of which every moment is kept.
    pub history_s: Option<u64>,
    /// Least time between two writes of changes.
    pub interval_s: Option<u64>,
    /// Drops the fingerprint, so that the next backup may have any key.
    pub forgets_key: bool,
}

/// Returns the settings as they are afterwards.
///
/// # Errors
/// The cluster does not answer.
pub async fn configure(config: MetaConfig, name: &str, change: Change) -> Result<pb::VolumeSettings, ClientError> {
    let meta = MetaClient::connect(config).await?;
    let old = meta.settings(name).await?.retention.unwrap_or(DEFAULT_RETENTION);
    let new = Retention {
        hourly: change.hourly.unwrap_or(old.hourly),
        daily: change.daily.unwrap_or(old.daily),
        weekly: change.weekly.unwrap_or(old.weekly),
    };
    let op = pb::ConfigVolumeOp {
        name: name.to_owned(),
        retention: change.hourly.or(change.daily).or(change.weekly).map(|_| new),
        history_s: change.history_s,
        backup_interval_s: change.interval_s,
        backup_key: change.forgets_key.then_some(FORGOTTEN),
        ..Default::default()
    };
    Ok(meta.mutate_unbound(op).await?.reply.settings.unwrap_or_default())
}

impl Job {
    async fn store(&self, retention: Option<Retention>, backup_key: Option<u32>) -> Result<(), ClientError> {
        let name = self.settings.name.clone();
        self.meta.mutate_unbound(pb::ConfigVolumeOp { name, retention, backup_key, ..Default::default() }).await?;
        Ok(())
    }

    /// Stores a `--keep` that is longer than the volume's retention.
    pub(super) async fn apply_keep_flag(&self) -> Result<(), ClientError> {
        let Some(hourly) = self.keep else { return Ok(()) };
        let old = self.settings.retention.unwrap_or(DEFAULT_RETENTION);
        if hourly > old.hourly {
            return self.store(Some(Retention { hourly, ..old }), None).await;
        }
        if hourly < old.hourly && self.settings.retention.is_some() {
            self.operator.remark(&format!(
                "warning: --keep {hourly} is ignored, because the volume keeps {} hourly backups: `holdfast config {} \
                 --keep-hourly {hourly}` shortens its history",
                old.hourly, self.settings.name
            ));
        }
        Ok(())
    }

    /// The retention as it is now. `all`: the volume's backups in one bucket.
    pub(super) async fn retention(
        &self,
        settings: &pb::VolumeSettings,
        all: &[&Stored],
    ) -> Result<Retention, ClientError> {
        if let Some(retention) =
            settings.retention.or(self.keep.map(|hourly| Retention { hourly, ..DEFAULT_RETENTION }))
        {
            return Ok(retention);
        }
        let retention = legacy::retention(all);
        // The default leaves one backup more while a job follows.
        if retention.hourly > DEFAULT_RETENTION.hourly + 1 {
            self.store(Some(retention), None).await?;
        }
        Ok(retention)
    }

    /// Refuses a process that lacks the key of the volume's backups. Stores the fingerprint of a new key.
    pub(super) async fn check_key(&self, settings: &pb::VolumeSettings, backups: &Backups) -> Result<(), ClientError> {
        let own = &self.keys.chosen;
        let has_key = match settings.backup_key {
            Some(FORGOTTEN) => true,
            Some(key) => own.contains(&key),
            None => own.is_empty() || legacy::opens_newest(backups, &hex::encode(&settings.uuid)).await?,
        };
        if !has_key {
            let what = if own.is_empty() { "" } else { " with another key" };
            return Err(ClientError::Usage(format!(
                "the volume's backups are encrypted{what}: pass --key with a file that has their key, below a new one \
                 if you like. If it is lost, run `holdfast config {} --forget-backup-key`",
                settings.name
            )));
        }
        match own.first() {
            Some(newest) if settings.backup_key != Some(*newest) => self.store(None, Some(*newest)).await,
            _ => Ok(()),
        }
    }
}
