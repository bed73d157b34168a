//! Where an installation has its files: in the system's directories, or all below one directory.

use crate::installation::authority::Authority;
use holdfast_common::error::ClientError;
use std::path::{Path, PathBuf};

pub(super) const SYSTEM_CONFIG: &str = "/etc/holdfast";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Configuration, certificates and keys.
    pub config: PathBuf,
    pub(super) metadata: PathBuf,
    /// The bucket of volumes that were given none.
    pub objects: PathBuf,
    mounts: PathBuf,
}

/// Whether a letter cannot stand between double quotes in metad.toml, client.env or a shell.
pub(super) fn breaks_quotes(letter: char) -> bool {
    letter.is_control() || "\"\\$`".contains(letter)
}

/// An absolute path that can stand between double quotes in metad.toml, client.env and a shell.
pub(super) fn quotable(path: &Path) -> Result<String, ClientError> {
    let absolute = path.canonicalize().or_else(|_| std::path::absolute(path)).unwrap_or_default();
    let absolute: PathBuf = absolute.components().collect();
    let text = absolute.to_str().filter(|text| !text.is_empty() && !text.contains(breaks_quotes));
    let advice = "choose a path in UTF-8, without control characters, \", \\, $ or `";
    text.map(str::to_owned).ok_or_else(|| ClientError::Usage(format!("{path:?} cannot be used: {advice}")))
}

impl Layout {
    /// The paths of the systemd units.
    pub fn system() -> Layout {
        Layout {
            config: SYSTEM_CONFIG.into(),
            metadata: "/var/lib/holdfast".into(),
            objects: "/var/lib/holdfast-objects".into(),
            mounts: "/mnt".into(),
        }
    }

    /// # Errors
    /// Usage: the path cannot be written into a configuration.
    pub fn below(dir: &Path) -> Result<Layout, ClientError> {
        let dir = PathBuf::from(quotable(dir)?);
        Ok(Layout {
            metadata: dir.join("metadata"),
            objects: dir.join("objects"),
            mounts: dir.join("mnt"),
            config: dir,
        })
    }

    pub(super) fn is_system(&self) -> bool {
        *self == Layout::system()
    }

    pub fn node_config(&self) -> PathBuf {
        self.config.join("metad.toml")
    }

    pub fn client_config(&self) -> PathBuf {
        self.config.join("client.env")
    }

    /// The file that names the upkeep of `init --dir`. Other installations have none: their upkeep may not write here.
    pub fn upkeep_lock(&self) -> Option<PathBuf> {
        let is_of_init = !self.is_system() && self.metadata.exists() && self.node_config().exists();
        is_of_init.then(|| self.config.join(".upkeep.lock"))
    }

    pub fn mount_point(&self, volume: &str) -> PathBuf {
        self.mounts.join(volume)
    }

    /// A directory as `holdfast setup` makes it.
    pub(super) fn setup(&self) -> PathBuf {
        self.config.join("setup")
    }

    pub fn authority_key(&self) -> PathBuf {
        self.authority().path("ca", "key")
    }

    pub(super) fn has_authority(&self) -> bool {
        self.authority_key().exists()
    }

    pub(super) fn authority(&self) -> Authority {
        Authority { dir: self.setup().join("authority") }
    }
}
