//! Finds the keys that encrypt a volume's backups. A key of the operator comes before the derived one.

use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::{self, KeyRing};
use holdfast_daemon::process::machine;
use holdfast_proto::pb;
use std::path::Path;

/// The keys of backups in a file. Empty without a file.
///
/// # Errors
/// Usage, if the file has no key.
pub fn load_keys(file: Option<&Path>) -> Result<KeyRing, ClientError> {
    file.map_or(Ok(KeyRing::default()), KeyRing::load).map_err(ClientError::Usage)
}

/// The keys for a volume's backups: the operator's, and then the derived one.
pub fn keys_of(volume: &pb::VolumeSettings, file: Option<&Path>) -> Result<KeyRing, ClientError> {
    Ok(chosen_keys(volume, file)?.followed_by(crate::derived::ring(volume.derived_key.as_deref())))
}

/// The operator's keys: those of `file`, unless only a key file of this machine has the volume's backup key.
pub fn chosen_keys(volume: &pb::VolumeSettings, file: Option<&Path>) -> Result<KeyRing, ClientError> {
    let given = load_keys(file)?;
    let lacking = volume.backup_key.filter(|key| !given.fingerprints().contains(key));
    let other = lacking.and_then(|key| key_ring::file_with(key, &machine::key_files()));
    other.map_or(Ok(given), |other| load_keys(Some(&other)))
}
