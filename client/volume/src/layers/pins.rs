//! Looks for pins, holds and unfinished backups in the bucket before a mount deletes what expired backups need. The
//! cluster knows of no hold, and of no inherited pin before its next backup.

use holdfast_backups::store::Backups;
use holdfast_backups::survey::{Directory, Survey};
use holdfast_backups::time;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_proto::limits::BACKUP_KEEPS_OBJECTS_S;
use holdfast_proto::{custody, pb};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The result of one listing is used for this long.
const REUSE_FOR: Duration = Duration::from_secs(3600);

/// When the backups were last listed, and whether one was pinned or held.
#[derive(Default)]
pub(super) struct Pins(Mutex<Option<(Instant, bool)>>);

impl Pins {
    /// Whether the cluster may offer slices for deletion that a pinned or held backup needs.
    pub async fn are_at_risk(&self, status: &pb::VolumeStatusReply) -> bool {
        let now = time::now();
        let mut last = self.0.lock().await;
        let has_expired = status.custody.as_ref().is_some_and(|custody| custody.has_expired);
        // Until the cluster counts the age of the backups, this machine's clock may show their expiry first.
        if !has_expired && !custody::have_backups_expired(status, now) {
            *last = None;
            return false;
        }
        if let Some((_, is_held)) = last.filter(|(listed, _)| listed.elapsed() < REUSE_FOR) {
            return is_held;
        }
        let found = has_holds(status.settings.clone().unwrap_or_default(), now).await;
        match &found {
            Ok(false) => {}
            Ok(true) => tracing::warn!("deletions wait for a new backup, because one is pinned or held, or unfinished"),
            Err(error) => tracing::warn!(%error, "deletions wait, because the expired backups cannot be listed"),
        }
        let is_held = found.unwrap_or(true);
        *last = Some((Instant::now(), is_held));
        is_held
    }
}

async fn has_holds(settings: pb::VolumeSettings, now: i64) -> Result<bool, ClientError> {
    let backups = Backups::open(&settings.storage.clone().unwrap_or_default(), &settings.name, KeyRing::default())?;
    // An operator may have removed the directory of the expired backups. A full disk refuses this, and is still listed.
    let _ = backups.prepare(&settings).await;
    let survey = Survey::new(Vec::new(), &backups.store.list("").await?);
    // The earlier backups may expire while a slow one is written.
    let is_written =
        |made: i64, directory: &Directory| made > now - BACKUP_KEEPS_OBJECTS_S && directory.is_unfinished();
    let is_kept =
        |(made, directory): (i64, &Directory)| is_written(made, directory) || directory.holds(now).next().is_some();
    Ok(survey.of_volume(&hex::encode(&settings.uuid)).any(is_kept))
}
