//! The driver's own certificate: notices when Kubernetes has put a renewed one into its files. Mounts before
//! version 0.5 do not notice that by themselves.

use crate::mounts::digest;
use holdfast_meta::config::TlsConfig;
use holdfast_meta::renewal;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A change of a Secret is on all machines within two minutes.
const LOOKS_EVERY: Duration = Duration::from_secs(5);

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

#[derive(Clone, Debug)]
pub struct Certificate {
    pub files: TlsFiles,
    /// Of the files' text. Empty: there are none.
    pub digest: String,
    looked: Instant,
}

impl Certificate {
    pub fn new(files: TlsFiles) -> Certificate {
        let mut certificate = Certificate { files, digest: String::new(), looked: Instant::now() };
        certificate.read();
        certificate
    }

    /// The files, if they have changed. Looks only from time to time.
    pub fn renewed(&mut self) -> Option<TlsConfig> {
        if self.looked.elapsed() < LOOKS_EVERY {
            return None;
        }
        self.looked = Instant::now();
        self.read()
    }

    fn read(&mut self) -> Option<TlsConfig> {
        // Files that cannot be read are just being replaced.
        let mut tls = self.files.read()?;
        renewal::forget_paths(&mut tls);
        let text = [&tls.ca_pem, &tls.cert_pem, &tls.key_pem].map(|pem| String::from_utf8_lossy(pem));
        let found = digest(&text.join("\0"));
        let is_new = found != self.digest;
        self.digest = found;
        is_new.then_some(tls)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_one_file_is_noticed_once() {
        let dir = tempfile::tempdir().expect("directory");
        let [ca, cert, key] = ["ca", "cert", "key"].map(|name| Some(dir.path().join(name)));
        let pem = |name: &str, text: &str| {
            let label = if name == "key" { "PRIVATE KEY" } else { "CERTIFICATE" };
            format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
        };
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), pem(name, text)).expect("writes");
        let mut certificate = Certificate::new(TlsFiles { ca, cert, key });
        assert!(certificate.digest.is_empty() && certificate.read().is_none());
        write("ca", "");
        write("key", "");
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(dir.path().join("key"), private).expect("closes the key");
        write("cert", "old");
        assert!(certificate.read().is_some() && certificate.read().is_none());
        let before = certificate.digest.clone();
        write("cert", "new");
        assert!(certificate.renewed().is_none(), "it has just looked");
        assert_eq!(certificate.read().expect("is new").cert_pem, pem("cert", "new").as_bytes());
        assert_ne!(certificate.digest, before);
    }
}
