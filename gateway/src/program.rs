//! `holdfast-gateway`, which `holdfast gateway` and `holdfast webdav` start: serves a volume without a mount.

use crate::anonymous::PublicDir;
use crate::chores::{self, Chores};
use crate::dav::Dav;
use crate::front::{Front, FrontFlags};
use crate::metrics;
use crate::ops::rename::forget_tokens;
use crate::secrets::{SecretFlags, Secrets};
use crate::server::{Protocol, Server};
use crate::service::Service;
use crate::tree::Tree;
use clap::{ArgAction, CommandFactory, Parser};
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::process::task;
use holdfast_flags::cache::{CacheFlags, RateFlags};
use holdfast_flags::group::GroupFlags;
use holdfast_flags::past::PastFlags;
use holdfast_flags::{ClusterFlags, logging};
use holdfast_vfs::Jobs;
use holdfast_volume::layers::{Purpose, Setup};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, lookup_host};
use tokio::signal::unix::{Signal, SignalKind, signal};

const EXAMPLES: &str = "\
For S3, the volume is one bucket, which has its name. Each file is an object, and mounts see objects as files.

One account without limits may come from the environment: HOLDFAST_GATEWAY_ACCESS_KEY and HOLDFAST_GATEWAY_SECRET_KEY,
or MINIO_ROOT_USER and MINIO_ROOT_PASSWORD (S3), or WEBDAV_USER and WEBDAV_PASSWORD (WebDAV). --accounts names others:

  [red]
  secret = \"a-long-secret\"
  path = \"/teams/red\"
  read-only = true

Accounts and certificates are read again every 10 seconds, and on SIGHUP.
Health checks need no account: GET /.s3/health/live and /.s3/health/ready.

Examples:
  holdfast gateway data 127.0.0.1:9000
  holdfast gateway data 127.0.0.1:9000 --multi-buckets      # each directory in the root is a bucket
  holdfast webdav data 0.0.0.0:9007 --accounts accounts.toml --cert-file chain.pem --key-file key.pem

Exit codes: 0 ended by a signal; 1 failed, or the volume or its cluster was replaced; 2 wrong usage.";

/// Without a cluster, the session cannot be closed. Everything that was answered is durable.
const CLOSE_DEADLINE: Duration = Duration::from_secs(15);
const RELOAD_EVERY: Duration = Duration::from_secs(10);
/// Walks of trees and of XML are recursive. The limits of paths and of tags bound their depth.
const STACK_BYTES: usize = 64 << 20;

/// Serves a volume to programs that speak S3 or WebDAV, without a mount.
#[derive(Debug, Parser)]
#[command(name = "holdfast gateway", version, after_help = EXAMPLES)]
struct Args {
    /// Write man pages into a directory, for packages, and exit
    #[arg(long, hide = true)]
    manual: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Where to listen [default: 127.0.0.1:9000, for WebDAV 127.0.0.1:9007]
    #[arg(value_name = "ADDRESS")]
    address: Option<String>,
    /// Speak WebDAV instead of S3, as `holdfast webdav` does
    #[arg(long, conflicts_with = "multi_buckets")]
    webdav: bool,
    /// Each directory in the root of the volume is a bucket
    #[arg(long, env = "HOLDFAST_GATEWAY_MULTI_BUCKETS")]
    multi_buckets: bool,
    /// Name of the only bucket [default: that of the volume]
    #[arg(long, value_name = "NAME", env = "HOLDFAST_GATEWAY_BUCKET_NAME", conflicts_with = "multi_buckets")]
    bucket_name: Option<String>,
    #[command(flatten)]
    secrets: SecretFlags,
    /// Serve plain HTTP on an address that others can reach. They can read files and passwords on their way
    #[arg(long, env = "HOLDFAST_GATEWAY_INSECURE")]
    insecure: bool,
    #[command(flatten)]
    front: FrontFlags,
    /// Let anybody get the objects below this directory of the volume, without a signature; repeat it, or use commas
    #[arg(long, value_name = "PATH", env = "HOLDFAST_GATEWAY_ANONYMOUS_READ", conflicts_with = "webdav")]
    #[arg(value_delimiter = ',', value_parser = PublicDir::parse)]
    anonymous_read: Vec<PublicDir>,
    /// Refuse all changes
    #[arg(long, env = "HOLDFAST_GATEWAY_READ_ONLY")]
    read_only: bool,
    /// Leave deleting and packing the volume's objects to other clients; at least one must do it
    #[arg(long, env = "HOLDFAST_GATEWAY_NO_BGJOB")]
    no_bgjob: bool,
    /// Serve /metrics for Prometheus here, without authentication
    #[arg(long, value_name = "ADDRESS", env = "HOLDFAST_GATEWAY_METRICS")]
    metrics: Option<String>,
    /// Key of an encrypted volume
    #[arg(long, value_name = "FILE")]
    encrypt_key: Option<PathBuf>,
    #[command(flatten)]
    cache: CacheFlags,
    #[command(flatten)]
    group: GroupFlags,
    #[command(flatten)]
    rates: RateFlags,
    #[command(flatten)]
    past: PastFlags,
    /// Flags of JuiceFS for what this gateway always does.
    #[arg(long = "keep-etag", aliases = ["object-meta", "head-dir", "no-banner"], hide = true, action = ArgAction::Count)]
    _idle: u8,
}

pub fn main() -> ExitCode {
    holdfast_flags::prepare();
    let words: Vec<_> = std::env::args_os().collect();
    let command = if words.iter().any(|word| word == "--webdav") { "webdav" } else { "gateway" };
    let args: Args = holdfast_flags::parse(words, command);
    if let Some(dir) = &args.manual {
        return write_manual(dir);
    }
    holdfast_daemon::logging::journal::never_block();
    logging::init(None);
    let runtime = holdfast_daemon::process::task::start_runtime(
        tokio::runtime::Builder::new_multi_thread().thread_stack_size(STACK_BYTES),
    );
    let runtime = runtime.context("cannot start threads").map_err(ClientError::from);
    match runtime.and_then(|runtime| runtime.block_on(run(args))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            holdfast_daemon::logging::journal::print_error(&format!("holdfast gateway: {error}"));
            ExitCode::from(error.exit_code())
        }
    }
}

fn write_manual(dir: &std::path::Path) -> ExitCode {
    let write = |name| holdfast_daemon::process::manual::write(Args::command().name(name), dir);
    let Err(error) = ["holdfast-gateway", "holdfast-webdav"].into_iter().try_for_each(write) else {
        return ExitCode::SUCCESS;
    };
    holdfast_daemon::logging::journal::print_error(&format!("holdfast gateway: {}: {error}", dir.display()));
    ExitCode::FAILURE
}

/// ":9000" means all addresses, as with JuiceFS.
async fn resolve(address: &str) -> Result<Vec<SocketAddr>, Failed> {
    let host = if address.starts_with(':') { "0.0.0.0" } else { "" };
    let found = lookup_host(holdfast_daemon::net::listen::usable(&format!("{host}{address}"))).await;
    Ok(found.context(format_args!("cannot listen on {address}"))?.collect())
}

async fn listen(address: &str, found: &[SocketAddr]) -> Result<TcpListener, Failed> {
    TcpListener::bind(found).await.context(format_args!("cannot listen on {address}"))
}

/// The addresses of the port for clients. Without a certificate or `--insecure`, they must be on loopback.
async fn allowed(address: &str, may_be_public: bool) -> Result<Vec<SocketAddr>, ClientError> {
    let found = resolve(address).await?;
    if may_be_public || found.iter().all(|addr| addr.ip().to_canonical().is_loopback()) {
        return Ok(found);
    }
    Err(ClientError::Usage(format!(
        "others can reach {address}, and would see files and passwords in plain text: pass --cert-file and --key-file, \
         or say --insecure"
    )))
}

async fn run(args: Args) -> Result<(), ClientError> {
    let (kind, usual, aliases) = match args.webdav {
        true => ("webdav", "127.0.0.1:9007", ["WEBDAV_USER", "WEBDAV_PASSWORD"]),
        false => ("s3", "127.0.0.1:9000", ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"]),
    };
    if args.webdav && !(args.front.domains.is_empty() && args.front.origins.is_empty()) {
        tracing::warn!("--domain and --cors-origin are for S3: WebDAV ignores them");
    }
    let past = args.past.setup()?;
    let hangup = signal(SignalKind::hangup()).context("cannot listen for signals")?;
    let secrets = Arc::new(Secrets::open(args.secrets, aliases)?);
    let (url, config) = args.past.cluster(&args.cluster)?;
    let (name, address) = (url.volume()?.to_owned(), args.address.as_deref().unwrap_or(usual));
    let found = allowed(address, secrets.tls().is_some() || args.insecure).await?;
    let bucket = args.bucket_name.unwrap_or_else(|| name.clone());
    if !(args.webdav || args.multi_buckets || s3s::path::check_bucket_name(&bucket)) {
        let rule = "give --bucket-name 3 to 63 small letters, digits, dots and hyphens";
        return Err(ClientError::Usage(format!("S3 allows no bucket \"{bucket}\": {rule}")));
    }
    let shown = holdfast_daemon::credentials::gateway_name::of(kind, address);
    let mut setup = Setup::new(config, &name, &shown, Purpose::Files);
    (setup.key, setup.vfs.read_only) = (KeyFile::or_variable(args.encrypt_key.as_deref()), args.read_only);
    args.cache.without_mount(&name)?.apply(&mut setup)?;
    args.rates.apply(&mut setup);
    args.group.apply(&mut setup);
    setup.past = past;
    setup.vfs.jobs = if args.no_bgjob { Jobs::None } else { Jobs::All };
    if let Some(address) = &args.metrics {
        metrics::install(&name, &shown)?;
        let listener = listen(address, &resolve(address).await?).await?;
        task::spawn(holdfast_daemon::process::metrics::serve(listener, || async { holdfast_common::metrics::text() }));
    }
    let tree = Arc::new(Tree::open(setup).await?);
    let protocol = match args.webdav {
        true => Protocol::Dav(Dav::new(tree.clone(), secrets.clone())),
        false => {
            let (tree, secrets, has_many) = (tree.clone(), secrets.clone(), args.multi_buckets);
            task::spawn(forget_tokens(tree.clone()));
            let service = Service { tree, secrets, names: Arc::default(), name: bucket, has_many };
            Protocol::S3(Box::new(Front::new(service, args.front).with_public_dirs(args.anonymous_read)))
        }
    };
    let chores = Chores::start(&tree, &secrets, &name).await;
    let server = Arc::new(Server { tree: tree.clone(), secrets: secrets.clone(), protocol });
    let served = tokio::select! {
        served = serve(server, address, &found) => served,
        why = chores::dead_end(&tree) => return Err(why),
        never = chores.run() => never,
        never = reload(hangup, &secrets) => never,
    };
    if tokio::time::timeout(CLOSE_DEADLINE, tree.close()).await.is_err() {
        tracing::warn!("the cluster does not answer: the session ends by its timeout");
    }
    served
}

/// The port opens last, so an open port means that the gateway is ready.
async fn serve(server: Arc<Server>, address: &str, found: &[SocketAddr]) -> Result<(), ClientError> {
    let listener = listen(address, found).await?;
    tracing::info!(address, "serving");
    Ok(server.run(listener).await.context("cannot listen for signals")?)
}

async fn reload(mut hangup: Signal, secrets: &Secrets) -> ! {
    let mut last = Ok(());
    loop {
        // Kubernetes changes the files of a Secret without a signal.
        let _ = tokio::time::timeout(RELOAD_EVERY, hangup.recv()).await;
        let loaded = secrets.reload();
        if let Some(error) = loaded.as_ref().err().filter(|_| loaded != last) {
            tracing::error!(%error, "keeping the earlier contents of a file");
        }
        last = loaded;
    }
}
