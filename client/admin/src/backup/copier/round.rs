//! A round makes one backup in the replica, with all its objects, and deletes what no kept backup needs.

use super::inventory::{self, Difference, Entry, Inventory, Slices};
use super::notes::{Notes, Standing};
use super::transfer::{BLOCKS_MAX, Capacity, Transfer};
use crate::backup::store::{Backup, Backups};
use crate::backup::{Job, old_and_kept, write_state};
use crate::objects::deletion::Deletion;
use crate::objects::marker::{self, Fence};
use crate::spill::Spill;
use crate::time::{now, now_ms};
use holdfast_blocks::Bucket;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::{self, rotation::Rotation};
use holdfast_blocks::replica::{named, settings_in};
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, LogPosition};
use holdfast_volume::layers::{self, limits};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tonic::Streaming;

/// Longest time between two notes, and between two looks at the marker.
const RENEWAL: Duration = Duration::from_millis(1200);

pub struct Round<'a> {
    pub job: &'a Job,
    pub notes: &'a Notes,
    pub settings: pb::VolumeSettings,
    /// Of the bucket at home.
    pub rotation: Arc<Rotation>,
    pub backups: Backups,
    pub transfer: Transfer<'a>,
    pub standing: Rc<Cell<Standing>>,
    /// This machine's clock against the cluster's. Names of backups have the former.
    pub clock_ahead_ms: i64,
    replica: pb::Replica,
    fence: Arc<Fence>,
    has_advanced: Notify,
}

pub struct Made {
    pub backup: Backup,
    pub changes: Streaming<pb::DumpFrame>,
    pub slices: Slices,
    pub unneeded: Spill<Entry>,
}

/// The storage with enough requests for a long line, unless its operator has chosen a number.
fn widened(storage: Option<pb::Storage>) -> pb::Storage {
    let mut storage = storage.unwrap_or_default();
    storage.options.entry("requests_max".to_owned()).or_insert_with(|| BLOCKS_MAX.to_string());
    storage
}

impl<'a> Round<'a> {
    pub async fn open(job: &'a Job, notes: &'a Notes, capacity: &'a Capacity) -> Result<Round<'a>, ClientError> {
        let standing = notes.join(&*job.operator).await?;
        let clock_ahead_ms = now_ms() - standing.get().position.time_ms;
        let status = job.status_now().await?;
        let (replica, settings) = (named(&status, &notes.replica.name)?.clone(), status.settings.unwrap_or_default());
        let rotation = layers::rotation(&job.meta, &settings.name);
        let home = pb::VolumeSettings { storage: Some(widened(settings.storage.clone())), ..settings.clone() };
        let home = Bucket::open_rotating(&home, &KeyFile::or_variable(None), Arc::default(), Some(&rotation))?;
        let storage = widened(replica.storage.clone());
        let credentials = || layers::replica::rotation(&job.meta, &settings.name, &replica.name);
        let open = || object::open_rotating(&storage, &volume_prefix(&settings), Arc::default(), Some(&credentials()));
        // With a store of its own, a look at the marker never waits behind blocks.
        let fence = Fence::new(open()?, marker::key(&settings, notes.replica.id));
        let transfer = Transfer::new(job, capacity, home, fence.around(open()?, notes.rate.clone()));
        let mut backups = Backups::open_rotating(&storage, &settings.name, job.keys.clone(), Some(&credentials()))?;
        backups.store = fence.around(backups.store, notes.rate.clone());
        let has_advanced = Notify::new();
        Ok(Round {
            job,
            notes,
            settings,
            rotation,
            backups,
            transfer,
            standing,
            clock_ahead_ms,
            replica,
            fence,
            has_advanced,
        })
    }

    /// Runs work for as long as the cluster accepts notes, and the replica has its marker.
    pub async fn attend<T>(&self, work: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
        let renew = async {
            loop {
                let _ = tokio::time::timeout(RENEWAL, self.has_advanced.notified()).await;
                self.fence.renew().await?;
                self.notes.send().await?;
            }
        };
        let done = tokio::select! {
            done = work => done,
            failed = renew => failed,
        };
        done.map_err(|error| if self.fence.is_closed() { self.notes.fatal(marker::GONE) } else { error })
    }

    /// The replica has this state now.
    pub fn advance(&self, position: LogPosition, lacking: u64) {
        self.standing.set(Standing { position, is_stored: true, lacking });
        self.has_advanced.notify_one();
    }

    /// A restore from the replica needs the options of that store, and not those of home.
    pub fn adapt_settings(&self, frame: &mut pb::DumpFrame) {
        let Some(pb::BackupSettings { volume: Some(volume), replicas, .. }) = &mut frame.settings else { return };
        let Some(own) = replicas.extract_if(.., |replica| replica.id == self.replica.id).next() else { return };
        let home = std::mem::replace(volume, settings_in(volume, &own)).storage.unwrap_or_default();
        let rates = home.options.into_iter().filter(|(name, _)| name == limits::UPLOAD || name == limits::DOWNLOAD);
        volume.storage.get_or_insert_default().options.extend(rates);
    }

    pub async fn make(&self, follow: bool) -> Result<Made, ClientError> {
        let Round { job, backups, settings, transfer, .. } = self;
        let may_be_there = self.notes.rounds().len() > 1;
        backups.prepare().await?;
        let (mut all, like) = (backups.stored().await?, Backup::of(settings, now()));
        backups.forget_incomplete(&like, &all).await?;
        all.retain(|stored| stored.backup.uuid == like.uuid);
        let before = all.into_iter().next_back();
        if let Some(later) = before.as_ref().filter(|before| before.backup.made > now()) {
            let made = later.backup.made();
            return Err(ClientError::Failed(format!("the replica has a backup of {made}: check this machine's clock")));
        }
        let there = (&settings_in(settings, &self.replica), &*transfer.replica);
        let mut inventory = Inventory::list((settings, &transfer.home), there, &*job.operator).await?;
        let listed = self.notes.send().await?;
        let request = pb::DumpRequest { volume: settings.name.clone(), follow, positions: true, ..Default::default() };
        let see = |frame: &mut pb::DumpFrame| {
            self.adapt_settings(frame);
            frame.pairs.iter().try_for_each(|pair| inventory.take(pair))
        };
        let (backup, changes) = write_state(job, backups, settings, request, see).await?;
        if backup.log_index < listed.index {
            return Err(ClientError::Unavailable("a node that lags has answered: run the command again".to_owned()));
        }
        let Difference { missing, surplus, slices } = inventory.compare().await?;
        let unneeded = inventory::date(surplus, backups, before.as_ref(), &backup).await?;
        let (progress, mut missing) = (job.operator.stage("copying objects", Some(missing.count())), missing.sorted()?);
        let missing = std::iter::from_fn(|| missing.pop().transpose()).inspect(|_| progress.advance(1));
        transfer.copy_all(futures::stream::iter(missing), may_be_there).await?;
        // Fails if another copier has taken over, which deletes incomplete backups.
        self.notes.send().await?;
        backups.finish(&backup).await?;
        self.advance(LogPosition { index: backup.log_index, ..listed }, transfer.lacking_count());
        self.notes.problem.take();
        self.notes.send().await?;
        Ok(Made { backup, changes, slices, unneeded })
    }

    /// Deletes old backups, and then the objects that only those have needed. Returns the kept ones.
    pub async fn tidy(&self, made: &Backup, unneeded: Spill<Entry>, since: i64) -> Result<Vec<Backup>, ClientError> {
        let (_, kept) = old_and_kept(self.job, &self.backups, made, since).await?;
        let oldest = kept.first().unwrap_or(made);
        self.backups.forget_before(oldest).await?;
        let (mut unneeded, mut deletion) =
            (unneeded.sorted()?, Deletion::new(&*self.transfer.replica, &*self.job.operator));
        while let Some(page) = unneeded.page().await? {
            let due = page.into_iter().filter(|entry| entry.number <= oldest.made as u64);
            deletion.add(due.map(|entry| self.transfer.home.key(entry.block))).await?;
        }
        deletion.finish().await.map(|_| kept)
    }
}
