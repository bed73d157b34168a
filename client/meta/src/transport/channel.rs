//! Connects to nodes, and opens the stream of requests on a connection. All transport settings are here.

use super::codec::{FrameCodec, OutFrame};
use super::connector::Connector;
use crate::config::{CALL_DEADLINE, TlsConfig};
use crate::token::Token;
use futures::Stream;
use holdfast_common::error::ClientError;
use holdfast_daemon::net::tls;
use holdfast_daemon::net::{dial, resolver};
use holdfast_proto::limits::FRAME_BYTES_MAX;
use holdfast_proto::pb;
use holdfast_proto::version::{FLOOR, PROTOCOL, release_of, user_agent};
use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Request, Status, Streaming};
use tracing::debug;

/// A node that accepts no connection within this time counts as down. Finding a new leader must not wait for it.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// The TLS handshake needs several round trips.
const CONNECT_TIMEOUT_TLS: Duration = Duration::from_millis(1_000);
/// Pings detect a peer that vanished without closing the connection. They are most of what an idle client costs.
const PING_INTERVAL: Duration = Duration::from_secs(4);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

pub(crate) const TLS_FAILS: &str = "TLS fails with every metadata node";

/// How long a caller with this deadline goes on if TLS fails with every node. No election mends that. Who has asked for
/// more than the usual deadline also waits for a clock to be set, or a certificate to be renewed.
pub(crate) fn patience_with_tls(deadline: Duration) -> Duration {
    const PATIENCE: Duration = Duration::from_secs(1);
    if deadline <= CALL_DEADLINE { deadline.min(PATIENCE) } else { deadline }
}

/// An endpoint for `host:port`.
///
/// # Errors
/// Usage, if the address or a TLS file is invalid.
pub fn endpoint(addr: &str, tls: Option<&TlsConfig>) -> Result<Endpoint, ClientError> {
    Ok(endpoint_without_timeout(addr, tls)?.connect_timeout(connect_timeout(tls)))
}

fn connect_timeout(tls: Option<&TlsConfig>) -> Duration {
    if tls.is_some() { CONNECT_TIMEOUT_TLS } else { CONNECT_TIMEOUT }
}

/// With a connector of our own, tonic's timeout would include DNS and the wait for a node's turn to greet.
pub(super) fn endpoint_without_timeout(addr: &str, tls: Option<&TlsConfig>) -> Result<Endpoint, ClientError> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let bad = |error| ClientError::Usage(format!("metadata node {addr}: {error}"));
    let endpoint = Endpoint::from_shared(format!("{scheme}://{addr}"))
        .and_then(|endpoint| endpoint.user_agent(user_agent()))
        .map_err(bad)?
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);
    // A token connects only to proxies, in its own way.
    let Some(tls) = tls.filter(|tls| Token::in_credentials(tls).is_none()) else { return Ok(endpoint) };
    let config = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&tls.ca_pem))
        .identity(Identity::from_pem(&tls.cert_pem, &tls.key_pem));
    endpoint.tls_config(config).map_err(|error| match tls::mismatch(&error) {
        Some(why) => ClientError::Usage(format!("the client's certificate and key: {why}")),
        None => bad(error),
    })
}

/// Why a node could not be asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    #[error("not reachable")]
    Connect,
    #[error("{0}")]
    Stream(String),
    /// One side refused the other's certificate.
    #[error("{0}")]
    Tls(String),
    #[error("breaks the connection off ({0}); does it want TLS, or is it no metadata node?")]
    NoProtocol(String),
    #[error("speaks protocol {0}, this client {PROTOCOL}: upgrade the older one")]
    Version(u32),
    #[error(
        "leads at feature level {0}, and this client needs {FLOOR}: all nodes must be up, with version {floor} or later",
        floor = release_of(FLOOR)
    )]
    BelowFloor(u32),
    #[error("does not answer")]
    Silent,
    #[error("belongs to another cluster; correct META, or the node's data directory")]
    Stranger,
    #[error("{}", holdfast_daemon::net::local_user::REFUSAL)]
    OtherUser,
}

/// Connects to `host:port`.
///
/// # Errors
/// Connect, if the node is not reachable. Otherwise the reason why the connection failed.
pub async fn connect(addr: &str, tls: Option<&TlsConfig>) -> Result<Channel, AttachError> {
    connect_with_window(addr, tls, STREAM_WINDOW_BYTES).await
}

/// `window_bytes`: so much of a stream may wait here unread.
///
/// # Errors
/// As `connect`.
pub async fn connect_with_window(
    addr: &str,
    tls: Option<&TlsConfig>,
    window_bytes: u32,
) -> Result<Channel, AttachError> {
    let endpoint = endpoint_without_timeout(addr, tls).map_err(|error| AttachError::Stream(error.to_string()))?;
    let endpoint = endpoint.initial_stream_window_size(window_bytes);
    let connector = Connector { addr: addr.to_owned(), timeout: connect_timeout(tls) };
    endpoint.connect_with_connector(connector).await.map_err(|error| {
        debug!(addr, ?error, "connect");
        why_not(&error)
    })
}

/// Why a node has not answered in time. It is not blamed while DNS has not named its address.
pub(crate) fn why_silent(addr: &str) -> AttachError {
    match resolver::is_resolved(addr) {
        true => AttachError::Silent,
        false => AttachError::Stream("cannot be connected to: the DNS lookup of its name does not end".to_owned()),
    }
}

/// Takes note of a failed call. If a connection was made, the name may have a better address than that one.
pub(crate) fn note_failure(addr: &str, error: &AttachError) {
    if !matches!(
        error,
        AttachError::Connect | AttachError::Stream(_) | AttachError::OtherUser | AttachError::BelowFloor(_)
    ) {
        dial::distrust(addr);
    }
}

/// The transport reports only "transport error". The reason is at the end of the chain of causes.
fn why_not(error: &(dyn Error + 'static)) -> AttachError {
    if let Some(refusal) = of_tls(error) {
        return refusal;
    }
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
        let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
        if let Some(
            ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::TimedOut
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable,
        ) = kind
        {
            return AttachError::Connect;
        }
    }
    AttachError::Stream(format!("cannot be connected to: {cause}"))
}

fn of_tls(error: &(dyn Error + 'static)) -> Option<AttachError> {
    tls::find(error).map(|error| AttachError::Tls(tls::explain(&error, "this client")))
}

/// Opens the stream and waits for the node's welcome.
///
/// # Errors
/// The reason why no welcome came.
pub async fn attach(
    channel: Channel,
    outbound: impl Stream<Item = OutFrame> + Send + 'static,
) -> Result<(pb::Welcome, Streaming<pb::ServerFrame>), AttachError> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(2 * FRAME_BYTES_MAX);
    grpc.ready().await.map_err(|error| of_tls(&error).unwrap_or(AttachError::Connect))?;
    let path = PathAndQuery::from_static("/holdfast.v1.Meta/Attach");
    let mut inbound =
        grpc.streaming(Request::new(outbound), path, FrameCodec).await.map_err(|s| refused(&s))?.into_inner();
    let first = inbound.message().await.map_err(|s| refused(&s))?;
    let Some(welcome) = first.and_then(|frame| frame.welcome) else {
        return Err(AttachError::Stream("is no metadata node: its first frame is no welcome".to_owned()));
    };
    if welcome.protocol != PROTOCOL {
        return Err(AttachError::Version(welcome.protocol));
    }
    Ok((welcome, inbound))
}

/// Why a first call to a node failed.
pub fn refused(status: &Status) -> AttachError {
    match status.source().is_some() {
        // The error is not from the node, but from the transport.
        true => of_tls(status).unwrap_or_else(|| AttachError::NoProtocol(describe(status))),
        false if status.code() == tonic::Code::Unauthenticated => AttachError::OtherUser,
        false => AttachError::Stream(describe(status)),
    }
}

/// The message of a status, or its code.
pub fn describe(status: &Status) -> String {
    match status.message() {
        "" => format!("{:?}", status.code()),
        message => message.to_owned(),
    }
}
