//! Reads the owner's role and name from a certificate, and when it expires. The owner is a URI among the alternative
//! names, such as `holdfast://client/ci-farm`. `holdfast cert` writes such certificates, and any other authority can,
//! too.

use aws_lc_rs::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::fmt;
use std::time::Duration;
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage};
use x509_parser::certificate::X509Certificate;

const SCHEME: &str = "holdfast://";
/// The names of clients that may serve a cache begin like this.
pub const CACHE_PREFIX: &str = "cache@";
const KEY_ID_BYTES: usize = 16;
const NAME_BYTES_MAX: usize = 128;

/// What a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A metadata node, among its peers.
    Node,
    /// Mounts, and other tools that work on files.
    Client,
    /// May do everything that a client may, and change the cluster.
    Admin,
    /// Reads metrics, and nothing else.
    Monitor,
}

impl Role {
    const ALL: [Role; 4] = [Role::Node, Role::Client, Role::Admin, Role::Monitor];

    pub fn name(self) -> &'static str {
        match self {
            Role::Node => "node",
            Role::Client => "client",
            Role::Admin => "admin",
            Role::Monitor => "monitor",
        }
    }
}

/// The owner of a certificate. Displayed as `client/ci-farm`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub role: Role,
    pub name: String,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.role.name(), self.name)
    }
}

impl Identity {
    /// # Errors
    /// Says what is wrong with the name.
    pub fn new(role: Role, name: &str) -> Result<Identity, String> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:@".contains(&byte);
        match name.len() {
            1..=NAME_BYTES_MAX if name.bytes().all(is_plain) => Ok(Identity { role, name: name.to_owned() }),
            _ => Err(format!("\"{name}\" is no name: 1 to {NAME_BYTES_MAX} letters, digits and . - _ : @")),
        }
    }

    /// Whether its owner may be a member of cache groups.
    pub fn serves_cache(&self) -> bool {
        self.role == Role::Client && self.name.starts_with(CACHE_PREFIX)
    }

    /// The URI in the certificate.
    pub fn uri(&self) -> String {
        format!("{SCHEME}{self}")
    }

    /// Parses the output of `to_string`.
    pub fn parse(text: &str) -> Option<Identity> {
        let (role, name) = text.split_once('/')?;
        let role = Role::ALL.into_iter().find(|known| known.name() == role)?;
        Identity::new(role, name).ok()
    }

    /// # Errors
    /// Says why the certificate names no owner. The text continues a sentence that begins with "the certificate".
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Identity, String> {
        let parsed = EndEntityCert::try_from(certificate).map_err(|error| format!("cannot be read: {error}"))?;
        let found = parsed.valid_uri_names().find_map(|uri| Identity::parse(uri.strip_prefix(SCHEME)?));
        found.ok_or_else(|| {
            let names = "holdfast://node/NAME, holdfast://client/NAME or holdfast://admin/NAME";
            format!("names no role: make it with `holdfast cert`, or give it the URI {names}")
        })
    }
}

/// The fields of a certificate. Its signature is not checked. None: it is damaged.
pub fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
    rest.is_empty().then_some(parsed)
}

/// When a certificate expires. None: it cannot be read.
pub fn ends(certificate: &CertificateDer<'_>) -> Option<UnixTime> {
    let seconds = parse(certificate)?.validity().not_after.timestamp();
    Some(UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(seconds).ok()?)))
}

/// Names the key of a certificate: the first half of the SHA-256 of its public key, in hex. A renewal keeps it.
pub fn key_id(certificate: &CertificateDer<'_>) -> Option<String> {
    let hash = digest(&SHA256, &EndEntityCert::try_from(certificate).ok()?.subject_public_key_info());
    Some(hex::encode(&hash.as_ref()[..KEY_ID_BYTES]))
}

pub fn is_key_id(text: &str) -> bool {
    text.len() == 2 * KEY_ID_BYTES && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Checks that `authority` signed the certificate, and that it is valid now.
///
/// # Errors
/// Says why it is not.
pub fn verify(certificate: &CertificateDer<'_>, authority: &CertificateDer<'_>) -> Result<(), webpki::Error> {
    verify_at(certificate, authority, UnixTime::now())
}

/// Whether the authority has signed a certificate, which may have expired since.
pub fn is_issued_by(certificate: &CertificateDer<'_>, authority: &CertificateDer<'_>) -> bool {
    ends(certificate).is_some_and(|ends| verify_at(certificate, authority, ends).is_ok())
}

fn verify_at(
    certificate: &CertificateDer<'_>,
    authority: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<(), webpki::Error> {
    let anchors = [webpki::anchor_from_trusted_cert(authority)?];
    let parsed = EndEntityCert::try_from(certificate)?;
    parsed.verify_for_usage(ALL_VERIFICATION_ALGS, &anchors, &[], now, KeyUsage::client_auth(), None, None).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_read_as_it_was_written() {
        let identity = Identity::new(Role::Client, "ci-farm.7").expect("a name");
        assert_eq!(
            (identity.to_string().as_str(), identity.uri().as_str()),
            ("client/ci-farm.7", "holdfast://client/ci-farm.7")
        );
        assert_eq!(Identity::parse("client/ci-farm.7"), Some(identity));
        for text in ["client", "client/", "root/x", "client/a/b", "client/a b", "Client/a"] {
            assert_eq!(Identity::parse(text), None, "{text}");
        }
    }
}
