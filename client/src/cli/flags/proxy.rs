//! Parses the host and the address of a proxy.

use holdfast_daemon::credentials::token::PORT_DEFAULT;
use holdfast_proto::limits;
use std::net::Ipv6Addr;

pub fn with_port(host: &str, port: u16) -> String {
    if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Parses the host of a proxy.
pub fn host(text: &str) -> Result<String, String> {
    let is_host =
        format!("holdfast://{}", with_port(text, PORT_DEFAULT)).parse::<holdfast_meta::url::MetaUrl>().is_ok();
    match is_host && limits::group_address_ok(&with_port(text, PORT_DEFAULT)) {
        true => Ok(text.to_owned()),
        false => Err("write a host name or an address, without a port".to_owned()),
    }
}

/// Parses the address of a proxy.
pub fn address(text: &str) -> Result<String, String> {
    match host(text) {
        Ok(host) => Ok(with_port(&host, PORT_DEFAULT)),
        Err(_) if limits::group_address_ok(text) => Ok(text.to_owned()),
        Err(_) => Err("write HOST or HOST:PORT".to_owned()),
    }
}
