//! What the operator chooses at `init`.

use super::layout::quotable;
use crate::create;
use holdfast_blocks::codec::key::KEY_VARIABLE;
use holdfast_common::error::ClientError;
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(super) const BACKUP_KEY_VARIABLE: &str = "HOLDFAST_BACKUP_KEY";
/// They name files with keys that no invitation contains.
pub(super) const KEY_VARIABLES: [&str; 2] = [KEY_VARIABLE, BACKUP_KEY_VARIABLE];

/// Paths, by the names in `KEY_VARIABLES`.
pub(super) type KeyFiles = BTreeMap<String, String>;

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
}

impl Init {
    pub(super) fn key_files(&self) -> Result<KeyFiles, ClientError> {
        let files = [(KEY_VARIABLE, &self.volume.encrypt_key), (BACKUP_KEY_VARIABLE, &self.backup_key)];
        let given = files.into_iter().filter_map(|(name, file)| Some((name, file.as_deref()?)));
        given.map(|(name, file)| Ok((name.to_owned(), quotable(file)?))).collect()
    }
}
