//! Opens past states beside a live volume, with its certificate and its key, for `holdfast undo`.
//!
//! Invariant: only root is told an error that comes from the store, the cluster or a key file. It may name a key.

use super::saved::FOLLOWER_SILENCE_S;
use super::setup::{PastSetup, Purpose, Setup};
use crate::error::Error;
use futures::future::BoxFuture;
use holdfast_backups::past::{RecentParts, Request};
use holdfast_backups::store::{Backup, Backups};
use holdfast_backups::time;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_common::memory;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_data::DataConfig;
use holdfast_meta::config::{CALL_DEADLINE, MetaConfig, OP_DEADLINE};
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_notes::Notes;
use holdfast_proto::{ROOT_INO, pb};
use holdfast_vfs::moments::{History, PastState, Refusal};
use std::sync::Arc;
use std::time::Instant;

/// For objects that have several small files.
const CACHE_BYTES: usize = 32 << 20;
/// With a longer interval between its writes, a backup job is not worth waiting for.
const PROMPT_INTERVAL_MAX_S: u64 = 3;

const WHO_CAN: &str = "An administrator can run undo on a machine with an administrator's certificate";

pub(super) type Opener = fn(Setup) -> BoxFuture<'static, Result<PastState, Error>>;

pub(super) struct VolumeHistory {
    /// Of the live volume.
    pub setup: Setup,
    pub meta: Arc<MetaClient>,
    /// The topmost directory of its grant.
    pub root: u64,
    pub open: Opener,
    pub recent_parts: RecentParts,
}

impl VolumeHistory {
    async fn status(&self) -> Result<pb::VolumeStatusReply, ClientError> {
        let ask = pb::VolumeQuery { name: self.setup.volume.clone(), without_sessions: true };
        Ok(self.meta.query_unbound(ask).await?.reply)
    }

    /// The oldest one comes first.
    async fn backups(&self, settings: &pb::VolumeSettings) -> Result<Vec<Backup>, ClientError> {
        let storage = settings.storage.clone().unwrap_or_default();
        let backups = Backups::open(&storage, &self.setup.volume, KeyRing::default())?;
        if !backups.has_folder(settings).await? {
            return Ok(Vec::new());
        }
        let mut all = backups.list().await?;
        all.retain(|backup| backup.uuid == hex::encode(&settings.uuid));
        Ok(all)
    }

    /// Why this client can never read backups.
    fn obstacle(&self, settings: &pb::VolumeSettings) -> Option<String> {
        let is_unreadable = match &self.setup.key {
            KeyFile::Chosen(path) => !path.is_file(),
            KeyFile::IfNeeded(path) => path.exists() && !path.is_file(),
            KeyFile::None => false,
        };
        let why = if self.meta.token().is_some() {
            "a token cannot read backups"
        } else if self.root != ROOT_INO {
            "backups show the whole volume, and this mount has a grant for one directory"
        } else if settings.storage.as_ref().is_some_and(|storage| storage.role() != pb::KeyRole::Full) {
            "the volume has keys by role, and those of this mount cannot read backups"
        } else if is_unreadable {
            "the file with the volume's key is gone, or was a pipe"
        } else {
            return None;
        };
        Some(format!("{why}. {WHO_CAN}"))
    }

    fn setup_at(&self, at: i64) -> Setup {
        let live = &self.setup;
        let meta = MetaConfig {
            nodes: self.meta.nodes(),
            tls: self.meta.tls(),
            op_deadline: OP_DEADLINE,
            call_deadline: CALL_DEADLINE,
            leases: false,
            writeback: false,
            notes: Notes::default(),
            ..live.meta.clone()
        };
        let backup_key = Request::key_of_variable();
        let recent_parts = Some(self.recent_parts.clone());
        let request = Request { at: Some(at), backup_key, spares_disk: true, recent_parts, ..Request::default() };
        let cache_bytes_max = memory::fitted(CACHE_BYTES) as u64;
        Setup {
            key: live.key.clone(),
            past: Some(PastSetup { request, ..PastSetup::default() }),
            data: DataConfig { cache_bytes_max, read_ahead_max: 0, ..DataConfig::default() },
            download_limit: live.download_limit,
            ..Setup::new(meta, &live.volume, "holdfast undo", Purpose::Command)
        }
    }

    /// What any user may know of a failure.
    async fn explain(&self, settings: &pb::VolumeSettings, at: i64) -> Option<String> {
        match self.backups(settings).await.ok()?.first() {
            None => Some("the volume has no backup yet. `holdfast upkeep` makes them".to_owned()),
            Some(oldest) if oldest.made > at => {
                Some(format!("the oldest backup is of {}: choose that time or a later one", time::show(oldest.made)))
            }
            Some(_) => None,
        }
    }

    async fn open_at(&self, at: i64, is_root: bool) -> Result<PastState, Refusal> {
        let hide = |error: &dyn std::error::Error| {
            tracing::warn!(%error, "cannot read the backups for `holdfast undo`");
            let plain = "the mount cannot read the backups. Root is told why, and the mount's log says it too";
            Refusal::Other(if is_root { error.to_string() } else { plain.to_owned() })
        };
        let settings = self.status().await.map_err(|error| hide(&error))?.settings.unwrap_or_default();
        if let Some(obstacle) = self.obstacle(&settings) {
            return Err(Refusal::Other(obstacle));
        }
        match (self.open)(self.setup_at(at)).await {
            Ok(state) => Ok(state),
            Err(error) => Err(self.explain(&settings, at).await.map_or_else(|| hide(&error), Refusal::TooEarly)),
        }
    }

    async fn saved_now(&self) -> Result<pb::PastSaved, ClientError> {
        let status = self.status().await?;
        let settings = status.settings.unwrap_or_default();
        let listed_at = self.meta.time_at(Instant::now()).sec;
        let newest = self.backups(&settings).await?.into_iter().max_by_key(Backup::until);
        let state = newest.as_ref().map_or(0, Backup::until);
        let followed = status.custody.map_or(0, |custody| custody.followed);
        let is_followed = listed_at - followed < FOLLOWER_SILENCE_S;
        let is_prompt = is_followed && settings.backup_interval_s <= PROMPT_INTERVAL_MAX_S;
        // More changes may come in the second of an object with changes, but not in that of a full backup.
        let is_full = newest.is_some_and(|newest| newest.made == state);
        let covers_second = is_full || followed > state;
        let now = Some(self.meta.time_at(Instant::now()));
        Ok(pb::PastSaved { now, state, through: state - i64::from(!covers_second), is_prompt })
    }
}

impl History for VolumeHistory {
    fn open(&self, at: i64, is_root: bool) -> BoxFuture<'_, Result<PastState, Refusal>> {
        Box::pin(self.open_at(at, is_root))
    }

    fn saved(&self) -> BoxFuture<'_, Result<pb::PastSaved, ClientError>> {
        Box::pin(self.saved_now())
    }
}
