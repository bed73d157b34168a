//! How every client takes renewed TLS files. A `TlsConfig` of `load` remembers its paths. A `MetaClient` watches them,
//! and a single call reads them before it connects. Files that cannot be used never replace those that can.

use crate::config::{MetaConfig, TlsConfig};
use crate::transport::channel::{self, AttachError};
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate;
use holdfast_daemon::files::pem_file::{self, Wanted};
use holdfast_daemon::net::tls;
use holdfast_daemon::process::random;
use holdfast_daemon::process::task;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;
use tonic::transport::Channel;

const INTERVAL: Duration = Duration::from_secs(2);
const LOOKS_A_DAY: u64 = 86_400 / INTERVAL.as_secs();
/// A copy of several files fails fewer looks in a row.
const FAILURES_TO_LOG: u64 = 3;

/// `TlsConfig` is released and takes no new field. So the paths follow the key's PEM block, where parsers ignore them,
/// after this mark. It is random, so that a key from outside the process cannot name files.
static MARK: LazyLock<String> = LazyLock::new(|| format!("{:032x}", u128::from_le_bytes(random::bytes())));

/// Reads the files, and remembers where they are.
///
/// # Errors
/// Usage, if one cannot be read.
pub fn load(ca: &Path, cert: &Path, key: &Path) -> Result<TlsConfig, ClientError> {
    let read = |path: &Path, wanted| {
        let name = holdfast_daemon::credentials::secret::shown(path);
        let unreadable = |error| ClientError::Usage(format!("cannot read the TLS file {name}: {error}"));
        pem_file::read(path, wanted).map(String::into_bytes).map_err(unreadable)
    };
    let (ca_pem, cert_pem) = (read(ca, Wanted::Certificate)?, read(cert, Wanted::Certificate)?);
    let paths = [ca, cert, key].map(|path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    let key_pem = read(key, Wanted::Key)?;
    let [ca, cert, key] = paths.each_ref().map(|path| path.as_os_str().as_bytes());
    Ok(TlsConfig { ca_pem, cert_pem, key_pem: [&key_pem, MARK.as_bytes(), ca, cert, key].join(&0) })
}

/// Those that `load` was given. None: the files are not read again.
pub fn paths(tls: &TlsConfig) -> Option<[PathBuf; 3]> {
    let [_, mark, paths @ ..]: [&[u8]; 5] = tls.key_pem.split(|byte| *byte == 0).collect::<Vec<_>>().try_into().ok()?;
    (mark == MARK.as_bytes()).then(|| paths.map(|path| OsStr::from_bytes(path).into()))
}

/// From now on, the files are not read again.
pub fn forget_paths(tls: &mut TlsConfig) {
    tls.key_pem.truncate(contents(tls)[2].len());
}

pub(crate) fn contents(tls: &TlsConfig) -> [&[u8]; 3] {
    [&tls.ca_pem, &tls.cert_pem, tls.key_pem.split(|byte| *byte == 0).next().unwrap_or_default()]
}

/// The identity in the certificate. None: it is unreadable.
pub fn owner(tls: &TlsConfig) -> Option<certificate::Identity> {
    certificate::Identity::of(&CertificateDer::from_pem_slice(&tls.cert_pem).ok()?).ok()
}

/// When the certificate expires, in seconds since 1970. 0: it is unreadable.
pub(crate) fn ends(tls: &TlsConfig) -> u64 {
    let first = CertificateDer::from_pem_slice(&tls.cert_pem).ok();
    first.and_then(|first| certificate::ends(&first)).map_or(0, |ends| ends.as_secs())
}

/// Whether a running client can go on with `new` in place of `old`. Both have the texts of their files.
///
/// # Errors
/// `new` is unusable, or names another owner, who could not keep the session.
pub fn check(old: &TlsConfig, new: &TlsConfig) -> Result<(), ClientError> {
    let parsed = |tls: &TlsConfig| {
        let clean = |pem: &[u8], wanted| {
            let blocks = pem_file::blocks(&String::from_utf8_lossy(pem), wanted);
            blocks.map(String::into_bytes).map_err(|mistake| ClientError::Usage(format!("a TLS file: {mistake}")))
        };
        let (ca_pem, cert_pem) = (clean(&tls.ca_pem, Wanted::Certificate)?, clean(&tls.cert_pem, Wanted::Certificate)?);
        let owner = CertificateDer::from_pem_slice(&cert_pem).ok().and_then(|der| certificate::Identity::of(&der).ok());
        Ok::<_, ClientError>((owner, TlsConfig { ca_pem, cert_pem, key_pem: clean(&tls.key_pem, Wanted::Key)? }))
    };
    let ((before, _), (after, new)) = (parsed(old)?, parsed(new)?);
    if let Some(before) = before.filter(|before| Some(before) != after.as_ref()) {
        return Err(ClientError::Usage(format!("the new certificate is not that of {before}")));
    }
    channel::endpoint("localhost", Some(&new)).map(drop)
}

/// The files, if they have changed.
async fn renewed(old: &TlsConfig) -> Result<Option<TlsConfig>, ClientError> {
    let Some([ca, cert, key]) = paths(old) else { return Ok(None) };
    // A pipe can be read only once, and a key may have been removed on purpose.
    let read = move || [&ca, &cert, &key].iter().all(|path| path.is_file()).then(|| load(&ca, &cert, &key));
    let new = task::spawn_blocking(read).await.unwrap_or_default().transpose()?;
    let Some(new) = new.filter(|new| contents(new) != contents(old)) else { return Ok(None) };
    channel::endpoint("localhost", Some(&new)).map(|_| Some(new))
}

/// Connects with the files as they are now.
pub(crate) async fn connect(addr: &str, config: &MetaConfig) -> Result<Channel, AttachError> {
    let Some(first) = &config.tls else { return channel::connect(addr, None).await };
    channel::connect(addr, Some(renewed(first).await.unwrap_or_default().as_ref().unwrap_or(first))).await
}

/// Passes each renewal of the files to `renew`, and warns once a day if the certificate ends soon. Never returns.
pub(crate) async fn follow(mut current: TlsConfig, renew: impl Fn(&TlsConfig)) {
    let mut failure_count = 0;
    for look in (0..LOOKS_A_DAY).cycle() {
        let found = renewed(&current).await;
        failure_count = if found.is_err() { failure_count + 1 } else { 0 };
        match found {
            Ok(Some(new)) => {
                renew(&new);
                tracing::info!(until = tls::day(ends(&new)), "loaded renewed certificates");
                current = new;
            }
            Err(error) if failure_count == FAILURES_TO_LOG => {
                tracing::error!(%error, "renewed certificates cannot be used: the old ones stay");
            }
            Ok(None) | Err(_) => {}
        }
        // Short commands have ended before the second look.
        if look == 1
            && let Some(ending) = tls::ending(ends(&current), UnixTime::now().as_secs())
        {
            tracing::warn!(
                "the certificate of this client {ending}: renew it with `holdfast setup` or `holdfast renew`"
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_from_outside_names_no_files() {
        let with = |mark: &str| TlsConfig {
            ca_pem: Vec::new(),
            cert_pem: Vec::new(),
            key_pem: format!("key\0{mark}\0/a\0/b\0/c").into(),
        };
        let mut own = with(&MARK);
        assert_eq!((paths(&own), paths(&with("guessed"))), (Some(["/a", "/b", "/c"].map(PathBuf::from)), None));
        forget_paths(&mut own);
        assert_eq!(own.key_pem, b"key");
    }
}
