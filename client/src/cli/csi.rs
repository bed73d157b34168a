//! `holdfast csi`: the arguments of the CSI driver's processes.

use super::ClusterFlags;
use super::stop::Stop;
use crate::cli::tls::TlsFlags;
use holdfast_admin::authority::Authority;
use holdfast_common::error::{ClientError, Context};
use holdfast_common::schedule::{AUTOMATIC, Label};
use holdfast_csi::controller::{self, ApiAccess, Requests, Schedule};
use holdfast_csi::keeper::{self, Readiness};
use holdfast_csi::{TlsFiles, node, unused};
use holdfast_daemon::text::units;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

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
        /// With --listen: look for claims nevertheless. The socket is then for Kubernetes' snapshotter
        #[arg(long, requires = "listen")]
        claims: bool,
    },
    /// Take a snapshot of each claim into its directory .snapshots, and remove its oldest ones
    Snapshot {
        #[command(flatten)]
        cluster: ClusterFlags,
        /// Keep so many snapshots of this label in each claim, the new one included
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        keep: u32,
        /// First part of each snapshot's name
        #[arg(long, value_name = "LABEL", default_value = AUTOMATIC, value_parser = Label::parse)]
        label: Label,
        /// Only claims with these labels, as for kubectl --selector [default: all claims]
        #[arg(long, value_name = "SELECTOR")]
        selector: Option<String>,
        #[command(flatten)]
        kube: KubeFlags,
    },
    /// Put volumes into pods; once on each machine
    Node {
        #[command(flatten)]
        cluster: ClusterFlags,
        /// The machine's name in Kubernetes
        #[arg(long, value_name = "NAME", env = "NODE_NAME")]
        node_name: String,
        /// For tests: how long programs wait for the next pod of the mounts. The kubelet may delay a restart by 300 s
        #[arg(long, hide = true, value_name = "SECONDS", default_value_t = 330)]
        patience: u64,
        /// Serve /metrics of this machine's mounts here, without authentication
        #[arg(long, value_name = "ADDRESS")]
        metrics: Option<String>,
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
    /// Renew the certificates in Secrets, each in its last year
    Renew {
        /// Names of the Secrets. Certificates are their files *.pem
        #[arg(value_name = "SECRET", required = true)]
        secrets: Vec<String>,
        /// Namespace of the Secrets
        #[arg(long, value_name = "NAME")]
        namespace: String,
        /// Directory of the authority. Certificates of others are left alone
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        #[command(flatten)]
        kube: KubeFlags,
    },
    /// Fail if any machine has a claim mounted; as an administrator, before the metadata nodes are removed
    Unused {
        #[command(flatten)]
        cluster: ClusterFlags,
        /// Seconds to wait. A mount outlasts its last pod by ten
        #[arg(long, value_name = "SECONDS", value_parser = units::whole_seconds, default_value = "30")]
        timeout: u64,
    },
}

#[derive(Debug, clap::Args)]
struct Kubelet {
    /// The kubelet's directory
    #[arg(long, value_name = "DIR", default_value = "/var/lib/kubelet")]
    kubelet_dir: PathBuf,
    /// Create this file when the pod is ready to replace the last one
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CSI_READY_FILE")]
    ready_file: Option<PathBuf>,
}

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Kubernetes")]
struct KubeFlags {
    /// Address of the API [default: the cluster in which this runs]
    #[arg(long, value_name = "URL")]
    kube_api: Option<String>,
    /// File with a token for the API [default: that of the pod]
    #[arg(long, value_name = "FILE")]
    kube_token: Option<PathBuf>,
    /// Certificate of the API's authority (PEM file) [default: that of the pod]
    #[arg(long, value_name = "FILE")]
    kube_ca: Option<PathBuf>,
}

impl From<KubeFlags> for ApiAccess {
    fn from(flags: KubeFlags) -> ApiAccess {
        ApiAccess { url: flags.kube_api, token: flags.kube_token, ca: flags.kube_ca }
    }
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.context("cannot start threads")?;
    let done = runtime.block_on(serve(args.what));
    // Threads may wait for a mount that hangs.
    runtime.shutdown_background();
    done.map(|()| ExitCode::SUCCESS)
}

async fn serve(what: What) -> Result<(), ClientError> {
    let mut stop = Stop::listen()?;
    match what {
        What::Controller { cluster, kube, listen, claims } => {
            let (url, config) = cluster.load()?;
            let requests = match listen {
                None => Requests::Claims(kube.into()),
                Some(socket) if claims => Requests::Both(kube.into(), socket),
                Some(socket) => Requests::Socket(socket),
            };
            controller::run(url, config, files(cluster.tls), &requests, stop.told()).await
        }
        What::Snapshot { cluster, keep, label, selector, kube } => {
            let schedule = Schedule { selector: selector.unwrap_or_default(), label, keep };
            controller::take_snapshots(cluster.load()?, &kube.into(), &schedule, stop.told()).await
        }
        What::Node { cluster, node_name, patience, metrics, kubelet: Kubelet { kubelet_dir, ready_file } } => {
            let options =
                node::Options { name: node_name, patience: Duration::from_secs(patience), ready_file, metrics };
            node::run(cluster.load()?.0, &kubelet_dir, options, stop.told()).await
        }
        What::Mounts { kubelet, tls } => {
            // Without its certificate it could mount nothing, so it must not take the place of a process that can.
            tls.load()?;
            let cluster = ClusterFlags { meta: None, tls };
            let readiness =
                kubelet.ready_file.map(|file| cluster.load().map(|(_, cluster)| Readiness { cluster, file }));
            keeper::run(&kubelet.kubelet_dir, files(cluster.tls), readiness.transpose()?, stop.told()).await
        }
        What::Renew { secrets, namespace, authority, kube } => {
            controller::renew_secrets(&kube.into(), &Authority { dir: authority }, &namespace, &secrets).await
        }
        What::Unused { cluster, timeout } => unused::wait(&cluster.load()?.1, Duration::from_secs(timeout)).await,
    }
}

fn files(TlsFlags { ca, cert, key }: TlsFlags) -> TlsFiles {
    TlsFiles { ca, cert, key }
}
