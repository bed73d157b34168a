//! Pure: the metadata nodes that `setup` is given, and the lines about them in metad.toml and client.env. An update
//! leaves all other lines as they are.

use core::net::IpAddr;
use holdfast_common::error::ClientError;
use holdfast_daemon::certificate::{Identity, Role};
use std::collections::{BTreeMap, BTreeSet};

pub const PORT: u16 = 9460;
const TEMPLATE: &str = include_str!("../../../../deploy/config/metad.example.toml");
pub const CLUSTER: &str = "HOLDFAST_CLUSTER";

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

    fn peer_line(&self) -> String {
        format!("{} = \"{}\"", self.id, self.addr)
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

pub fn value_of<'a>(text: &'a str, wanted: &str) -> Option<&'a str> {
    text.lines().filter_map(setting).find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

/// The `[peers]` of a metad.toml.
pub fn peers(text: &str) -> Result<Vec<Node>, ClientError> {
    text.lines().filter_map(setting).filter_map(|(id, addr)| Some(Node::known(addr, id.parse().ok()?))).collect()
}

/// A metad.toml with another value for one setting.
pub fn with_setting(text: &str, name: &str, value: &str) -> String {
    let updated = text.lines().map(|line| match setting(line) {
        Some((found, _)) if found == name => format!("{name} = {value}\n"),
        _ => format!("{line}\n"),
    });
    updated.collect()
}

/// Whether this name or address means the caller's own machine, wherever it is used.
pub fn is_loopback(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(addr) => addr.is_loopback() || addr.is_unspecified(),
        Err(_) => host.split('.').any(|label| label.eq_ignore_ascii_case("localhost")),
    }
}

/// Gives the nodes the ids and addresses of their `configurations`, in whatever order they were named. Of two with the
/// same id, the one at that place keeps it. Other nodes get their place, or else the lowest free id.
pub fn recognise(nodes: &mut [Node], configurations: &[String]) {
    let mut taken = BTreeSet::new();
    for in_place in [true, false] {
        for (node, text) in nodes.iter_mut().zip(configurations) {
            let id = value_of(text, "id").and_then(|id| id.parse().ok());
            if let Some(id) = id.filter(|id| (*id == node.id) == in_place && taken.insert(*id)) {
                (node.id, node.is_new) = (id, false);
                node.addr = value_of(text, "advertise").unwrap_or(&node.addr).to_owned();
            }
        }
    }
    for node in nodes.iter_mut().filter(|node| node.is_new) {
        node.id = [node.id].into_iter().chain(1..).find(|id| taken.insert(*id)).unwrap_or_default();
    }
}

/// metad.toml, made from the example with all its comments.
pub fn configuration(own: &Node, nodes: &[Node]) -> String {
    let lines = TEMPLATE.lines().filter_map(|line| match line.split(" = ").next().unwrap_or_default() {
        "id" => Some(format!("id = {}", own.id)),
        "listen" => Some(format!("listen = \"[::]:{}\"", own.port)),
        "advertise" => Some(format!("advertise = \"{}\"", own.addr)),
        "init" => Some(format!("init = {}", own.id == 1)),
        "# secrets-key" => Some(line.trim_start_matches("# ").to_owned()),
        "1" => Some(nodes.iter().map(Node::peer_line).collect::<Vec<_>>().join("\n")),
        "2" | "3" => None,
        _ => Some(line.to_owned()),
    });
    lines.map(|line| line + "\n").collect()
}

/// Whether `setup` may have written this address. `hosts`: all that ever got the certificate of a node.
fn is_generated(addr: &str, hosts: &[String]) -> bool {
    Node::parse(addr.trim(), 0).is_ok_and(|node| hosts.contains(&node.host))
}

/// A metad.toml with `nodes` as its peers. A node that stays keeps an address that the operator has chosen.
pub fn with_peers(text: &str, own: &Node, nodes: &[Node], hosts: &[String]) -> String {
    let peer = |line| setting(line).and_then(|(id, addr)| Some((id.parse::<u64>().ok()?, (addr, line))));
    let mut peers: BTreeMap<u64, String> = nodes.iter().map(|node| (node.id, node.peer_line())).collect();
    for (id, (addr, line)) in text.lines().filter_map(peer) {
        let node = nodes.iter().find(|node| node.id == id);
        let is_chosen = !is_generated(addr, hosts) && node.is_none_or(|node| !node.is_new);
        if is_chosen || node.is_some_and(|node| node.addr == addr) {
            peers.insert(id, line.to_owned());
        }
    }
    let updated = text.lines().flat_map(|line| match setting(line) {
        Some(("id", _)) if own.is_new => vec![format!("id = {}", own.id)],
        Some(("init", _)) if own.is_new => vec![format!("init = {}", own.id == 1)],
        _ if peer(line).is_some() => std::mem::take(&mut peers).into_values().collect(),
        _ => vec![line.to_owned()],
    });
    updated.map(|line| line + "\n").collect()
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
