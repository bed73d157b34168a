//! What an operator does to one backup: pin it, unpin it, end its holds, or delete it.

use super::store::{Backup, Backups, MANIFEST};
use crate::time;
use crate::volume::catalog::{Catalog, Contents, backups_of};
use crate::volume::objects::marker;
use crate::volume::records::Record;
use holdfast_backups::holds::pin_key;
use holdfast_blocks::replica::{named, settings_in};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::check_admin;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::custody::{PINS_MAX, has_follower};
use holdfast_proto::pb;
use holdfast_volume::layers::owner::Guard;
use std::sync::Arc;

/// One backup in one bucket.
pub struct Selected {
    meta: Arc<MetaClient>,
    status: pb::VolumeStatusReply,
    settings: pb::VolumeSettings,
    guard: Guard,
    backups: Backups,
    contents: Contents,
    is_in_replica: bool,
    /// Has only the name.
    backup: Backup,
}

/// Keeps the backup of this time whatever the retention says, or ends that. Returns whether that is new.
///
/// # Errors
/// There is no such backup, or the cluster or a store does not answer.
pub async fn pin(config: MetaConfig, volume: &str, made: i64, is_wanted: bool) -> Result<bool, ClientError> {
    let selected = Selected::open(config, volume, None, made).await?;
    let was_pinned = selected.record().ok().map(Record::is_pinned);
    let done = if is_wanted { selected.pin().await } else { selected.unpin().await };
    done.map(|()| was_pinned != Some(is_wanted))
}

/// None: the bucket is no replica any more, and may belong to another cluster.
async fn open_replica(volume: &pb::VolumeSettings, replica: &pb::Replica) -> Result<Option<Backups>, ClientError> {
    let is_replica = marker::is_replica(volume, replica).await?;
    is_replica.then(|| backups_of(&settings_in(volume, replica))).transpose()
}

impl Selected {
    /// # Errors
    /// The caller is no administrator, or the cluster or the store does not answer.
    pub async fn open(
        config: MetaConfig,
        volume: &str,
        replica: Option<&str>,
        made: i64,
    ) -> Result<Selected, ClientError> {
        let meta = Arc::new(MetaClient::connect(config.clone()).await?);
        let status = meta.volume(volume).await?;
        check_admin(&config).await?;
        let settings = status.settings.clone().unwrap_or_default();
        let guard = Guard::open(&meta, &settings)?;
        let catalog = Catalog { meta: &meta, settings: &settings };
        let backups = match replica {
            Some(name) => {
                let gone = || ClientError::Failed(format!("replica {name}: {}", marker::GONE));
                open_replica(&settings, named(&status, name)?).await?.ok_or_else(gone)?
            }
            None => backups_of(&settings)?,
        };
        backups.prepare(&settings).await.or_else(super::unless_full)?;
        let is_in_replica = replica.is_some();
        let contents = if is_in_replica {
            catalog.read_replica(&backups).await?
        } else {
            catalog.reconcile(&backups, &guard, None).await?
        };
        let backup = Backup::of(&settings, made);
        Ok(Selected { meta, status, settings, guard, backups, contents, is_in_replica, backup })
    }

    fn catalog(&self) -> Catalog<'_> {
        Catalog { meta: &self.meta, settings: &self.settings }
    }

    fn record(&self) -> Result<&Record, ClientError> {
        self.contents.records.iter().find(|record| record.made() == self.backup.made).ok_or_else(|| {
            let time = time::show(self.backup.made);
            ClientError::Failed(format!("there is no backup of {time}: see `holdfast backup --list`"))
        })
    }

    /// Whether the bucket has this backup, whole or not.
    pub fn exists(&self) -> bool {
        self.record().is_ok() || self.contents.survey.directory(&self.backup).is_unfinished()
    }

    fn refusal(&self, why: &str) -> ClientError {
        ClientError::Failed(format!("nothing was changed: the backup of {} {why}", self.backup.made()))
    }

    /// False: the catalog has no such backup.
    async fn set_pin(&self, is_wanted: bool) -> Result<bool, ClientError> {
        let made = self.backup.made;
        let set = |catalog: &mut pb::Catalog, now: i64| {
            // A job that has listed the pin's object must start again, even if the entry stays as it is.
            catalog.version += 1;
            for entry in catalog.backups.iter_mut().filter(|entry| entry.made == made) {
                entry.pinned = if is_wanted { now } else { 0 };
            }
        };
        let changed = self.catalog().update(&set).await?;
        Ok(changed.is_none_or(|catalog| catalog.backups.iter().any(|entry| entry.made == made)))
    }

    async fn pin(&self) -> Result<(), ClientError> {
        let record = self.record()?;
        if record.is_lost() {
            return Err(self.refusal("has lost its manifest: see `holdfast fsck`"));
        }
        if record.is_pinned() {
            return self.backups.pin(&self.backup).await;
        }
        if self.status.custody.as_ref().is_some_and(|custody| custody.pins.len() >= PINS_MAX) {
            return Err(self.refusal(&format!("would exceed the limit of {PINS_MAX} pins: unpin another one")));
        }
        self.backups.pin(&self.backup).await?;
        let directory = self.backups.directory(&self.backup.name()).await?;
        if directory.has(MANIFEST) && !directory.is_being_pruned() && self.set_pin(true).await? {
            // From now on the object only mirrors the catalog.
            return self.catalog().mirror_pin(&self.backups, &self.backup).await;
        }
        self.unpin_in_primary().await?;
        Err(self.refusal("is being deleted: choose a later one"))
    }

    async fn unpin_in_primary(&self) -> Result<(), ClientError> {
        // During the first round, one job may put the object back, and one of version 0.7 may enter that.
        for _ in 0..2 {
            self.backups.release(&pin_key(&self.backup)).await?;
            self.set_pin(false).await?;
        }
        Ok(())
    }

    async fn unpin(&self) -> Result<(), ClientError> {
        self.unpin_in_primary().await?;
        let mut outcome = self.record().map(drop);
        let mut failure = None;
        for replica in &self.status.replicas {
            match self.unpin_in(replica).await {
                Ok(true) => outcome = Ok(()),
                Ok(false) => {}
                Err(error) => failure = Some(format!("replica {} may still have the pin ({error})", replica.name)),
            }
        }
        failure.map_or(outcome, |why| Err(ClientError::Failed(format!("{why}: run this command again"))))
    }

    /// Returns whether the replica had the pin.
    async fn unpin_in(&self, replica: &pb::Replica) -> Result<bool, ClientError> {
        let Some(backups) = open_replica(&self.settings, replica).await? else { return Ok(false) };
        let is_pinned = backups.directory(&self.backup.name()).await?.is_pinned();
        backups.release(&pin_key(&self.backup)).await.map(|()| is_pinned)
    }

    /// Ends the holds of all readers, and returns their hosts.
    ///
    /// # Errors
    /// There is no such backup, or the store does not answer.
    pub async fn release(&self) -> Result<Vec<String>, ClientError> {
        self.record()?;
        let directory = self.contents.survey.directory(&self.backup);
        for held in directory.holds(0).filter(|held| !held.is_pin()) {
            self.backups.release(&format!("{}/{}", self.backup.name(), held.object)).await?;
        }
        Ok(directory.holders(0))
    }

    /// Deletes the backup before its time. The next backup frees its data.
    ///
    /// # Errors
    /// The backup is still needed, or the owner is in doubt.
    pub async fn delete(&self) -> Result<(), ClientError> {
        if !self.is_in_replica && self.record().is_err() && self.contents.survey.directory(&self.backup).is_unfinished()
        {
            return self.delete_unfinished().await;
        }
        let record = self.record()?;
        let permit = self.guard.permit().await?;
        let now = self.catalog().fetch().await?.map_or_else(time::now, |known| known.now);
        let mut later = self.contents.records.iter().filter(|other| other.is_own && other.made() > record.made());
        if !later.clone().any(Record::is_complete) {
            return Err(self.refusal("is the newest one: run `holdfast backup` first"));
        }
        let has_job = !self.is_in_replica && self.status.custody.as_ref().is_some_and(|it| has_follower(it, now));
        // A job replaces a lost backup by itself.
        if has_job && record.entry.is_followed && !record.is_lost() && !later.any(|other| other.entry.is_followed) {
            return Err(self.refusal("still gets changes: restart the service that makes backups"));
        }
        if permit.first_own_session.is_some() && !record.is_own {
            return Err(self.refusal("is inherited from another cluster: see `holdfast owner`"));
        }
        let held = || self.refusal("is pinned or held: see --unpin and --release");
        if record.is_held(now) || !self.backups.condemn(&self.backup, now).await? {
            return Err(held());
        }
        if !self.is_in_replica && !self.catalog().remove([record.made()].into()).await?.is_empty() {
            return Err(held());
        }
        let name = self.backup.name();
        self.backups.delete(&self.backup, |other, _| other == name).await
    }

    /// A job that still writes the backup fails.
    async fn delete_unfinished(&self) -> Result<(), ClientError> {
        self.guard.permit().await?;
        if !self.backups.give_up(&self.backup).await? {
            return Err(self.refusal("has just become complete: see `holdfast backup --list`"));
        }
        let name = self.backup.name();
        self.backups.delete(&self.backup, |other, is_complete| other == name && !is_complete).await
    }
}
