//! Reload on SIGHUP, which logrotate(8) and `systemctl reload` send. The mount opens its log files again, uses the
//! current TLS files for new connections, and the volume's current limits of speed. File access is not interrupted.
//! Warns when the certificate is about to end.

use super::inputs::Inputs;
use super::plan::Plan;
use crate::cli::logging::LogFile;
use crate::cli::tls::TlsFlags;
use holdfast_common::error::ClientError;
use holdfast_daemon::tls;
use holdfast_meta::MetaClient;
use holdfast_volume::layers::limits::Limits;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

const DAY: Duration = Duration::from_secs(86_400);

pub(crate) struct Reload {
    asked: Signal,
    /// The log and the access log. None: there is none, or the mount covers its name.
    logs: [Option<Arc<LogFile>>; 2],
    /// In the background, stderr goes to the log file too.
    prints_to_log: bool,
    tls: TlsFlags,
    inputs: Arc<Inputs>,
}

impl Reload {
    /// From now on SIGHUP does not end the process. Call it before the mount.
    ///
    /// # Errors
    /// Failed, if the signal handler cannot be installed.
    pub fn listen(plan: &Plan, logs: [Option<Arc<LogFile>>; 2], inputs: Arc<Inputs>) -> Result<Reload, ClientError> {
        let asked = signal(SignalKind::hangup())
            .map_err(|error| ClientError::Failed(format!("cannot listen for SIGHUP: {error}")))?;
        let [log, access_log] = logs;
        let logs = [unless_covered(plan, &plan.args.log, log), unless_covered(plan, &plan.args.access_log, access_log)];
        let (prints_to_log, tls) = (plan.args.background_child, plan.args.tls.clone());
        Ok(Reload { asked, logs, prints_to_log, tls, inputs })
    }

    /// Runs as long as the mount.
    pub async fn run(mut self, meta: Arc<MetaClient>, limits: Arc<Limits>) {
        let mut days = tokio::time::interval(DAY);
        loop {
            tokio::select! {
                _ = days.tick() => warn_of_end(&meta),
                asked = self.asked.recv() => match asked {
                    Some(()) => self.reload(&meta, &limits).await,
                    None => return,
                },
            }
        }
    }

    async fn reload(&self, meta: &MetaClient, limits: &Limits) {
        let files = self.tls.clone();
        // They may be on this mount, whose threads must not wait for them.
        let tls = tokio::task::spawn_blocking(move || files.load()).await;
        let tls = tls.unwrap_or_else(|error| Err(ClientError::Failed(format!("cannot read TLS files: {error}"))));
        match self.reopen_logs().and_then(|()| meta.renew_tls(tls?)) {
            Ok(()) => {
                self.inputs.renewed();
                tracing::info!("SIGHUP: opened the log files and the TLS files again");
            }
            Err(error) => tracing::error!(%error, "SIGHUP: cannot open the files again, keeping the old ones"),
        }
        limits.refresh().await;
        warn_of_end(meta);
    }

    fn reopen_logs(&self) -> Result<(), ClientError> {
        self.logs.iter().flatten().try_for_each(|log| log.reopen())?;
        if let Some(log) = &self.logs[0]
            && self.prints_to_log
        {
            log.take_stderr()
                .map_err(|error| ClientError::Failed(format!("cannot send stderr to the log file: {error}")))?;
        }
        Ok(())
    }
}

fn warn_of_end(meta: &MetaClient) {
    if let Some(ending) = tls::ending(meta.certificate_ends(), crate::cli::now().unsigned_abs()) {
        tracing::warn!(
            "the certificate of this mount {ending}: renew it with `holdfast cert client`, and reload the mount"
        );
    }
}

/// The mount would write a log below its own directory through itself, and wait for itself. So it keeps the file that
/// it has opened before.
fn unless_covered(plan: &Plan, path: &Option<PathBuf>, log: Option<Arc<LogFile>>) -> Option<Arc<LogFile>> {
    let is_covered = path.as_deref().is_some_and(|path| plan.covers(path));
    if is_covered {
        let (log, dir) = (path.as_deref().unwrap_or(Path::new("")).display(), plan.dir.display());
        tracing::warn!(%log, "SIGHUP does not open this log again, because {dir} will be mounted over it");
    }
    log.filter(|_| !is_covered)
}
