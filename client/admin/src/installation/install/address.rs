//! Chooses and checks the address of this machine's node, before anything is changed.

use super::files::free_port;
use super::{Guest, Init, Layout, refuse, summary};
use crate::Operator;
use crate::installation::setup::nodes::{self, Node};
use holdfast_common::error::ClientError;
use holdfast_meta::config::host;
use std::net::{TcpListener, ToSocketAddrs};
use std::process::Command;

/// The node that this machine has, or gets.
pub(super) fn own_node(layout: &Layout, init: &Init, operator: &dyn Operator) -> Result<Node, ClientError> {
    let given = init.advertise.as_deref().map(|given| Node::parse(given, 1)).transpose()?;
    if layout.authority().dir.exists() && layout.node_config().exists() {
        let (own, _) = layout.nodes()?;
        return match given.is_none_or(|given| given.addr == own.addr) {
            true => Ok(own),
            false => refuse(format!("this node has the address {}: {}", own.addr, summary::NEW_ADDRESS)),
        };
    }
    layout.check_unused("`holdfast format` adds a volume to that")?;
    let own = match given {
        Some(given) => given,
        None if layout.is_system() => Node::parse(&host_name(operator), 1)?,
        None => Node::parse(&format!("127.0.0.1:{}", free_port(nodes::PORT)), 1)?,
    };
    Guest::Node(own.addr.clone()).identity()?;
    if let Err(error) = own.addr.to_socket_addrs() {
        return refuse(format!("--advertise {}: {error}; add the name to DNS first", own.host));
    }
    if let Err(error) = TcpListener::bind(("127.0.0.1", own.port)) {
        return refuse(format!(
            "cannot listen on port {} ({error}): choose another with --advertise HOST:PORT",
            own.port
        ));
    }
    Ok(own)
}

/// The longest name of this machine that has an address.
fn host_name(operator: &dyn Operator) -> String {
    let qualified =
        Command::new("hostname").arg("--fqdn").output().ok().and_then(|said| String::from_utf8(said.stdout).ok());
    let mut names = qualified.into_iter().chain([host()]).map(|name| name.trim().to_owned());
    let is_usable = |node: Node| !nodes::is_loopback(&node.host) && node.addr.to_socket_addrs().is_ok();
    names.find(|name| Node::parse(name, 1).is_ok_and(is_usable)).unwrap_or_else(|| {
        operator.remark(&format!(
            "warning: the host name {} does not resolve, so the node gets the address localhost, and no other machine \
             can join it; to avoid that, pass --advertise HOST",
            host()
        ));
        "localhost".to_owned()
    })
}

/// Fails unless this machine has the address.
pub(super) fn check_is_own(addr: &str) -> Result<(), ClientError> {
    let is_own = |mut found: std::net::SocketAddr| {
        found.set_port(0);
        TcpListener::bind(found).is_ok()
    };
    let why = match addr.to_socket_addrs().map(|mut found| found.any(is_own)) {
        Ok(true) => return Ok(()),
        Ok(false) => format!("is no address of this machine ({})", host()),
        Err(error) => format!("does not resolve here ({error})"),
    };
    refuse(format!(
        "nothing was changed: this invitation is for {addr}, which {why}: each machine needs its own; behind NAT, add \
         --any-address"
    ))
}
