//! The key of an encrypted volume's backups, which is derived from its data key. The cluster keeps it for the backup
//! jobs, and it opens no file's contents. A reader without a cluster derives it again from the volume's key file.
//!
//! The key is HKDF-SHA256 of the data key, with the label `backups`. A public key would not do, because jobs also read
//! backups. The volume's settings have it, sealed with `secrets.key`. Each manifest has the data key, encrypted with
//! the volume's key of its time, so a reader tries the manifests until its key file opens one.
//!
//! Only an administrator may store the derived key, because a wrong one would make all later backups unreadable. A job
//! that makes plain backups looks at the settings every five seconds, and begins a new backup when the key has arrived.

use crate::store::{Backup, Backups, Stored};
use holdfast_blocks::codec::cipher::Cipher;
use holdfast_blocks::codec::formats;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::{self, KeyRing};
use holdfast_proto::pb;

/// Its name among the secrets, where it has 64 hex digits.
const NAME: &str = "backup_key";

/// The key as `VolumeSettings::derived_key` has it.
pub type DerivedKey = Box<pb::Storage>;

pub fn from_cipher(cipher: &Cipher) -> Result<DerivedKey, ClientError> {
    let secrets = [(NAME.to_owned(), hex::encode(cipher.backup_key()?))].into();
    Ok(Box::new(pb::Storage { secrets, ..Default::default() }))
}

/// None: the volume is not encrypted.
///
/// # Errors
/// Usage: the volume's key is missing or wrong.
pub fn from_file(storage: &pb::Storage, file: &KeyFile) -> Result<Option<DerivedKey>, ClientError> {
    Cipher::open(storage, file)?.map(|cipher| from_cipher(&cipher)).transpose()
}

/// Each manifest has the data key, encrypted with the volume's key of its time. So a key file from before or after a
/// change of that key is enough. None: the file opens no manifest of the volume.
pub fn from_manifests<'a>(
    uuid: &str,
    all: impl DoubleEndedIterator<Item = &'a Backup>,
    file: &KeyFile,
) -> Option<DerivedKey> {
    let own = all.rev().filter(|backup| backup.uuid == uuid);
    let mut wrappings: Vec<_> = own.map(|backup| &backup.formats).collect();
    wrappings.dedup();
    let storages = wrappings.into_iter().map(|options| pb::Storage { options: options.clone(), ..Default::default() });
    storages.into_iter().find_map(|storage| from_file(&storage, file).ok().flatten())
}

/// Empty if there is no key, or if the cluster has withheld it or cannot decrypt it.
pub fn ring(key: Option<&pb::Storage>) -> KeyRing {
    key.and_then(|key| KeyRing::parse(key.secrets.get(NAME)?).ok()).unwrap_or_default()
}

/// Whether the cluster needs the key from a holder of the data key: it has none, or the nodes cannot decrypt it.
pub fn is_wanted(volume: &pb::VolumeSettings) -> bool {
    volume.storage.as_ref().is_some_and(formats::is_encrypted)
        && volume.derived_key.as_ref().is_none_or(|key| !key.sealed.is_empty())
}

impl Backups {
    /// Whether these keys include the one that has encrypted a backup. True if its settings do not tell.
    pub async fn fits(&self, stored: &Stored, keys: &KeyRing) -> bool {
        let Some(object) = &stored.settings else { return true };
        let Ok(sealed) = self.body(&object.key).await else { return true };
        key_ring::fingerprint_in(&sealed).is_none_or(|needed| keys.fingerprints().contains(&needed))
    }
}
