//! Reload on SIGHUP, which logrotate(8) and `systemctl reload` send. The mount opens its log files again, uses the
//! current TLS files for new connections, and the volume's current limits of speed. File access is not interrupted.
//! TLS files that the client has renewed by itself are left with the keeper too.

use crate::config::Command;
use crate::inputs::Inputs;
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::process::task;
use holdfast_meta::MetaClient;
use holdfast_volume::layers::limits::Limits;

use std::sync::Arc;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(crate) struct Reload {
    asked: Signal,
    command: Arc<dyn Command>,
    inputs: Arc<Inputs>,
}

impl Reload {
    /// From now on SIGHUP does not end the process. Call it before the mount.
    ///
    /// # Errors
    /// Failed, if the signal handler cannot be installed.
    pub fn listen(command: Arc<dyn Command>, inputs: Arc<Inputs>) -> Result<Reload, ClientError> {
        let asked = signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?;
        Ok(Reload { asked, command, inputs })
    }

    /// Runs as long as the mount.
    pub async fn run(mut self, meta: Arc<MetaClient>, limits: Arc<Limits>) {
        let mut renewals = meta.renewals();
        loop {
            tokio::select! {
                _ = renewals.changed() => self.inputs.renewed(),
                asked = self.asked.recv() => match asked {
                    Some(()) => self.reload(&meta, &limits).await,
                    None => return,
                },
            }
        }
    }

    async fn reload(&self, meta: &MetaClient, limits: &Limits) {
        let command = self.command.clone();
        // The files may be on this mount, whose threads must not wait for them.
        let tls = task::spawn_blocking(move || command.reload()).await;
        let tls = tls.unwrap_or_else(|error| Err(Failed::new("cannot read TLS files", error).into()));
        match tls.and_then(|tls| meta.renew_tls(tls)) {
            Ok(()) => {
                self.inputs.renewed();
                tracing::info!("SIGHUP: opened the log files and the TLS files again");
            }
            Err(error) => tracing::error!(%error, "SIGHUP: cannot open the files again, keeping the old ones"),
        }
        limits.refresh().await;
    }
}
