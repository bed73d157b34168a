//! Makes what a world has beside its nodes: the volume, certificates, and members of a cache group.

use super::world::VOLUME;
use crate::nemesis::store::Store;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::member::Member;
use holdfast_tests::{process, tls};
use std::path::Path;

/// Formats the volume on an object store that can fail. Returns its META argument.
pub fn format(cluster: &Cluster, store: &Store, verifies_puts: bool, retry_deadline_ms: Option<u64>) -> String {
    let meta = cluster.meta(VOLUME);
    let mut command = process::command("holdfast");
    command.args(["format", &meta, "--storage", "s3", "--bucket", &store.bucket_url()]).envs(Store::env());
    command.args(["--option", &format!("verify_puts={verifies_puts}")]);
    if let Some(ms) = retry_deadline_ms {
        command.args(["--option", &format!("retry_deadline_ms={ms}")]);
    }
    process::run(command).ok("holdfast format");
    meta
}

/// Makes certificates for the addresses and the names of all nodes, and uses them in this process.
pub(crate) fn certify(dir: &Path, cluster: &Cluster) {
    let mut hosts: Vec<_> =
        cluster.nodes.iter().flat_map(|node| [cluster.net().host(node.id), node.name.clone()]).collect();
    hosts.dedup();
    tls::make_certificates(dir, &hosts);
    tls::use_certificates(dir);
}

/// It runs outside the namespaces, where all clients reach it.
pub(crate) fn member(cluster: &Cluster, meta: &str, certificates: Option<&Path>) -> Member {
    let mut flags = vec![format!("--listen={}:{}", cluster.net().outside(), holdfast_tests::ports::free_port())];
    if let Some(dir) = certificates.map(Path::to_string_lossy) {
        cluster.holdfast(&["cert", "cache", "all", "--dir", &dir]).ok("a certificate");
        flags.extend([format!("--tls-cert={dir}/cache@all.pem"), format!("--tls-key={dir}/cache@all.key")]);
    }
    let flags: Vec<&str> = flags.iter().map(String::as_str).chain(["--insecure", "--cache-size=256MiB"]).collect();
    Member::start_as(meta, &flags, |command| command)
}
