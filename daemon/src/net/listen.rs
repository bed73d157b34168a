//! Addresses to listen on.

use std::net::UdpSocket;

/// `[::]:PORT` takes connections of both families. Where the kernel has no IPv6 at all, it means those of IPv4.
pub fn usable(address: &str) -> String {
    let lacks_ipv6 = || UdpSocket::bind("[::]:0").is_err_and(|error| error.raw_os_error() == Some(libc::EAFNOSUPPORT));
    match address.strip_prefix("[::]:") {
        Some(port) if lacks_ipv6() => format!("0.0.0.0:{port}"),
        _ => address.to_owned(),
    }
}
