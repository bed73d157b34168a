//! Finds the key files of a volume. The fingerprints in the volume's settings decide, and never the name of a file.

use super::layout::quotable;
use super::{Layout, refuse};
use crate::history::backup::policy::FORGOTTEN;
use holdfast_backups::store::load_keys;
use holdfast_blocks::codec::key;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring;
use holdfast_proto::pb;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// Machines that mount the volume need it.
    Data,
    /// Machines that run upkeep need it.
    Backup,
}

impl Kind {
    /// None: the volume has no such key.
    pub(crate) fn fingerprint(self, volume: &pb::VolumeSettings) -> Option<u32> {
        match self {
            Kind::Data => key::fingerprint(volume.storage.as_ref()?),
            Kind::Backup => volume.backup_key.filter(|key| *key != FORGOTTEN),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Kind::Data => "data key",
            Kind::Backup => "backup key",
        }
    }
}

/// The files in which a command looks for keys.
pub(super) struct Keys {
    pub files: Vec<PathBuf>,
}

impl Keys {
    /// The given files, which must have keys, and those that the machine has recorded.
    pub fn of(layout: &Layout, given: &[PathBuf]) -> Result<Keys, ClientError> {
        let mut files = Vec::new();
        for file in given {
            load_keys(Some(file))?;
            if !file.is_file() {
                return refuse(format!(
                    "{} is no regular file: the services read the key at each start",
                    file.display()
                ));
            }
            files.push(quotable(file)?.into());
        }
        if layout.client_config().exists() {
            files.extend(layout.recorded_keys()?);
            files.extend(layout.key_files()?.into_values().map(PathBuf::from));
        }
        Ok(Keys { files })
    }

    /// None: the volume has no such key. Fails if no file has it.
    pub fn find(&self, volume: &pb::VolumeSettings, kind: Kind) -> Result<Option<PathBuf>, ClientError> {
        let Some(fingerprint) = kind.fingerprint(volume) else { return Ok(None) };
        key_ring::file_with(fingerprint, &self.files).map(Some).ok_or_else(|| self.lacking(&volume.name, kind))
    }

    /// The same for the backup key, which the upkeep service must be able to read.
    pub(crate) fn find_for_upkeep(
        &self,
        layout: &Layout,
        volume: &pb::VolumeSettings,
    ) -> Result<Option<PathBuf>, ClientError> {
        let file = self.find(volume, Kind::Backup)?;
        file.iter().try_for_each(|file| check_visible_to_upkeep(layout, file))?;
        Ok(file)
    }

    pub fn lacking(&self, volume: &str, kind: Kind) -> ClientError {
        let describe = |file: &PathBuf| match load_keys(Some(file)) {
            Ok(_) => format!("{} has another key", file.display()),
            Err(error) => error.to_string(),
        };
        let mut tried: Vec<String> = self.files.iter().map(describe).collect();
        tried.sort();
        tried.dedup();
        let tried = if tried.is_empty() { String::new() } else { format!(" ({})", tried.join("; ")) };
        ClientError::Failed(format!(
            "this machine lacks the {} of volume {volume}{tried}: copy its file here, and name it with --key-file",
            kind.name()
        ))
    }
}

/// The unit has its own temporary directories.
pub(super) fn check_visible_to_upkeep(layout: &Layout, file: &Path) -> Result<(), ClientError> {
    let path = quotable(file)?;
    if layout.is_system() && ["/tmp/", "/var/tmp/"].iter().any(|hidden| path.starts_with(hidden)) {
        return refuse(format!("the backup service cannot read {path}: move it to /etc/holdfast"));
    }
    Ok(())
}
