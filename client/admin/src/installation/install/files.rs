//! Reads and writes the configuration of an installation. No setting of the operator is overwritten: later runs change
//! only the machine's certificate and its key, the lists of nodes and of key files, and `init`.

use super::layout::{SYSTEM_CONFIG, quotable};
use super::options::{KEY_VARIABLES, KeyFiles};
use super::{Invitation, Layout, refuse};
use crate::installation::authority::{self, Authority, PRIVATE};
use crate::installation::setup::node_config::NodeConfig;
use crate::installation::setup::nodes::{self, Node};
use crate::installation::setup::{AUTHORITY_DAYS, SEALING_KEY, SHARED, make_dir, read};
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::credentials::certificate::{self, Identity};
use holdfast_daemon::files::{atomic_file, env_file};
use holdfast_daemon::process::machine::KEY_FILE_PREFIX;
use std::fs::{File, Permissions, TryLockError};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};

const ADMIN_PORT: u16 = 9470;

/// The usual port, or the next free one. Those are below the range from which the kernel takes the ports of clients.
pub(super) fn free_port(usual: u16) -> u16 {
    let mut ports = (usual..32_768).step_by(20);
    // The reservation comes first, because the trial would occupy another run's port for a moment.
    ports.find(|port| reserve(*port) && TcpListener::bind(("127.0.0.1", *port)).is_ok()).unwrap_or(usual)
}

/// Keeps other runs of `init` off a port until this process ends, because metad binds it only later. An abstract socket
/// has the scope of a port: one network namespace. False: another run has the port.
fn reserve(port: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("holdfast/port/{port}"));
    let reserved = name.and_then(|name| UnixDatagram::bind_addr(&name)).map(std::mem::forget);
    !reserved.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

pub(super) fn sync_dir(dir: &Path) -> Result<(), ClientError> {
    Ok(File::open(dir).and_then(|dir| dir.sync_all()).context(dir.display())?)
}

impl Layout {
    /// Keeps other commands from changing the files, until the result is dropped.
    pub(super) fn lock(&self) -> Result<File, ClientError> {
        make_dir(&self.config)?;
        let dir = File::open(&self.config).context(self.config.display())?;
        match dir.try_lock() {
            Ok(()) => Ok(dir),
            Err(TryLockError::WouldBlock) => {
                refuse(format!("another command is changing {}: wait for its end", self.config.display()))
            }
            Err(TryLockError::Error(error)) => Err(Failed::new(self.config.display(), error).into()),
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
            std::fs::remove_dir_all(&new.dir).context(new.dir.display())?;
        }
        make_dir(&new.dir)?;
        new.found(AUTHORITY_DAYS)?;
        authority::write(&new.dir.join(SEALING_KEY), &authority::new_sealing_key(), PRIVATE)?;
        sync_dir(&new.dir)?;
        std::fs::rename(&new.dir, &dir).context(dir.display())?;
        sync_dir(&self.setup())
    }

    /// Whether the machine is the owner of this invitation already, with any key. Fails if it has another identity or
    /// authority.
    pub(super) fn is_owner_of(&self, invitation: &Invitation) -> Result<bool, ClientError> {
        let key = self.config.join(invitation.role().name()).with_extension("key");
        let trusted = self.config.join("ca.pem");
        let owner = authority::read(&key.with_extension("pem")).ok().and_then(|own| Identity::of(&own).ok());
        let is_owner = trusted.exists() && owner == invitation.owner();
        let foreign = if differs(&trusted, &invitation.authority)? {
            trusted
        } else if !is_owner && differs(&key, &invitation.key)? {
            key
        } else {
            return Ok(is_owner || key.exists());
        };
        let advice = if self.is_system() { "`holdfast leave` puts it aside" } else { "choose another directory" };
        refuse(format!(
            "nothing was changed: {} is of another installation; if that is obsolete, {advice}",
            foreign.display()
        ))
    }

    /// Writes the files of a machine. client.env comes last. `nodes`: all of the cluster, with this machine's own.
    pub(super) fn write(&self, invitation: &Invitation, nodes: &[Node]) -> Result<(), ClientError> {
        let stem = invitation.role().name();
        let own = nodes.iter().find(|node| invitation.node.as_ref().is_some_and(|own| own.id == node.id));
        let mode = if own.is_some() && self.is_system() { SHARED } else { PRIVATE };
        let certificate = self.config.join(stem).with_extension("pem");
        let key = certificate.with_extension("key");
        write_new(&key, &invitation.key, mode)?;
        write_new(&self.config.join("ca.pem"), &invitation.authority, 0o644)?;
        write_new(&certificate, &invitation.certificate, mode)?;
        // The key comes last, so a repeated run replaces both. Running services wait for a pair that matches.
        if differs(&key, &invitation.key)? {
            replace(&certificate, &invitation.certificate, mode)?;
            replace(&key, &invitation.key, mode)?;
        } else if certificate::ends(&authority::read(&certificate)?) <= invitation.ends() {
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
        self.edit_node_config(|config| {
            config.set_founds(founds);
            // The file may be older than this setting.
            if founds {
                config.set("enforce-grants", true);
            }
        })?;
        sync_dir(&self.config)
    }

    /// Of client.env. The environment does not count: it may be meant for another cluster.
    fn variable(&self, name: &str) -> Result<Option<String>, ClientError> {
        Ok(value_in(&read(&self.client_config())?, name))
    }

    pub(super) fn key_files(&self) -> Result<KeyFiles, ClientError> {
        let mut files = KeyFiles::new();
        for name in KEY_VARIABLES {
            files.extend(self.variable(name)?.map(|path| (name.to_owned(), path)));
        }
        Ok(files)
    }

    /// Sets the variables that the machine lacks, if it has their files.
    fn add_key_files(&self, files: &KeyFiles) -> Result<(), ClientError> {
        let known = self.key_files()?;
        let mut new = files.iter().filter(|(name, path)| !known.contains_key(*name) && Path::new(path).exists());
        new.try_for_each(|(name, path)| self.add_variable(name, path))
    }

    fn add_variable(&self, name: &str, value: &str) -> Result<(), ClientError> {
        change(&self.client_config(), &|text| format!("{}\n{name}=\"{value}\"\n", text.trim_end()))
    }

    /// The key files that count only for the volumes that need them.
    pub(super) fn recorded_keys(&self) -> Result<Vec<PathBuf>, ClientError> {
        let text = read(&self.client_config())?;
        let named = env_file::parse(&text).flatten().filter(|setting| setting.name.starts_with(KEY_FILE_PREFIX));
        Ok(named.map(|setting| setting.value.into()).collect())
    }

    /// Running services find the files without a restart.
    pub(super) fn record_keys(&self, files: impl IntoIterator<Item = PathBuf>) -> Result<(), ClientError> {
        for file in files {
            let path = quotable(&file)?;
            if self.recorded_keys()?.contains(&PathBuf::from(&path)) {
                continue;
            }
            let mut number = 1;
            while self.variable(&format!("{KEY_FILE_PREFIX}{number}"))?.is_some() {
                number += 1;
            }
            self.add_variable(&format!("{KEY_FILE_PREFIX}{number}"), &path)?;
        }
        sync_dir(&self.config)
    }

    pub(super) fn needed_variable(&self, name: &str) -> Result<String, ClientError> {
        let path = self.client_config();
        if matches!(path.try_exists(), Ok(false)) {
            return refuse(format!("there is no {}: run `holdfast init` or `join` first", path.display()));
        }
        self.variable(name)?.map_or_else(|| refuse(format!("{} lacks {name}: add it", path.display())), Ok)
    }

    pub(super) fn certificate_file(&self) -> Result<PathBuf, ClientError> {
        self.needed_variable("HOLDFAST_TLS_CERT").map(PathBuf::from)
    }
}

/// The value of a variable in the text of an environment file.
pub(super) fn value_in(text: &str, name: &str) -> Option<String> {
    let settings: Vec<_> = env_file::parse(text).flatten().collect();
    env_file::value_of(&settings, name).map(|setting| setting.value.clone())
}

/// Writes the whole file or nothing. A running metad reads its files through their group. So the umask does not count,
/// and a file that is replaced keeps its group and its mode.
pub(super) fn replace(path: &Path, text: &str, mode: u32) -> Result<(), ClientError> {
    let old = path.metadata().ok();
    let install = || {
        let part = atomic_file::beside(path, PRIVATE)?;
        std::os::unix::fs::fchown(part.as_file(), None, old.as_ref().map(MetadataExt::gid))?;
        part.as_file().set_permissions(Permissions::from_mode(old.as_ref().map_or(mode, MetadataExt::mode)))?;
        atomic_file::persist(part, text, path)
    };
    Ok(install().context(path.display())?)
}

fn differs(path: &Path, text: &str) -> Result<bool, ClientError> {
    Ok(path.exists() && read(path)?.trim() != text.trim())
}

fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), ClientError> {
    if path.exists() { Ok(()) } else { replace(path, text, mode) }
}

fn change(path: &Path, change: &dyn Fn(&str) -> String) -> Result<(), ClientError> {
    let old = read(path)?;
    let new = change(&old);
    if old.lines().eq(new.lines()) { Ok(()) } else { replace(path, &new, PRIVATE) }
}
