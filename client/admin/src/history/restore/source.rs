//! Fills a volume from the backup that was chosen, and takes back what a failure leaves.

use super::choice::Choice;
use super::copies::Copies;
use super::lineage;
use super::part::Part;
use super::state::State;
use super::steps::{Needs, Slices, Steps};
use crate::Operator;
use crate::time::now;
use crate::volume::objects::listing::bucket_of;
use crate::volume::objects::marker::{self, Markers};
use crate::volume::storage::{Folder, prove};
use bytes::Bytes;
use holdfast_backups::store::Backups;
use holdfast_blocks::keys::PREFIX;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_meta::MetaClient;
use holdfast_meta::upkeep::Upkeep;
use holdfast_proto::ownership::OWNS;
use holdfast_proto::pb;
use holdfast_volume::layers::owner::Claims;
use holdfast_volume::layers::reservations;
use std::path::Path;

/// Seconds for which a backup is kept while it is restored.
const HOLD_S: i64 = 2 * 86_400;

/// What to restore.
pub struct Source<'a> {
    pub upkeep: Upkeep,
    pub backups: Backups,
    pub choice: Choice,
    /// The id of the cluster that has made the backup. Empty: unknown.
    pub cluster: String,
    /// None: all files.
    pub path: Option<&'a Path>,
    /// Of the volume in the backup, where its objects are now.
    pub settings: pb::VolumeSettings,
    /// To add to the cluster.
    pub access: pb::VolumeAccess,
    /// The newest one that any backup knows. None: the cluster has the volume, so its sessions are later anyway.
    pub last_session: Option<u64>,
    pub incomplete: bool,
    /// A volume of this cluster uses the keystreams of the backup. The two never have the same session numbers.
    pub shares_streams: bool,
    pub operator: &'a dyn Operator,
}

impl Source<'_> {
    /// The volume takes over the objects. If the bucket is a replica, its copier runs until the volume exists, so a
    /// restore that is killed at any moment leaves a replica or a volume. A hold, and then the claim, keep the copier
    /// from deleting what the volume needs.
    pub async fn restore(
        &self,
        meta: &MetaClient,
        interruption: impl Future<Output = ClientError>,
    ) -> Result<(), ClientError> {
        prove(&self.settings, Folder::New, self.operator).await?;
        if Markers::find(&self.settings).await?.keys.is_empty() {
            return self.take_over(meta, interruption).await;
        }
        let held = self.backups.hold(&self.choice.backup, now() + HOLD_S).await?;
        let restored = self.take_over(meta, interruption).await;
        if restored.is_ok()
            && let Err(error) = marker::end_replica(&self.settings, self.operator).await
        {
            let remedy = format!("run `holdfast owner {}`", self.settings.name);
            self.operator
                .remark(&format!("warning: the replica's old copier may still write here: {remedy} ({error})"));
        }
        // After a failure, the hold expires by itself.
        let _ = self.backups.release(&held).await;
        restored
    }

    /// Fills the volume, claims the prefix, and makes the volume visible.
    async fn take_over(
        &self,
        meta: &MetaClient,
        interruption: impl Future<Output = ClientError>,
    ) -> Result<(), ClientError> {
        let name = self.settings.name.clone();
        let mut filled = tokio::select! {
            biased;
            error = interruption => Err(error),
            filled = self.fill(&self.settings, None) => filled,
        };
        if let Ok(steps) = &mut filled {
            match self.claim(meta, steps.first_session()).await {
                Ok(inherits) => steps.set_inherits(inherits),
                Err(error) => filled = Err(error),
            }
        }
        if filled.is_err() {
            self.upkeep.remove_volume(&name, &Bytes::new()).await?;
        }
        filled?.finish(&self.access, true, true).await?;
        // The volume is back, so this is no failure. Its restored grants may refuse this certificate.
        if let Err(error) = lineage::record_source(meta, &name, self.cluster.clone()).await {
            tracing::info!(%error, "the source of the restored volume is not recorded");
        }
        Ok(())
    }

    /// Claims the prefix. Returns whether another cluster may still need its objects.
    async fn claim(&self, meta: &MetaClient, first_session: u64) -> Result<bool, ClientError> {
        let chosen = &self.choice.backup;
        let all = self.backups.list().await?;
        // A backup is deleted before the objects that it needs.
        if !all.iter().any(|backup| backup.uuid == chosen.uuid && backup.made == chosen.made) {
            return Err(ClientError::Failed(format!(
                "nothing was restored: another cluster has pruned the backup of {} meanwhile; choose a later one",
                chosen.made()
            )));
        }
        reservations::add(bucket_of(&self.settings)?.objects(), first_session).await?;
        Claims::find(meta, &self.settings).await?.succeed().await
    }

    /// The new volume gets copies of the objects.
    pub(crate) async fn restore_beside(
        &self,
        name: &str,
        interruption: impl Future<Output = ClientError>,
    ) -> Result<(), ClientError> {
        let mut storage = self.settings.storage.clone().unwrap_or_default();
        storage.options.retain(|name, _| name != PREFIX && name != OWNS);
        let new = pb::VolumeSettings {
            name: name.to_owned(),
            uuid: Bytes::copy_from_slice(&random::bytes::<16>()),
            storage: Some(storage),
            created: Some(pb::TimeSpec { sec: now(), nsec: 0 }),
            ..self.settings.clone()
        };
        prove(&new, Folder::New, self.operator).await?;
        let copies = Copies::new(&self.settings, &new)?;
        let held = self.backups.hold(&self.choice.backup, now() + HOLD_S).await?;
        let filled = tokio::select! {
            filled = self.fill_and_copy(&new, &copies) => filled,
            error = interruption => Err(error),
        };
        let released = self.backups.release(&held).await;
        match filled {
            // After an error of this step, the volume may exist. So its objects stay.
            Ok(steps) => steps.finish(&self.access, false, !self.shares_streams).await.and(released),
            Err(error) => {
                self.upkeep.remove_volume(name, &Bytes::new()).await?;
                copies.delete(self.operator).await?;
                Err(error)
            }
        }
    }

    async fn fill_and_copy(&self, new: &pb::VolumeSettings, copies: &Copies) -> Result<Steps<'_>, ClientError> {
        let mut slices = Slices::default();
        let steps = self.fill(new, Some(&mut slices)).await?;
        copies.make(slices, self.incomplete, self.operator).await?;
        Ok(steps)
    }

    async fn state(&self, stage: &'static str) -> Result<State<'_>, ClientError> {
        let progress = self.operator.stage(stage, Some(self.choice.backup.parts.len() as u64));
        State::open(&self.backups, &self.choice, progress).await
    }

    /// All steps except for the last one, which makes the volume visible. `slices`: as in `Needs::end`.
    async fn fill(&self, new: &pb::VolumeSettings, slices: Option<&mut Slices>) -> Result<Steps<'_>, ClientError> {
        self.upkeep.remove_volume(&new.name, &Bytes::new()).await?;
        let part = match self.path {
            Some(path) => {
                Some(Part::find(path, self.state("looking for the path").await?, new.block_size.max(1)).await?)
            }
            None => None,
        };
        let mut needs = Needs::of(&self.settings, self.operator).await?;
        let mut steps = Steps::new(&self.upkeep, new);
        steps.send_all(self.state("restoring").await?, part, &mut needs).await?;
        if let Some(last) = self.last_session {
            steps.skip_sessions(last.max(needs.last_session));
        }
        match Some(needs.end(slices, self.operator).await?).filter(|found| found.incomplete > 0) {
            Some(missing) if !self.incomplete => Err(ClientError::Failed(format!(
                "nothing was restored: {missing}. Objects are kept only for backups of the last days: choose a later \
                 time (--at), or restore what is there (--incomplete)"
            ))),
            Some(missing) => {
                self.operator.tell(&format!("{missing}; `holdfast fsck {}` will name them", new.name));
                Ok(steps)
            }
            None => Ok(steps),
        }
    }
}
