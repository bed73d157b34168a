//! `holdfast proxy`: serves a volume to the holders of its tokens.

use super::flags::cache::RateFlags;
use super::flags::proxy::{address, with_port};
use super::flags::size;
use super::install::systemd::set_runtime_drop_in;
use super::stop::Stop;
use super::{ClusterFlags, block_on, cache};
use holdfast_admin::install::{Service, fill_sandbox, sandbox_exceptions};
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_common::{memory, metrics};
use holdfast_daemon::credentials::token::{PORT_DEFAULT, proxy_host, proxy_label};
use holdfast_daemon::net::listen;
use holdfast_daemon::process::{core_dump, resources, task};
use holdfast_meta::config::MetaConfig;
use holdfast_meta::renewal;
use holdfast_mount::metrics_port;
use holdfast_proto::ROOT_INO;
use holdfast_proxy::server::{self, Proxy};
use holdfast_volume::layers::{Layers, Purpose, Setup};
use holdfast_volume::{Error, Volume};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const EXAMPLES: &str = "\
A proxy is the only machine that the holder of a token must reach. Any proxy serves any token of its volume, so run two.
`holdfast invite --proxy` and `holdfast init --proxy` set one up. By hand, it needs a certificate from `holdfast cert
proxy`, and with enforced grants the right to write to the whole volume.

Example:
  holdfast proxy data --tls-cert proxy@edge.example.net.pem --tls-key proxy@edge.example.net.key

Exit codes: 0 ended by a signal; 1 failed, or the volume or its cluster was replaced; 2 wrong usage.";
const CACHE_BYTES: usize = 256 << 20;
const CLOSE_WITHIN: Duration = Duration::from_secs(5);
const WATCH_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
// The unit appends its own TLS files to the flags of the operator.
#[command(after_help = EXAMPLES, args_override_self = true)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Where to listen
    #[arg(long, value_name = "ADDRESS", env = "HOLDFAST_PROXY_LISTEN", default_value_t = format!("[::]:{PORT_DEFAULT}"))]
    listen: String,
    /// The address that new tokens get [default: the host in the certificate, with the port of --listen]
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    advertise: Option<String>,
    /// Memory for blocks that were read [default: 256MiB]
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    cache_size: Option<u64>,
    #[command(flatten)]
    rates: RateFlags,
    /// Serve /metrics for Prometheus on this address of the loopback interface
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<String>,
    /// For the unit: copy what the proxy needs into this directory, and exit
    #[arg(long, value_name = "DIR", hide = true)]
    prepare_unit: Option<PathBuf>,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    if let Some(dir) = &args.prepare_unit {
        let (url, config) = args.cluster.load()?;
        fill_sandbox(&config, dir)?;
        let exceptions = block_on(sandbox_exceptions(&config, url.volume()?))?;
        set_runtime_drop_in(&Service::Proxy(url.volume()?.to_owned()), &exceptions)?;
        return Ok(ExitCode::SUCCESS);
    }
    resources::allow_all_descriptors();
    if let Err(error) = core_dump::forbid() {
        tracing::warn!(%error, "cannot turn off core dumps, which would contain secrets and file data");
    }
    let runtime = holdfast_daemon::process::task::start_runtime(&mut tokio::runtime::Builder::new_multi_thread());
    let runtime = runtime.context("cannot start threads")?;
    let served = runtime.block_on(serve(args));
    runtime.shutdown_background();
    served.map(|()| ExitCode::SUCCESS)
}

fn own_host(config: &MetaConfig) -> Result<String, ClientError> {
    let owner = config.tls.as_ref().and_then(renewal::owner);
    let host = owner.as_ref().and_then(proxy_host).map(str::to_owned);
    host.ok_or_else(|| {
        ClientError::Usage("a proxy needs a certificate from `holdfast cert proxy` or `invite --proxy`".to_owned())
    })
}

fn check(layers: &Layers) -> Result<(), ClientError> {
    if layers.session.root != ROOT_INO || layers.session.read_only {
        let why = "a proxy must be allowed to write to the whole volume: change its grant with `holdfast access grant`";
        return Err(ClientError::Failed(why.to_owned()));
    }
    Ok(())
}

async fn dead_end(layers: &Layers) -> ClientError {
    loop {
        tokio::time::sleep(WATCH_EVERY).await;
        if let Some(why) = layers.meta.dead_end() {
            return why;
        }
    }
}

async fn serve(args: Args) -> Result<(), ClientError> {
    let mut stop = Stop::listen()?;
    let (url, config) = args.cluster.load()?;
    let host = own_host(&config)?;
    let (listener, local) = cache::listen(&listen::usable(&args.listen), true).await?;
    let address = args.advertise.unwrap_or_else(|| with_port(&host, local.port()));
    // It gets no key, and takes the background jobs, which tokens cannot.
    let mut setup = Setup::new(config, url.volume()?, &proxy_label(&address), Purpose::Files);
    setup.data.cache_bytes_max = args.cache_size.unwrap_or(memory::fitted(CACHE_BYTES) as u64);
    args.rates.apply(&mut setup);
    if let Some(address) = &args.metrics {
        metrics::install(&setup.volume, &setup.label)?;
        task::spawn(metrics_port::serve(metrics_port::listen(address).await?));
    }
    let volume = Volume::open(setup.into()).await.map_err(|error| match error {
        Error::Key(_) => ClientError::Failed("tokens cannot open an encrypted volume".to_owned()),
        other => other.into(),
    })?;
    let layers = volume.layers();
    let served = async {
        check(layers)?;
        let bucket = layers.stores.blocks.bucket.clone();
        let proxy = Proxy::new(layers.meta.clone(), layers.vfs.data().clone(), bucket, layers.settings.block_size);
        tracing::info!(address, "serving");
        tokio::select! {
            Err(error) = server::serve(proxy, listener) => Err(Failed::new("cannot serve", error).into()),
            why = dead_end(layers) => Err(why),
            _ = stop.told() => Ok(()),
        }
    };
    let served = served.await;
    // A proxy has nothing that must be saved, and a session ends by its timeout.
    let _ = tokio::time::timeout(CLOSE_WITHIN, volume.close()).await;
    served
}
