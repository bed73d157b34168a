//! Reads and writes the configuration of an installation. No key and no setting of the operator is overwritten: later
//! runs change only a renewed certificate, the lists of nodes, and `init`.

use super::layout::SYSTEM_CONFIG;
use super::options::{KEY_VARIABLES, KeyFiles};
use super::{Invitation, Layout, refuse};
use crate::authority::{self, Authority, PRIVATE};
use crate::setup::node_config::NodeConfig;
use crate::setup::nodes::{self, Node};
use crate::setup::{AUTHORITY_DAYS, SEALING_KEY, SHARED, failed, make_dir, read};
use holdfast_common::error::ClientError;
use holdfast_daemon::{certificate, env_file};
use holdfast_meta::config::MetaConfig;
use holdfast_meta::renewal;
use std::fs::{File, Permissions, TryLockError};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

const ADMIN_PORT: u16 = 9470;

/// The usual port, or the next free one. Those are below the range from which the kernel takes the ports of clients.
pub(super) fn free_port(usual: u16) -> u16 {
    let mut ports = (usual..32_768).step_by(20);
    ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).unwrap_or(usual)
}

fn sync_dir(dir: &Path) -> Result<(), ClientError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|error| failed(dir, &error))
}

impl Layout {
    /// Keeps other commands from changing the files, until the result is dropped.
    pub(super) fn lock(&self) -> Result<File, ClientError> {
        make_dir(&self.config)?;
        let dir = File::open(&self.config).map_err(|error| failed(&self.config, &error))?;
        match dir.try_lock() {
            Ok(()) => Ok(dir),
            Err(TryLockError::WouldBlock) => {
                refuse(format!("another command is changing {}: wait for its end", self.config.display()))
            }
            Err(TryLockError::Error(error)) => Err(failed(&self.config, &error)),
        }
    }

    /// Fails if the machine has a configuration or metadata.
    pub(super) fn check_unused(&self, advice: &str) -> Result<(), ClientError> {
        let traces = [self.node_config(), self.client_config(), self.metadata.join("IDENTITY")];
        match traces.iter().find(|path| path.exists()) {
            Some(path) => {
                refuse(format!("nothing was changed: {} is of another installation; {advice}", path.display()))
            }
            None => Ok(()),
        }
    }

    /// Creates the authority unless it exists. It appears as a whole.
    pub(super) fn found_authority(&self) -> Result<(), ClientError> {
        let dir = self.authority().dir;
        if dir.exists() {
            return Ok(());
        }
        let new = Authority { dir: dir.with_extension("new") };
        if new.dir.exists() {
            std::fs::remove_dir_all(&new.dir).map_err(|error| failed(&new.dir, &error))?;
        }
        make_dir(&new.dir)?;
        new.found(AUTHORITY_DAYS)?;
        authority::write(&new.dir.join(SEALING_KEY), &authority::new_sealing_key(), PRIVATE)?;
        sync_dir(&new.dir)?;
        std::fs::rename(&new.dir, &dir).map_err(|error| failed(&dir, &error))?;
        sync_dir(&self.setup())
    }

    /// Whether the machine has the key of this invitation. Fails if it has another key or authority.
    pub(super) fn has_key_of(&self, invitation: &Invitation) -> Result<bool, ClientError> {
        let key = self.config.join(invitation.role().name()).with_extension("key");
        for (path, text) in [(&key, &invitation.key), (&self.config.join("ca.pem"), &invitation.authority)] {
            if path.exists() && read(path)?.trim() != text.trim() {
                return refuse(format!(
                    "nothing was changed: {} is of another installation; if that is obsolete, stop its services and \
                     empty {}",
                    path.display(),
                    self.config.display()
                ));
            }
        }
        Ok(key.exists())
    }

    /// Writes the files of a machine. client.env comes last. `nodes`: all of the cluster, with this machine's own.
    pub(super) fn write(&self, invitation: &Invitation, nodes: &[Node]) -> Result<(), ClientError> {
        let stem = invitation.role().name();
        let own = nodes.iter().find(|node| invitation.node.as_ref().is_some_and(|own| own.id == node.id));
        let mode = if own.is_some() { SHARED } else { PRIVATE };
        let certificate = self.config.join(stem).with_extension("pem");
        write_new(&certificate.with_extension("key"), &invitation.key, mode)?;
        write_new(&self.config.join("ca.pem"), &invitation.authority, 0o644)?;
        write_new(&certificate, &invitation.certificate, mode)?;
        if certificate::ends(&authority::read(&certificate)?) < invitation.ends() {
            replace(&certificate, &invitation.certificate, mode)?;
        }
        if let Some((own, invited)) = own.zip(invitation.node.as_ref()) {
            write_new(&self.config.join(SEALING_KEY), &invited.sealing_key, mode)?;
            write_new(&self.node_config(), &self.configuration(own, nodes)?, mode)?;
        }
        write_new(&self.client_config(), &self.environment(nodes, stem), mode)?;
        self.add_key_files(&invitation.key_files)?;
        self.set_nodes(nodes, None)?;
        sync_dir(&self.config)
    }

    /// A node that is alone founds the cluster.
    fn configuration(&self, own: &Node, nodes: &[Node]) -> Result<String, ClientError> {
        let mut config = NodeConfig::new(own, nodes, &["grow-in-pairs"])?;
        config.set_founds(nodes.len() == 1);
        if self.is_system() {
            return Ok(config.text());
        }
        let relocated = config.text().replace(SYSTEM_CONFIG, &self.config.to_string_lossy());
        let mut config = NodeConfig::parse(&relocated, &self.node_config())?;
        config.set("data-dir", &*self.metadata.to_string_lossy());
        config.set("listen", &own.addr);
        config.set("admin-listen", format!("127.0.0.1:{}", free_port(ADMIN_PORT)));
        Ok(config.text())
    }

    fn read_node_config(&self) -> Result<NodeConfig, ClientError> {
        let path = self.node_config();
        NodeConfig::parse(&read(&path)?, &path)
    }

    fn edit_node_config(&self, edit: impl FnOnce(&mut NodeConfig)) -> Result<(), ClientError> {
        let mut config = self.read_node_config()?;
        edit(&mut config);
        change(&self.node_config(), &|_| config.text())
    }

    fn environment(&self, nodes: &[Node], stem: &str) -> String {
        let relocated = |line: &str| match line.split_once(SYSTEM_CONFIG).filter(|_| !self.is_system()) {
            Some((name, file)) => format!("{name}\"{}{file}\"\n", self.config.display()),
            None => format!("{line}\n"),
        };
        nodes::environment(nodes, stem).lines().map(relocated).collect()
    }

    /// The configuration of a directory that was moved or copied would run the node of the original.
    pub(super) fn check_not_moved(&self) -> Result<(), ClientError> {
        let authority = self.variable("HOLDFAST_TLS_CA")?.unwrap_or_default();
        let before = Path::new(&authority).parent().unwrap_or(&self.config);
        if self.is_system() || before.canonicalize().ok() == self.config.canonicalize().ok() {
            return Ok(());
        }
        refuse(format!("{} was made as {}: move it back", self.config.display(), before.display()))
    }

    /// This machine's node, and all nodes that it knows.
    pub(super) fn nodes(&self) -> Result<(Node, Vec<Node>), ClientError> {
        let config = self.read_node_config()?;
        let peers = config.peers()?;
        match peers.iter().find(|node| Some(node.id) == config.id()) {
            Some(own) => Ok((own.clone(), peers)),
            None => refuse(format!("{} lacks this node among its [peers]: add it", self.node_config().display())),
        }
    }

    /// Updates the lists of nodes. `gone`: a host to remove from them.
    pub(super) fn set_nodes(&self, nodes: &[Node], gone: Option<&str>) -> Result<(), ClientError> {
        let hosts: Vec<String> = nodes.iter().map(|node| node.host.as_str()).chain(gone).map(str::to_owned).collect();
        if self.node_config().exists() {
            let (own, _) = self.nodes()?;
            self.edit_node_config(|config| config.update_peers(&own, nodes, &hosts))?;
        }
        change(&self.client_config(), &|text| nodes::with_cluster(text, nodes, &hosts))
    }

    /// Whether the node creates a cluster if its disk is empty.
    pub(super) fn founds(&self) -> Result<bool, ClientError> {
        Ok(self.read_node_config()?.founds())
    }

    pub(super) fn set_founds(&self, founds: bool) -> Result<(), ClientError> {
        self.edit_node_config(|config| config.set_founds(founds))?;
        sync_dir(&self.config)
    }

    /// Of client.env. The environment does not count: it may be meant for another cluster.
    fn variable(&self, name: &str) -> Result<Option<String>, ClientError> {
        let settings: Vec<_> = env_file::parse(&read(&self.client_config())?).flatten().collect();
        Ok(env_file::value_of(&settings, name).map(|setting| setting.value.clone()))
    }

    pub(super) fn key_files(&self) -> Result<KeyFiles, ClientError> {
        let mut files = KeyFiles::new();
        for name in KEY_VARIABLES {
            files.extend(self.variable(name)?.map(|path| (name.to_owned(), path)));
        }
        Ok(files)
    }

    /// Returns whether one of them is new.
    pub(super) fn add_key_files(&self, files: &KeyFiles) -> Result<bool, ClientError> {
        let known = self.key_files()?;
        for (name, path) in files {
            match known.get(name) {
                None => change(&self.client_config(), &|text| format!("{}\n{name}=\"{path}\"\n", text.trim_end()))?,
                Some(old) if old == path => {}
                Some(old) => return refuse(format!("this machine has {name}={old}: use that file instead of {path}")),
            }
        }
        Ok(files.keys().any(|name| !known.contains_key(name)))
    }

    /// How this machine reaches its cluster.
    pub(super) fn cluster(&self) -> Result<MetaConfig, ClientError> {
        let needed = |name: &str| match self.variable(name)? {
            Some(value) => Ok(value),
            None => refuse(format!("{} lacks {name}: add it", self.client_config().display())),
        };
        let [ca, cert, key] = ["HOLDFAST_TLS_CA", "HOLDFAST_TLS_CERT", "HOLDFAST_TLS_KEY"].map(needed);
        let tls = renewal::load(ca?.as_ref(), cert?.as_ref(), key?.as_ref())?;
        Ok(MetaConfig::new(&format!("holdfast://{}", needed(nodes::CLUSTER)?).parse()?, Some(tls)))
    }
}

/// Writes the whole file or nothing. A running metad reads its files through their group. So the umask does not count,
/// and a file that is replaced keeps its group and its mode.
fn replace(path: &Path, text: &str, mode: u32) -> Result<(), ClientError> {
    let new = path.with_added_extension("new");
    authority::write(&new, text, PRIVATE)?;
    let old = path.metadata().ok();
    let install = || {
        std::os::unix::fs::chown(&new, None, old.as_ref().map(MetadataExt::gid))?;
        std::fs::set_permissions(&new, Permissions::from_mode(old.as_ref().map_or(mode, MetadataExt::mode)))?;
        std::fs::rename(&new, path)
    };
    install().map_err(|error| failed(path, &error))
}

fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), ClientError> {
    if path.exists() { Ok(()) } else { replace(path, text, mode) }
}

fn change(path: &Path, change: &dyn Fn(&str) -> String) -> Result<(), ClientError> {
    let old = read(path)?;
    let new = change(&old);
    if old.lines().eq(new.lines()) { Ok(()) } else { replace(path, &new, PRIVATE) }
}
