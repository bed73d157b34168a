//! Connects a node to its peers over TCP, or through a `Carrier` in the simulation.

use super::channel::{PEER_MESSAGE_BYTES_MAX, connect_lazy};
use crate::certificates::Certificates;
use holdfast_daemon::net::tls;
use holdfast_proto::limits::FRAME_BYTES_MAX;
use holdfast_proto::pb::meta_client::MetaClient;
use holdfast_proto::pb::raft_client::RaftClient;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, StdError, http};
use tonic::transport::Channel;
use tonic::{Code, Status};

type Carried = BoxFuture<http::Response<Body>, StdError>;

/// Delivers a call to the node at an address, and returns its answer.
pub trait Carrier: Send + Sync {
    fn carry(&self, addr: &str, request: http::Request<Body>) -> Carried;
    /// Whether the node at an address accepts a connection now.
    fn reaches(&self, addr: &str) -> bool;
}

const RESOLVE_DEADLINE: Duration = Duration::from_secs(3);

#[derive(Clone, Default)]
pub struct Dial {
    /// None: no TLS.
    pub certificates: Option<Arc<Certificates>>,
    /// Replaces TCP.
    pub carrier: Option<Arc<dyn Carrier>>,
}

impl Dial {
    /// A new connection to a peer, opened on first use and again when it is lost.
    ///
    /// # Errors
    /// The address is not host:port, or TLS cannot be set up for it.
    pub fn connect(&self, addr: &str) -> Result<RaftClient<PeerChannel>, tonic::transport::Error> {
        let channel = match &self.carrier {
            Some(carrier) => PeerChannel::Carried { carrier: carrier.clone(), addr: addr.into() },
            None => PeerChannel::Tcp(connect_lazy(addr, self.certificates.clone(), true)?),
        };
        Ok(RaftClient::new(channel)
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX))
    }

    /// As `connect`, but to the service for clients.
    ///
    /// # Errors
    /// As `connect`.
    pub(crate) fn connect_as_client(&self, addr: &str) -> Result<MetaClient<PeerChannel>, tonic::transport::Error> {
        let channel = match &self.carrier {
            Some(carrier) => PeerChannel::Carried { carrier: carrier.clone(), addr: addr.into() },
            None => PeerChannel::Tcp(connect_lazy(addr, self.certificates.clone(), false)?),
        };
        Ok(MetaClient::new(channel)
            .max_decoding_message_size(FRAME_BYTES_MAX)
            .max_encoding_message_size(FRAME_BYTES_MAX))
    }

    /// Looks up the name in `addr`, without a connection.
    ///
    /// # Errors
    /// Says why the name has no address.
    pub(crate) async fn resolve(&self, addr: &str) -> Result<(), String> {
        if self.carrier.is_some() {
            return Ok(());
        }
        match tokio::time::timeout(RESOLVE_DEADLINE, tokio::net::lookup_host(addr)).await {
            Ok(Ok(mut found)) => found.next().map(drop).ok_or_else(|| "the name has no address".to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no name server answered in {RESOLVE_DEADLINE:?}")),
        }
    }
}

/// Explains a failed call if an operator must fix the cause. The text continues a sentence that begins with the peer's
/// name. `None`: nothing to fix is known.
pub fn refusal(status: &Status) -> Option<String> {
    match tls::find(status) {
        Some(error) => Some(tls::explain(&error, "this node")),
        None if matches!(status.code(), Code::FailedPrecondition | Code::PermissionDenied) => {
            Some(format!("refuses this node: {}", status.message()))
        }
        // Each version since 0.1 answers all calls that are made without an agreement before.
        None if status.code() == Code::Unimplemented => {
            Some("runs a version that is too old to work with this one: stop all nodes, upgrade all, start all".into())
        }
        None => None,
    }
}

/// The transport of calls to a peer. A clone shares the connection.
#[derive(Clone)]
pub enum PeerChannel {
    Tcp(Channel),
    Carried { carrier: Arc<dyn Carrier>, addr: Arc<str> },
}

impl Service<http::Request<Body>> for PeerChannel {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = Carried;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        match self {
            PeerChannel::Tcp(channel) => channel.poll_ready(cx).map_err(StdError::from),
            PeerChannel::Carried { .. } => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: http::Request<Body>) -> Carried {
        match self {
            PeerChannel::Tcp(channel) => {
                let call = channel.call(request);
                Box::pin(async move { call.await.map_err(StdError::from) })
            }
            PeerChannel::Carried { carrier, addr } => carrier.carry(addr, request),
        }
    }
}
