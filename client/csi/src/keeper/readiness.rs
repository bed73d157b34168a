//! Decides when a new pod of the mounts is ready. Kubernetes then ends the old pod of its machine.
//!
//! Invariant: a pod is ready only after it has reached the cluster, and has rehearsed each mount that it would take
//! over. It stays ready, because Kubernetes replaces an old pod that is not, however bad the new one is.

use crate::certificate::TlsFiles;
use crate::mounts::{Entry, Mounts};
use crate::spares::Holder;
use holdfast_common::error::{ClientError, Context};
use holdfast_common::metrics;
use holdfast_daemon::process::task;
use holdfast_meta::admin::{cluster_overview, leader_of, no_leader};
use holdfast_meta::config::MetaConfig;
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Pause after a check that failed. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub struct Readiness {
    pub cluster: MetaConfig,
    /// The pod's probe looks for it.
    pub file: PathBuf,
}

impl Readiness {
    /// Returns when the pod is ready. `has_turn`: no other pod keeps the mounts any more.
    pub(super) async fn announce(&self, own_dir: &Path, tls: &TlsFiles, has_turn: &Cell<bool>) {
        let mut said = String::new();
        let mut pause = PAUSE_MIN;
        while let Err(error) = self.check(own_dir, tls, has_turn).await {
            let why = error.to_string();
            if why != said {
                tracing::warn!(why, "this pod of the mounts is not ready");
                said = why;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        crate::announce_ready(&self.file);
    }

    async fn check(&self, own_dir: &Path, tls: &TlsFiles, has_turn: &Cell<bool>) -> Result<(), ClientError> {
        let views = cluster_overview(&self.cluster).await;
        if leader_of(&views).is_none() {
            return Err(ClientError::Unavailable(no_leader(&views)));
        }
        if has_turn.get() {
            return Ok(());
        }
        for entry in Mounts(own_dir.join("mounts")).entries().context(own_dir.display())? {
            let tls = tls.clone();
            task::spawn_blocking(move || rehearse(&entry, &tls)).await.context("cannot rehearse a mount")??;
        }
        if !Holder(own_dir.to_owned()).runs() {
            return Err(ClientError::Failed("no holdfast-node runs here, which would hand the mounts over".to_owned()));
        }
        Ok(())
    }
}

/// A mount that does not work now is left out. Otherwise one revoked tenant would stop the update of all machines.
fn rehearse(entry: &Entry, tls: &TlsFiles) -> Result<(), ClientError> {
    let Some(wanted) = entry.wanted().ok().or_else(|| entry.staging()) else { return Ok(()) };
    if entry.device()?.is_none() || super::totals(entry).is_some_and(|totals| metrics::is_refused_in(&totals)) {
        return Ok(());
    }
    let rehearsed = super::mount(entry, &wanted, tls, &["--rehearse"]);
    Ok(rehearsed.context(format_args!("it could not take over the mount of {}", wanted.meta))?)
}
