//! The flags for mutual TLS.

use holdfast_common::error::ClientError;
use holdfast_meta::config::TlsConfig;
use holdfast_meta::renewal;
use std::path::PathBuf;

const TLS_CA_ENV: &str = "HOLDFAST_TLS_CA";
const TLS_CERT_ENV: &str = "HOLDFAST_TLS_CERT";
const TLS_KEY_ENV: &str = "HOLDFAST_TLS_KEY";

/// Flags of every subcommand that connects to the cluster.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TlsFlags {
    /// Certificate of the cluster's authority (PEM file); turns on mutual TLS
    #[arg(long = "tls-ca", value_name = "FILE", env = TLS_CA_ENV, hide_env = true, help_heading = "Transport")]
    pub ca: Option<PathBuf>,
    /// This client's certificate (PEM file)
    #[arg(long = "tls-cert", value_name = "FILE", env = TLS_CERT_ENV, hide_env = true, help_heading = "Transport")]
    pub cert: Option<PathBuf>,
    /// This client's private key (PEM file)
    #[arg(long = "tls-key", value_name = "FILE", env = TLS_KEY_ENV, hide_env = true, help_heading = "Transport")]
    pub key: Option<PathBuf>,
}

impl TlsFlags {
    /// Reads the files. None if no flag is set.
    ///
    /// # Errors
    /// Usage, if only some flags are set or a file cannot be read.
    pub fn load(&self) -> Result<Option<TlsConfig>, ClientError> {
        match (&self.ca, &self.cert, &self.key) {
            (None, None, None) => Ok(None),
            (Some(ca), Some(cert), Some(key)) => renewal::load(ca, cert, key).map(Some),
            _ => Err(ClientError::Usage(format!(
                "TLS needs all of --tls-ca, --tls-cert and --tls-key (or {TLS_CA_ENV}, {TLS_CERT_ENV}, {TLS_KEY_ENV})"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_wants_all_of_its_files_or_none() {
        assert!(TlsFlags::default().load().unwrap().is_none());
        let some = TlsFlags { ca: Some("/nonexistent/ca.pem".into()), ..Default::default() };
        assert!(some.load().unwrap_err().to_string().contains("TLS needs all of"));
        let path = || Some(PathBuf::from("/nonexistent/x.pem"));
        let unreadable = TlsFlags { ca: path(), cert: path(), key: path() };
        assert!(unreadable.load().unwrap_err().to_string().contains("/nonexistent/x.pem"));
    }
}
