//! Gives a running mount the renewed Secret of its pods, which the kubelet sends about once a minute.
//! Invariant: no pod gets the use of a certificate that is not in its own Secret.

use super::targets::{Target, Targets};
use crate::mounts::{Entry, TLS_FILES, digest_of};
use holdfast_meta::config::TlsConfig;
use holdfast_meta::renewal;
use std::collections::BTreeMap;
use std::io;

/// Notes what the Secret of a target is now. Its mount takes that when all its targets agree: several namespaces may
/// have begun with copies of one certificate.
pub fn offer(secrets: &BTreeMap<String, String>, target: Target, entry: &Entry, targets: &Targets) -> io::Result<()> {
    let (certificate, old) = (digest_of(secrets), entry.secrets());
    let is_news = target.certificate != certificate;
    if is_news {
        targets.note(&Target { certificate: certificate.clone(), ..target })?;
    }
    if old.is_empty() || digest_of(&old) == certificate {
        return Ok(());
    }
    let differs = |other: &Target| other.mount == entry.key && other.certificate != certificate;
    match renewal::check(&tls_of(&old), &tls_of(secrets)) {
        Ok(()) if !targets.all()?.iter().any(differs) => return entry.set_secrets(secrets),
        _ if !is_news => {}
        Ok(()) => tracing::info!(mount = entry.key, "a renewed Secret waits until all pods of its mount have it"),
        Err(error) => tracing::warn!(mount = entry.key, %error, "running pods keep their certificate"),
    }
    Ok(())
}

fn tls_of(secrets: &BTreeMap<String, String>) -> TlsConfig {
    let [ca_pem, cert_pem, key_pem] = TLS_FILES.map(|name| secrets.get(name).cloned().unwrap_or_default().into_bytes());
    TlsConfig { ca_pem, cert_pem, key_pem }
}
