//! Reads and changes the cluster's catalog of a volume's backups, and reconciles it with the primary bucket.

use crate::volume::records::{Expected, Record};
use holdfast_backups::holds::pin_key;
use holdfast_backups::store::{Backup, Backups};
use holdfast_backups::survey::Survey;
use holdfast_blocks::object::Cause;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_meta::MetaClient;
use holdfast_proto::custody::{CATALOG_ENTRIES_MAX, PINS_MAX};
use holdfast_proto::{FsErrno, pb};
use holdfast_volume::layers::owner::Guard;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// How often a change is tried while other jobs change the catalog.
const ATTEMPTS: usize = 20;

/// The backups of a volume in one bucket.
pub struct Contents {
    /// Oldest first.
    pub records: Vec<Record>,
    pub survey: Survey,
}

#[derive(Clone, Copy)]
pub struct Catalog<'a> {
    pub meta: &'a MetaClient,
    pub settings: &'a pb::VolumeSettings,
}

fn contended() -> ClientError {
    ClientError::Unavailable("other jobs keep changing the catalog of backups: try again".to_owned())
}

/// The backups in the bucket that these settings name, without their key.
pub(crate) fn backups_of(settings: &pb::VolumeSettings) -> Result<Backups, ClientError> {
    Backups::open(&settings.storage.clone().unwrap_or_default(), &settings.name, KeyRing::default())
}

impl Catalog<'_> {
    pub async fn send(self, op: pb::CatalogOp) -> Result<pb::CatalogReply, ClientError> {
        Ok(self.meta.mutate_unbound(pb::CatalogOp { volume: self.settings.id, ..op }).await?.reply)
    }

    /// None: this client is no administrator. The cluster refuses its deletions later, and says why.
    pub(crate) async fn fetch(self) -> Result<Option<pb::CatalogReply>, ClientError> {
        match self.send(pb::CatalogOp::default()).await {
            Err(ClientError::Refused(FsErrno::Access)) => Ok(None),
            known => known.map(Some),
        }
    }

    /// False: another job has changed `old` meanwhile.
    async fn replace(self, old: &pb::Catalog, new: pb::Catalog) -> Result<bool, ClientError> {
        if new == *old {
            return Ok(true);
        }
        let catalog = Some(pb::Catalog { version: old.version + 1, ..new });
        match self.send(pb::CatalogOp { catalog, ..Default::default() }).await {
            Err(ClientError::Refused(FsErrno::Stale)) => Ok(false),
            sent => sent.map(|_| true),
        }
    }

    /// Returns the changed catalog. `change` also gets the cluster's time, and may run several times.
    pub async fn update(
        self,
        change: &(dyn Fn(&mut pb::Catalog, i64) + Sync),
    ) -> Result<Option<pb::Catalog>, ClientError> {
        for _ in 0..ATTEMPTS {
            let Some(known) = self.fetch().await? else { return Ok(None) };
            let old = known.catalog.unwrap_or_default();
            let mut new = old.clone();
            change(&mut new, known.now);
            if self.replace(&old, new.clone()).await? {
                return Ok(Some(new));
            }
        }
        Err(contended())
    }

    /// Removes the backups of these times before they are deleted. Returns those that were pinned meanwhile, and stay.
    pub async fn remove(self, times: BTreeSet<i64>) -> Result<BTreeSet<i64>, ClientError> {
        if times.is_empty() {
            return Ok(times);
        }
        let stays = |entry: &pb::CatalogEntry| entry.pinned != 0 || !times.contains(&entry.made);
        let left = self.update(&|catalog, _| catalog.backups.retain(stays)).await?.unwrap_or_default();
        Ok(left.backups.iter().map(|entry| entry.made).filter(|made| times.contains(made)).collect())
    }

    /// Writes the object of a pin into a bucket, if the catalog has that pin. An `--unpin` may run at any moment, so
    /// the catalog is asked again afterwards. In a replica, the object would stay for ever.
    pub(crate) async fn mirror_pin(self, backups: &Backups, backup: &Backup) -> Result<(), ClientError> {
        if !self.has_pin(backup.made).await? {
            return Ok(());
        }
        backups.mirror_pin(backup).await?;
        if self.has_pin(backup.made).await? { Ok(()) } else { backups.release(&pin_key(backup)).await }
    }

    async fn has_pin(self, made: i64) -> Result<bool, ClientError> {
        let known = self.send(pb::CatalogOp::default()).await?.catalog.unwrap_or_default();
        Ok(known.backups.iter().any(|entry| entry.made == made && entry.pinned != 0))
    }

    fn merge(self, survey: Survey, known: Option<&pb::CatalogReply>, new: Option<&Backup>) -> Contents {
        let expected = Expected { settings: self.settings, cluster: self.meta.cluster_id(), known, new };
        Contents { records: expected.merge(&survey), survey }
    }

    pub(crate) async fn read_replica(self, backups: &Backups) -> Result<Contents, ClientError> {
        Ok(self.merge(backups.survey().await?, None, None))
    }

    /// Changes nothing.
    pub(crate) async fn read_primary(self, backups: &Backups) -> Result<Contents, ClientError> {
        let (survey, known) = self.survey(backups).await?;
        Ok(self.merge(survey, known.as_ref(), None))
    }

    /// A listing, and the catalog that was valid from its beginning to its end.
    async fn survey(self, backups: &Backups) -> Result<(Survey, Option<pb::CatalogReply>), ClientError> {
        let version = |known: &Option<pb::CatalogReply>| Some(known.as_ref()?.catalog.as_ref()?.version);
        let mut before = self.fetch().await?;
        for _ in 0..ATTEMPTS {
            let survey = backups.survey().await?;
            let after = self.fetch().await?;
            if version(&before) == version(&after) {
                return Ok((survey, after));
            }
            before = after;
        }
        Err(contended())
    }

    /// Enters the backups and pins of the primary bucket. A backup by a copy of the cluster starts a dispute.
    /// `new`: the backup that this process has just made.
    pub(crate) async fn reconcile(
        self,
        backups: &Backups,
        guard: &Guard,
        new: Option<&Backup>,
    ) -> Result<Contents, ClientError> {
        for _ in 0..ATTEMPTS {
            let (survey, known) = self.survey(backups).await?;
            let contents = self.merge(survey, known.as_ref(), new);
            let Some(old) = known.and_then(|known| known.catalog) else { return Ok(contents) };
            let entries = entries_of(&contents);
            let was_disputed = |made| old.backups.iter().any(|entry| entry.made == made && entry.is_of_copy);
            if entries.iter().any(|entry| entry.is_of_copy && !was_disputed(entry.made)) {
                Box::pin(guard.dispute_copy()).await?;
            }
            if self.replace(&old, pb::Catalog { backups: entries, ..old.clone() }).await? {
                return Ok(contents);
            }
        }
        Err(contended())
    }

    /// The same for a command that only needs to know whether a copy of the cluster uses the bucket.
    pub(crate) async fn look_for_copies(self, guard: &Guard) -> Result<(), ClientError> {
        if self.fetch().await?.is_none() {
            return Ok(());
        }
        let backups = backups_of(self.settings)?;
        match Box::pin(self.reconcile(&backups, guard, None)).await {
            // A bucket in a directory has no place for backups before the first one. The guard needs the store too.
            Err(error) if is_absent(&error) => Ok(()),
            reconciled => reconciled.map(drop),
        }
    }
}

/// Whether a listing has failed because nobody has created the place of the backups.
pub(crate) fn is_absent(error: &ClientError) -> bool {
    error.store_cause() == Some(Cause::NoDirectory)
}

/// As many entries as the cluster takes. The listing still protects the others.
fn entries_of(contents: &Contents) -> Vec<pb::CatalogEntry> {
    let stays =
        |record: &&Record| record.is_pinned() || !contents.survey.directory(&record.stored.backup).is_being_pruned();
    let mut entries: Vec<pb::CatalogEntry> = contents.records.iter().filter(stays).map(|record| record.entry).collect();
    entries.iter_mut().filter(|entry| entry.pinned != 0).skip(PINS_MAX).for_each(|entry| entry.pinned = 0);
    entries.sort_by_key(|entry| Reverse((entry.pinned != 0, entry.is_of_copy, entry.made)));
    entries.truncate(CATALOG_ENTRIES_MAX);
    entries.sort_by_key(|entry| entry.made);
    entries
}
