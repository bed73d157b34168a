//! Backup settings: what operators have set for a volume, outside of its records. They never have credentials.

use crate::apply::sessions::access;
use crate::store::keys::{self, kind};
use crate::store::{KvRead, StoreError, read, replica_record, revocation_record};
use holdfast_proto::{pb, role_keys};

/// Whether the settings are made of keys of this kind.
pub fn depend_on(kind: u8) -> bool {
    matches!(kind, kind::SETTINGS | kind::GRANT | kind::CLOSED | kind::REVOKED)
}

/// None: the volume was removed.
pub fn of(view: &dyn KvRead, volume: u32) -> Result<Option<pb::BackupSettings>, StoreError> {
    if view.get(&keys::settings(volume))?.is_none() {
        return Ok(None);
    }
    let mut settings = read::settings(view, volume)?;
    if let Some(storage) = &mut settings.storage {
        storage.secrets.clear();
        storage.sealed.clear();
    }
    role_keys::forget(&mut settings);
    let mut grants = read::grants(view, &keys::grants())?;
    grants.retain(|grant| grant.volume.is_empty() || grant.volume == settings.name);
    let access = pb::VolumeAccess { enforced: !access::is_open(view)?, grants };
    let (revoked, replicas) = (revocation_record::all(view)?, replica_record::public(view, volume)?);
    Ok(Some(pb::BackupSettings {
        volume: Some(settings),
        access: Some(access),
        cluster: String::new(),
        revoked,
        replicas,
    }))
}
