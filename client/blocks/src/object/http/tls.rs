//! Verifies the certificate of a store. The machine's authorities count, or those of `SSL_CERT_FILE` and
//! `SSL_CERT_DIR`.
//!
//! A certificate that is itself among the trusted ones may have two traits that rustls refuses and curl accepts: it is
//! marked as an authority, or has its host only in the common name. `openssl req -x509` gives it both. Its dates, its
//! name and the server's key are always verified.
//!
//! Before a certificate is refused, the trusted ones are loaded again. So a running mount accepts the new certificate
//! of its store as soon as the operator has installed it.

use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The object identifier 2.5.4.3 in DER.
const COMMON_NAME: [u8; 5] = [0x06, 0x03, 0x55, 0x04, 0x03];
/// One HTTP client loads the trusted certificates at most once in this time. A machine has about 150 of them.
const RELOAD_PAUSE: Duration = Duration::from_secs(2);

/// The TLS settings of one HTTP client.
pub fn config() -> Result<ClientConfig, Error> {
    let provider = Arc::new(crypto::aws_lc_rs::default_provider());
    let verifier = Verifier { algorithms: provider.signature_verification_algorithms, trusted: Mutex::default() };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// The certificates that the operator trusts.
#[derive(Debug)]
struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    /// The same, as issuers of others.
    roots: RootCertStore,
    loaded: Instant,
}

impl Trusted {
    fn new(certificates: Vec<CertificateDer<'static>>) -> Trusted {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Trusted { certificates, roots, loaded: Instant::now() }
    }
}

/// rustls's own checks, with the two exceptions.
#[derive(Debug)]
struct Verifier {
    algorithms: WebPkiSupportedAlgorithms,
    /// Loaded at the first handshake, so plain HTTP needs no certificates.
    trusted: Mutex<Option<Arc<Trusted>>>,
}

impl Verifier {
    /// A failure to load them is not cached: the process may only be short of file descriptors.
    fn trusted(&self, age_max: Duration) -> Result<Arc<Trusted>, Error> {
        let mut known = self.trusted.lock();
        if let Some(trusted) = known.as_ref().filter(|trusted| trusted.loaded.elapsed() < age_max) {
            return Ok(trusted.clone());
        }
        let loaded = rustls_native_certs::load_native_certs();
        for error in &loaded.errors {
            tracing::warn!(%error, "cannot load a trusted certificate");
        }
        if loaded.certs.is_empty() {
            return Err(CertificateError::UnknownIssuer.into());
        }
        Ok(known.insert(Arc::new(Trusted::new(loaded.certs))).clone())
    }

    fn verify(
        &self,
        Trusted { certificates, roots, .. }: &Trusted,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned = certificates.iter().any(|trusted| trusted[..] == certificate[..]);
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all) {
            // webpki checks the dates before this mark.
            Err(error) if is_pinned && is_marked_as_authority(&error) => {}
            verified => verified?,
        }
        match verify_server_name(&parsed, host) {
            Err(error) if is_pinned && lacks_alternative_names(&error) && has_common_name(certificate, host) => {}
            verified => verified?,
        }
        Ok(ServerCertVerified::assertion())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |age_max| self.verify(&*self.trusted(age_max)?, certificate, intermediates, host, now);
        verify(Duration::MAX).or_else(|_| verify(RELOAD_PAUSE))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

pub fn is_marked_as_authority(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(cause)) = error else { return false };
    matches!(cause.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

fn lacks_alternative_names(error: &Error) -> bool {
    let Error::InvalidCertificate(cause) = error else { return false };
    matches!(cause, CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty())
}

/// Only for a trusted certificate: this searches the subject for the attribute, and does not parse it.
fn has_common_name(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    let Ok(parsed) = webpki::EndEntityCert::try_from(certificate) else { return false };
    let host = host.to_str();
    parsed.subject().windows(COMMON_NAME.len() + 2 + host.len()).any(|attribute| {
        let Some([_string_type, len, name @ ..]) = attribute.strip_prefix(&COMMON_NAME) else { return false };
        usize::from(*len) == host.len() && name.eq_ignore_ascii_case(host.as_bytes())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A certificate for store.test that is valid for two days.
    fn self_signed(more: &str) -> CertificateDer<'static> {
        let dir = tempfile::tempdir().expect("tempdir");
        let args = format!("req -x509 -newkey ed25519 -nodes -keyout key -outform der -days 2 {more}");
        let mut openssl = std::process::Command::new("openssl");
        openssl.current_dir(&dir).args(args.split_whitespace()).args(["-subj", "/O=other.test/CN=store.test"]);
        let made = openssl.output().expect("runs openssl");
        assert!(made.status.success(), "{made:?}");
        made.stdout.into()
    }

    fn accepts(trusted: &CertificateDer<'static>, shown: &CertificateDer<'_>, host: &str, in_days: i64) -> bool {
        let algorithms = crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        let verifier = Verifier { algorithms, trusted: Some(Arc::new(Trusted::new(vec![trusted.clone()]))).into() };
        let time = Duration::from_secs(UnixTime::now().as_secs().saturating_add_signed(in_days * 86_400));
        let host = ServerName::try_from(host).expect("a name");
        verifier.verify_server_cert(shown, &[], &host, &[], UnixTime::since_unix_epoch(time)).is_ok()
    }

    #[test]
    fn a_self_signed_certificate_needs_trust_its_dates_and_its_name() {
        let plain = self_signed("");
        assert!(accepts(&plain, &plain, "Store.test", 1));
        assert!(!accepts(&plain, &self_signed(""), "store.test", 1), "another key");
        for in_days in [-1, 3] {
            assert!(!accepts(&plain, &plain, "store.test", in_days), "{in_days}");
        }
        for host in ["other.test", "store", "store.test.example", "127.0.0.1"] {
            assert!(!accepts(&plain, &plain, host, 1), "{host}");
        }
    }

    #[test]
    fn alternative_names_replace_the_common_name() {
        let named = self_signed("-addext subjectAltName=IP:127.0.0.1");
        assert!(accepts(&named, &named, "127.0.0.1", 1));
        assert!(!accepts(&named, &named, "store.test", 1));
    }
}
