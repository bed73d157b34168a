//! Tries whether other members accept a TCP connection from this node. The kernel answers the handshake, so a busy
//! process does not look like a cut cable.

use super::dial::Dial;
use holdfast_daemon::net::{dial, resolver};
use std::io::{self, ErrorKind};
use std::time::Duration;

/// Much more than a round trip between members, and less than TCP's first retransmission (1 s).
pub(crate) const CONNECT_DEADLINE: Duration = Duration::from_millis(150);

pub struct Reach {
    dial: Dial,
}

impl Reach {
    pub fn new(dial: Dial) -> Reach {
        Reach { dial }
    }

    /// Returns the ids of those `members` (id and address) that do not accept a connection in time.
    pub(crate) async fn unreached(&self, members: Vec<(u64, String)>) -> Vec<u64> {
        let tried = members.into_iter().map(async |(id, addr)| (!self.takes_connection(&addr).await).then_some(id));
        futures::future::join_all(tried).await.into_iter().flatten().collect()
    }

    async fn takes_connection(&self, addr: &str) -> bool {
        if let Some(carrier) = &self.dial.carrier {
            return carrier.reaches(addr);
        }
        // If a name does not resolve, that says nothing about the member.
        if !resolver::is_resolved(addr) {
            return true;
        }
        match tokio::time::timeout(CONNECT_DEADLINE, dial::connect(addr)).await {
            Ok(Ok(stream)) => {
                // Closes the connection with a reset, which leaves no socket in TIME_WAIT. It does not matter if this
                // fails.
                let _ = stream.set_zero_linger();
                true
            }
            Ok(Err(error)) => is_own_trouble(&error),
            Err(_) => false,
        }
    }
}

/// Whether the error is one of this machine, such as too many open files. Network errors count against the member.
fn is_own_trouble(error: &io::Error) -> bool {
    !matches!(
        error.kind(),
        ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::TimedOut
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_port_is_unreached_and_an_unknown_name_says_nothing() {
        let open = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addr = |listener: &tokio::net::TcpListener| listener.local_addr().expect("an address").to_string();
        let members = vec![(1, addr(&open)), (2, addr(&closed)), (3, "no-such-host.invalid:1".to_owned())];
        drop(closed);
        assert_eq!(Reach::new(Dial::default()).unreached(members).await, [2]);
    }
}
