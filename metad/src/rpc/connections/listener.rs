//! The one listening port. Connections that start with the peer preamble go to Raft's runtime, and all others to the
//! server for clients.

use super::connection_limit::{ConnectionLimit, ConnectionPermit};
use crate::log_throttle::LogThrottle;
use crate::raft::peers::channel::PREAMBLE;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// Deadline for the first byte of a connection.
const PREAMBLE_DEADLINE: Duration = Duration::from_secs(5);
/// Accepted connections that wait for their server.
const BACKLOG: usize = 256;

/// A connection and its permit.
pub type Taken = (std::net::TcpStream, ConnectionPermit);
pub type Accepted = io::Result<(TcpStream, ConnectionPermit)>;

/// The accepted connections. They are std streams, because each server registers them with its own runtime.
pub struct Split {
    pub clients: mpsc::Receiver<Taken>,
    pub peers: mpsc::Receiver<Taken>,
}

/// Accepts connections until both servers are gone.
pub fn split(listener: TcpListener) -> (Split, impl Future<Output = ()>) {
    let (to_clients, clients) = mpsc::channel(BACKLOG);
    let (to_peers, peers) = mpsc::channel(BACKLOG);
    let accept = async move {
        let (limit, complaints) = (Arc::new(ConnectionLimit::default()), LogThrottle::default());
        loop {
            match listener.accept().await {
                Ok((stream, addr)) => {
                    let Some(permit) = limit.take(addr.ip()) else {
                        if complaints.is_due(Instant::now()) {
                            tracing::warn!(%addr, "too many connections in total or from this address: refused one");
                        }
                        continue;
                    };
                    let (to_clients, to_peers) = (to_clients.clone(), to_peers.clone());
                    tokio::spawn(async move {
                        let sorted = tokio::time::timeout(PREAMBLE_DEADLINE, sort(stream)).await;
                        if let Ok(Ok((is_peer, stream))) = sorted {
                            let to = if is_peer { to_peers } else { to_clients };
                            // Fails if the server is gone.
                            let _ = to.send((stream, permit)).await;
                        }
                    });
                }
                // The process is probably out of file descriptors. Connections that end will free some.
                Err(error) => {
                    tracing::warn!(%error, "accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    };
    (Split { clients, peers }, accept)
}

async fn sort(mut stream: TcpStream) -> io::Result<(bool, std::net::TcpStream)> {
    stream.set_nodelay(true)?;
    let mut first = [0u8; 1];
    if stream.peek(&mut first).await? == 0 {
        // The caller only tested whether this node can be reached (raft/peers/reach).
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    // Neither a TLS handshake nor HTTP/2 starts with this byte.
    let is_peer = first[0] == PREAMBLE[0];
    if is_peer {
        let mut preamble = [0u8; PREAMBLE.len()];
        stream.read_exact(&mut preamble).await?;
        if preamble != *PREAMBLE {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "not a peer of this version"));
        }
    }
    Ok((is_peer, stream.into_std()?))
}

/// Incoming connections of one server, registered with the runtime that polls them.
pub fn incoming(mut streams: mpsc::Receiver<Taken>) -> impl futures::Stream<Item = Accepted> + Send + 'static {
    let register = |(stream, permit)| Ok((TcpStream::from_std(stream)?, permit));
    futures::stream::poll_fn(move |cx| streams.poll_recv(cx).map(|taken| taken.map(register)))
}
