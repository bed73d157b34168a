//! A node as a process: sockets, signals and systemd. Starts and stops it in this order:
//! - Start: identity, listener, the node itself (boot), peers, clients, background tasks.
//! - Stop: hand over leadership, background tasks, clients, peers, Raft (which flushes its log).

use crate::background::health::{HealthThread, HealthWatch};
use crate::background::{checkpointer, secrets_watch, unsaved_copy};
use crate::boot::{Host, Node};
use crate::certificates::Certificates;
use crate::config::Config;
use crate::error::{Fatal, MetadError};
use crate::identity::Identity;
use crate::parts::Parts;
use crate::raft::node::RaftNode;
use crate::raft::peers::channel::{CONNECTION_WINDOW_BYTES, PEER_MESSAGE_BYTES_MAX, STREAM_WINDOW_BYTES};
use crate::raft::peers::dial::Dial;
use crate::rpc::admin::checks_service::ChecksServer;
use crate::rpc::admin::floor::above_floor;
use crate::rpc::admin::local_port::LocalPort;
use crate::rpc::admin::top_service::TopServer;
use crate::rpc::admin::trust_service::TrustServer;
use crate::rpc::admin::{admin_http, echo};
use crate::rpc::clients::meta_service::MetaServer;
use crate::rpc::connections::connection_limit::ConnectionLimit;
use crate::rpc::connections::handshake;
use crate::rpc::connections::listener::Audience;
use crate::rpc::connections::listener::{self, Taken};
use crate::rpc::connections::principal::Principal;
use crate::rpc::members::raft_service::{PeerServer, RaftService};
use crate::{memory_watch, page, starting};
use futures::FutureExt;
use holdfast_daemon::net::local_user;
use holdfast_daemon::process::task;
use holdfast_daemon::status::sickness::Sickness;
use holdfast_proto::limits::{FRAME_BYTES_MAX, UPKEEP_MESSAGE_BYTES_MAX};
use holdfast_proto::pb::admin_server::AdminServer as AdminRpc;
use holdfast_proto::pb::checks_server::ChecksServer as ChecksRpc;
use holdfast_proto::pb::machines_server::MachinesServer as MachinesRpc;
use holdfast_proto::pb::meta_server::MetaServer as MetaRpc;
use holdfast_proto::pb::raft_server::RaftServer as RaftRpc;
use holdfast_proto::pb::top_server::TopServer as TopRpc;
use holdfast_proto::pb::trust_server::TrustServer as TrustRpc;
use holdfast_proto::pb::upkeep_server::UpkeepServer as UpkeepRpc;
use holdfast_rules::store::KvCommit;
use sd_notify::NotifyState;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Request;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Each frame costs its sender a system call, and by default has 16 KiB.
const HTTP2_FRAME_BYTES: u32 = 256 << 10;
const HANDOVER_DEADLINE: Duration = Duration::from_secs(1);
/// Time to send what is queued on streams when the node stops.
const DRAIN: Duration = Duration::from_millis(100);
/// After a failure, parts of the node may wait for the disk for ever. The node ends without them.
const FAILED_STOP_DEADLINE: Duration = Duration::from_secs(5);
const REVOCATIONS_INTERVAL: Duration = Duration::from_millis(250);

fn server_builder() -> Server {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES)
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
}

async fn bind(addr: &str) -> Result<TcpListener, MetadError> {
    listener::bind(addr).await.map_err(|source| MetadError::Listen { addr: addr.to_owned(), source })
}

/// A real machine.
struct Machine(Dial);

impl Host for Machine {
    fn dial(&self) -> Dial {
        self.0.clone()
    }
}

/// Runs a node until it is told to stop.
///
/// # Errors
/// The node cannot start, or a failure has stopped it.
pub async fn run(config: &Config) -> Result<(), MetadError> {
    let fatal = Fatal::default();
    let prometheus = crate::metrics::install().map_err(|error| MetadError::Config(format!("metrics: {error}")))?;
    let identity = Identity::open(&config.data_dir, config.id)?;
    let certificates = config.tls.as_ref().map(Certificates::open).transpose()?;
    let listener = bind(&config.listen).await?;
    let admin = match &config.admin_listen {
        Some(addr) => Some(bind(addr).await?),
        None => None,
    };
    // Also during the start, which replays the log.
    task::spawn(memory_watch::run(config.memory));
    let dial = Dial { certificates: certificates.clone(), carrier: None };
    let machine = Machine(dial.clone());
    let node = tokio::select! {
        started = Node::start(config, identity, &machine, &fatal) => started?,
        never = starting::extend() => match never {},
    };
    let audience = if certificates.is_some() || config.insecure { Audience::All } else { Audience::OwnUser };
    let limit = Arc::new(ConnectionLimit::of(config.memory.connections_max()));
    let (split, accept) = listener::split(listener, limit, audience);
    let mut tasks = JoinSet::new();
    tasks.spawn(refuse_other_users(split.refused).boxed());
    let (raft, parts) = (node.raft.node.clone(), &node.parts);
    let peers = node.peer_service(&dial);
    tasks.spawn_on(serve_peers(peers, split.peers, certificates.clone()).boxed(), &node.raft.handle);
    let http = admin_http::routes(raft.clone(), parts.hub.clone(), prometheus.clone());
    tasks.spawn(serve_clients(parts.clone(), split.clients, certificates.clone(), http.clone()).boxed());
    if let Some(certificates) = certificates.clone() {
        raft.store().view(|view| certificates.callers.follow(view));
        tasks.spawn(follow_revocations(raft.clone(), certificates.clone()).boxed());
        tasks.spawn(certificates.watch().boxed());
    }
    tasks.spawn(accept.boxed());
    let health = start_health_checks(config, &node, dial.clone())?;
    if let Some(admin) = admin {
        let port = LocalPort { node: raft.clone(), prometheus, rpc: Handle::current() };
        let routes = port.in_front_of(http.merge(page::routes(parts.clone())));
        tasks.spawn_on(admin_http::serve(move_to(admin, &health.runtime)?, routes).boxed(), &health.runtime);
    }
    tasks.spawn(node.room.clone().watch(parts.fitness.clone()).boxed());
    tasks.spawn(secrets_watch::run(parts.clone()).boxed());
    tasks.spawn(unsaved_copy::run(parts.clone()).boxed());
    tasks.spawn(checkpointer::run(raft.clone(), node.room.clone(), config.checkpoint_log_bytes).boxed());
    node.standing.grows_in_pairs.store(config.grow_in_pairs, Ordering::Relaxed);
    node.begin(config, dial, fatal.clone(), &mut tasks);
    if config.insecure {
        tracing::warn!(
            "without TLS, anybody who reaches {} can change everything and read all credentials",
            config.listen
        );
    }
    tracing::info!(id = config.id, listen = config.listen, "ready");
    notify(&[NotifyState::Ready, NotifyState::Status("ready")]);
    tasks.spawn_on(feed_watchdog(raft.clone()).boxed(), &health.runtime);
    let end = wait_for_end(&fatal, certificates.as_deref()).await;
    notify(&[NotifyState::Stopping]);
    // Both are tasks, so that this thread takes no lock that a hung thread may hold.
    let stopped = task::spawn(stop(node, tasks, end.is_ok()));
    let overdue = health.runtime.spawn(stop_is_overdue(raft));
    tokio::select! {
        _ = stopped => health.stop(),
        Ok(why) = overdue => {
            tracing::warn!("stops without waiting for all its parts");
            return Err(MetadError::Fatal(why));
        }
    }
    end
}

fn start_health_checks(config: &Config, node: &Node, dial: Dial) -> Result<HealthThread, MetadError> {
    let watch = HealthWatch {
        node: node.raft.node.clone(),
        caller: node.standing.caller(),
        dial,
        rpc: Handle::current(),
        raft: node.raft.handle.clone(),
        probe_dir: config.sync.then(|| config.data_dir.clone()),
        disk_stall_max: config.disk_stall_max,
    };
    watch.start()
}

/// A socket is polled by the runtime that it is registered with.
fn move_to(listener: TcpListener, runtime: &Handle) -> Result<TcpListener, MetadError> {
    let _entered = runtime.enter();
    let moved = listener.into_std().and_then(TcpListener::from_std);
    moved.map_err(|source| MetadError::Start { what: "admin port", source })
}

/// Returns the reason when the node should end without finishing its stop: it has failed, or its disk or its threads
/// hang.
async fn stop_is_overdue(node: Arc<RaftNode>) -> String {
    let hang = || node.vitals().sickness.filter(|sickness| *sickness != Sickness::LargePacketsLost);
    let mut changes = node.health.vitals.subscribe();
    loop {
        if node.fatal().raised() || hang().is_some() {
            tokio::time::sleep(FAILED_STOP_DEADLINE).await;
            if let Some(why) = node.fatal().why().or_else(|| Some(hang()?.explanation().to_owned())) {
                return why;
            }
        }
        // The health checks publish four times a second, and the node has the sender.
        let _ = changes.changed().await;
    }
}

async fn serve_clients(
    parts: Parts,
    streams: mpsc::Receiver<Taken>,
    certificates: Option<Arc<Certificates>>,
    http: axum::Router,
) {
    let http = http.merge(page::for_peers(&parts)).merge(unsaved_copy::route(&parts)).merge(echo::route());
    let top = above_floor(TopRpc::new(TopServer(parts.meta.clone())));
    let (health, health_service) = tonic_health::server::health_reporter();
    health.set_serving::<MetaRpc<MetaServer>>().await;
    let meta =
        MetaRpc::new(parts.meta).max_decoding_message_size(FRAME_BYTES_MAX).max_encoding_message_size(FRAME_BYTES_MAX);
    let checks = above_floor(ChecksRpc::new(ChecksServer(parts.upkeep.clone())));
    let upkeep = UpkeepRpc::new(parts.upkeep)
        .max_decoding_message_size(UPKEEP_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(UPKEEP_MESSAGE_BYTES_MAX);
    let node = parts.node.clone();
    let upkeep = InterceptedService::new(above_floor(upkeep), move |request: Request<()>| {
        node.store().view(|view| Principal::of(&request).check_admin(view))?;
        Ok(request)
    });
    // Prometheus reads the metrics here from other machines.
    let http = admin_http::for_monitors(parts.node.clone(), http);
    let http = Routes::from(Routes::default().into_axum_router().merge(http));
    let server = server_builder().add_routes(http).add_service(health_service).add_service(checks);
    let server = server.add_service(above_floor(TrustRpc::new(TrustServer(parts.admin.0.clone()))));
    let server = server.add_service(above_floor(MachinesRpc::new(TrustServer(parts.admin.0.clone()))));
    let server = server.add_service(above_floor(AdminRpc::new(parts.admin))).add_service(upkeep).add_service(top);
    if let Err(error) = handshake::serve(server.add_service(meta), streams, certificates).await {
        tracing::error!(%error, "clients' server ended");
    }
}

async fn serve_peers(service: RaftService, streams: mpsc::Receiver<Taken>, certificates: Option<Arc<Certificates>>) {
    let raft = RaftRpc::new(PeerServer(Arc::new(service)))
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
    let raft = InterceptedService::new(raft, |request: Request<()>| {
        Principal::of(&request).check_node()?;
        Ok(request)
    });
    if let Err(error) = handshake::serve(server_builder().add_service(raft), streams, certificates).await {
        tracing::error!(%error, "peers' server ended");
    }
}

/// Answers every request with the reason, and knows nothing of the node.
async fn refuse_other_users(streams: mpsc::Receiver<Taken>) {
    let refuse = async || tonic::Status::unauthenticated(local_user::REFUSAL).into_http::<axum::body::Body>();
    let server = server_builder().add_routes(Routes::from(axum::Router::new().fallback(refuse)));
    if let Err(error) = handshake::serve(server, streams, None).await {
        tracing::error!(%error, "the server that refuses other users ended");
    }
}

async fn follow_revocations(node: Arc<RaftNode>, certificates: Arc<Certificates>) {
    loop {
        tokio::time::sleep(REVOCATIONS_INTERVAL).await;
        node.store().view(|view| certificates.callers.follow(view));
    }
}

/// Feeds systemd's watchdog as long as /health succeeds.
async fn feed_watchdog(node: Arc<RaftNode>) {
    let Some(limit) = sd_notify::watchdog_enabled() else { return };
    let mut ticks = tokio::time::interval(limit / 3);
    loop {
        ticks.tick().await;
        if admin_http::why_unhealthy(&node).await.is_none() {
            notify(&[NotifyState::Watchdog]);
        }
    }
}

pub(crate) fn notify(state: &[NotifyState<'_>]) {
    // Fails without systemd.
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "notify systemd");
    }
}

async fn wait_for_end(fatal: &Fatal, certificates: Option<&Certificates>) -> Result<(), MetadError> {
    let listen = |kind| signal(kind).map_err(|source| MetadError::Start { what: "signal handler", source });
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    // Without a handler SIGHUP would end this process, and logrotate sends it to daemons.
    let mut hangup = listen(SignalKind::hangup())?;
    loop {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("stops: SIGTERM"),
            _ = interrupt.recv() => tracing::info!("stops: SIGINT"),
            why = fatal.wait() => return Err(MetadError::Fatal(why)),
            _ = hangup.recv() => {
                tracing::info!("SIGHUP: looks for renewed certificates");
                if let Some(certificates) = certificates {
                    certificates.reload();
                }
                continue;
            }
        }
        return Ok(());
    }
}

async fn stop(Node { raft, parts, .. }: Node, mut tasks: JoinSet<()>, in_order: bool) {
    if in_order && parts.node.leadership().is_self {
        match parts.node.transfer_leader(None, HANDOVER_DEADLINE).await {
            Ok(leader) => tracing::info!(leader, "handed over leadership"),
            Err(error) => tracing::info!(%error, "stops without handing over leadership"),
        }
    }
    parts.hub.close_all("this node stops");
    // The next start then has no old entries to apply, perhaps by a newer version. Meanwhile this node still follows.
    let node = parts.node.clone();
    match crate::blocking::spawn(move || node.store().drain_now()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(%error, "could not complete the image: the next start applies more of the log")
        }
        Err(error) => tracing::warn!(%error, "could not complete the image: the next start applies more of the log"),
    }
    tokio::time::sleep(DRAIN).await;
    tasks.abort_all();
    while tasks.join_next().await.is_some() {}
    raft.stop().await;
    tracing::info!("stopped");
}
