//! Configuration of the client: where the cluster is, TLS files and timeouts. All defaults are here.

use crate::error::ClientError;
use crate::meta::url::MetaUrl;
use holdfast_daemon::pem_file::{self, Wanted};
use holdfast_proto::limits::SESSION_SLOTS_MAX;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long an operation of a mount is retried. Applications wait during a short outage instead of getting EIO.
pub const OP_DEADLINE: Duration = Duration::from_secs(60);
/// The same for commands, where a person waits.
pub const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// After this time without an answer, the client asks other nodes whether they lead now.
pub const SUSPICION: Duration = Duration::from_millis(500);
/// After this time without an answer, a request is sent again on a live stream. Only a bug can lose an answer there.
pub const RESEND_AFTER: Duration = Duration::from_secs(5);

const TLS_CA_ENV: &str = "HOLDFAST_TLS_CA";
const TLS_CERT_ENV: &str = "HOLDFAST_TLS_CERT";
const TLS_KEY_ENV: &str = "HOLDFAST_TLS_KEY";

/// Contents of the files for mutual TLS, as PEM.
#[derive(Clone)]
pub struct TlsConfig {
    pub ca_pem: Vec<u8>,
    pub cert_pem: Vec<u8>,
    pub key_pem: Vec<u8>,
}

// The key is a secret.
impl std::fmt::Debug for TlsConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsConfig(..)")
    }
}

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
            (Some(ca), Some(cert), Some(key)) => Ok(Some(TlsConfig {
                ca_pem: read(ca, Wanted::Certificate)?,
                cert_pem: read(cert, Wanted::Certificate)?,
                key_pem: read(key, Wanted::Key)?,
            })),
            _ => Err(ClientError::Usage(format!(
                "TLS needs all of --tls-ca, --tls-cert and --tls-key (or {TLS_CA_ENV}, {TLS_CERT_ENV}, {TLS_KEY_ENV})"
            ))),
        }
    }
}

fn read(path: &Path, wanted: Wanted) -> Result<Vec<u8>, ClientError> {
    pem_file::read(path, wanted)
        .map(String::into_bytes)
        .map_err(|error| ClientError::Usage(format!("cannot read the TLS file {}: {error}", path.display())))
}

/// This machine's name, for the list of sessions.
pub fn host() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// Which nodes answer questions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum ReadFrom {
    /// The leader answers all
    #[default]
    Leader,
    /// A follower answers what no lease covers
    Any,
}

/// Where the metadata cluster is, and how the client talks to it.
#[derive(Clone, Debug)]
pub struct MetaConfig {
    /// `host:port` of some nodes. They name the others.
    pub nodes: Vec<String>,
    pub tls: Option<TlsConfig>,
    /// How long an operation of a session is retried.
    pub op_deadline: Duration,
    /// How long connecting, opening a session and calls without a session are retried.
    pub call_deadline: Duration,
    /// Maximum number of mutations in flight, up to SESSION_SLOTS_MAX.
    pub slot_count: u32,
    /// See SUSPICION.
    pub suspicion: Duration,
    /// See RESEND_AFTER.
    pub resend_after: Duration,
    /// This client caches nothing, so the cluster sends it no invalidations.
    pub quiet: bool,
    /// This client answers by itself what nobody else can have changed.
    pub leases: bool,
    /// This client does operations ahead of the cluster in directories that it owns. Needs leases.
    pub writeback: bool,
    pub read_from: ReadFrom,
    /// For `Reader`: only questions will be asked, and a follower answers them.
    pub only_reads: bool,
}

impl MetaConfig {
    /// Defaults, for the cluster in `url`.
    pub fn new(url: &MetaUrl, tls: Option<TlsConfig>) -> MetaConfig {
        MetaConfig {
            nodes: url.nodes.clone(),
            tls,
            op_deadline: OP_DEADLINE,
            call_deadline: CALL_DEADLINE,
            slot_count: SESSION_SLOTS_MAX,
            suspicion: SUSPICION,
            resend_after: RESEND_AFTER,
            quiet: true,
            leases: false,
            writeback: false,
            read_from: ReadFrom::Leader,
            only_reads: false,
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

    #[test]
    fn the_private_key_is_not_in_the_debug_text() {
        let tls = TlsConfig { ca_pem: b"ca".into(), cert_pem: b"cert".into(), key_pem: b"SECRETKEY".into() };
        assert!(!format!("{tls:?}").contains("SECRET"));
    }
}
