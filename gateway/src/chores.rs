//! What a gateway does unasked: it removes what dead gateways and old uploads have left, keeps the directories of its
//! accounts, and notices when it can never work again.

use crate::object_info;
use crate::secrets::Secrets;
use crate::tree::{Tree, session_of_temporary};
use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::machine;
use holdfast_meta::url::CLUSTER_ENV;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::{Duration, Instant};

/// Uploads that nobody ended are removed after so long.
const LEFT_MAX: Duration = Duration::from_secs(7 * 86_400);
const OLD_EVERY: Duration = Duration::from_secs(3600);
const ROUND_EVERY: Duration = Duration::from_secs(10);
const WATCH_EVERY: Duration = Duration::from_millis(500);

pub struct Chores<'a> {
    tree: &'a Tree,
    secrets: &'a Secrets,
    volume: &'a str,
    /// Directories of accounts that are objects already.
    kept: BTreeSet<Vec<Bytes>>,
}

impl<'a> Chores<'a> {
    /// Returns when the directories of the accounts are safe from requests.
    pub async fn start(tree: &'a Tree, secrets: &'a Secrets, volume: &'a str) -> Chores<'a> {
        let mut chores = Chores { tree, secrets, volume, kept: BTreeSet::new() };
        chores.keep_accounts().await;
        chores
    }

    pub async fn run(mut self) -> ! {
        let mut old_at = Instant::now();
        while !self.tree.read_only {
            if let Err(error) = self.remove_dead().await {
                tracing::warn!(%error, "cannot remove what dead gateways have left: trying again");
            }
            if Instant::now() >= old_at {
                old_at = Instant::now() + OLD_EVERY;
                if let Err(error) = self.tree.tidy().await {
                    tracing::warn!(%error, "cannot remove what old uploads have left: trying again in an hour");
                }
            }
            tokio::time::sleep(ROUND_EVERY).await;
            self.keep_accounts().await;
        }
        std::future::pending().await
    }

    /// Otherwise an account's directory would go when another account deletes the last object in it.
    async fn keep_accounts(&mut self) {
        let all = if self.tree.read_only { BTreeSet::new() } else { self.secrets.dirs() };
        self.kept.retain(|dir| all.contains(dir));
        for dir in &all - &self.kept {
            match self.tree.keep(&dir).await {
                Ok(is_there) => self.kept.extend(is_there.then_some(dir)),
                // It is in a snapshot, or the volume is full.
                Err(error) => tracing::debug!(%error, "cannot mark the directory of an account"),
            }
        }
    }

    /// Removes the files of sessions that have ended. Nobody can publish them any more.
    async fn remove_dead(&self) -> Result<(), ClientError> {
        let Some(all) = self.tree.own("tmp").await? else { return Ok(()) };
        // The names come first. So a session that the list lacks has ended, and is not a new one.
        let names: Vec<Bytes> = self.tree.entries(all, false).map_ok(|entry| entry.name).try_collect().await?;
        if names.iter().all(|name| self.tree.is_own_temporary(name)) {
            return Ok(());
        }
        let living = self.tree.meta.volume(self.volume).await?.sessions;
        for name in names {
            if session_of_temporary(&name).is_some_and(|session| living.iter().all(|one| one.session != session)) {
                self.tree.remove_all(all, &name).await?;
            }
        }
        Ok(())
    }
}

impl Tree {
    /// Removes incomplete multipart uploads after a week, and the files of gateways whose session is not known.
    pub(crate) async fn tidy(&self) -> Result<(), ClientError> {
        for name in ["tmp", "uploads"] {
            let Some(dir) = self.own(name).await?.filter(|_| !self.read_only) else { continue };
            let mut entries = pin!(self.entries(dir, true));
            while let Some(entry) = entries.try_next().await? {
                if entry
                    .attr
                    .is_some_and(|attr| object_info::time(attr.mtime).elapsed().is_ok_and(|age| age > LEFT_MAX))
                {
                    self.remove_all(dir, &entry.name).await?;
                }
            }
        }
        Ok(())
    }
}

/// Returns when the volume or its cluster was replaced. What this process knows of inodes and keys is wrong then, so it
/// must end, and its supervisor starts a new one. An outage alone ends nothing.
pub(crate) async fn dead_end(tree: &Tree) -> ClientError {
    let nodes = machine::setting(CLUSTER_ENV).filter(|nodes| std::env::var(CLUSTER_ENV).as_ref() == Ok(nodes));
    let have_moved = || nodes.is_some() && machine::setting(CLUSTER_ENV).is_some_and(|now| Some(now) != nodes);
    let mut was_connected = true;
    loop {
        tokio::time::sleep(WATCH_EVERY).await;
        let is_cut_off = !std::mem::replace(&mut was_connected, tree.meta.is_connected()) && !was_connected;
        let why = match tree.meta.dead_end() {
            Some(why) => why.to_string(),
            None if is_cut_off && have_moved() => {
                format!("the nodes do not answer, and {CLUSTER_ENV} names others now")
            }
            None => continue,
        };
        return ClientError::Failed(format!("{why}: start the gateway again"));
    }
}
