//! Connections to peers. A connection between nodes starts with a preamble, by which the listener hands it to Raft's
//! own runtime: there, no load of clients can delay a heartbeat. Each call carries the cluster id, so that two clusters
//! cannot mix.

use crate::certificates::Certificates;
use crate::identity::ClusterId;
use crate::raft::state::state_machine::NodeStore;
use holdfast_daemon::net::dial;
use holdfast_proto::version::levels;
use holdfast_rules::store::node_record::StoreId;
use holdfast_rules::store::{KvCommit, read};
use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use rustls::pki_types::ServerName;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tonic::codegen::{Service, http::Uri};
use tonic::transport::{Channel, Endpoint};

/// First bytes of a connection between nodes. Neither TLS nor HTTP/2 starts with the same byte.
pub(crate) const PREAMBLE: &[u8; 8] = b"HFPEER1\n";
/// Largest message between nodes, bytes.
pub const PEER_MESSAGE_BYTES_MAX: usize = 128 << 20;
pub(crate) const STREAM_WINDOW_BYTES: u32 = 8 << 20;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

pub(crate) const CLUSTER_HEADER: &str = "holdfast-cluster";
pub(crate) const NODE_HEADER: &str = "holdfast-node";
pub(crate) const STORE_HEADER: &str = "holdfast-store";
pub(crate) const TARGET_HEADER: &str = "holdfast-target-store";
pub(crate) const LEVELS_HEADER: &str = "holdfast-levels";
pub(crate) const SICKNESS_HEADER: &str = "holdfast-sickness";

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster that this node belongs to, once it is known.
#[derive(Clone, Default)]
pub struct ClusterCell(Arc<RwLock<Option<ClusterId>>>);

impl ClusterCell {
    pub fn new(cluster: Option<ClusterId>) -> ClusterCell {
        ClusterCell(Arc::new(RwLock::new(cluster)))
    }

    pub fn get(&self) -> Option<ClusterId> {
        *self.0.read()
    }

    pub fn set(&self, cluster: ClusterId) {
        *self.0.write() = Some(cluster);
    }
}

/// What each call to a peer says about the caller.
#[derive(Clone)]
pub struct Caller {
    pub node: u64,
    pub cluster: ClusterCell,
    pub store: StoreId,
    /// The id of the node that is called, and the state that knows the node's current store id.
    pub target: Option<(u64, Arc<NodeStore>)>,
}

impl Caller {
    pub fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        let metadata = request.metadata_mut();
        if let Some(value) = self.cluster.get().and_then(|cluster| cluster.to_string().parse().ok()) {
            metadata.insert(CLUSTER_HEADER, value);
        }
        metadata.insert(NODE_HEADER, self.node.into());
        if let Ok(value) = levels().to_string().parse() {
            metadata.insert(LEVELS_HEADER, value);
        }
        if let Ok(value) = self.store.to_string().parse() {
            metadata.insert(STORE_HEADER, value);
        }
        if let Some(value) = self.meant_store().and_then(|store| store.to_string().parse().ok()) {
            metadata.insert(TARGET_HEADER, value);
        }
        request
    }

    fn meant_store(&self) -> Option<StoreId> {
        let (id, state) = self.target.as_ref()?;
        // A state that cannot be read stops the node elsewhere.
        state.view(|view| read::node(view, *id)).ok()??.store
    }
}

/// Opens a TCP connection, sends the preamble to peers, and then starts TLS with the current certificates.
#[derive(Clone)]
struct Connector {
    certificates: Option<Arc<Certificates>>,
    as_peer: bool,
}

/// A TLS handshake. If it fails or is given up, the next connection tries another address of the name.
struct Handshake {
    addr: String,
    has_succeeded: bool,
}

impl Drop for Handshake {
    fn drop(&mut self) {
        if !self.has_succeeded {
            dial::distrust(&self.addr);
        }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Either<TcpStream, TlsStream<TcpStream>>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Connector { certificates, as_peer } = self.clone();
        Box::pin(async move {
            let invalid = || io::Error::new(io::ErrorKind::InvalidInput, format!("no host and port in {uri}"));
            let host = uri.host().ok_or_else(invalid)?.trim_matches(['[', ']']).to_owned();
            let port = uri.port_u16().ok_or_else(invalid)?;
            let addr = format!("{}:{port}", uri.host().ok_or_else(invalid)?);
            let mut stream = dial::connect(&addr).await?;
            if as_peer {
                stream.write_all(PREAMBLE).await?;
            }
            let Some(certificates) = certificates else { return Ok(TokioIo::new(Either::Left(stream))) };
            let name = ServerName::try_from(host).map_err(|_| invalid())?;
            let mut handshake = Handshake { addr, has_succeeded: false };
            let stream = certificates.connector().connect(name, stream).await?;
            handshake.has_succeeded = true;
            if let Some([shown, ..]) = stream.get_ref().1.peer_certificates() {
                certificates.callers.check(shown).map_err(io::Error::other)?;
            }
            Ok(TokioIo::new(Either::Right(stream)))
        })
    }
}

/// A new connection to a node, opened on first use and again when it is lost. `as_peer`: to its Raft service instead of
/// the one for clients.
pub(crate) fn connect_lazy(
    addr: &str,
    certificates: Option<Arc<Certificates>>,
    as_peer: bool,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{addr}"))?
        .user_agent(holdfast_proto::version::user_agent())?
        .tcp_nodelay(true)
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    Ok(endpoint.connect_with_connector_lazy(Connector { certificates, as_peer }))
}
