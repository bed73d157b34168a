//! The process that makes, enlarges and deletes volumes and their snapshots. `volumes` does that, for `claims` and for
//! callers of a socket.

mod claims;
mod class;
mod clones;
mod dirs;
mod jobs;
mod kube;
mod objects;
mod quantity;
mod renewal;
mod schedule;
mod service;
mod snapshots;
mod sources;
mod turns;
mod volumes;

pub(crate) use jobs::SECRET_ATTRIBUTE;
pub use kube::ApiAccess;
pub use renewal::renew_secrets;
pub use schedule::Schedule;
pub(crate) use volumes::check_abilities;

use self::kube::Kube;
use self::volumes::Volumes;
use crate::certificate::TlsFiles;
use crate::identity::Driver;
use crate::server::{listen, serve};
use crate::spec::controller_server::ControllerServer;
use crate::spec::identity_server::IdentityServer;
use futures::FutureExt;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use std::path::PathBuf;
use std::sync::Arc;
use tonic::transport::Server;

/// How the controller learns which volumes are wanted.
#[derive(Clone, Debug)]
pub enum Requests {
    /// It follows the claims in the cluster's API.
    Claims(ApiAccess),
    /// Kubernetes' own provisioner calls it on this socket.
    Socket(PathBuf),
    /// It follows the claims, and Kubernetes' snapshotter calls it on the socket.
    Both(ApiAccess, PathBuf),
}

/// Works until `stop` resolves, and then ends its sessions. A certificate in `tls` replaces that of `config`.
///
/// # Errors
/// The socket or the access to the API cannot be used, or a new cluster has replaced the metadata nodes.
pub async fn run(
    url: MetaUrl,
    config: MetaConfig,
    tls: TlsFiles,
    requests: &Requests,
    stop: impl Future,
) -> Result<(), ClientError> {
    let volumes = Arc::new(Volumes::new(url, MetaConfig { tls: tls.read().or(config.tls), ..config }));
    let (access, socket) = match requests {
        Requests::Claims(access) => (Some(access), None),
        Requests::Socket(socket) => (None, Some(socket)),
        Requests::Both(access, socket) => (Some(access), Some(socket)),
    };
    let (kube, socket) = (access.map(Kube::new).transpose()?, socket.map(|socket| listen(socket)).transpose()?);
    let claims = async {
        let Some(kube) = kube else { return std::future::pending().await };
        claims::run(Arc::new(kube), volumes.clone()).await;
    };
    let calls = async {
        let Some(socket) = socket else { return stop.map(|_| Ok(())).await };
        let server = Server::builder()
            .add_service(IdentityServer::new(Driver))
            .add_service(ControllerServer::new(volumes.clone()));
        serve(server.serve_with_incoming_shutdown(socket, stop.map(drop))).await
    };
    tokio::select! {
        () = claims => {}
        served = calls => served?,
        replaced = volumes.follow_cluster() => return Err(replaced),
    }
    volumes.close().await;
    Ok(())
}

/// Takes one scheduled snapshot of each claim, and removes its oldest ones.
///
/// # Errors
/// The API cannot be used, a claim has failed, or `stop` has resolved before the end.
pub async fn take_snapshots(
    (url, config): (MetaUrl, MetaConfig),
    access: &ApiAccess,
    schedule: &Schedule,
    stop: impl Future,
) -> Result<(), ClientError> {
    let (kube, volumes) = (Kube::new(access)?, Volumes::new(url, config));
    let done = tokio::select! {
        done = schedule::run(&kube, &volumes, schedule) => done,
        _ = stop => Err(ClientError::Failed("stopped before each claim had its snapshot".to_owned())),
    };
    volumes.close().await;
    done
}
