//! HTTP and HTTPS for both protocols. A change is durable before its client gets the answer.

pub use crate::http::{only_reads, plain};
use holdfast_meta::WorkingAhead;

use crate::body::{SILENCE_MAX, Watched};
use crate::dav::Dav;
use crate::front::Front;
use crate::health::{Health, Probe};
use crate::held::{Held, READ_BYTES_MAX};
use crate::metrics::CONNECTIONS;
use crate::secrets::Secrets;
use crate::tree::Tree;
use holdfast_daemon::process::task;
use hyper::server::conn::http1;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use s3s::Body;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;

/// More connections wait in the queue of the kernel.
const CONNECTIONS_MAX: usize = 4096;
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(20);
/// How long requests may take after the signal to end.
const END_DEADLINE: Duration = Duration::from_secs(30);

pub enum Protocol {
    S3(Box<Front>),
    Dav(Dav),
}

pub struct Server {
    pub tree: Arc<Tree>,
    pub secrets: Arc<Secrets>,
    pub protocol: Protocol,
}

/// A client that takes nothing of a response for so long loses its connection, and the file that is open for it.
fn set_up(socket: &TcpStream, silence_max: Duration) -> io::Result<()> {
    socket.set_nodelay(true)?;
    socket2::SockRef::from(socket).set_tcp_user_timeout(Some(silence_max))
}

impl Server {
    /// Serves until a signal comes. Then it finishes the requests that have begun.
    pub async fn run(self: Arc<Self>, listener: TcpListener) -> io::Result<()> {
        let (mut terminated, mut interrupted) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let connections = GracefulShutdown::new();
        tokio::select! {
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
            () = self.accept(listener, &connections) => {}
        }
        if tokio::time::timeout(END_DEADLINE, connections.shutdown()).await.is_err() {
            tracing::warn!("some requests were not ended in time");
        }
        Ok(())
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, connections: &GracefulShutdown) {
        let (places, health) = (Arc::new(Semaphore::new(CONNECTIONS_MAX)), Arc::<Health>::default());
        while let Ok(place) = places.clone().acquire_owned().await {
            let connection = match listener.accept().await {
                Ok((socket, _)) => self.clone().greet(socket, connections.watcher(), health.clone()),
                Err(error) => {
                    // Mostly too many open files. Some connections will end.
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            task::spawn(async move {
                metrics::gauge!(CONNECTIONS).increment(1);
                if let Err(error) = connection.await {
                    tracing::debug!(%error, "a connection ended early");
                }
                metrics::gauge!(CONNECTIONS).decrement(1);
                drop(place);
            });
        }
    }

    async fn greet(self: Arc<Self>, socket: TcpStream, watcher: Watcher, health: Arc<Health>) -> io::Result<()> {
        set_up(&socket, SILENCE_MAX)?;
        match self.secrets.tls() {
            Some(tls) => {
                self.talk(tokio::time::timeout(HANDSHAKE_DEADLINE, tls.accept(socket)).await??, watcher, health).await
            }
            None => self.talk(socket, watcher, health).await,
        }
    }

    async fn talk<S>(self: Arc<Self>, socket: S, watcher: Watcher, health: Arc<Health>) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let is_s3 = matches!(self.protocol, Protocol::S3(_));
        // In a task of its own, a request is not dropped half-way when its client hangs up.
        let answer = move |request| task::spawn(self.clone().answer(Watched::request(request, is_s3), health.clone()));
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(SILENCE_MAX).max_buf_size(READ_BYTES_MAX);
        let connection = builder.serve_connection(TokioIo::new(socket), hyper::service::service_fn(answer));
        watcher.watch(connection).await.map_err(io::Error::other)
    }

    async fn answer(self: Arc<Self>, request: Request<Watched>, health: Arc<Health>) -> Response<Body> {
        let is_s3 = matches!(self.protocol, Protocol::S3(_));
        if let Some(probe) = Probe::of(&request, is_s3) {
            return health.answer(probe, &self.tree).await;
        }
        let (began, method, losses) = (Instant::now(), request.method().clone(), self.tree.meta.losses());
        let held = Held::default();
        let mut response = match &self.protocol {
            Protocol::Dav(dav) => Box::pin(dav.answer(request)).await,
            Protocol::S3(s3) => Box::pin(s3.answer(request.map(|body| Body::http_body(held.count(body))))).await,
        };
        response = held.refusal().unwrap_or(response);
        // The gateway works ahead of the cluster. A step of this request may have been lost before the barrier.
        let has_changed = !only_reads(&method) && response.status().is_success();
        if has_changed && (self.tree.meta.barrier().await.is_err() || self.tree.meta.losses() != losses) {
            response = plain(StatusCode::SERVICE_UNAVAILABLE, "the cluster has not confirmed the change: try again");
        }
        crate::metrics::answered(&method, response.status(), began.elapsed());
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_stops_reading_loses_its_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let _client = TcpStream::connect(listener.local_addr().expect("has one")).await.expect("connects");
        let ((mut socket, _), mut endless) = (listener.accept().await.expect("accepts"), tokio::io::repeat(0));
        set_up(&socket, Duration::from_millis(300)).expect("sets its options");
        let sent = tokio::time::timeout(Duration::from_secs(60), tokio::io::copy(&mut endless, &mut socket)).await;
        assert_eq!(sent.expect("ends").map_err(|error| error.kind()), Err(io::ErrorKind::TimedOut));
    }
}
