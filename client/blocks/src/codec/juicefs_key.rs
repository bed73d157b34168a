//! Pure: opens objects that JuiceFS has encrypted. Each has a key of its own, which the volume's RSA key wraps.
//!
//! `length of the wrapped key u16, big-endian | length of the nonce u8 | wrapped key | nonce | content | tag`

use aws_lc_rs::aead::{AES_256_GCM, Aad, Algorithm, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::rsa::{OAEP_SHA256_MGF1SHA256, OaepPrivateDecryptingKey, PrivateDecryptingKey};

/// The label of OAEP with which JuiceFS wraps keys.
const LABEL: &[u8] = b"keys";
pub const DEFAULT_ALGORITHM: &str = "aes256gcm-rsa";

/// By JuiceFS's name. None: Holdfast does not have it.
pub fn algorithm(name: &str) -> Option<&'static Algorithm> {
    match name {
        DEFAULT_ALGORITHM => Some(&AES_256_GCM),
        "chacha20-rsa" => Some(&CHACHA20_POLY1305),
        _ => None,
    }
}

pub struct JuicefsKey {
    rsa: OaepPrivateDecryptingKey,
    algorithm: &'static Algorithm,
}

impl JuicefsKey {
    /// None: this is no RSA key of 2048 to 8192 bits, or the algorithm is unknown.
    pub fn new(pkcs8: &[u8], algorithm_name: &str) -> Option<JuicefsKey> {
        let rsa = OaepPrivateDecryptingKey::new(PrivateDecryptingKey::from_pkcs8(pkcs8).ok()?).ok()?;
        Some(JuicefsKey { rsa, algorithm: algorithm(algorithm_name)? })
    }

    /// None: the object is damaged, or has another key.
    pub fn open(&self, object: &[u8]) -> Option<Vec<u8>> {
        let (&[high, low, nonce_len], rest) = object.split_first_chunk()?;
        let (wrapped, rest) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())?;
        let (nonce, sealed) = rest.split_at_checked(nonce_len.into())?;
        let mut key = vec![0; self.rsa.min_output_size()];
        let key = self.rsa.decrypt(&OAEP_SHA256_MGF1SHA256, wrapped, &mut key, Some(LABEL)).ok()?;
        let key = LessSafeKey::new(UnboundKey::new(self.algorithm, key).ok()?);
        let mut content = sealed.to_vec();
        let len =
            key.open_in_place(Nonce::try_assume_unique_for_key(nonce).ok()?, Aad::empty(), &mut content).ok()?.len();
        content.truncate(len);
        Some(content)
    }
}
