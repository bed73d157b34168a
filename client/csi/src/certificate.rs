//! The files of the driver's own certificate. Its clients and mounts notice by themselves when those are renewed.

use holdfast_meta::config::TlsConfig;
use holdfast_meta::renewal;
use std::path::PathBuf;

/// The PEM files for mutual TLS with the metadata cluster.
#[derive(Clone, Debug, Default)]
pub struct TlsFiles {
    pub ca: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

impl TlsFiles {
    /// None, unless all three can be read.
    pub(crate) fn read(&self) -> Option<TlsConfig> {
        renewal::load(self.ca.as_ref()?, self.cert.as_ref()?, self.key.as_ref()?).ok()
    }
}
