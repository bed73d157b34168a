//! Mutual TLS for test clusters: makes certificates as an operator would, and makes this process use them.

use crate::process;
use holdfast_flags::tls::TlsFlags;
use holdfast_meta::config::TlsConfig;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

static IN_USE: OnceLock<PathBuf> = OnceLock::new();

/// Makes a CA in `dir`, and certificates for three nodes, a client, an administrator and a monitor. Each node's
/// certificate is valid for all `hosts`.
pub fn make_certificates(dir: &Path, hosts: &[String]) {
    let make = |words: &[&str]| {
        let mut command = process::command("holdfast");
        command.arg("cert").args(words).current_dir(dir);
        process::run(command).ok("a certificate");
    };
    make(&["authority"]);
    let hosts: Vec<_> = hosts.iter().map(String::as_str).collect();
    for name in ["meta1.example.net", "meta2.example.net", "meta3.example.net"] {
        make(&[&["node", name], &hosts[..]].concat());
    }
    make(&["client", "client"]);
    make(&["admin", "admin"]);
    make(&["monitor", "monitor"]);
}

/// The environment that makes a node use the certificates in `dir`.
pub fn env_of_nodes(dir: &Path) -> Vec<(String, String)> {
    let files = [("CA", "ca.pem"), ("CERT", "meta1.example.net.pem"), ("KEY", "meta1.example.net.key")];
    let one = |(what, file)| (format!("HOLDFAST_METAD_TLS_{what}"), dir.join(file).to_string_lossy().into_owned());
    files.map(one).to_vec()
}

/// From now on, this process and each `holdfast` that it starts use the client certificate in `dir`.
pub fn use_certificates(dir: &Path) {
    assert_eq!(IN_USE.get_or_init(|| dir.to_owned()), dir, "a process has one certificate");
}

/// The environment for client commands. Empty unless `use_certificates` was called.
pub(crate) fn env_of_clients() -> Vec<(&'static str, PathBuf)> {
    let files =
        [("HOLDFAST_TLS_CA", "ca.pem"), ("HOLDFAST_TLS_CERT", "client.pem"), ("HOLDFAST_TLS_KEY", "client.key")];
    IN_USE.get().map(|dir| files.map(|(name, file)| (name, dir.join(file))).to_vec()).unwrap_or_default()
}

/// TLS settings of this process. None: without TLS.
pub fn config() -> Option<TlsConfig> {
    let file = |name: &str| IN_USE.get().map(|dir| dir.join(name));
    let flags = TlsFlags { ca: file("ca.pem"), cert: file("client.pem"), key: file("client.key") };
    flags.load().expect("the certificates")
}
