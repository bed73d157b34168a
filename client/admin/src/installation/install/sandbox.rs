//! What root prepares for the unit of a proxy, which runs as another user and cannot see /etc/holdfast. The proxy gets
//! its own certificate and the list of nodes, and no other file of the installation.

use super::layout::quotable;
use super::{Work, files, refuse};
use crate::installation::setup::{SHARED, nodes, read};
use crate::volume::storage::reach::directory;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::process::environment;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::{MetaClient, renewal};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Names the authorities of the store's certificate.
const STORE_AUTHORITIES: &str = "SSL_CERT_FILE";

/// Writes the files that deploy/systemd/holdfast-proxy@.service names. They get the group of `dir`, which has the
/// set-group-ID bit.
pub fn fill_sandbox(config: &MetaConfig, dir: &Path) -> Result<(), ClientError> {
    let Some(paths) = config.tls.as_ref().and_then(renewal::paths) else {
        return refuse("a proxy needs a certificate from `holdfast cert proxy` or `invite --proxy`".to_owned());
    };
    for (from, name) in paths.iter().zip(["ca.pem", "proxy.pem", "proxy.key"]) {
        files::replace(&dir.join(name), &read(from)?, SHARED)?;
    }
    let mut variables = format!("{}={}\n", nodes::CLUSTER, config.nodes.join(","));
    if let Some(from) = environment::variable(STORE_AUTHORITIES) {
        let copy = dir.join("store.pem");
        files::replace(&copy, &read(from.as_ref())?, SHARED)?;
        variables += &format!("{STORE_AUTHORITIES}={}\n", copy.display());
    }
    files::replace(&dir.join("proxy.env"), &variables, SHARED)
}

/// The settings of systemd that open a bucket in a directory. Only its owner can use it, so the proxy must become that
/// user. Empty for other stores.
pub fn sandbox_exceptions<'a>(config: &'a MetaConfig, volume: &'a str) -> Work<'a, String> {
    Box::pin(async move {
        let settings = MetaClient::connect(config.clone()).await?.settings(volume).await?;
        let Some(dir) = settings.storage.as_ref().and_then(directory) else { return Ok(String::new()) };
        let bucket = dir.metadata().context(dir.display())?;
        let path = quotable(dir)?.replace('%', "%%");
        Ok(format!(
            "[Service]\nUser={}\nGroup={}\nSupplementaryGroups=holdfast-proxy\nRemoveIPC=no\nProtectHome=tmpfs\n\
             BindPaths=\"{path}\"\n",
            bucket.uid(),
            bucket.gid()
        ))
    })
}
