//! Tries a volume's bucket with a few requests, for `holdfast doctor` and `holdfast upkeep`. A step passes only by
//! doing what it is about. A probe changes no object but its own.

mod backup;
mod blocks;
mod changes;
mod write;

use crate::volume::objects::listing::with_short_deadline;
use crate::volume::storage::reach;
use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb::{self, KeyRole, ProbeStep};
use holdfast_proto::role_keys;
use holdfast_volume::layers::owner::Claims;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

const STEP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    Failed(String),
    /// Says why the step, or a part of it, could not be made.
    NotChecked(String),
    /// An error has ended the step, and says nothing about what it checks.
    Interrupted(String),
}

pub struct Probe<'a> {
    config: &'a MetaConfig,
    meta: &'a MetaClient,
    /// With a short deadline for retries.
    settings: pb::VolumeSettings,
    storage: pb::Storage,
    backup_key: Option<&'a Path>,
}

impl<'a> Probe<'a> {
    pub fn new(
        config: &'a MetaConfig,
        meta: &'a MetaClient,
        settings: &pb::VolumeSettings,
        backup_key: Option<&'a Path>,
    ) -> Probe<'a> {
        let settings = with_short_deadline(settings);
        let storage = settings.storage.clone().unwrap_or_default();
        Probe { config, meta, settings, storage, backup_key }
    }

    /// Always begins with `Reach`, and makes the other steps only if that passes.
    pub fn run(&self, steps: Vec<ProbeStep>) -> LocalBoxFuture<'_, Vec<(ProbeStep, Outcome)>> {
        Box::pin(async move {
            let mut outcomes = vec![(ProbeStep::Reach, self.step(ProbeStep::Reach).await)];
            if outcomes[0].1 == Outcome::Passed {
                let others = steps.into_iter().filter(|step| *step != ProbeStep::Reach);
                outcomes
                    .extend(futures::future::join_all(others.map(async |step| (step, self.step(step).await))).await);
            }
            outcomes
        })
    }

    async fn step(&self, step: ProbeStep) -> Outcome {
        let role = self.storage.role();
        let work: LocalBoxFuture<'_, Result<Outcome, ClientError>> = match (step, role) {
            (ProbeStep::Reach, _) => Box::pin(self.reach()),
            (ProbeStep::Blocks, _) => Box::pin(self.read_blocks()),
            (ProbeStep::Write, KeyRole::Full | KeyRole::Writer) => Box::pin(self.write()),
            (ProbeStep::Owner, KeyRole::Full) => Box::pin(self.find_owner()),
            (ProbeStep::Backup, KeyRole::Full) => Box::pin(self.open_backup()),
            _ => return Outcome::NotChecked(format!("this machine has the keys of a {}", role_keys::name(role))),
        };
        let error = match tokio::time::timeout(STEP_TIMEOUT, work).await {
            Ok(Ok(Outcome::Failed(error))) => error,
            Ok(Ok(outcome)) => return outcome,
            Ok(Err(error @ (ClientError::Object(_) | ClientError::Damaged(_)))) => error.to_string(),
            // The cluster has not answered or has refused, which says nothing about the bucket.
            Ok(Err(error)) => return Outcome::Interrupted(error.to_string()),
            Err(_) => format!("no answer within {} s", STEP_TIMEOUT.as_secs()),
        };
        match reach::directory(&self.storage).filter(|dir| is_of_another_user(dir)) {
            Some(dir) => Outcome::NotChecked(format!("{} belongs to another user ({error})", dir.printable())),
            None => Outcome::Failed(error),
        }
    }

    async fn status(&self) -> Result<pb::VolumeStatusReply, ClientError> {
        let query = pb::VolumeQuery { name: self.settings.name.clone(), without_sessions: true };
        Ok(self.meta.query_unbound(query).await?.reply)
    }

    async fn reach(&self) -> Result<Outcome, ClientError> {
        let asked = reach::ask(&self.storage, &holdfast_blocks::keys::volume_prefix(&self.settings)).await;
        Ok(asked.map_or_else(|why| Outcome::Failed(format!("{}: {why}", self.storage.url)), |()| Outcome::Passed))
    }

    /// The guard of deletions judges the claims of other clusters.
    async fn find_owner(&self) -> Result<Outcome, ClientError> {
        let claim = self.status().await?.custody.and_then(|custody| custody.claim);
        if !claim.is_some_and(|claim| claim.place.starts_with(&format!("{} ", self.storage.url))) {
            return Ok(Outcome::Passed);
        }
        Ok(match Claims::find(self.meta, &self.settings).await {
            Ok(claims) if claims.entries.is_empty() => Outcome::Failed("the bucket has lost that object".to_owned()),
            Ok(_) => Outcome::Passed,
            // The remedy for a lost claim would be wrong here.
            Err(error) => Outcome::Interrupted(error.to_string()),
        })
    }
}

/// Whether this process is not root's, and the directory's permissions may be why it fails.
fn is_of_another_user(dir: &Path) -> bool {
    let user = nix::unistd::geteuid();
    let access = nix::unistd::AccessFlags::R_OK | nix::unistd::AccessFlags::W_OK;
    let is_denied = nix::unistd::access(dir, access) == Err(nix::errno::Errno::EACCES);
    !user.is_root() && is_denied && !dir.metadata().is_ok_and(|dir| dir.uid() == user.as_raw())
}
