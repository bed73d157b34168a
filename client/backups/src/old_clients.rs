//! Keeps clients before version 0.6 from pruning. They know neither the owner of a bucket nor the volume's retention,
//! but they keep a held backup and all later ones. So the oldest backup gets a hold, which newer versions ignore.

use super::store::{Backup, Backups, HELD, OLD_CLIENTS, store_error};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_proto::custody::{DAY_S, INHERITANCE_S};

const TEXT: &[u8] = b"Holdfast before version 0.6 keeps this backup and all later ones.\n";

impl Backups {
    /// Holds the backups from `oldest` on for a week. The hold expires, because the bucket would grow for ever if only
    /// old clients made backups. A failure is only logged: most volumes have no such client.
    pub async fn hold_for_old_clients(&self, oldest: &Backup, now: i64) {
        // Whole days, so that hourly backups replace the object once a day.
        let until = (now / DAY_S + 1) * DAY_S + INHERITANCE_S;
        if let Err(error) = self.replace_hold(oldest, until).await {
            tracing::info!(%error, "cannot protect the backups from pruning by versions before 0.6");
        }
    }

    async fn replace_hold(&self, backup: &Backup, until: i64) -> Result<(), ClientError> {
        let wanted = format!("{}/{HELD}{until:012}{OLD_CLIENTS}", backup.name());
        let listed = self.store.list(&backup.name()).await.map_err(store_error)?;
        if listed.iter().all(|(key, _)| *key != wanted) {
            self.store.put(&wanted, Bytes::from_static(TEXT)).await.map_err(store_error)?;
        }
        for (key, _) in listed.iter().filter(|(key, _)| key.ends_with(OLD_CLIENTS) && *key < wanted) {
            self.release(key).await?;
        }
        Ok(())
    }
}
