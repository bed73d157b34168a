//! Pure: reads what a renewal keeps of a certificate (RFC 5280, section 4.1). webpki shows no addresses.

use core::net::IpAddr;
use rcgen::{PublicKeyData, SignatureAlgorithm};
use yasna::Tag;
use yasna::models::TaggedDerValue;

/// The object identifier 2.5.29.17, encoded.
const ALTERNATIVE_NAMES: &[u8] = &[0x06, 3, 0x55, 29, 17];
const DNS_NAME: u64 = 2;
const IP_ADDRESS: u64 = 7;
/// Place of the public key among the signed fields. The extensions come last.
const KEY_FIELD: usize = 6;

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
    pub fn of(certificate: &[u8]) -> Option<Subject> {
        let signed = fields(fields(certificate)?.first()?)?;
        let mut extensions = fields(tagged(signed.last()?)?.value())?.into_iter().filter_map(|der| fields(&der));
        let names = extensions.find(|parts| parts.first().is_some_and(|id| id == ALTERNATIVE_NAMES))?;
        let hosts = fields(tagged(names.last()?)?.value())?.iter().filter_map(|name| host(&tagged(name)?)).collect();
        Some(Subject { hosts, key: key(signed.get(KEY_FIELD)?)? })
    }
}

fn fields(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |reader| reader.collect_sequence_of(|field| field.read_der())).ok()
}

fn tagged(der: &[u8]) -> Option<TaggedDerValue> {
    yasna::parse_der(der, |reader| reader.read_tagged_der()).ok()
}

fn host(name: &TaggedDerValue) -> Option<String> {
    let bytes = name.value();
    if name.tag() == Tag::context(DNS_NAME) {
        return String::from_utf8(bytes.to_vec()).ok();
    }
    let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from).or(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.ok().filter(|_| name.tag() == Tag::context(IP_ADDRESS)).map(|address| address.to_string())
}

fn key(info: &[u8]) -> Option<PublicKey> {
    use rcgen::{
        PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519, PKCS_RSA_SHA256,
    };
    // The first byte counts the unused bits.
    let bytes = tagged(fields(info)?.last()?)?.value().get(1..)?.to_vec();
    [&PKCS_ECDSA_P256_SHA256, &PKCS_ECDSA_P384_SHA384, &PKCS_ECDSA_P521_SHA512, &PKCS_ED25519, &PKCS_RSA_SHA256]
        .map(|algorithm| PublicKey { bytes: bytes.clone(), algorithm })
        .into_iter()
        .find(|key| key.subject_public_key_info() == info)
}
