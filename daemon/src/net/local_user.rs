//! Finds the user at the other end of a TCP connection on this machine. A server without credentials serves only its
//! own user and root. A caller that the kernel does not name is refused.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::FromRawFd;
use tokio::net::TcpStream;

/// A node's answer to any other user. It continues a sentence that begins with the node's address.
pub const REFUSAL: &str = "has no TLS, so it serves only its own user and root: run this as one of them, set up TLS, \
                           or start metad with --insecure";

// The interface is that of sock_diag(7). Offsets count from the start of a netlink message.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const REQUEST_BYTES: u32 = 72;
const PEER_PORT_AT: usize = 22;
const UID_AT: usize = 80;
const INODE_AT: usize = 84;

/// Whether the caller of an accepted connection is root or the user of this process.
///
/// # Errors
/// The connection is gone, or this process has no descriptor left to find out.
pub fn is_own_or_root(stream: &TcpStream) -> io::Result<bool> {
    let ends = [stream.peer_addr()?, stream.local_addr()?];
    let [caller, server] = ends.map(|addr| SocketAddr::new(addr.ip().to_canonical(), addr.port()));
    let owner = match ask_kernel(caller, server) {
        Ok(owner) => owner,
        Err(error) if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) => return Err(error),
        // A sandbox may forbid netlink, and a kernel may lack the module.
        Err(_) => search_tables(caller, server),
    };
    // SAFETY: geteuid(2) touches no memory.
    Ok(owner.is_some_and(|uid| uid == 0 || uid == unsafe { libc::geteuid() }))
}

/// A closed socket has no inode, and the kernel reports root as its owner.
fn owner_if_open(uid: u32, inode: u64) -> Option<u32> {
    (inode != 0).then_some(uid)
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

/// One lookup in the kernel's hash table of sockets. It does not block.
fn ask_kernel(caller: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    let kind = libc::SOCK_DGRAM | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    // SAFETY: takes no pointers.
    let fd = unsafe { libc::socket(libc::AF_NETLINK, kind, libc::NETLINK_SOCK_DIAG) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, and has no other owner.
    let mut socket = unsafe { File::from_raw_fd(fd) };
    socket.write_all(&request(caller, server))?;
    let mut reply = [0; 512];
    let len = socket.read(&mut reply)?;
    if len < INODE_AT + 4 || reply[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        return Err(io::ErrorKind::NotFound.into());
    }
    let number = |at: usize| u32::from_ne_bytes([reply[at], reply[at + 1], reply[at + 2], reply[at + 3]]);
    // If the connection is gone, the kernel answers with any socket that listens on the caller's port.
    let is_connected = reply[PEER_PORT_AT..PEER_PORT_AT + 2] == server.port().to_be_bytes();
    Ok(owner_if_open(number(UID_AT), number(INODE_AT).into()).filter(|_| is_connected))
}

/// `nlmsghdr` and `inet_diag_req_v2`.
fn request(caller: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let family = if caller.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let padded = |addr: SocketAddr| octets(addr.ip()).into_iter().chain([0; 16]).take(16);
    let mut bytes = REQUEST_BYTES.to_ne_bytes().to_vec();
    bytes.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    bytes.extend((libc::NLM_F_REQUEST as u16).to_ne_bytes());
    bytes.extend([0; 8]);
    bytes.extend([family as u8, libc::IPPROTO_TCP as u8, 0, 0]);
    // Any state.
    bytes.extend([0xff; 4]);
    bytes.extend([caller, server].into_iter().flat_map(|addr| addr.port().to_be_bytes()));
    bytes.extend([caller, server].into_iter().flat_map(padded));
    // Any interface, and no cookie.
    bytes.extend([0; 4]);
    bytes.extend([0xff; 8]);
    bytes
}

/// The same from the tables in /proc, which takes milliseconds.
fn search_tables(caller: SocketAddr, server: SocketAddr) -> Option<u32> {
    let mapped = |addr: SocketAddr| match addr.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), addr.port()),
        IpAddr::V6(_) => addr,
    };
    search_table("tcp", [caller, server]).or_else(|| search_table("tcp6", [caller, server].map(mapped)))
}

fn search_table(name: &str, ends: [SocketAddr; 2]) -> Option<u32> {
    let [caller, server] = ends.map(|addr| {
        let bytes = octets(addr.ip());
        let words = bytes.as_chunks().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
        format!("{}:{:04X}", words.collect::<String>(), addr.port())
    });
    let table = BufReader::new(File::open(format!("/proc/self/net/{name}")).ok()?);
    table.lines().map_while(Result::ok).find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, from, to, _, _, _, _, uid, _, inode, ..] if from == caller && to == server => {
            owner_if_open(uid.parse().ok()?, inode.parse().ok()?)
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn both_sources_name_the_owner_of_an_open_socket_and_none_of_a_closed_one() {
        for listener in ["127.0.0.1:0", "[::1]:0"].into_iter().filter_map(|addr| TcpListener::bind(addr).ok()) {
            let server = listener.local_addr().expect("an address");
            let stream = TcpStream::connect(server).expect("connects");
            let (_accepted, caller) = listener.accept().expect("accepts");
            // SAFETY: touches no memory.
            let own = Some(unsafe { libc::geteuid() });
            assert_eq!(search_tables(caller, server), own);
            assert_eq!(ask_kernel(caller, server).unwrap_or(own), own);
            drop(stream);
            assert_eq!(search_tables(caller, server), None);
            assert_eq!(ask_kernel(caller, server).unwrap_or(None), None);
        }
    }
}
