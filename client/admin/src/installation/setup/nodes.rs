//! Pure: the metadata nodes that `setup` is given, and the lines about them in client.env. An update leaves all other
//! lines as they are.

use core::net::IpAddr;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{Identity, Role};
use std::collections::BTreeSet;

pub const PORT: u16 = 9460;
pub(crate) const CLUSTER: &str = "HOLDFAST_CLUSTER";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The argument as it was given. Also the name of the node's directory.
    pub given: String,
    pub id: u64,
    pub host: String,
    /// No earlier run has made a configuration with this id for it.
    pub is_new: bool,
    pub port: u16,
    pub addr: String,
}

impl Node {
    pub fn parse(given: &str, id: u64) -> Result<Node, ClientError> {
        let (host, port) = match given.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().ok()),
            None => (given, Some(PORT)),
        };
        // A name that fits into a certificate is a valid host.
        let Some(port) = port.filter(|port| *port > 0 && Identity::new(Role::Node, host).is_ok()) else {
            return Err(ClientError::Usage(format!("\"{given}\" is not HOST or HOST:PORT, e.g. meta1.example.net")));
        };
        Ok(Node { given: given.into(), id, host: host.into(), is_new: true, port, addr: format!("{host}:{port}") })
    }

    /// A node whose id is settled.
    pub fn known(addr: &str, id: u64) -> Result<Node, ClientError> {
        Ok(Node { is_new: false, ..Node::parse(addr, id)? })
    }

    pub fn identity(&self) -> Identity {
        Identity { role: Role::Node, name: self.host.clone() }
    }
}

/// Each node gets its place in the list as its id.
pub fn parse(given: &[String]) -> Result<Vec<Node>, ClientError> {
    let nodes: Vec<_> = given.iter().zip(1..).map(|(given, id)| Node::parse(given, id)).collect::<Result<_, _>>()?;
    if nodes.iter().map(|node| &node.addr).collect::<BTreeSet<_>>().len() < nodes.len() {
        return Err(ClientError::Usage("a node is named twice".to_owned()));
    }
    if nodes.len() % 2 == 0 {
        let (count, fewer) = (nodes.len(), nodes.len() - 1);
        return Err(ClientError::Usage(format!(
            "{count} nodes survive no more losses than {fewer}: name one more, or one less"
        )));
    }
    Ok(nodes)
}

/// Name and value of a line `NAME = VALUE`.
fn setting(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split('#').next()?.split_once('=')?;
    Some([name, value].map(|text| text.trim().trim_matches(['"', '\''])).into())
}

/// Whether this name or address means the caller's own machine, wherever it is used.
pub fn is_loopback(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(addr) => addr.is_loopback() || addr.is_unspecified(),
        Err(_) => host.split('.').any(|label| label.eq_ignore_ascii_case("localhost")),
    }
}

/// Whether `setup` may have written this address. `hosts`: all that ever got the certificate of a node.
pub(crate) fn is_generated(addr: &str, hosts: &[String]) -> bool {
    Node::parse(addr.trim(), 0).is_ok_and(|node| hosts.contains(&node.host))
}

fn cluster_line(nodes: &[Node]) -> String {
    format!("{CLUSTER}={}", nodes.iter().map(|node| node.addr.as_str()).collect::<Vec<_>>().join(","))
}

/// client.env of a machine with this certificate.
pub fn environment(nodes: &[Node], certificate: &str) -> String {
    format!(
        "# Defaults for all `holdfast` commands and mounts of this machine. Variables of the environment win.\n\
         {}\n\
         HOLDFAST_TLS_CA=/etc/holdfast/ca.pem\n\
         HOLDFAST_TLS_CERT=/etc/holdfast/{certificate}.pem\n\
         HOLDFAST_TLS_KEY=/etc/holdfast/{certificate}.key\n",
        cluster_line(nodes)
    )
}

/// A client.env with `nodes` as its cluster, unless the operator has chosen all its addresses.
pub fn with_cluster(text: &str, nodes: &[Node], hosts: &[String]) -> String {
    let updated = text.lines().map(|line| match setting(line) {
        Some((CLUSTER, addrs)) if addrs.split(',').any(|addr| is_generated(addr, hosts)) => cluster_line(nodes),
        _ => line.to_owned(),
    });
    updated.map(|line| line + "\n").collect()
}
