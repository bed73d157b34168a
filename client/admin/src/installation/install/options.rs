//! What the operator chooses at `init`, `invite`, `join` and `attach`.

use crate::history::restore;
use crate::installation::setup::nodes::Node;
use crate::lifecycle::create;
use holdfast_blocks::codec::key::KEY_VARIABLE;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{Identity, Role};
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(super) const BACKUP_KEY_VARIABLE: &str = "HOLDFAST_BACKUP_KEY";
/// They name key files for all volumes of a machine. Operators set them, and so did `init` of version 0.7.
pub(super) const KEY_VARIABLES: [&str; 2] = [KEY_VARIABLE, BACKUP_KEY_VARIABLE];

/// Paths, by the names in `KEY_VARIABLES`.
pub(super) type KeyFiles = BTreeMap<String, String>;

#[derive(Clone)]
pub struct Init {
    pub name: String,
    /// HOST or HOST:PORT of the node. None: this machine's name.
    pub advertise: Option<String>,
    pub volume: create::Options,
    pub backup_key: Option<PathBuf>,
    /// The volume comes from the backups in its bucket.
    pub restores: bool,
    /// No other cluster uses it, so the operator is not asked.
    pub is_confirmed: bool,
    pub chosen: Chosen,
}

/// Which settings of `Init::volume` the operator has named. The others are defaults, and count only for a new volume.
#[derive(Clone, Copy)]
pub struct Chosen {
    pub trash_days: bool,
    pub owner: bool,
    pub mode: bool,
}

/// The choices of `init` that concern all its volumes.
#[derive(Default)]
pub struct InitAll {
    /// Which state a restore takes.
    pub choice: restore::Request,
    /// Further files that may have keys of existing volumes.
    pub key_files: Vec<PathBuf>,
    /// Each volume also gets a proxy.
    pub has_proxy: bool,
}

pub enum Guest {
    /// HOST or HOST:PORT.
    Node(String),
    Client(String),
}

impl Guest {
    pub(super) fn identity(&self) -> Result<Identity, ClientError> {
        let owner = match self {
            Guest::Node(given) => Node::parse(given, 0)?.identity(),
            Guest::Client(name) => Identity::new(Role::Client, name).map_err(ClientError::Usage)?,
        };
        // The authority has its own keys under these names.
        match ["ca", "secrets"].contains(&owner.name.to_ascii_lowercase().as_str()) {
            true => Err(ClientError::Usage(format!("the name \"{}\" is taken: choose another one", owner.name))),
            false => Ok(owner),
        }
    }
}

/// What an invited client may use.
pub struct Scope {
    /// Empty: those that its name is granted already, or else those that this machine mounts.
    pub volumes: Vec<String>,
    pub subdir: Option<String>,
    pub read_only: bool,
}

pub struct Invite {
    pub scope: Scope,
    /// Until an unused invitation expires. 0: never. None: a day.
    pub lifetime_s: Option<u32>,
}

#[derive(Clone, Copy, Default)]
pub struct Revoke {
    /// A node is first removed from the members.
    pub removes_node: bool,
    /// Also revoke the name of a client that nobody knows.
    pub is_forced: bool,
}

#[derive(Default)]
pub struct Attach {
    /// Further files that may have keys of volumes.
    pub key_files: Vec<PathBuf>,
    pub without_mount: bool,
    /// Replace those that the mount has. As the argument of `mount -o`.
    pub mount_options: Option<String>,
    /// Names of protecting options that `mount_options` may leave out.
    pub unset: Vec<String>,
}

#[derive(Default)]
pub struct Join {
    pub volumes: Attach,
    /// The node's address need not be one of this machine, as behind NAT.
    pub any_address: bool,
}
