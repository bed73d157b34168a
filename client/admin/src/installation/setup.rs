//! Writes what the machines of a cluster need in /etc/holdfast, one directory for each machine.
//! Invariant: a later run changes only certificates and the lists of nodes.

pub(crate) mod node_config;
pub(crate) mod nodes;
#[cfg(test)]
mod setup_test;

use crate::Operator;
use crate::installation::authority::{self, Authority, PRIVATE};
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::credentials::certificate::{self, CACHE_PREFIX, Identity, Role};
use holdfast_daemon::credentials::key_ring::FALLBACK;
use holdfast_daemon::files::text_file;
use node_config::NodeConfig;
use nodes::Node;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

pub(crate) const AUTHORITY_DAYS: u32 = 3650;
pub(crate) const DAYS: u32 = 825;
/// Mode of a node's files, which the group of metad reads.
pub(crate) const SHARED: u32 = 0o640;
pub(crate) const SEALING_KEY: &str = "secrets.key";

/// metad.toml of node `id`, made from the example with all its comments.
///
/// # Errors
/// Usage, if `given` cannot be the nodes of a cluster.
pub fn configuration(id: usize, given: &[String]) -> Result<String, ClientError> {
    let nodes = nodes::parse(given)?;
    Ok(NodeConfig::new(&nodes[id - 1], &nodes, &[])?.text())
}

/// The directory to write to.
struct Setup<'a> {
    dir: &'a Path,
    authority: Authority,
    nodes: Vec<Node>,
    /// The owners of the certificates that were there before this run.
    issued: Vec<Identity>,
    operator: &'a dyn Operator,
}

/// The name of a certificate's files on its machine.
fn stem(owner: &Identity) -> &'static str {
    if owner.serves_cache() { "cache" } else { owner.role.name() }
}

impl Setup<'_> {
    fn hosts(&self) -> Vec<String> {
        self.issued.iter().filter(|owner| owner.role == Role::Node).map(|owner| owner.name.clone()).collect()
    }

    fn node(&self, node: &Node) -> Result<Identity, ClientError> {
        let owner = node.identity();
        let dir = self.machine(&node.given, &owner, &format!("metadata node {}", node.id))?;
        let (file, key) = (dir.join("metad.toml"), dir.join(SEALING_KEY));
        let fallback = key.with_added_extension(FALLBACK);
        if !key.exists() && !fallback.exists() {
            copy(&self.authority.dir.join(SEALING_KEY), &key, SHARED)?;
        }
        // The node may have got another key since, which a copy of this directory must not replace.
        if file.exists() && key.exists() {
            std::fs::rename(&key, &fallback).context(key.display())?;
        }
        write_once(&file, &NodeConfig::new(node, &self.nodes, &[])?.text(), SHARED)?;
        let mut config = match NodeConfig::parse(&read(&file)?, &file) {
            Ok(config) => config,
            // The certificates must still be renewed.
            Err(error) => {
                self.operator.remark(&format!("warning: the peers were not updated in {error}"));
                return Ok(owner);
            }
        };
        config.update_peers(node, &self.nodes, &self.hosts());
        if update(&file, SHARED, |_| config.text())? {
            self.operator.remark(&format!(
                "{} has new peers: copy it to /etc/holdfast on {}. Without them, that node may not find the cluster \
                 after the loss of its disk",
                file.display(),
                node.host
            ));
        }
        Ok(owner)
    }

    /// Writes the files that every machine needs into `place`: its certificate, and how to reach the cluster.
    fn machine(&self, place: &str, owner: &Identity, purpose: &str) -> Result<PathBuf, ClientError> {
        let (dir, stem, is_node) = (self.dir.join(place), stem(owner), owner.role == Role::Node);
        let [made, key] = ["pem", "key"].map(|kind| self.authority.path(&owner.name, kind));
        if self.issued.contains(owner) {
            // Removing a key asks for a new one.
            authority::key_of(&key)?;
            self.authority.renew(owner, DAYS)?;
        } else {
            self.authority.issue(owner, is_node.then(|| owner.name.clone()).as_slice(), DAYS)?;
        }
        make_dir(&dir)?;
        let (file, mode) = (dir.join(format!("{stem}.pem")), if is_node { SHARED } else { PRIVATE });
        let key_id = |file| certificate::key_id(&authority::read(file).ok()?);
        if let Some(old) = key_id(&file).filter(|old| Some(old) != key_id(&made).as_ref()) {
            self.operator
                .remark(&format!("{owner} has a new key. To shut the old one out: holdfast cert revoke {old}"));
        }
        copy(&made, &file, mode)?;
        copy(&key, &file.with_extension("key"), mode)?;
        copy(&self.authority.path("ca", "pem"), &dir.join("ca.pem"), 0o644)?;
        if !owner.serves_cache() {
            let file = dir.join("client.env");
            write_once(&file, &nodes::environment(&self.nodes, stem), mode)?;
            update(&file, mode, |text| nodes::with_cluster(text, &self.nodes, &self.hosts()))?;
        }
        self.operator.tell(&format!("{}: {purpose}", dir.display()));
        Ok(dir)
    }

    fn write_all(&self, machines: &[Identity]) -> Result<(), ClientError> {
        let mut done = self.nodes.iter().map(|node| self.node(node)).collect::<Result<Vec<_>, _>>()?;
        for (role, name, purpose) in [
            (Role::Client, "client".to_owned(), "clients"),
            (Role::Admin, "admin".to_owned(), "administrators"),
            (Role::Client, format!("{CACHE_PREFIX}cache"), "in addition, clients that serve their cache to others"),
        ] {
            let owner = Identity { role, name };
            self.machine(stem(&owner), &owner, purpose)?;
            done.push(owner);
        }
        for owner in machines.iter().chain(&self.issued) {
            if done.contains(owner) {
                continue;
            }
            let has_directory = self.dir.join(&owner.name).join(format!("{}.pem", stem(owner))).exists();
            if machines.contains(owner) || (has_directory && owner.role != Role::Node) {
                self.machine(&owner.name, owner, &format!("the machine of {owner}"))?;
            } else {
                self.authority.renew(owner, DAYS)?;
                self.operator.tell(&format!("{}: renewed", self.authority.path(&owner.name, "pem").display()));
            }
            done.push(owner.clone());
        }
        Ok(())
    }
}

pub(crate) fn make_dir(dir: &Path) -> Result<(), Failed> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).context(dir.display())
}

/// The text may be written back, which would destroy a value that did not decode.
pub(crate) fn read(path: &Path) -> Result<String, Failed> {
    let text = text_file::read(path).context(path.display())?;
    for (number, line) in (1..).zip(text.lines()) {
        text_file::check_value(number, text_file::without_comment(line)).context(path.display())?;
    }
    Ok(text)
}

fn copy(from: &Path, to: &Path, mode: u32) -> Result<(), ClientError> {
    authority::write(to, &read(from)?, mode)
}

/// Keeps an existing file, because an operator may have changed it.
fn write_once(path: &Path, text: &str, mode: u32) -> Result<(), ClientError> {
    if path.exists() { Ok(()) } else { authority::write(path, text, mode) }
}

/// Returns whether a line has changed.
fn update(path: &Path, mode: u32, change: impl Fn(&str) -> String) -> Result<bool, ClientError> {
    let old = read(path)?;
    let new = change(&old);
    if old.lines().eq(new.lines()) { Ok(false) } else { authority::write(path, &new, mode).map(|()| true) }
}

/// Writes into `dir`, and tells the operator what each directory there is for. `given`: HOST or HOST:PORT of each
/// metadata node. A later run renews all certificates of the authority, and updates the lists of nodes.
/// Each of `machines` gets a directory with a certificate of its own.
///
/// # Errors
/// One line that names what to do.
pub fn set_up(dir: &Path, given: &[String], machines: &[Identity], operator: &dyn Operator) -> Result<(), ClientError> {
    let mut nodes = nodes::parse(given)?;
    for Identity { name, .. } in machines {
        if [".", "..", "authority", "cache"].contains(&&**name) || nodes.iter().any(|node| node.host == *name) {
            return Err(ClientError::Usage(format!("the name \"{name}\" is taken: choose another one")));
        }
    }
    let known = |node: &Node| {
        let file = dir.join(&node.given).join("metad.toml");
        NodeConfig::parse(&read(&file).ok()?, &file).ok()
    };
    let configurations: Vec<_> = nodes.iter().map(known).collect();
    node_config::recognise(&mut nodes, &configurations);
    nodes.sort_by_key(|node| node.id);
    let (local, remote): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| nodes::is_loopback(&node.host));
    if let Some((local, remote)) = local.first().zip(remote.first()) {
        operator.remark(&format!(
            "warning: from another machine, {} cannot reach the loopback address {}: name each node as the others reach it",
            remote.host, local.host
        ));
    }
    let authority = Authority { dir: dir.join("authority") };
    make_dir(&authority.dir)?;
    if !authority.path("ca", "key").exists() {
        authority.found(AUTHORITY_DAYS)?;
    }
    write_once(&authority.dir.join(SEALING_KEY), &authority::new_sealing_key(), PRIVATE)?;
    Setup { dir, issued: authority.owners()?, authority, nodes, operator }.write_all(machines)
}
