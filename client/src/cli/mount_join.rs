//! How a mount joins the cluster: it finds the leader, reads the volume's settings and opens a session.
//! If the cluster does not answer, it tries again until `--connect-timeout`.

use crate::cli::mount_daemon::Starter;
use crate::cli::mount_plan::Plan;
use crate::config::{CALL_DEADLINE, MetaConfig};
use crate::error::ClientError;
use crate::fuse::drive::Runtimes;
use crate::meta::MetaClient;
use crate::meta::client::explain_volume;
use holdfast_proto::{ROOT_INO, pb};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The result of joining.
pub(crate) struct Joined {
    pub meta: Arc<MetaClient>,
    pub settings: pb::VolumeSettings,
    /// Says below which directory the mount may work, and whether it may write.
    pub session: pb::OpenSessionReply,
}

/// Joins the cluster. If this future is dropped half-way, a session may stay open until its lease expires.
///
/// # Errors
/// Unavailable, after the timeout. Other errors at once, because waiting does not help.
pub(crate) async fn join(plan: &Plan, runtimes: &Runtimes, starter: &mut Starter) -> Result<Joined, ClientError> {
    let began = Instant::now();
    loop {
        let left = plan.connect_timeout.saturating_sub(began.elapsed());
        match try_join(plan, runtimes, left.min(CALL_DEADLINE)).await {
            Err(ClientError::Unavailable(why)) if began.elapsed() < plan.connect_timeout => starter.waiting(&why)?,
            done => return done,
        }
    }
}

async fn try_join(plan: &Plan, runtimes: &Runtimes, call_deadline: Duration) -> Result<Joined, ClientError> {
    let mut config = MetaConfig::new(&plan.meta, plan.args.tls.load()?);
    config.quiet = !plan.ttl.any() && plan.open_cache.is_zero();
    config.leases = !plan.args.no_leases;
    config.writeback = plan.args.writeback && !plan.options.read_only;
    config.read_from = plan.args.read_from.unwrap_or_default();
    config.call_deadline = call_deadline;
    let joining = runtimes.meta.spawn(MetaClient::connect(config)).await;
    let meta = Arc::new(joining.map_err(|error| ClientError::Failed(format!("thread: {error}")))??);
    let settings = settings(&meta, &plan.volume).await?;
    let session = open_session(&meta, plan).await?;
    if session.root != ROOT_INO && plan.ttl.any() {
        let why = "this client may use only one directory of the volume, and gets no invalidations";
        return Err(ClientError::Usage(format!("{why}: mount without --attr-cache and --entry-cache")));
    }
    Ok(Joined { meta, settings, session })
}

async fn settings(meta: &MetaClient, volume: &str) -> Result<pb::VolumeSettings, ClientError> {
    let there = meta.volume(volume).await?;
    there.settings.ok_or_else(|| ClientError::Protocol(format!("the cluster sent no settings for volume {volume}")))
}

async fn open_session(meta: &MetaClient, plan: &Plan) -> Result<pb::OpenSessionReply, ClientError> {
    let opened = meta.open_session(&plan.volume, &crate::cli::host(), &plan.dir.to_string_lossy()).await;
    opened.map_err(|error| explain_volume(error, &plan.volume))
}
