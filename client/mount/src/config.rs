//! What a server needs to know about its mount.

use holdfast_common::error::ClientError;
use holdfast_fuse::mount::MountConfig;
use holdfast_meta::config::TlsConfig;
use holdfast_proto::pb;
use holdfast_volume::layers::{Layers, Setup};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub struct Config {
    pub volume: String,
    pub mount: MountConfig,
    /// For the first connection to the cluster.
    pub connect_timeout: Duration,
    /// After SIGTERM, unsaved data is given up when saving has made no progress for this time.
    pub stop_timeout: Duration,
    /// A new process takes over when this one has died.
    pub takes_over: bool,
    /// False: act as on a kernel that cannot send requests again.
    pub resends: bool,
    /// None: idmapped mounts are allowed if that costs nothing.
    pub idmap: Option<bool>,
    pub metrics_address: Option<String>,
    pub paths: Paths,
}

/// Files and directories that the options name.
pub struct Paths {
    /// Keys and certificates. Other files, such as temporary credentials, are renewed by tools.
    pub fixed: Vec<PathBuf>,
    pub cache_dirs: Vec<PathBuf>,
    pub logs: Vec<PathBuf>,
}

/// What depends on the command that has started the mount.
pub trait Command: Send + Sync {
    /// How the volume is opened. Reads the TLS files.
    fn setup(&self) -> Result<Setup, ClientError>;
    /// Before the first mount. An error stops it.
    fn check(&self, layers: &Layers) -> Result<(), ClientError>;
    /// After the first mount. An error ends it.
    fn mounted(&self) -> Result<(), ClientError>;
    /// The text of `.config`. None: the mount has no internal files.
    fn describe(&self, settings: &pb::VolumeSettings, read_only: bool) -> Option<String>;
    /// This process serves the mount now.
    fn serves(&self);
    /// After SIGHUP: opens the logs again, and reads the TLS files. It may block.
    fn reload(&self) -> Result<Option<TlsConfig>, ClientError>;
}

/// Whether a mount on `dir` covers the file.
pub fn covers(dir: &Path, file: &Path) -> bool {
    // From the root on, so that nothing below the directory is asked for.
    let above: Vec<_> = file.ancestors().collect();
    above.iter().rev().any(|above| above.canonicalize().is_ok_and(|above| above.starts_with(dir)))
}
