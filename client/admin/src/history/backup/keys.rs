//! The keys with which a job encrypts backups. A job without any takes the derived key as soon as the cluster has it,
//! and no job makes a plain backup after that.

use holdfast_backups::derived;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use holdfast_volume::layers::derived_key;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) struct JobKeys {
    /// Fingerprints of the operator's keys, the newest first.
    pub chosen: Vec<u32>,
    /// The operator's keys, and then the derived one.
    ring: Mutex<Arc<KeyRing>>,
}

impl JobKeys {
    /// Gives the cluster the derived key, if it lacks that and this process has the volume's key.
    pub async fn new(meta: &MetaClient, volume: &pb::VolumeSettings, chosen: KeyRing) -> Result<JobKeys, ClientError> {
        let mut key = volume.derived_key.clone();
        if derived::is_wanted(volume)
            && let Some(storage) = &volume.storage
            && let Ok(Some(new)) = derived::from_file(storage, &KeyFile::or_variable(None))
        {
            derived_key::store(meta, &volume.name, new.clone()).await?;
            key = Some(new);
        }
        let fingerprints = chosen.fingerprints();
        let ring = Arc::new(chosen.followed_by(derived::ring(key.as_deref())));
        let keys = JobKeys { chosen: fingerprints, ring: Mutex::new(ring) };
        keys.for_backup(volume).map(|_| keys)
    }

    fn ring(&self) -> MutexGuard<'_, Arc<KeyRing>> {
        self.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn current(&self) -> Arc<KeyRing> {
        self.ring().clone()
    }

    /// The keys for a new backup of a volume with these settings.
    pub(crate) fn for_backup(&self, volume: &pb::VolumeSettings) -> Result<Arc<KeyRing>, ClientError> {
        let mut ring = self.ring();
        if ring.is_empty() && volume.derived_key.is_some() {
            *ring = Arc::new(derived::ring(volume.derived_key.as_deref()));
            if ring.is_empty() {
                return Err(ClientError::Usage(format!(
                    "the nodes cannot decrypt the key of the volume's backups: put their secrets.key back, or run \
                     `holdfast backup {}` on a machine that has the volume's key",
                    volume.name
                )));
            }
        }
        Ok(ring.clone())
    }
}
