//! `holdfast cache serve`: offers the cache of this machine to a group.

use super::ClusterFlags;
use super::flags::cache::{CacheFlags, RateFlags};
use super::flags::{group, size};
use super::stop::Stop;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::{ClientError, Context};
use holdfast_common::metrics;
use holdfast_daemon::process::{resources, task};
use holdfast_group::member::{Member, Offer, id};
use holdfast_mount::metrics_port;
use holdfast_proto::{FsErrno, limits};
use holdfast_vfs::Jobs;
use holdfast_volume::Volume;
use holdfast_volume::layers::{Purpose, Setup};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, UdpSocket, lookup_host};

const EXAMPLES: &str = "\
Each block belongs to one member of the group, which fetches it from the store once for all. Mounts and gateways use the
group with --cache-group. Members find each other through the cluster, and may come and go at any time.
With TLS, a member needs a certificate from `holdfast cert cache`.

Examples:
  holdfast cache serve models --cache-dir /ssd/holdfast --cache-size 2T --cache-group gpu --listen 0.0.0.0:9480
  holdfast mount models /mnt/models --cache-group gpu -d
  holdfast status models                       # cache_groups: members, hits, bytes that the store was spared

Exit codes: 0 ended by a signal; 1 failed, or the volume or its cluster was replaced; 2 wrong usage.";

const CLOSE_WITHIN: Duration = Duration::from_secs(5);
/// New connections that wait in the kernel: a job starts on all machines at once.
const BACKLOG: u32 = 4096;
const NICE: i32 = -10;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Serve the cache of this machine to the clients of a group
    #[command(after_help = EXAMPLES)]
    Serve(Serve),
}

#[derive(Debug, clap::Args)]
struct Serve {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Name of the group, such as that of a zone
    #[arg(long, value_name = "NAME", value_parser = group::name)]
    cache_group: String,
    /// Directory of the cache, which mounts may share; several with a colon in between, or with * in a name
    #[arg(long, value_name = "DIR", value_delimiter = ':', required = true)]
    cache_dir: Vec<PathBuf>,
    /// Size of the cache. Members get their shares of the blocks by it [default: 100GiB]
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    cache_size: Option<u64>,
    /// Share of the cache's disk that stays free [default: 0.1]
    #[arg(long, value_name = "RATIO", value_parser = super::flags::cache::ratio)]
    free_space_ratio: Option<f64>,
    /// Where to listen
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:9480")]
    listen: String,
    /// Where clients reach this member [default: --listen, or this machine's address towards the cluster]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Also serve clients whose grant is for one directory. They can then read any block of the volume
    #[arg(long)]
    any_grant: bool,
    /// Without TLS, serve other machines and all users of this one. They can read and forge the volume's data
    #[arg(long)]
    insecure: bool,
    /// File with the key of an encrypted volume [default: $HOLDFAST_ENCRYPT_KEY]
    #[arg(long, value_name = "FILE")]
    encrypt_key: Option<PathBuf>,
    /// Most bytes a second from the object store; 0: no limit [default: that of the volume]
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    download_limit: Option<u64>,
    /// Read objects from this replica first (`holdfast replica`), and from the volume's bucket what it lacks
    #[arg(long, value_name = "NAME")]
    replica: Option<String>,
    /// Serve /metrics for Prometheus on this address of the loopback interface
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<String>,
}

/// # Errors
/// One line that names what to do.
pub fn run(Args { what: What::Serve(args) }: Args) -> Result<ExitCode, ClientError> {
    resources::allow_all_descriptors();
    // Other machines wait for this process, also when a job keeps all cores here busy. Only root may.
    // SAFETY: changes the priority of this thread, which later ones inherit.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) };
    let runtime = holdfast_daemon::process::task::start_runtime(&mut tokio::runtime::Builder::new_multi_thread());
    let runtime = runtime.context("cannot start threads")?;
    let served = runtime.block_on(serve(args));
    runtime.shutdown_background();
    served.map(|()| ExitCode::SUCCESS)
}

fn setup(args: &Serve) -> Result<(Setup, PathBuf), ClientError> {
    let (url, config) = args.cluster.load()?;
    let mut setup = Setup::new(config, url.volume()?, &format!("cache serve {}", args.cache_group), Purpose::Files);
    (setup.key, setup.vfs.read_only) = (KeyFile::or_variable(args.encrypt_key.as_deref()), true);
    setup.vfs.jobs = Jobs::None;
    setup.replica.clone_from(&args.replica);
    let (cache_dir, cache_size, free_space_ratio) = (args.cache_dir.clone(), args.cache_size, args.free_space_ratio);
    let cache = CacheFlags { cache_dir, cache_size, free_space_ratio, ..CacheFlags::default() };
    let cache = cache.without_mount(&setup.volume)?;
    let first = cache.cache_dir.first().cloned();
    cache.apply(&mut setup)?;
    RateFlags { upload_limit: None, download_limit: args.download_limit }.apply(&mut setup);
    Ok((setup, first.ok_or_else(|| ClientError::Usage("a member needs a directory: --cache-dir DIR".to_owned()))?))
}

async fn serve(args: Serve) -> Result<(), ClientError> {
    let (mut stop, (setup, dir)) = (Stop::listen()?, setup(&args)?);
    let serves_all_users = setup.meta.tls.is_some() || args.insecure;
    let (listener, local) = listen(&args.listen, serves_all_users).await?;
    let address = advertised(args.advertise.clone(), local, &setup.meta.nodes).await?;
    if let Some(address) = &args.metrics {
        metrics::install(&setup.volume, &setup.label)?;
        task::spawn(metrics_port::serve(metrics_port::listen(address).await?));
    }
    let volume = Volume::open(setup.into()).await?;
    let layers = volume.layers();
    let served = async {
        let (id, _locked) = id::claim(&dir, &layers.settings, &args.cache_group)?;
        let offer = Offer {
            group: args.cache_group,
            id,
            address: address.clone(),
            serves_any_grant: args.any_grant,
            serves_all_users,
        };
        let below = (layers.vfs.data().clone(), layers.stores.blocks.clone());
        let member = Member::new(offer, (layers.meta.clone(), &layers.settings), below).await?;
        member.join().await.map_err(explain)?;
        tracing::info!(address, "serving");
        tokio::select! {
            never = member.clone().serve(listener) => never,
            why = member.stay() => return Err(why),
            _ = stop.told() => member.leave().await,
        }
        Ok(())
    };
    let served = served.await;
    // A cache has nothing that must be saved, and a session ends by its timeout.
    let _ = tokio::time::timeout(CLOSE_WITHIN, volume.close()).await;
    served
}

fn explain(error: ClientError) -> ClientError {
    ClientError::Failed(match error {
        ClientError::Refused(FsErrno::Access) => {
            "this client may not serve a cache: it needs a certificate from `holdfast cert cache`, and a grant for the \
             whole volume"
                .to_owned()
        }
        ClientError::Refused(FsErrno::NoSpc) => {
            format!("the group is full: it takes {} members. Start another group", limits::GROUP_MEMBERS_MAX)
        }
        other => return other,
    })
}

pub(super) async fn listen(address: &str, may_be_public: bool) -> Result<(TcpListener, SocketAddr), ClientError> {
    let wrong = |why: &dyn std::fmt::Display| format!("--listen {address}: {why}");
    // A chart cannot know whether the address of a machine needs brackets.
    let plain = if address.matches(':').count() == 1 { address.replace(['[', ']'], "") } else { address.to_owned() };
    let found = lookup_host(plain).await.map_err(|error| ClientError::Usage(wrong(&error)))?.next();
    let found = found.ok_or_else(|| ClientError::Usage(wrong(&"it has no address")))?;
    if !may_be_public && !found.ip().is_loopback() {
        return Err(ClientError::Usage(wrong(&"others can reach it: set up TLS, or say --insecure")));
    }
    let bind = || {
        let socket = if found.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true).and_then(|()| socket.bind(found))?;
        let local = socket.local_addr()?;
        Ok((socket.listen(BACKLOG)?, local))
    };
    bind().map_err(|error: std::io::Error| ClientError::Failed(wrong(&error)))
}

async fn advertised(given: Option<String>, local: SocketAddr, nodes: &[String]) -> Result<String, ClientError> {
    if let Some(given) = given {
        let wrong = ClientError::Usage(format!("--advertise {given}: write HOST:PORT"));
        return Some(given).filter(|given| limits::group_address_ok(given)).ok_or(wrong);
    }
    if !local.ip().is_unspecified() {
        return Ok(local.to_string());
    }
    for node in nodes {
        // The kernel chooses the address by its routes. Nothing is sent.
        if let Ok(socket) = UdpSocket::bind((local.ip(), 0)).await
            && let Ok(own) = socket.connect(node).await.and_then(|()| socket.local_addr())
        {
            return Ok(SocketAddr::new(own.ip().to_canonical(), local.port()).to_string());
        }
    }
    Err(ClientError::Failed("this machine has no route to the cluster: name its address with --advertise".to_owned()))
}
