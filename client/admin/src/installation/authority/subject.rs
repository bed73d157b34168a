//! Pure: reads what a renewal keeps of a certificate (RFC 5280, section 4.1). webpki shows no addresses.

use core::net::IpAddr;
use holdfast_daemon::credentials::certificate;
use rcgen::{PublicKeyData, SignatureAlgorithm};
use x509_parser::extensions::GeneralName;
use x509_parser::x509::SubjectPublicKeyInfo;

pub struct Subject {
    /// Names and addresses.
    pub hosts: Vec<String>,
    pub(super) key: PublicKey,
}

pub(super) struct PublicKey {
    bytes: Vec<u8>,
    algorithm: &'static SignatureAlgorithm,
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl Subject {
    /// None: the certificate is damaged, has no alternative names, or has an unknown kind of key.
    pub fn of(der: &[u8]) -> Option<Subject> {
        let parsed = certificate::parse(der)?;
        let names = parsed.subject_alternative_name().ok().flatten()?;
        let hosts = names.value.general_names.iter().filter_map(host).collect();
        Some(Subject { hosts, key: key(parsed.public_key())? })
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
            v4.or(v6).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

fn key(info: &SubjectPublicKeyInfo<'_>) -> Option<PublicKey> {
    use rcgen::{
        PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519, PKCS_RSA_SHA256,
    };
    [&PKCS_ECDSA_P256_SHA256, &PKCS_ECDSA_P384_SHA384, &PKCS_ECDSA_P521_SHA512, &PKCS_ED25519, &PKCS_RSA_SHA256]
        .map(|algorithm| PublicKey { bytes: info.subject_public_key.data.to_vec(), algorithm })
        .into_iter()
        .find(|key| key.subject_public_key_info() == info.raw)
}
