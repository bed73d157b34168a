//! TLS handshake of incoming connections. This side knows why it refused a certificate, so it logs the reason with the
//! peer's address.

use super::connection_limit::ConnectionPermit;
use super::listener::{Accepted, GREETING_DEADLINE, Taken, canonical, incoming};
use super::principal::{Principal, Proved};
use super::revocable::Revocable;
use crate::certificates::Certificates;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use holdfast_daemon::net::tls;
use holdfast_daemon::process::task;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Router;

/// How long a refused peer may take to read the reason.
const LINGER: Duration = Duration::from_millis(200);
/// Handshakes that begin at one time. Further connections wait, but only so long for a peer that is slow.
const HANDSHAKES_MAX: usize = 256;
const TURN: Duration = Duration::from_millis(250);

/// Serves connections until the listener ends.
///
/// # Errors
/// The server failed before that.
pub async fn serve(
    router: Router,
    streams: mpsc::Receiver<Taken>,
    certificates: Option<Arc<Certificates>>,
) -> Result<(), tonic::transport::Error> {
    match certificates {
        Some(certificates) => router.serve_with_incoming(secured(certificates, incoming(streams))).await,
        None => {
            let believed = |(stream, permit)| Proved { stream, principal: Principal::Unproved, permit };
            router.serve_with_incoming(incoming(streams).map_ok(believed)).await
        }
    }
}

#[expect(clippy::async_yields_async, reason = "the turn of a handshake yields its rest, which needs no turn")]
fn secured(
    certificates: Arc<Certificates>,
    streams: impl Stream<Item = Accepted> + Send + 'static,
) -> impl Stream<Item = io::Result<Revocable>> + Send + 'static {
    let handshakes = streams.map(move |accepted| {
        let acceptor = certificates.acceptor();
        let callers = certificates.callers.clone();
        // A task of its own, so that handshakes use all threads, and none waits for the server to take a connection.
        let task = task::spawn(async move {
            match accepted {
                Ok((stream, permit)) => {
                    let stream = handshake(&acceptor, stream).await?;
                    Revocable::new(prove(stream, permit), callers).map(Ok)
                }
                Err(error) => Some(Err(error)),
            }
        });
        async move {
            let mut task = task;
            match tokio::time::timeout(TURN, &mut task).await {
                Ok(ended) => futures::future::ready(ended).left_future(),
                Err(_) => task.right_future(),
            }
        }
    });
    // The limit of connections bounds the slow ones.
    handshakes
        .buffer_unordered(HANDSHAKES_MAX)
        .buffer_unordered(usize::MAX)
        .filter_map(|ended| futures::future::ready(ended.ok().flatten()))
}

fn prove(stream: TlsStream<TcpStream>, permit: ConnectionPermit) -> Proved<TlsStream<TcpStream>> {
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let principal = match shown {
        Some(certificate) => Principal::of_certificate(certificate),
        // Cannot happen: the verifier demands a certificate.
        None => Principal::Nameless("is missing".into()),
    };
    Proved { stream, principal, permit }
}

async fn handshake(acceptor: &TlsAcceptor, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
    // In a crowd, many have given up or found the leader before their turn. To greet them would delay the others.
    if stream.ready(Interest::READABLE).await.ok()?.is_read_closed() {
        return None;
    }
    let addr = stream.peer_addr().map_or_else(|error| error.to_string(), |addr| canonical(addr).to_string());
    let shaken = tokio::time::timeout(GREETING_DEADLINE, acceptor.accept(stream).into_fallible()).await;
    let (error, mut stream) = match shaken.ok()? {
        Ok(stream) => return Some(stream),
        Err(refused) => refused,
    };
    // A caller that only tests whether the port is open causes no TLS error.
    if let Some(error) = tls::find(&error) {
        let why = tls::explain(&error, "this node");
        match error {
            rustls::Error::AlertReceived(_) => tracing::error!("{addr} {why}"),
            _ => tracing::warn!("{addr} {why}"),
        }
    }
    // Closing a connection with unread data resets it, and the peer would not get the reason.
    let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
    None
}
