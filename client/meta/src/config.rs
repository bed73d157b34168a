//! Configuration of the client: where the cluster is, TLS files and timeouts. All defaults are here.

use crate::url::MetaUrl;
use holdfast_notes::Notes;
use holdfast_proto::limits::SESSION_SLOTS_MAX;
use std::time::Duration;

/// How long an operation of a gateway or a library is retried. Their callers see each error.
pub const OP_DEADLINE: Duration = Duration::from_secs(60);
/// The same for a mount, and for requests that no caller waits for.
pub const NO_DEADLINE: Duration = Duration::MAX;
/// The same for commands, where a person waits.
pub const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// After this time without an answer, the client asks other nodes whether they lead now.
pub const SUSPICION: Duration = Duration::from_millis(500);
/// After this time without an answer, a request is sent again on a live stream. Only a bug can lose an answer there.
pub const RESEND_AFTER: Duration = Duration::from_secs(5);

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

/// This machine's name, for the list of sessions.
pub fn host() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// Which nodes answer questions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
    /// For the next process of a mount.
    pub notes: Notes,
    /// The process that the list of sessions shows.
    pub pid: u32,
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
            notes: Notes::default(),
            pid: std::process::id(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_private_key_is_not_in_the_debug_text() {
        let tls = TlsConfig { ca_pem: b"ca".into(), cert_pem: b"cert".into(), key_pem: b"SECRETKEY".into() };
        assert!(!format!("{tls:?}").contains("SECRET"));
    }
}
