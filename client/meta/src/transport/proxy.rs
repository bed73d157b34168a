//! Connects the holder of a token to a proxy: TCP, perhaps through `HTTPS_PROXY`, then TLS, the secret, and HTTP/2.
//! The secret goes only to a server with a proxy's certificate from the token's authority.

use super::any_name::AnyName;
use super::channel;
use super::connector::Connector;
use crate::token::{Refusal, Token};
use futures::future::{Ready, poll_fn, ready};
use holdfast_common::error::with_causes;
use holdfast_daemon::credentials::certificate::Identity;
use holdfast_daemon::credentials::token::proxy_host;
use holdfast_daemon::net::tls;
use holdfast_proto::pb::Admission;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::codegen::{Service, http::Uri};
use tonic::transport::Channel;

/// Names the protocol in the TLS handshake.
pub const ALPN: &[u8] = b"holdfast-token/1";
/// Larger than the 16 KiB of HTTP/2, which cost a write for each.
pub const H2_FRAME_BYTES: u32 = 1 << 20;
const TCP_TIMEOUT: Duration = Duration::from_secs(3);
/// The proxy asks its cluster, which may be electing a leader.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("{0}")]
    Refused(Refusal),
    #[error("has too many connections of this token")]
    Crowded,
    #[error("cannot reach its cluster or its object store")]
    Unavailable,
    #[error("is no proxy, or terminates TLS before one: it has the certificate of {0}")]
    NoProxy(String),
    #[error("is no proxy, or terminates TLS before one: a load balancer must pass TLS through")]
    Terminated,
    #[error("{}", tls::explain(.0, "this client"))]
    Tls(rustls::Error),
    #[error("cannot be connected to: {0}")]
    Io(io::Error),
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> DialError {
        match tls::find(&error) {
            Some(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => DialError::Refused(Refusal::Foreign),
            Some(rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol)) => {
                DialError::Terminated
            }
            Some(other) => DialError::Tls(other),
            None => DialError::Io(error),
        }
    }
}

/// The channel does not connect again by itself, so that each refusal reaches the caller.
///
/// # Errors
/// The proxy cannot be reached, or does not admit the token.
pub async fn connect(addr: &str, token: &Token) -> Result<Channel, DialError> {
    let admitted = tokio::time::timeout(ADMISSION_TIMEOUT, admitted(addr, token)).await;
    let stream = admitted.map_err(|_| DialError::Io(io::ErrorKind::TimedOut.into()))??;
    let endpoint = channel::endpoint_without_timeout(addr, None).map_err(io::Error::other)?;
    let connected = endpoint.max_frame_size(H2_FRAME_BYTES).connect_with_connector(Once(Some(stream))).await;
    connected.map_err(|error| DialError::Io(io::Error::other(with_causes(&error))))
}

async fn admitted(addr: &str, token: &Token) -> Result<TlsStream<TcpStream>, DialError> {
    let connector = TlsConnector::from(Arc::new(tls_config(token).map_err(DialError::Tls)?));
    // Only for load balancers, which route by it. An address is not sent.
    let host = addr.rsplit_once(':').and_then(|(host, _)| ServerName::try_from(host.to_owned()).ok());
    let name = host.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED).into());
    let mut stream = connector.connect(name, socket(addr).await?).await?;
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    match shown.and_then(|certificate| Identity::of(certificate).ok()) {
        Some(owner) if proxy_host(&owner).is_some() => {}
        other => return Err(DialError::NoProxy(other.map_or("nobody".to_owned(), |owner| owner.to_string()))),
    }
    stream.write_all(&token.file().secret).await?;
    stream.flush().await?;
    match Admission::try_from(i32::from(stream.read_u8().await?)).unwrap_or_default() {
        Admission::Accepted => Ok(stream),
        Admission::Crowded => Err(DialError::Crowded),
        other => Err(Refusal::of(other).map_or(DialError::Unavailable, DialError::Refused)),
    }
}

fn tls_config(token: &Token) -> Result<ClientConfig, rustls::Error> {
    let mut roots = RootCertStore::empty();
    for authority in &token.file().authorities {
        roots.add(authority[..].into())?;
    }
    let provider = Arc::new(aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyName { roots: Arc::new(roots), provider }))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

async fn socket(addr: &str) -> io::Result<TcpStream> {
    let target: Uri = format!("https://{addr}").parse().map_err(io::Error::other)?;
    let Some(gate) = Matcher::from_env().intercept(&target) else {
        return Ok(Connector { addr: addr.to_owned(), timeout: TCP_TIMEOUT }.call(target).await?.into_inner());
    };
    let (Some("http"), Some(host)) = (gate.uri().scheme_str(), gate.uri().host()) else {
        return Err(io::Error::other("HTTPS_PROXY must begin with http://"));
    };
    let connector = Connector { addr: format!("{host}:{}", gate.uri().port_u16().unwrap_or(80)), timeout: TCP_TIMEOUT };
    let mut tunnel = Tunnel::new(gate.uri().clone(), connector);
    if let Some(credentials) = gate.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    let failed = |error| io::Error::other(format!("HTTPS_PROXY {host}: {}", with_causes(&error)));
    poll_fn(|cx| tunnel.poll_ready(cx)).await.map_err(failed)?;
    Ok(tunnel.call(target).await.map_err(failed)?.into_inner())
}

/// Gives tonic a connection that exists.
struct Once(Option<TlsStream<TcpStream>>);

impl Service<Uri> for Once {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        ready(self.0.take().map(TokioIo::new).ok_or_else(|| io::ErrorKind::ConnectionReset.into()))
    }
}
