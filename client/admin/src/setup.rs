//! Writes what the machines of a new cluster need in /etc/holdfast, one directory for each machine.

use crate::Operator;
use crate::authority::{self, Authority, PRIVATE};
use holdfast_common::error::ClientError;
use holdfast_daemon::certificate::{CACHE_PREFIX, Identity, Role};
use std::collections::BTreeSet;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const PORT: u16 = 9460;
const AUTHORITY_DAYS: u32 = 3650;
const DAYS: u32 = 825;
/// Mode of a node's files, which the group of metad reads.
const SHARED: u32 = 0o640;
const TEMPLATE: &str = include_str!("../../../deploy/config/metad.example.toml");

/// A future metadata node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Node {
    /// The argument as it was given. Also the name of the node's directory.
    given: String,
    host: String,
    port: u16,
}

impl Node {
    fn parse(given: &str) -> Result<Node, ClientError> {
        let (host, port) = match given.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().ok()),
            None => (given, Some(PORT)),
        };
        // A name that fits into a certificate is a valid host.
        match port.filter(|port| *port > 0 && Identity::new(Role::Node, host).is_ok()) {
            Some(port) => Ok(Node { given: given.to_owned(), host: host.to_owned(), port }),
            None => Err(ClientError::Usage(format!("\"{given}\" is not HOST or HOST:PORT, e.g. meta1.example.net"))),
        }
    }

    fn addr(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

fn parse_nodes(given: &[String]) -> Result<Vec<Node>, ClientError> {
    let nodes: Vec<_> = given.iter().map(|given| Node::parse(given)).collect::<Result<_, _>>()?;
    if nodes.iter().map(Node::addr).collect::<BTreeSet<_>>().len() < nodes.len() {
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

fn peer_lines(nodes: &[Node]) -> Vec<String> {
    nodes.iter().zip(1..).map(|(node, id)| format!("{id} = \"{}\"", node.addr())).collect()
}

/// Adds the other nodes to a metad.toml whose only peer is node 1. After the loss of its disk, such a node would ask
/// nobody, and create a second cluster. None: there is nothing to add.
fn with_new_peers(text: &str, nodes: &[Node]) -> Option<String> {
    let id_in = |line: &str| line.split_once('=')?.0.trim().trim_matches(['"', '\'']).parse::<u64>().ok();
    if nodes.len() == 1 || !text.lines().filter_map(id_in).eq([1]) {
        return None;
    }
    let others = peer_lines(nodes)[1..].join("\n");
    let extend = |line| if id_in(line).is_some() { format!("{line}\n{others}\n") } else { format!("{line}\n") };
    Some(text.lines().map(extend).collect())
}

/// metad.toml of node `id`, made from the example with all its comments.
///
/// # Errors
/// Usage, if `given` cannot be the nodes of a cluster.
pub fn configuration(id: usize, given: &[String]) -> Result<String, ClientError> {
    let nodes = parse_nodes(given)?;
    let own = &nodes[id - 1];
    let lines = TEMPLATE.lines().filter_map(|line| {
        let name = line.split(" = ").next().unwrap_or_default();
        match name {
            "id" => Some(format!("id = {id}")),
            "listen" => Some(format!("listen = \"0.0.0.0:{}\"", own.port)),
            "advertise" => Some(format!("advertise = \"{}\"", own.addr())),
            "init" => Some(format!("init = {}", id == 1)),
            "# secrets-key" => Some(line.trim_start_matches("# ").to_owned()),
            "1" => Some(peer_lines(&nodes).join("\n")),
            "2" | "3" => None,
            _ => Some(line.to_owned()),
        }
    });
    Ok(lines.collect::<Vec<_>>().join("\n") + "\n")
}

/// client.env of a machine with this certificate.
fn environment(nodes: &[Node], certificate: &str) -> String {
    let nodes: Vec<_> = nodes.iter().map(Node::addr).collect();
    format!(
        "# Defaults for all `holdfast` commands and mounts of this machine. Variables of the environment win.\n\
         HOLDFAST_CLUSTER={}\n\
         HOLDFAST_TLS_CA=/etc/holdfast/ca.pem\n\
         HOLDFAST_TLS_CERT=/etc/holdfast/{certificate}.pem\n\
         HOLDFAST_TLS_KEY=/etc/holdfast/{certificate}.key\n",
        nodes.join(",")
    )
}

/// The directory to write to.
struct Setup {
    dir: PathBuf,
    authority: Authority,
}

impl Setup {
    /// Writes the files that every machine needs: its certificate, named `called`, and how to reach the cluster.
    fn machine(&self, place: &str, identity: &Identity, called: &str, nodes: &[Node]) -> Result<PathBuf, ClientError> {
        let dir = self.certificate(place, identity, called)?;
        let mode = if identity.role == Role::Node { SHARED } else { PRIVATE };
        authority::write(&dir.join("client.env"), &environment(nodes, called), mode).map(|()| dir)
    }

    fn certificate(&self, place: &str, identity: &Identity, called: &str) -> Result<PathBuf, ClientError> {
        let (dir, node) = (self.dir.join(place), identity.role == Role::Node);
        make_dir(&dir)?;
        let hosts = if node { vec![identity.name.clone()] } else { Vec::new() };
        let made = self.authority.issue(identity, &hosts, DAYS)?;
        let mode = if node { SHARED } else { PRIVATE };
        copy(&made, &dir.join(format!("{called}.pem")), mode)?;
        copy(&made.with_extension("key"), &dir.join(format!("{called}.key")), mode)?;
        copy(&self.authority.dir.join("ca.pem"), &dir.join("ca.pem"), 0o644)?;
        Ok(dir)
    }
}

fn make_dir(dir: &Path) -> Result<(), ClientError> {
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|error| ClientError::Failed(format!("{}: {error}", dir.display())))
}

fn read(path: &Path) -> Result<String, ClientError> {
    holdfast_daemon::text_file::read(path).map_err(|error| ClientError::Failed(format!("{}: {error}", path.display())))
}

fn copy(from: &Path, to: &Path, mode: u32) -> Result<(), ClientError> {
    authority::write(to, &read(from)?, mode)
}

/// Keeps an existing file, because an operator may have changed it.
fn write_once(path: &Path, text: &str, mode: u32) -> Result<(), ClientError> {
    if path.exists() { Ok(()) } else { authority::write(path, text, mode) }
}

/// Writes into `dir`, and tells the operator what each directory there is for. `given`: HOST or HOST:PORT of each
/// metadata node. A second run renews the certificates, and keeps keys and configurations. A node that was alone
/// gets the new nodes as its peers.
///
/// # Errors
/// One line that names what to do.
pub fn set_up(dir: &Path, given: &[String], operator: &dyn Operator) -> Result<(), ClientError> {
    let nodes = parse_nodes(given)?;
    let setup = Setup { dir: dir.to_owned(), authority: Authority { dir: dir.join("authority") } };
    make_dir(&setup.authority.dir)?;
    if !setup.authority.dir.join("ca.key").exists() {
        setup.authority.found(AUTHORITY_DAYS)?;
    }
    let sealing_key = setup.authority.dir.join("secrets.key");
    write_once(&sealing_key, &authority::new_sealing_key(), PRIVATE)?;
    for (node, id) in nodes.iter().zip(1..) {
        let identity = Identity::new(Role::Node, &node.host).map_err(ClientError::Usage)?;
        let dir = setup.machine(&node.given, &identity, "node", &nodes)?;
        let file = dir.join("metad.toml");
        write_once(&file, &configuration(id, given)?, SHARED)?;
        if let Some(text) = with_new_peers(&read(&file)?, &nodes) {
            authority::write(&file, &text, SHARED)?;
            operator.remark(&format!(
                "{} has new peers: copy it to /etc/holdfast on {}. Without them, that node would create a second \
                 cluster after the loss of its disk",
                file.display(),
                node.host
            ));
        }
        copy(&sealing_key, &dir.join("secrets.key"), SHARED)?;
        operator.tell(&format!("{}: metadata node {id}", dir.display()));
    }
    for role in [Role::Client, Role::Admin] {
        let name = role.name();
        let identity = Identity::new(role, name).map_err(ClientError::Usage)?;
        let dir = setup.machine(name, &identity, name, &nodes)?;
        operator.tell(&format!(
            "{}: {}",
            dir.display(),
            if role == Role::Client { "clients" } else { "administrators" }
        ));
    }
    let identity = Identity::new(Role::Client, &format!("{CACHE_PREFIX}cache")).map_err(ClientError::Usage)?;
    let dir = setup.certificate("cache", &identity, "cache")?;
    operator.tell(&format!("{}: in addition, clients that serve their cache to others", dir.display()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(nodes: &str) -> Vec<String> {
        nodes.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn a_configuration_is_the_example_with_the_names_of_the_machines() {
        let made = configuration(2, &given("a.example.net b.example.net:9000 10.0.0.3")).expect("nodes");
        for line in [
            "id = 2",
            "listen = \"0.0.0.0:9000\"",
            "advertise = \"b.example.net:9000\"",
            "init = false",
            "secrets-key = \"/etc/holdfast/secrets.key\"",
            "1 = \"a.example.net:9460\"",
            "2 = \"b.example.net:9000\"",
            "3 = \"10.0.0.3:9460\"",
        ] {
            assert_eq!(made.lines().filter(|made| *made == line).count(), 1, "{line} in {made}");
        }
    }

    #[test]
    fn what_makes_no_cluster_is_refused() {
        for (nodes, why) in [("a b", "survive no more"), ("a a b", "twice"), ("a:0", "not HOST"), ("a/b", "not HOST")] {
            let refused = parse_nodes(&given(nodes)).expect_err(nodes).to_string();
            assert!(refused.contains(why), "{refused}");
        }
    }

    #[test]
    fn a_node_that_was_alone_gets_the_new_peers_and_keeps_its_other_settings() {
        let dir = tempfile::tempdir().expect("directory");
        let run = |nodes| set_up(dir.path(), &given(nodes), &crate::operator::Unattended).expect("sets up");
        let edited = |nodes| format!("memory-mib = 512\n{}", configuration(1, &given(nodes)).expect("nodes"));
        let file = dir.path().join("a/metad.toml");
        run("a");
        std::fs::write(&file, edited("a").replace('\n', "\r\n")).expect("writes");
        for _ in 0..2 {
            run("a b c");
            assert_eq!(read(&file), Ok(edited("a b c")));
        }
    }

    #[test]
    fn a_second_run_keeps_keys_and_configurations() {
        let dir = tempfile::tempdir().expect("directory");
        let dir = dir.path().join("s");
        let run = || set_up(&dir, &given("meta1"), &crate::operator::Unattended);
        run().expect("first");
        let read = |name: &str| std::fs::read_to_string(dir.join(name)).expect("reads");
        std::fs::write(dir.join("meta1/metad.toml"), "changed").expect("writes");
        let kept = ["authority/ca.pem", "meta1/node.key", "meta1/secrets.key", "client/client.key"];
        let before = kept.map(read);
        let certificate = read("admin/admin.pem");
        run().expect("second");
        assert_eq!(kept.map(read), before);
        assert_eq!(read("meta1/metad.toml"), "changed");
        assert_ne!(read("admin/admin.pem"), certificate);
    }
}
