//! Finds the mounts of the driver on all machines, before the chart's metadata nodes are removed. The cluster's
//! sessions also show a mount that outlasts its last pod to save data, which Kubernetes does not know.

use crate::DRIVER;
use holdfast_admin::doctor;
use holdfast_common::error::{ClientError, Context};
use holdfast_meta::config::MetaConfig;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_secs(1);

/// Returns as soon as no machine has a mount of the driver. Only an administrator sees those of all certificates.
///
/// # Errors
/// A mount is left after `timeout`, or the cluster does not answer.
pub async fn wait(config: &MetaConfig, timeout: Duration) -> Result<(), ClientError> {
    let began = Instant::now();
    loop {
        let mounted = mounted(config).await.context("cannot find out whether claims are mounted")?;
        if mounted.is_empty() {
            return Ok(());
        }
        if began.elapsed() >= timeout {
            return Err(ClientError::Failed(format!(
                "claims are still mounted, and would lose their unsaved data without the metadata nodes: end the pods \
                 that use {}",
                Vec::from_iter(mounted).join(", ")
            )));
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn mounted(config: &MetaConfig) -> Result<BTreeSet<String>, ClientError> {
    let place = format!("/{DRIVER}/mounts/");
    let mut mounted = BTreeSet::new();
    for status in doctor::volumes(config.clone(), false).await? {
        let name = status.settings.unwrap_or_default().name;
        let sessions = status.sessions.iter().filter(|session| session.mountpoint.contains(&place));
        mounted.extend(sessions.map(|session| format!("volume {name} on {}", session.host)));
    }
    Ok(mounted)
}
