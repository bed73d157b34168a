//! The process that makes, enlarges and deletes volumes. `volumes` does that, for `claims` or for callers of a socket.

mod claims;
mod class;
mod jobs;
mod kube;
mod quantity;
mod volumes;

pub(crate) use jobs::SECRET_ATTRIBUTE;
pub use kube::ApiAccess;
pub(crate) use volumes::check_abilities;

use self::kube::Kube;
use self::volumes::Volumes;
use crate::certificate::{Certificate, TlsFiles};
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
}

/// Works until `stop` resolves, and then ends its sessions. A renewed certificate in `tls` replaces that of `config`.
///
/// # Errors
/// The socket or the access to the API cannot be used.
pub async fn run(
    url: MetaUrl,
    config: MetaConfig,
    tls: TlsFiles,
    requests: &Requests,
    stop: impl Future,
) -> Result<(), ClientError> {
    let volumes = Arc::new(Volumes::new(url, config));
    tokio::spawn(volumes.clone().renew_certificate(Certificate::new(tls)));
    match requests {
        Requests::Socket(socket) => {
            let server = Server::builder()
                .add_service(IdentityServer::new(Driver))
                .add_service(ControllerServer::new(volumes.clone()));
            serve(server.serve_with_incoming_shutdown(listen(socket)?, stop.map(drop))).await?;
        }
        Requests::Claims(access) => {
            let kube = Arc::new(Kube::new(access)?);
            tokio::select! {
                () = claims::run(kube, volumes.clone()) => {}
                _ = stop => {}
            }
        }
    }
    volumes.close().await;
    Ok(())
}
