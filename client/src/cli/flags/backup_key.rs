//! The flag for the key of backups.

use std::path::PathBuf;

/// Encryption of backups.
#[derive(Clone, Debug, clap::Args)]
pub struct KeyFlag {
    /// File with the key of the backups, made by `holdfast cert sealing-key`. Keep a copy elsewhere: without it, nobody
    /// can restore an encrypted backup [default: no encryption]
    #[arg(long = "key", visible_alias = "backup-key", value_name = "FILE", env = "HOLDFAST_BACKUP_KEY")]
    pub backup_key: Option<PathBuf>,
}
