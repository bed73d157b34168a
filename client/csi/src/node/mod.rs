//! The process that the kubelet of a machine calls. `machine` answers it, and `targets` binds directories into pods.

mod machine;
mod metrics;
mod renewal;
pub(crate) mod targets;

use self::machine::Machine;
use crate::DRIVER;
use crate::identity::Driver;
use crate::registration::registration_server::RegistrationServer;
use crate::server::{listen, serve};
use crate::spares::Spares;
use crate::spec::identity_server::IdentityServer;
use crate::spec::node_server::NodeServer;
use holdfast_common::error::ClientError;
use holdfast_meta::url::MetaUrl;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::Server;

pub struct Options {
    /// The machine's name in Kubernetes.
    pub name: String,
    /// How long a mount waits for its next keeper.
    pub patience: Duration,
    /// Created when the kubelet has registered the driver.
    pub ready_file: Option<PathBuf>,
    /// Where the metrics of the mounts are served.
    pub metrics: Option<String>,
}

/// Serves until `stop` resolves, and no mount waits for its next keeper.
///
/// # Errors
/// The kubelet's directory or the port for metrics cannot be used.
pub async fn run(url: MetaUrl, kubelet_dir: &Path, options: Options, stop: impl Future) -> Result<(), ClientError> {
    let Options { name, patience, ready_file, metrics } = options;
    let machine = Arc::new(Machine::new(name, url, &crate::own_dir(kubelet_dir), ready_file));
    machine.make_dirs()?;
    if let Some(address) = &metrics {
        metrics::start(address, machine.mounts.clone()).await?;
    }
    let spares = Spares::serve(&crate::own_dir(kubelet_dir), patience)?;
    let stop = async {
        stop.await;
        spares.close().await;
    };
    let services = Server::builder()
        .add_service(IdentityServer::new(Driver))
        .add_service(NodeServer::new(machine.clone()))
        .serve_with_incoming(listen(&machine.socket)?);
    // The kubelet looks for sockets here, and calls the other one when it has found this. It sends the socket's path as
    // the name of the host, with %2F for each slash, which our HTTP library takes for a mistake. But before an @, such
    // text is a user's name.
    let registry = kubelet_dir.join("plugins_registry").join(format!("{DRIVER}@registration.sock"));
    let registration =
        Server::builder().add_service(RegistrationServer::new(machine.clone())).serve_with_incoming(listen(&registry)?);
    let ended = tokio::select! {
        ended = serve(services) => ended,
        ended = serve(registration) => ended,
        () = machine.keep_targets(&spares) => Ok(()),
        () = stop => Ok(()),
    };
    let _ = std::fs::remove_file(&registry);
    ended
}
