//! Pure: which credentials of a store each role gets. A role whose keys are missing gets none, and never the full ones.

use crate::pb::{KeyRole, RoleKeys, Storage, VolumeSettings};

/// A name in `Storage.sealed`, in place of keys that the cluster lacks. Clients of all versions refuse to open such a
/// store, so none falls back to the credentials of its machine.
pub const WITHHELD: &str = "withheld";

pub fn name(role: KeyRole) -> &'static str {
    match role {
        KeyRole::Full => "full",
        KeyRole::Writer => "writer",
        KeyRole::Reader => "reader",
    }
}

/// The roles that have keys of their own.
pub fn each(roles: Option<&RoleKeys>) -> impl Iterator<Item = (KeyRole, &Storage)> {
    let reader = roles.and_then(|roles| roles.reader.as_ref()).map(|keys| (KeyRole::Reader, keys));
    let writer = roles.and_then(|roles| roles.writer.as_ref()).map(|keys| (KeyRole::Writer, keys));
    reader.into_iter().chain(writer)
}

/// The keys for a client of this role, and whose they are. None: it gets the full ones.
pub fn keys_for(settings: &VolumeSettings, role: KeyRole) -> Option<(KeyRole, &Storage)> {
    each(settings.role_keys.as_deref()).find(|(owner, _)| role == *owner || role == KeyRole::Reader)
}

/// Whether writers have keys that cannot delete.
pub fn limits_writers(settings: &VolumeSettings) -> bool {
    keys_for(settings, KeyRole::Writer).is_some()
}

pub fn has_credentials(storage: &Storage) -> bool {
    !storage.secrets.is_empty() || !storage.sealed.is_empty()
}

/// The store of `full`, with the keys of a role.
pub fn with_keys(full: &Storage, role: KeyRole, keys: &Storage) -> Storage {
    let mut limited = Storage { role: role.into(), ..full.clone() };
    // Otherwise each machine has its own, or the store needs none.
    if has_credentials(full) {
        limited.secrets = keys.secrets.clone();
        limited.sealed = keys.sealed.clone();
        if !has_credentials(keys) {
            limited.sealed.insert(WITHHELD.to_owned(), Default::default());
        }
    }
    limited
}

/// Removes the keys of the roles, and the derived key of backups. The settings still show that these exist.
pub fn forget(settings: &mut VolumeSettings) {
    if let Some(key) = &mut settings.derived_key {
        **key = Storage::default();
    }
    let Some(roles) = &mut settings.role_keys else { return };
    for keys in roles.reader.iter_mut().chain(&mut roles.writer) {
        *keys = Storage::default();
    }
}
