//! Opens a TCP connection to a `host:port`. Tries all addresses of the name, staggered as in RFC 8305, and remembers
//! the one that worked.

use super::resolver::{Name, Resolver, name_of};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// Head start of each address. Shorter than in RFC 8305, because a pre-vote has only 150 ms.
const STAGGER: Duration = Duration::from_millis(50);

/// Connects with `TCP_NODELAY`. The caller sets the deadline.
///
/// # Errors
/// The name has no address, or all its addresses have failed.
pub async fn connect(name: &str) -> io::Result<TcpStream> {
    let stream = match name.parse::<SocketAddr>() {
        Ok(numeric) => TcpStream::connect(numeric).await?,
        Err(_) => race(&Resolver::of_process().name(name)).await?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Reports that the last connection to `name` was useless: its other end was silent, or was another host. The next
/// connection prefers another address. False: the address is numeric, so there is no other.
pub fn distrust(name: &str) -> bool {
    let Some(name) = name_of(name) else { return false };
    if let Some(address) = name.connected() {
        name.demote(address);
    }
    true
}

async fn race(name: &Arc<Name>) -> io::Result<TcpStream> {
    let addresses = name.addresses().await?;
    let mut untried = addresses.in_order().iter().copied();
    let mut attempts = FuturesUnordered::new();
    let mut failure = None;
    loop {
        let newest = untried.next();
        attempts.extend(newest.map(|address| async move { (address, TcpStream::connect(address).await) }));
        let ended = match newest {
            Some(address) => match tokio::time::timeout(STAGGER, attempts.next()).await {
                Ok(ended) => ended,
                Err(_) => {
                    // Done now, because the caller may give up first. Its next attempt then begins further on.
                    name.demote(address);
                    continue;
                }
            },
            None => attempts.next().await,
        };
        match ended {
            Some((address, Ok(stream))) => {
                name.promote(address);
                return Ok(stream);
            }
            Some((address, Err(error))) => {
                name.demote(address);
                if failure.is_none() || !is_of_missing_family(&error) {
                    failure = Some(error);
                }
            }
            None => return Err(failure.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into())),
        }
    }
}

/// Whether this machine cannot use the address's family. The error of another address says more.
fn is_of_missing_family(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL | libc::ENETUNREACH))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    fn name_with(addresses: Vec<SocketAddr>) -> Arc<Name> {
        Resolver::new(Arc::new(move |_| Ok(addresses.clone()))).name("meta1:1")
    }

    /// A port that is bound, and refuses connections.
    fn refusing() -> TcpSocket {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port");
        socket
    }

    #[tokio::test]
    async fn addresses_that_refuse_or_are_silent_are_passed_over_and_the_good_one_is_remembered() {
        let closed = refusing();
        // The kernel drops further handshakes while the backlog is full.
        let silent = refusing().listen(0).expect("listens");
        let _backlog = TcpStream::connect(silent.local_addr().expect("an address")).await.expect("connects");
        let good = TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let all = [closed.local_addr(), silent.local_addr(), good.local_addr()].map(|found| found.expect("an address"));
        let name = name_with(all.to_vec());

        let stream = race(&name).await.expect("connects");

        assert_eq!(stream.peer_addr().expect("a peer"), all[2]);
        assert_eq!(name.addresses().await.expect("is known").in_order()[0], all[2]);
    }

    #[tokio::test]
    async fn when_all_addresses_refuse_the_error_says_so() {
        let closed = [refusing(), refusing()];
        let name = name_with(closed.iter().map(|socket| socket.local_addr().expect("an address")).collect());
        assert_eq!(race(&name).await.expect_err("is refused").kind(), io::ErrorKind::ConnectionRefused);
    }
}
