//! Backups that are still being written. Their data is kept until another job gives them up, by deleting their claim.
//!
//! Each side changes its object first, and then looks for that of the other: the claim, or the manifest. So a backup
//! either becomes complete with its data, or its writer fails.

use crate::store::{BEGUN, Backup, Backups, History, MANIFEST, store_error};
use bytes::Bytes;
use holdfast_blocks::object::ObjectError;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::pb;
use std::time::Duration;

/// The key of the object that reserves the directory of a new backup.
pub struct Claim(String);

impl Backups {
    /// A new backup with a directory of its own. Two of the same second would mix their parts and changes.
    pub async fn begin(&self, settings: &pb::VolumeSettings, now: impl Fn() -> i64) -> Result<Backup, ClientError> {
        self.claim(settings, now).await.map(|(backup, _)| backup)
    }

    /// The same, with what `complete` needs.
    pub async fn claim(
        &self,
        settings: &pb::VolumeSettings,
        now: impl Fn() -> i64,
    ) -> Result<(Backup, Claim), ClientError> {
        loop {
            let backup = Backup::of(settings, now());
            let claim = format!("{}/{BEGUN}{:016x}", backup.name(), random::number());
            self.store.put(&claim, Bytes::from_static(b"A backup has begun here.\n")).await.map_err(store_error)?;
            if self.store.list(&backup.name()).await.map_err(store_error)?.iter().all(|(key, _)| *key == claim) {
                return Ok((backup, Claim(claim)));
            }
            self.release(&claim).await?;
            tokio::time::sleep(Duration::from_millis(random::number() % 1000)).await;
        }
    }

    /// Gives up a claim that has no other objects yet, after its writer has made a second one.
    ///
    /// # Errors
    /// Another job has given it up before, so the data of the state may be gone.
    pub async fn withdraw(&self, backup: &Backup, claim: &Claim) -> Result<(), ClientError> {
        self.check_claim(backup, claim).await?;
        self.release(&claim.0).await
    }

    /// Writes the manifest, unless the backup was given up. A failure leaves no objects behind.
    pub async fn complete(&self, backup: &Backup, claim: &Claim, history: &History) -> Result<(), ClientError> {
        let completed = async {
            // Without this first check, a kill after the manifest would leave a listed backup without its data.
            self.check_claim(backup, claim).await?;
            self.finish(backup, history).await?;
            self.check_claim(backup, claim).await
        };
        let completed = completed.await;
        if completed.is_err() {
            self.discard(backup).await;
        }
        completed
    }

    async fn check_claim(&self, backup: &Backup, Claim(claim): &Claim) -> Result<(), ClientError> {
        match self.store.head(claim).await {
            Err(ObjectError::NotFound(_)) => {}
            found => return found.map(drop).map_err(store_error),
        }
        // One 404 proves nothing.
        if self.store.list(&backup.name()).await.map_err(store_error)?.iter().any(|(key, _)| key == claim) {
            return Ok(());
        }
        Err(ClientError::Failed(format!(
            "the backup of {} was given up by another job while it was written, so its data may be gone: run the \
             command again",
            backup.made()
        )))
    }

    /// Keeps the writer of an unfinished backup from completing it. False: the backup is complete already.
    /// It only deletes, so it works in a full bucket.
    pub async fn give_up(&self, backup: &Backup) -> Result<bool, ClientError> {
        let name = backup.name();
        let before = self.directory(&name).await?;
        if before.has(MANIFEST) {
            return Ok(false);
        }
        for claim in before.names(BEGUN) {
            self.release(&format!("{name}/{claim}")).await?;
        }
        Ok(!self.directory(&name).await?.has(MANIFEST))
    }
}
