//! This node's certificate and key, and the certificate authority that it trusts. Renewed files are loaded without a
//! restart: on SIGHUP, and within seconds.

pub(crate) mod callers;
mod verifier;

use crate::error::MetadError;
use callers::Callers;
use holdfast_daemon::credentials::certificate;
use holdfast_daemon::files::pem_file::{self, Wanted};
use holdfast_daemon::net::tls;
use parking_lot::RwLock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use verifier::Unrevoked;

const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// One warning in this many looks, which is one a day.
const WARN_LOOKS: u32 = 86_400 / LOOK_INTERVAL.as_secs() as u32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsPaths {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
}

pub struct Certificates {
    paths: TlsPaths,
    loaded: RwLock<Loaded>,
    pub(crate) callers: Arc<Callers>,
}

/// PEM.
#[derive(PartialEq, Eq)]
struct Files {
    ca: Vec<u8>,
    cert: Vec<u8>,
    key: Vec<u8>,
}

struct Loaded {
    files: Files,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    ends: Option<UnixTime>,
    key_id: String,
}

fn read(what: &'static str, path: &Path, wanted: Wanted) -> Result<Vec<u8>, MetadError> {
    pem_file::read(path, wanted).map(String::into_bytes).map_err(|source| MetadError::File {
        what,
        path: holdfast_daemon::credentials::secret::shown(path).into(),
        source,
    })
}

impl Files {
    fn read(paths: &TlsPaths) -> Result<Files, MetadError> {
        Ok(Files {
            ca: read("read TLS CA", &paths.ca, Wanted::Certificate)?,
            cert: read("read TLS certificate", &paths.cert, Wanted::Certificate)?,
            key: read("read TLS key", &paths.key, Wanted::Key)?,
        })
    }
}

impl Loaded {
    /// Mutual TLS. One authority signs the certificates of peers and clients, and this node's certificate serves for
    /// both directions.
    fn new(files: Files, callers: &Arc<Callers>) -> Result<Loaded, Box<dyn Error + Send + Sync>> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(&files.ca) {
            roots.add(root?)?;
        }
        let roots = Arc::new(roots);
        let chain = CertificateDer::pem_slice_iter(&files.cert).collect::<Result<Vec<_>, _>>()?;
        let ends = chain.first().and_then(certificate::ends);
        let key_id = chain.first().and_then(certificate::key_id).unwrap_or_default();
        let key = PrivateKeyDer::from_pem_slice(&files.key)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let inner = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
        let verifier = Arc::new(Unrevoked { inner, callers: callers.clone() });
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())?;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;
        server.alpn_protocols = vec![b"h2".to_vec()];
        client.alpn_protocols.clone_from(&server.alpn_protocols);
        let (acceptor, connector) = (TlsAcceptor::from(Arc::new(server)), TlsConnector::from(Arc::new(client)));
        Ok(Loaded { files, acceptor, connector, ends, key_id })
    }
}

fn load(paths: &TlsPaths, files: Files, callers: &Arc<Callers>) -> Result<Loaded, MetadError> {
    Loaded::new(files, callers).map_err(|error| {
        let why = tls::mismatch(&*error).map_or_else(|| error.to_string(), str::to_owned);
        let TlsPaths { ca, cert, key } = paths;
        MetadError::Tls(format!("{} with {}, and {}: {why}", cert.display(), key.display(), ca.display()))
    })
}

impl Certificates {
    /// # Errors
    /// A file cannot be read, is damaged, or does not fit the others.
    pub fn open(paths: &TlsPaths) -> Result<Arc<Certificates>, MetadError> {
        let callers = Arc::default();
        let loaded = RwLock::new(load(paths, Files::read(paths)?, &callers)?);
        Ok(Arc::new(Certificates { paths: paths.clone(), loaded, callers }))
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.loaded.read().acceptor.clone()
    }

    pub(crate) fn connector(&self) -> TlsConnector {
        self.loaded.read().connector.clone()
    }

    /// When this node's certificate expires, in seconds since 1970. 0: not known.
    pub fn ends(&self) -> u64 {
        self.loaded.read().ends.map_or(0, |ends| ends.as_secs())
    }

    pub(crate) fn key_id(&self) -> String {
        self.loaded.read().key_id.clone()
    }

    /// Loads the files if they have changed. Keeps the old ones if the new ones cannot be used.
    pub fn reload(&self) {
        let renewed = Files::read(&self.paths).and_then(|files| match files == self.loaded.read().files {
            true => Ok(None),
            false => load(&self.paths, files, &self.callers).map(Some),
        });
        match renewed {
            Ok(None) => {}
            Ok(Some(loaded)) => {
                *self.loaded.write() = loaded;
                tracing::info!(until = tls::day(self.ends()), "loaded renewed certificates");
            }
            Err(error) => {
                let error = error.one_line();
                tracing::error!(error, "renewed certificates cannot be used: the old ones stay");
            }
        }
    }

    fn warn(&self) {
        if let Some(ending) = tls::ending(self.ends(), UnixTime::now().as_secs()) {
            tracing::warn!(
                "the certificate {} {ending}: renew it with `holdfast cert node`",
                self.paths.cert.display()
            );
        }
    }

    /// Looks for renewed files, and warns before the certificate expires. Runs until the process ends.
    pub async fn watch(self: Arc<Certificates>) {
        for look in (0..WARN_LOOKS).cycle() {
            if look == 0 {
                self.warn();
            }
            metrics::gauge!(crate::metrics::CERTIFICATE_ENDS).set(self.ends() as f64);
            metrics::gauge!(crate::metrics::CLIENT_CERTIFICATE_ENDS).set(self.callers.first_end() as f64);
            tokio::time::sleep(LOOK_INTERVAL).await;
            let this = self.clone();
            // A busy disk must not hold up a thread that serves clients.
            let _ = crate::blocking::spawn(move || this.reload()).await;
        }
    }
}
