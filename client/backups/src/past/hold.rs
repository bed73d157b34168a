//! Keeps a backup from being pruned while it is read. The hold expires by itself if its reader dies.

use crate::store::{Backups, HELD};
use crate::time;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_daemon::key_ring::KeyRing;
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
        let key = format!("{}/{HELD}{:012}{}", self.backup, time::now() + LASTS_S, self.ending());
        self.replace_by(Some(key)).await
    }

    /// Never returns.
    pub async fn keep(self) {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            if let Err(error) = self.renew().await {
                tracing::warn!(%error, "cannot renew the hold of the backup: it may be deleted while it is read");
            }
        }
    }

    pub async fn release(&self) {
        if let Err(error) = self.replace_by(None).await {
            tracing::warn!(%error, "cannot release the hold of the backup: it ends within six hours");
        }
    }

    fn ending(&self) -> String {
        format!("-reader{:016x}", self.id)
    }

    async fn replace_by(&self, wanted: Option<String>) -> Result<(), ClientError> {
        // A store that has served a request retries refusals. A new one takes the first for final.
        let store = Backups::open(&self.storage, &self.volume, KeyRing::default())?.store;
        let replace = async {
            if let Some(key) = &wanted {
                store.put(key, Bytes::from_static(b"A client reads this backup.\n")).await?;
            }
            for (key, _) in store.list(&self.backup).await? {
                if key.ends_with(&self.ending()) && Some(&key) != wanted.as_ref() {
                    store.delete(&key).await?;
                }
            }
            Ok(())
        };
        let late = |_| ClientError::Object(format!("no answer within {} s", DEADLINE.as_secs()));
        tokio::time::timeout(DEADLINE, replace).await.map_err(late)?
    }
}
