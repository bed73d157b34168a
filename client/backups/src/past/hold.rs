//! Keeps a backup from being pruned while it is read. The hold expires by itself if its reader dies.

use crate::holds::hold_key;
use crate::store::{Backups, HELD, MANIFEST};
use crate::time;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_proto::custody::HOUR_S;
use holdfast_proto::pb;
use std::time::Duration;

const LASTS_S: i64 = 6 * HOUR_S;
const RENEW_EVERY: Duration = Duration::from_secs(HOUR_S as u64);
/// Neither a mount nor an unmount waits longer for the store.
const DEADLINE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct Hold {
    pub(super) storage: pb::Storage,
    pub(super) volume: String,
    pub(super) backup: String,
    /// Tells its objects from those of other readers.
    pub(super) id: u64,
}

impl Hold {
    /// Takes the hold, or extends it.
    ///
    /// # Errors
    /// The keys may not write, or the store does not answer.
    pub(super) async fn renew(&self) -> Result<(), ClientError> {
        self.replace_by(Some(hold_key(&self.backup, time::now() + LASTS_S, &self.ending()))).await
    }

    /// Never returns.
    pub async fn keep(self) {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            if self.was_released().await.unwrap_or(false) {
                break;
            }
            if let Err(error) = self.renew().await {
                tracing::warn!(%error, "cannot renew the hold of the backup: it may be deleted while it is read");
            }
        }
        tracing::warn!("the hold of the backup was released: reads fail with EIO once the backup is deleted");
        std::future::pending().await
    }

    async fn was_released(&self) -> Result<bool, ClientError> {
        let directory = self.backups()?.directory(&self.backup).await?;
        Ok(!directory.names(HELD).any(|name| name.ends_with(&self.ending())))
    }

    /// A store that has served a request retries refusals. A new one takes the first for final.
    fn backups(&self) -> Result<Backups, ClientError> {
        Backups::open(&self.storage, &self.volume, KeyRing::default())
    }

    pub async fn release(&self) {
        if let Err(error) = self.replace_by(None).await {
            tracing::warn!(%error, "cannot release the hold of the backup: it ends within six hours");
        }
    }

    fn ending(&self) -> String {
        format!("reader{:016x}", self.id)
    }

    async fn replace_by(&self, wanted: Option<String>) -> Result<(), ClientError> {
        let backups = self.backups()?;
        let replace = async {
            if let Some(key) = &wanted {
                backups.store.put(key, Bytes::from_static(b"A client reads this backup.\n")).await?;
            }
            let directory = backups.directory(&self.backup).await?;
            let is_too_late = wanted.is_some() && (directory.is_being_pruned() || !directory.has(MANIFEST));
            for name in directory.names(HELD) {
                let key = format!("{}/{name}", self.backup);
                if key.ends_with(&self.ending()) && (is_too_late || Some(&key) != wanted.as_ref()) {
                    backups.release(&key).await?;
                }
            }
            if is_too_late {
                return Err(ClientError::Failed("the backup is being deleted".to_owned()));
            }
            Ok(())
        };
        let late = |_| ClientError::store(format!("no answer within {} s", DEADLINE.as_secs()));
        tokio::time::timeout(DEADLINE, replace).await.map_err(late)?
    }
}
