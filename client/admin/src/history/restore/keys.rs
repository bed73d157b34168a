//! The keys with which a restore reads backups. A plain backup is read without any.

use super::Request;
use holdfast_backups::derived::{self, DerivedKey};
use holdfast_backups::store::{Backup, Backups, Stored, load_keys};
use holdfast_blocks::codec::formats::DATA_KEY;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_proto::pb;
use std::sync::Arc;

pub struct Keys {
    /// For the chosen backup.
    pub of_state: Arc<KeyRing>,
    /// For encrypted backups. Later ones than the chosen one have the newest settings.
    pub all: Arc<KeyRing>,
    /// For the backups of the restored volume. None: it is not encrypted, or its key is not here.
    pub derived: Option<DerivedKey>,
}

impl Keys {
    /// `living`: the volume, if the cluster has it.
    pub async fn find(
        backups: &Backups,
        chosen: &Backup,
        stored: &[Stored],
        living: Option<&pb::VolumeSettings>,
        request: &Request,
    ) -> Result<Keys, ClientError> {
        let given = || load_keys(request.key_file.as_deref());
        let of_cluster = living.filter(|volume| !derived::is_wanted(volume)).and_then(|it| it.derived_key.clone());
        let files = [request.volume_key.clone()].into_iter().chain(request.key_file.clone().map(KeyFile::Chosen));
        let derive = |file| derived::from_manifests(&chosen.uuid, stored.iter().map(|it| &it.backup), &file);
        let derived = of_cluster.or_else(|| files.into_iter().find_map(derive));
        let all = Arc::new(given()?.with_those_of_machine().followed_by(derived::ring(derived.as_deref())));
        if !chosen.is_encrypted {
            return Ok(Keys { of_state: Arc::new(given()?), all, derived });
        }
        if chosen.formats.contains_key(DATA_KEY)
            && let Some(own) = stored.iter().find(|it| it.backup.name() == chosen.name())
            && (all.is_empty() || !backups.fits(own, &all).await)
        {
            return Err(ClientError::Usage(format!(
                "the backup of {} is encrypted, and no given key opens it: name the file with the volume's key \
                 (--encrypt-key), or with its backup key if it has one (--key)",
                chosen.made()
            )));
        }
        Ok(Keys { of_state: all.clone(), all, derived })
    }
}
