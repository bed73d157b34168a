//! The port of the proxy. A caller without a live token reaches only the TLS handshake, and the read of its secret.

use super::blocks::{self, Blocks};
use super::holder::Holder;
use super::memory::Loan;
use super::{Proxy, relay};
use crate::PART_BYTES;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_common::metrics::{PROXY_ADMISSIONS, PROXY_CONNECTIONS};
use holdfast_daemon::credentials::token::{SECRET_BYTES, id_of};
use holdfast_daemon::process::task;
use holdfast_meta::config::TlsConfig;
use holdfast_meta::transport::proxy::{ALPN, H2_FRAME_BYTES};
use holdfast_proto::pb::Admission;
use holdfast_proto::pb::proxy_blocks_server::ProxyBlocksServer;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::TLS13;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

/// Until the secret has arrived.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection that is not admitted before so many newer ones have come is closed. So idle ones keep nobody out.
const HANDSHAKES_MAX: usize = 2048;
/// After a failure of accept(2), as for want of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Unread bytes of one call. The connection has room for those of all calls, so one that waits blocks no other.
const WINDOW_BYTES: u32 = 512 << 10;
const CALLS_MAX: u32 = 128;
const READ_PATH: &str = "/holdfast.v1.ProxyBlocks/Read";
const READ_REQUEST_BYTES_MAX: usize = 1024;
const READ_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const HEADER_BYTES_MAX: u32 = 4096;
/// A frozen client loses its connections, and all that the proxy keeps for them.
const PING_EVERY: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

struct Admitted {
    stream: TlsStream<TcpStream>,
    holder: Arc<Holder>,
    _place: OwnedSemaphorePermit,
}

fn acceptor(files: Option<TlsConfig>) -> io::Result<TlsAcceptor> {
    let files = files.ok_or_else(|| io::Error::other("a proxy needs TLS"))?;
    let chain = CertificateDer::pem_slice_iter(&files.cert_pem).collect::<Result<_, _>>().map_err(io::Error::other)?;
    let key = PrivateKeyDer::from_pem_slice(&files.key_pem).map_err(io::Error::other)?;
    let config =
        ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into()).with_protocol_versions(&[&TLS13]);
    let config = config.and_then(|config| config.with_no_client_auth().with_single_cert(chain, key));
    let mut config = config.map_err(io::Error::other)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

/// Serves until the process ends.
///
/// # Errors
/// The proxy's certificate cannot be used.
pub async fn serve(proxy: Arc<Proxy>, listener: TcpListener) -> io::Result<Infallible> {
    let mut renewals = proxy.meta.renewals();
    let mut tls = acceptor(proxy.meta.tls())?;
    let mut handshakes = VecDeque::new();
    // So the operator learns of a wrong store now, and the first writer does not wait.
    task::spawn(blocks::takes_writers(proxy.clone()));
    task::spawn(proxy.memory.clone().sweep());
    loop {
        let socket = tokio::select! {
            accepted = listener.accept() => accepted,
            Ok(()) = renewals.changed() => {
                tls = acceptor(proxy.meta.tls())?;
                continue;
            }
        };
        let Ok((socket, _)) = socket.inspect_err(|error| tracing::warn!(%error, "cannot accept a connection")) else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let too_old = CancellationToken::new();
        handshakes.truncate(HANDSHAKES_MAX);
        handshakes.push_front(too_old.clone().drop_guard());
        let (proxy, tls) = (proxy.clone(), tls.clone());
        task::spawn(async move {
            match too_old.run_until_cancelled(greet(&proxy, &tls, socket)).await {
                Some(Ok(Some(admitted))) => serve_connection(proxy, admitted).await,
                Some(Err(error)) => tracing::debug!(%error, "a connection has ended before its admission"),
                Some(Ok(None)) | None => {}
            }
        });
    }
}

/// None: the caller was told why it is refused.
async fn greet(proxy: &Arc<Proxy>, tls: &TlsAcceptor, socket: TcpStream) -> io::Result<Option<Admitted>> {
    let peer = socket.peer_addr()?.ip();
    socket.set_nodelay(true)?;
    let mut secret = [0; SECRET_BYTES];
    let handshake = async {
        let mut stream = tls.accept(socket).await?;
        stream.read_exact(&mut secret).await.map(|_| stream)
    };
    let mut stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??;
    // Failures are not limited, because many jobs may share an address. The handshake costs more than this query.
    let admitted = admit(proxy, id_of(&secret)).await;
    let admission = admitted.as_ref().err().copied().unwrap_or(Admission::Accepted);
    let answer = admission.as_str_name().trim_start_matches("ADMISSION_").to_ascii_lowercase();
    tracing::debug!(token = id_of(&secret), %peer, answer, "admission");
    metrics::counter!(PROXY_ADMISSIONS, "answer" => answer).increment(1);
    stream.write_u8(admission as u8).await?;
    stream.flush().await?;
    Ok(admitted.ok().map(|(holder, _place)| Admitted { stream, holder, _place }))
}

async fn admit(proxy: &Arc<Proxy>, id: String) -> Result<(Arc<Holder>, OwnedSemaphorePermit), Admission> {
    let holder = proxy.holders.admit(id).await?;
    let place = holder.connections.clone().try_acquire_owned().map_err(|_| Admission::Crowded)?;
    if holder.writes() && proxy.takes_writers.get() == Some(&false) {
        return Err(Admission::OnlyReaders);
    }
    Ok((holder, place))
}

async fn serve_connection(proxy: Arc<Proxy>, Admitted { stream, holder, _place }: Admitted) {
    metrics::gauge!(PROXY_CONNECTIONS).increment(1);
    let connection = holder.cut_off.child_token();
    let blocks = Blocks { proxy, holder: holder.clone(), connection: connection.clone() };
    if let Some(Err(error)) = connection.run_until_cancelled(serve_calls(blocks, stream)).await {
        tracing::debug!(token = holder.id, %error, "a connection has failed");
    }
    metrics::gauge!(PROXY_CONNECTIONS).decrement(1);
}

fn serve_calls(blocks: Blocks, stream: TlsStream<TcpStream>) -> BoxFuture<'static, hyper::Result<()>> {
    let service = hyper::service::service_fn(move |request| route(blocks.clone(), request));
    http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_connection_window_size(CALLS_MAX * WINDOW_BYTES)
        .initial_stream_window_size(WINDOW_BYTES)
        .max_frame_size(H2_FRAME_BYTES)
        .max_concurrent_streams(CALLS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .boxed()
}

fn route(blocks: Blocks, request: Request<Incoming>) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
    match request.uri().path() {
        relay::PATH => relay::attach(blocks.proxy, blocks.holder, request).map(Ok).boxed(),
        READ_PATH => read(blocks, request).boxed(),
        // It refuses all paths but that of a put.
        _ => ProxyBlocksServer::new(blocks).max_decoding_message_size(PART_BYTES + 1024).call(request),
    }
}

/// Bytes of an answer that keep their memory lent until HTTP/2 has sent or dropped them.
struct Lent {
    bytes: Bytes,
    _loan: Option<Arc<Loan>>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn read(blocks: Blocks, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    let (head, body) = request.into_parts();
    let whole = Limited::new(body, READ_REQUEST_BYTES_MAX).collect().boxed();
    let Ok(Ok(body)) = tokio::time::timeout(READ_REQUEST_TIMEOUT, whole).await else {
        return Ok(Status::cancelled("the request is too long, or comes too slowly").into_http());
    };
    let mut server = ProxyBlocksServer::new(blocks).max_decoding_message_size(READ_REQUEST_BYTES_MAX);
    let mut response = server.call(Request::from_parts(head, Full::new(body.to_bytes()))).await?;
    let loan = response.extensions_mut().remove::<Arc<Loan>>();
    let lend = move |bytes| Bytes::from_owner(Lent { bytes, _loan: loan.clone() });
    Ok(response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&lend)))))
}
