//! Backup settings: what operators have set for a volume, outside of its records. They never have credentials.

use crate::apply::sessions::access;
use crate::store::keys::{self, kind};
use crate::store::{KvRead, StoreError, machine_record, read, replica_record, revocation_record};
use holdfast_proto::{pb, role_keys};

/// Whether the settings are made of keys of this kind.
pub fn depend_on(kind: u8) -> bool {
    matches!(kind, kind::SETTINGS | kind::GRANT | kind::CLOSED | kind::REVOKED | kind::MACHINE)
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
    let replicas = replica_record::public(view, volume)?;
    let mut revoked = revocation_record::all(view)?;
    let mut revoked_names = Vec::new();
    for mut machine in machine_record::all(view)? {
        // An unused invitation must not outlast its deadline in a restored cluster.
        for unused in machine.keys.extract_if(.., |key| key.expires != 0) {
            revoked.push(pb::Revocation { key_id: unused.key_id, identity: machine.identity.clone() });
        }
        machine.keys.iter_mut().for_each(|key| key.certificate.clear());
        revoked_names.extend(machine.was_revoked.then_some(machine));
    }
    Ok(Some(pb::BackupSettings {
        volume: Some(settings),
        access: Some(access),
        cluster: String::new(),
        revoked,
        replicas,
        revoked_names,
    }))
}
