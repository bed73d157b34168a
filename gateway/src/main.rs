//! `holdfast-gateway`, which `holdfast gateway` starts: serves a volume to programs that speak S3.

use clap::Parser;
use holdfast::cli::ClusterFlags;
use holdfast::cli::logging;
use holdfast::error::ClientError;
use holdfast_gateway::listing::Names;
use holdfast_gateway::service::Gateway;
use holdfast_gateway::tree::Tree;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::GracefulShutdown;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

const EXAMPLES: &str = "\
The volume is one bucket, which has its name. Each file is an object, and mounts see objects as files.

The keys of clients come from the environment: HOLDFAST_GATEWAY_ACCESS_KEY and HOLDFAST_GATEWAY_SECRET_KEY, or
MINIO_ROOT_USER and MINIO_ROOT_PASSWORD.

Examples:
  holdfast gateway data 127.0.0.1:9000
  holdfast gateway data 0.0.0.0:9000 --multi-buckets      # each directory in the root is a bucket

Exit codes: 0 ended by a signal; 1 failed; 2 wrong usage.";

/// How long requests may take after the signal to end.
const END_DEADLINE: Duration = Duration::from_secs(30);
const TIDY_EVERY: Duration = Duration::from_secs(3600);

/// Serves a volume to programs that speak S3, without a mount.
#[derive(Debug, Parser)]
#[command(name = "holdfast gateway", version, after_help = EXAMPLES)]
struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Where to listen. Without TLS: let a proxy add it for others than this machine
    #[arg(value_name = "ADDRESS", default_value = "127.0.0.1:9000")]
    address: String,
    /// Each directory in the root of the volume is a bucket
    #[arg(long)]
    multi_buckets: bool,
}

fn main() -> ExitCode {
    holdfast::cli::prepare();
    let words: Vec<_> = std::env::args_os().collect();
    let command = if words.iter().any(|word| word == "--webdav") { "webdav" } else { "gateway" };
    let args: Args = holdfast::cli::parse(words, command);
    logging::init(None);
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&ClientError::Failed(format!("cannot start threads: {error}"))),
    };
    match runtime.block_on(run(args)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

fn fail(error: &ClientError) -> ExitCode {
    holdfast_daemon::journal::print_error(&format!("holdfast gateway: {error}"));
    ExitCode::from(error.exit_code())
}

/// The keys of clients.
fn credentials() -> Result<SimpleAuth, ClientError> {
    let find =
        |names: [&str; 2]| names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()));
    let access = find(["HOLDFAST_GATEWAY_ACCESS_KEY", "MINIO_ROOT_USER"]);
    let secret = find(["HOLDFAST_GATEWAY_SECRET_KEY", "MINIO_ROOT_PASSWORD"]);
    match (access, secret) {
        (Some(access), Some(secret)) => Ok(SimpleAuth::from_single(access, secret)),
        _ => Err(ClientError::Usage(
            "set the environment variables HOLDFAST_GATEWAY_ACCESS_KEY and HOLDFAST_GATEWAY_SECRET_KEY: \
             clients need them to sign their requests"
                .to_owned(),
        )),
    }
}

async fn run(args: Args) -> Result<(), ClientError> {
    let auth = credentials()?;
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?.to_owned();
    let cannot = |error: std::io::Error| ClientError::Failed(format!("cannot listen on {}: {error}", args.address));
    let listener = TcpListener::bind(&args.address).await.map_err(cannot)?;
    let tree = Arc::new(Tree::open(config, &name, &format!("s3 gateway {}", args.address)).await?);
    let gateway = Gateway { tree: tree.clone(), names: Arc::new(Names::default()), name, has_many: args.multi_buckets };
    let mut builder = S3ServiceBuilder::new(gateway.clone());
    let tidy = tokio::spawn(async move {
        loop {
            gateway.tidy().await;
            tokio::time::sleep(TIDY_EVERY).await;
        }
    });
    builder.set_auth(auth);
    tracing::info!(address = args.address, "serving");
    serve(&listener, builder.build()).await.map_err(cannot)?;
    tidy.abort();
    tree.close().await;
    Ok(())
}

/// Serves until a signal comes. Then requests that have begun are ended.
async fn serve(listener: &TcpListener, service: S3Service) -> std::io::Result<()> {
    let (mut terminated, mut interrupted) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let connections = GracefulShutdown::new();
    let server = Builder::new(TokioExecutor::new());
    loop {
        let socket = tokio::select! {
            _ = terminated.recv() => break,
            _ = interrupted.recv() => break,
            accepted = listener.accept() => accepted,
        };
        let socket = match socket {
            Ok((socket, _)) => socket,
            Err(error) => {
                // Mostly too many open files. Some connections will end.
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        // Only speed is lost without it.
        let _ = socket.set_nodelay(true);
        let connection = connections.watch(server.serve_connection(TokioIo::new(socket), service.clone()).into_owned());
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(error, "a connection ended early");
            }
        });
    }
    if tokio::time::timeout(END_DEADLINE, connections.shutdown()).await.is_err() {
        tracing::warn!("some requests were not ended in time");
    }
    Ok(())
}
