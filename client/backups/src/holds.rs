//! Holds and pins: objects in the directory of a backup that keep it from being pruned. Their names say everything.

use crate::store::{Backup, Backups, HELD, OLD_CLIENTS, store_error};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::random;

/// A pin is a hold that never ends, so older versions respect it too.
pub const PINNED_UNTIL: i64 = 999_999_999_999;
/// The object of a pin that the catalog has. Its length tells it from the pin of a client without a catalog.
pub(crate) const MIRRORED_PIN: &[u8] = b"This backup is pinned in the catalog of its cluster.\n";

/// A hold or a pin, by the name of its object: `held-<until>-[<host>-]<id>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The name of the object in the backup's directory.
    pub object: String,
    pub until: i64,
    /// None for pins, and for the holds of versions up to 0.6.
    pub host: Option<String>,
}

impl Held {
    pub fn parse(object: &str) -> Option<Held> {
        let (until, rest) = object.strip_prefix(HELD).filter(|_| !object.ends_with(OLD_CLIENTS))?.split_once('-')?;
        let host = rest.rsplit_once('-').map(|(host, _id)| printable_host(host)).filter(|host| !host.is_empty());
        Some(Held { object: object.to_owned(), until: until.parse().ok()?, host })
    }

    pub fn is_pin(&self) -> bool {
        self.until == PINNED_UNTIL
    }
}

fn printable_host(host: &str) -> String {
    host.chars().filter(|sign| sign.is_ascii_alphanumeric() || ".-_".contains(*sign)).take(64).collect()
}

/// The key of a hold of this machine. `id` has no hyphen.
pub(crate) fn hold_key(backup: &str, until: i64, id: &str) -> String {
    let host = printable_host(&std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default());
    format!("{backup}/{HELD}{until:012}-{host}-{id}")
}

pub fn pin_key(backup: &Backup) -> String {
    format!("{}/{HELD}{PINNED_UNTIL}-pinned", backup.name())
}

impl Backups {
    /// Keeps a backup until some time, whatever `holdfast backup --keep` says. Returns what `release` needs.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn hold(&self, backup: &Backup, until: i64) -> Result<String, ClientError> {
        let key = hold_key(&backup.name(), until, &format!("{:08x}", random::number() as u32));
        self.store.put(&key, Bytes::from_static(b"A restoration reads this backup.\n")).await.map_err(store_error)?;
        Ok(key)
    }

    /// Keeps a backup until the object `pin_key` is deleted.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn pin(&self, backup: &Backup) -> Result<(), ClientError> {
        self.store.put(&pin_key(backup), Bytes::from_static(b"This backup is pinned.\n")).await.map_err(store_error)
    }

    /// The same for a pin that ends when the catalog no longer has it.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn mirror_pin(&self, backup: &Backup) -> Result<(), ClientError> {
        self.store.put(&pin_key(backup), Bytes::from_static(MIRRORED_PIN)).await.map_err(store_error)
    }
}
