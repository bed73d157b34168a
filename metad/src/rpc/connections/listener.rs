//! The one listening port. Connections that start with the peer preamble go to Raft's runtime, and all others to the
//! server for clients. Neither gets the connections of users whom the node does not serve.

use super::connection_limit::{ConnectionLimit, ConnectionPermit};
use crate::raft::peers::channel::PREAMBLE;
use holdfast_daemon::net::local_user;
use holdfast_daemon::process::task;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;

/// Deadline for the first byte of a connection, and again for its TLS handshake. A client on an overloaded machine
/// needs many seconds for either, and would take a closed connection for a dead node.
pub(super) const GREETING_DEADLINE: Duration = Duration::from_secs(20);
/// For the first byte of a connection beyond the limits. Another node sends its preamble at once.
const SPARE_DEADLINE: Duration = Duration::from_secs(1);
/// Accepted connections that wait for their server.
const BACKLOG: usize = 256;
/// Connections that wait in the kernel to be accepted. After a failover, all clients come at once.
const KERNEL_BACKLOG: u32 = 4_096;

/// A connection and its permit.
pub type Taken = (std::net::TcpStream, ConnectionPermit);
pub type Accepted = io::Result<(TcpStream, ConnectionPermit)>;

/// The accepted connections. They are std streams, because each server registers them with its own runtime.
pub struct Split {
    pub clients: mpsc::Receiver<Taken>,
    pub peers: mpsc::Receiver<Taken>,
    /// Those that `Audience::OwnUser` excludes.
    pub refused: mpsc::Receiver<Taken>,
}

/// Whose connections reach the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    All,
    /// The user of this process, and root.
    OwnUser,
}

impl Audience {
    fn includes(self, stream: &TcpStream) -> io::Result<bool> {
        Ok(self == Audience::All || local_user::is_own_or_root(stream)?)
    }
}

/// As `TcpListener::bind`, which has a backlog of only 128.
pub(crate) async fn bind(addr: &str) -> io::Result<TcpListener> {
    let listen = |addr: SocketAddr| {
        let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if addr.is_ipv6() {
            // `[::]` takes IPv4 too, whatever net.ipv6.bindv6only says.
            socket2::SockRef::from(&socket).set_only_v6(false)?;
        }
        socket.set_reuseaddr(true)?;
        socket.bind(addr)?;
        socket.listen(KERNEL_BACKLOG)
    };
    let mut bound = Err(io::Error::new(io::ErrorKind::InvalidInput, "the name has no address"));
    for addr in tokio::net::lookup_host(holdfast_daemon::net::listen::usable(addr)).await? {
        bound = bound.or_else(|_| listen(addr));
    }
    bound
}

/// Accepts connections until the servers are gone.
pub fn split(
    listener: TcpListener,
    limit: Arc<ConnectionLimit>,
    audience: Audience,
) -> (Split, impl Future<Output = ()>) {
    let (to_refused, refused) = mpsc::channel(BACKLOG);
    let (to_clients, clients) = mpsc::channel(BACKLOG);
    let (to_peers, peers) = mpsc::channel(BACKLOG);
    let accept = async move {
        loop {
            match listener.accept().await {
                Ok((stream, addr)) => {
                    let Some(permit) = limit.take(addr.ip()).or_else(|| limit.take_spare()) else {
                        complain(addr);
                        continue;
                    };
                    let (to_clients, to_peers) = (to_clients.clone(), to_peers.clone());
                    let to_refused = to_refused.clone();
                    task::spawn(async move {
                        let Ok(is_served) = audience.includes(&stream) else { return };
                        let deadline = if permit.is_spare() { SPARE_DEADLINE } else { GREETING_DEADLINE };
                        let (to, stream) = match tokio::time::timeout(deadline, sort(stream)).await {
                            Ok(Ok((_, stream))) if !is_served => (to_refused, stream),
                            Ok(Ok((true, stream))) => (to_peers, stream),
                            _ if permit.is_spare() => return complain(addr),
                            Ok(Ok((false, stream))) => (to_clients, stream),
                            _ => return,
                        };
                        // Fails if the server is gone.
                        let _ = to.send((stream, permit)).await;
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
    (Split { clients, peers, refused }, accept)
}

/// A socket on `[::]` shows its IPv4 callers as `::ffff:a.b.c.d`.
pub(super) fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

fn complain(addr: SocketAddr) {
    tracing::warn!(addr = %canonical(addr), "too many connections in total or from this address: refused one");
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    /// The connection is complete, and has said this, before the node looks at it.
    fn connect(addr: SocketAddr, says: &[u8]) -> std::net::TcpStream {
        let mut stream = std::net::TcpStream::connect_timeout(&addr, Duration::from_secs(8)).expect("connects");
        stream.write_all(says).expect("writes");
        stream
    }

    #[tokio::test]
    async fn hundreds_of_connections_wait_for_a_busy_node() {
        let listener = bind("127.0.0.1:0").await.expect("binds");
        let addr = listener.local_addr().expect("an address");
        let waiting: Vec<_> = (0..300).map(|_| connect(addr, b"P")).collect();
        let (mut split, accept) = split(listener, Arc::default(), Audience::All);
        tokio::spawn(accept);
        for _ in &waiting {
            assert!(split.clients.recv().await.is_some());
        }
    }

    #[tokio::test]
    async fn a_starved_client_may_take_seconds_for_its_first_byte() {
        let listener = bind("127.0.0.1:0").await.expect("binds");
        let mut client = connect(listener.local_addr().expect("an address"), b"");
        let (mut split, accept) = split(listener, Arc::default(), Audience::All);
        tokio::spawn(accept);
        tokio::time::sleep(Duration::from_secs(6)).await;
        client.write_all(b"P").expect("writes");
        let taken = tokio::time::timeout(GREETING_DEADLINE, split.clients.recv()).await;
        assert!(matches!(taken, Ok(Some(_))));
    }

    #[tokio::test]
    async fn another_node_gets_in_when_clients_have_all_permits() {
        let (listener, limit) = (bind("127.0.0.1:0").await.expect("binds"), Arc::<ConnectionLimit>::default());
        let addr = listener.local_addr().expect("an address");
        let _all: Vec<_> = std::iter::from_fn(|| limit.take(addr.ip())).collect();
        let (client, _peer) = (connect(addr, b"P"), connect(addr, PREAMBLE));
        let (mut split, accept) = split(listener, limit, Audience::All);
        tokio::spawn(accept);
        assert!(split.peers.recv().await.is_some());
        client.set_nonblocking(true).expect("sets");
        let read = TcpStream::from_std(client).expect("registers").read(&mut [0]).await;
        assert!(matches!(read, Ok(0) | Err(_)) && split.clients.is_empty(), "the client is refused");
    }
}
