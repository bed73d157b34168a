//! Keeps one backup job running for each volume, and one copier for each replica. Unless the operator says so, it
//! does not end the encryption of backups.

use super::{End, POLL, Runner, before, is_among};
use crate::history::backup::copier::{self, Copier};
use crate::history::backup::policy::FORGOTTEN;
use crate::history::backup::{self, Job, Options};
use crate::operator::Unattended;
use futures::StreamExt;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use holdfast_backups::store::chosen_keys;
use holdfast_backups::store::load_keys;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tracing::Instrument;

/// Jobs that start after one look at the volumes.
const STARTS_MAX: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Where the backups of one job go.
struct Target {
    volume: pb::VolumeSettings,
    /// None: into the volume's own bucket.
    replica: Option<pb::Replica>,
    key: KeyState,
}

/// A job reads its keys once. It starts again when this changes, so it never goes on without a key that was added.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyState {
    Plain,
    Missing,
    /// With the key of this fingerprint.
    Encrypts(u32),
}

impl KeyState {
    fn of(volume: &pb::VolumeSettings, key_file: Option<&Path>) -> KeyState {
        let own = chosen_keys(volume, key_file).unwrap_or_default().fingerprints();
        match volume.backup_key {
            Some(needed) if needed != FORGOTTEN && !own.contains(&needed) => KeyState::Missing,
            _ => own.first().copied().map_or(KeyState::Plain, KeyState::Encrypts),
        }
    }
}

impl Target {
    fn id(&self) -> (u32, Option<u64>, KeyState) {
        (self.volume.id, self.replica.as_ref().map(|replica| replica.id), self.key)
    }

    fn label(&self) -> String {
        let job = self.replica.as_ref().map_or("backup".to_owned(), |replica| format!("replica {}", replica.name));
        format!("{}: {job}", self.volume.name)
    }
}

enum Begun {
    Backup(Box<Job>),
    Copier(Box<Copier>),
}

impl Runner<'_> {
    pub(super) async fn back_up(&self, end: &End<'_>) {
        let (mut jobs, mut running) = (FuturesUnordered::new(), BTreeMap::<_, AbortHandle>::new());
        let lists = futures::stream::unfold(Duration::ZERO, |pause| async move {
            tokio::time::sleep(pause).await;
            Some((self.targets().await, POLL))
        });
        let mut lists = pin!(lists.take_until(end.clone()));
        loop {
            let mut targets = tokio::select! {
                list = lists.next() => match list {
                    Some(Ok(targets)) => targets,
                    // The renewal of the lease reports a silent cluster.
                    Some(Err(_)) => continue,
                    None => break,
                },
                Some(_) = jobs.next() => continue,
            };
            // A job that has the volume's key goes on, whatever happens to the file.
            for target in &mut targets {
                let (volume, replica, _) = target.id();
                let right = target.volume.backup_key.map(KeyState::Encrypts);
                target.key = right.filter(|key| running.contains_key(&(volume, replica, *key))).unwrap_or(target.key);
            }
            let ids: BTreeSet<_> = targets.iter().map(Target::id).collect();
            running.extract_if(.., |id, _| !ids.contains(id)).for_each(|(_, job)| job.abort());
            targets.retain(|target| !running.contains_key(&target.id()));
            for target in targets.into_iter().take(STARTS_MAX) {
                let replica = target.replica.as_ref().map(|replica| &replica.name);
                let (id, span) = (target.id(), tracing::error_span!("backup", volume = target.volume.name, replica));
                let (job, handle) = abortable(Box::pin(self.follow(target, end)).instrument(span));
                running.insert(id, handle);
                jobs.push(job);
            }
        }
        // Each job copies its last changes.
        while jobs.next().await.is_some() {}
    }

    /// Returns how many have failed.
    pub(super) async fn back_up_once(&self, end: &End<'_>) -> Result<usize, ClientError> {
        let mut failed = 0;
        for target in self.targets().await? {
            let once = async {
                match self.begin(&target).await? {
                    Begun::Backup(job) => job.once().await,
                    Begun::Copier(copier) => copier.once().await,
                }
            };
            let made = before(end, Box::pin(once)).await;
            match &made {
                Some(Ok(_)) => self.operator.tell(&format!("{}: done", target.label())),
                Some(Err(error)) => self.operator.remark(&format!("{}: {error}", target.label())),
                None => {}
            }
            failed += usize::from(!matches!(made, Some(Ok(_))));
        }
        Ok(failed)
    }

    async fn targets(&self) -> Result<Vec<Target>, ClientError> {
        let (listed, mut targets) = (self.meta.query_unbound(pb::ListVolumesQuery {}).await?.reply, Vec::new());
        for volume in listed.volumes.iter().filter(|volume| !is_among(&self.options.excluded, volume)) {
            let home = (!is_among(&self.options.without_backups, volume)).then_some(None);
            let replicas = listed.replicas.iter().filter(|replica| replica.volume == volume.id).cloned().map(Some);
            let key = KeyState::of(volume, self.options.backup_key.as_deref());
            targets.extend(home.into_iter().chain(replicas).map(|replica| Target {
                volume: volume.clone(),
                replica,
                key,
            }));
        }
        Ok(targets)
    }

    async fn follow(&self, target: Target, end: &End<'_>) {
        while let Some(begun) = before(end, self.begin(&target)).await {
            match &begun {
                // A missing or wrong key is a usage error.
                Err(ClientError::Usage(_)) => self.missing_keys.set_refused(target.volume.id, true),
                Ok(Begun::Backup(_)) => self.missing_keys.set_refused(target.volume.id, false),
                // The key may not have been tried.
                Ok(Begun::Copier(_)) | Err(_) => {}
            }
            let ended = match begun {
                Ok(Begun::Backup(job)) => return job.follow(end.clone()).await,
                Ok(Begun::Copier(copier)) => copier.follow(end.clone()).await,
                Err(error) => Err(error),
            };
            let Err(error) = ended else { return };
            self.operator.remark(&format!("{}: {error}", target.label()));
            before(end, tokio::time::sleep(RETRY_PAUSE)).await;
        }
    }

    async fn begin(&self, Target { volume, replica, .. }: &Target) -> Result<Begun, ClientError> {
        // The operator may have changed them since the last attempt.
        let volume = &self.meta.settings(&volume.name).await?;
        let (config, key_file) = (self.config.clone(), self.options.backup_key.clone());
        let mut old: Vec<_> = match replica {
            None => {
                load_keys(key_file.as_deref())?;
                let listed = backup::list(config.clone(), &volume.name, None, None, &Unattended).await?;
                listed.into_iter().map(|it| it.backup).collect()
            }
            Some(replica) => copier::list(config.clone(), &volume.name, &replica.name).await?,
        };
        old.retain(|backup| backup.uuid == hex::encode(&volume.uuid));
        let has_key = key_file.is_some() || volume.backup_key.is_some() || volume.derived_key.is_some();
        if !has_key && old.last().is_some_and(|newest| newest.is_encrypted) {
            let why = "its backups are encrypted: pass --key, or run `holdfast backup` once without a key";
            return Err(ClientError::Usage(why.to_owned()));
        }
        let options = Options { key_file, keep: self.options.keep.unwrap_or(0) };
        let (volume, operator) = (&volume.name, Arc::new(Unattended));
        Ok(match replica {
            None => Begun::Backup(Job::begin(config, volume, &options, operator).await?.into()),
            Some(to) => Begun::Copier(Copier::begin(config, volume, &to.name, &options, None, operator).await?.into()),
        })
    }
}
