//! `holdfast csi`, the CSI driver: gives pods of Kubernetes volumes that many of them can use at once. Each is a
//! directory of a Holdfast volume, with a quota. Three processes share the work (deploy/kubernetes):
//!
//! - `controller` makes and deletes directories, for claims that it finds in the cluster's API (`claims`).
//! - `node` puts a directory at the place where the kubelet wants it. One runs on each machine.
//! - `mounts` keeps the mounts of its machine. It is a process of its own, so pods go on when the driver ends.

mod certificate;
mod claims;
mod claims_work;
mod class;
mod controller;
mod identity;
mod keeper;
mod kube;
mod mounts;
mod node;
mod place;
mod quantity;
mod server;
pub(super) mod stage;
mod targets;

use self::certificate::Certificate;
use self::controller::Volumes;
use self::identity::Driver;
use self::kube::{Kube, KubeFlags};
use self::mounts::Mounts;
use self::node::Machine;
use self::registration::registration_server::RegistrationServer;
use self::spec::controller_server::ControllerServer;
use self::spec::identity_server::IdentityServer;
use self::spec::node_server::NodeServer;
use super::ClusterFlags;
use super::stop::Stop;
use crate::cli::tls::TlsFlags;
use holdfast_common::error::ClientError;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use tonic::transport::Server;

/// The interfaces that the kubelet and Kubernetes' own controllers call (vendor/csi).
pub mod spec {
    #![allow(clippy::all, rustdoc::all)]
    tonic::include_proto!("csi.v1");
}
pub mod registration {
    #![allow(clippy::all, rustdoc::all)]
    tonic::include_proto!("pluginregistration");
}

/// Name of the driver in StorageClasses and PersistentVolumes. It can never change.
pub const DRIVER: &str = "csi.holdfast.io";

const EXAMPLES: &str = "\
The Helm chart of Holdfast runs these commands. META names the metadata cluster. If it names a volume too,
StorageClasses need no parameter \"volume\".

Exit codes: 0 ended by a signal, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Make volumes for claims, enlarge and delete them; once in a Kubernetes cluster
    Controller {
        #[command(flatten)]
        cluster: ClusterFlags,
        #[command(flatten)]
        kube: KubeFlags,
        /// Do not look for claims; serve the CSI controller on this socket, for Kubernetes' own provisioner
        #[arg(long, value_name = "SOCKET")]
        listen: Option<PathBuf>,
    },
    /// Put volumes into pods; once on each machine
    Node {
        #[command(flatten)]
        cluster: ClusterFlags,
        /// The machine's name in Kubernetes
        #[arg(long, value_name = "NAME", env = "NODE_NAME")]
        node_name: String,
        #[command(flatten)]
        kubelet: Kubelet,
    },
    /// Keep the mounts of this machine; a process of its own, so that pods do not need the driver
    Mounts {
        #[command(flatten)]
        kubelet: Kubelet,
        #[command(flatten)]
        tls: TlsFlags,
    },
}

#[derive(Debug, clap::Args)]
struct Kubelet {
    /// The kubelet's directory
    #[arg(long, value_name = "DIR", default_value = "/var/lib/kubelet")]
    kubelet_dir: PathBuf,
}

impl Kubelet {
    fn own_dir(&self) -> PathBuf {
        self.kubelet_dir.join("plugins").join(DRIVER)
    }
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| ClientError::Failed(format!("cannot start threads: {error}")))?;
    let done = runtime.block_on(async {
        match args.what {
            What::Controller { cluster, kube, listen } => controller(&cluster, &kube, listen.as_deref()).await,
            What::Node { cluster, node_name, kubelet } => node(&cluster, node_name, &kubelet).await,
            What::Mounts { kubelet, tls } => keeper::run(&Mounts(kubelet.own_dir().join("mounts")), tls).await,
        }
    });
    // Threads may wait for a mount that hangs.
    runtime.shutdown_background();
    done.map(|()| ExitCode::SUCCESS)
}

async fn controller(cluster: &ClusterFlags, kube: &KubeFlags, listen: Option<&Path>) -> Result<(), ClientError> {
    let (url, config) = cluster.load()?;
    let volumes = Arc::new(Volumes::new(url, config));
    let mut stop = Stop::listen()?;
    tokio::spawn(volumes.clone().renew_certificate(Certificate::new(cluster.tls.clone())));
    match listen {
        Some(socket) => {
            let server = Server::builder()
                .add_service(IdentityServer::new(Driver))
                .add_service(ControllerServer::new(volumes.clone()));
            let stopped = async {
                stop.told().await;
            };
            serve(server.serve_with_incoming_shutdown(server::listen(socket)?, stopped)).await?;
        }
        None => {
            let kube = Arc::new(Kube::new(kube)?);
            tokio::select! {
                () = claims::run(kube, volumes.clone()) => {}
                _ = stop.told() => {}
            }
        }
    }
    volumes.close().await;
    Ok(())
}

async fn node(cluster: &ClusterFlags, name: String, kubelet: &Kubelet) -> Result<(), ClientError> {
    let (url, _) = cluster.load()?;
    let machine = Arc::new(Machine::new(name, url, &kubelet.own_dir()));
    machine.make_dirs()?;
    let mut stop = Stop::listen()?;
    let services = Server::builder()
        .add_service(IdentityServer::new(Driver))
        .add_service(NodeServer::new(machine.clone()))
        .serve_with_incoming(server::listen(&machine.socket)?);
    // The kubelet looks for sockets here, and calls the other one when it has found this. It sends the socket's path as
    // the name of the host, with %2F for each slash, which our HTTP library takes for a mistake. But before an @, such
    // text is a user's name.
    let registry = kubelet.kubelet_dir.join("plugins_registry").join(format!("{DRIVER}@registration.sock"));
    let registration = Server::builder()
        .add_service(RegistrationServer::new(machine.clone()))
        .serve_with_incoming(server::listen(&registry)?);
    let ended = tokio::select! {
        ended = serve(services) => ended,
        ended = serve(registration) => ended,
        () = machine.keep_targets() => Ok(()),
        _ = stop.told() => Ok(()),
    };
    let _ = std::fs::remove_file(&registry);
    ended
}

async fn serve(server: impl Future<Output = Result<(), tonic::transport::Error>>) -> Result<(), ClientError> {
    server.await.map_err(|error| ClientError::Failed(format!("cannot serve: {error}")))
}
