//! Cipher: encrypts the contents of a volume. Neither the cluster nor the store ever has its key.
//!
//! Everything comes from the data key of the volume (key.rs):
//! - Each object has a key of its own, from a random number in its header. So no nonce is ever used twice, whatever
//!   retries, copies and restored volumes do. It encrypts each frame with AES-256-GCM (frames.rs).
//! - Inline data and the cache on disk are cut and joined by whoever keeps them, so their length must not change:
//!   AES-256 in counter mode, at the place that the bytes have in their slice. A slice has the same bytes there for
//!   ever.
//! - A restored or loaded volume may number slices as another volume with the same data key does. So its new sessions
//!   get other keys for counter mode, from a random salt. The slices of older sessions keep theirs.
//!
//! In counter mode, a checksum finds accidents, but no forger. A salt has 128 bits. The salts follow the data key in
//! the option `data_key`, and go into backups and dumps with it. `restore --as` needs no salt, because two volumes of
//! one cluster never have the same session numbers.

use super::juicefs_key::JuicefsKey;
use crate::body::Body;
use crate::buffer::AlignedBuf;
use crate::keys::BlockName;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use aws_lc_rs::iv::FixedLength;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::slice_id;
use std::fmt;
use std::sync::Arc;

pub(super) const KEY_BYTES: usize = 32;
pub const SALT_BYTES: usize = 16;
pub(crate) const TAG_BYTES: usize = 16;
const AES_BLOCK: usize = 16;

/// What is encrypted at its place. The same bytes look different in each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    Inline,
    Cache,
}

pub struct Cipher {
    objects: Prk,
    streams: Streams,
    /// Each with the first session that uses it, oldest first.
    later_streams: Vec<(u64, Streams)>,
    pub(super) juicefs: Option<JuicefsKey>,
}

/// The keys for counter mode.
struct Streams {
    inline: EncryptingKey,
    cache: EncryptingKey,
}

impl Streams {
    /// The salt of a volume that was never restored is empty.
    fn new(root: &Prk, salt: &[u8]) -> Result<Streams, ClientError> {
        let stream = |purpose: &[u8]| {
            let mut key = [0; KEY_BYTES];
            root.expand(&[purpose, salt], HKDF_SHA256).and_then(|key_of| key_of.fill(&mut key))?;
            EncryptingKey::ctr(UnboundCipherKey::new(&AES_256, &key)?)
        };
        let failed = |_| ClientError::Failed("cannot make keys".to_owned());
        Ok(Streams { inline: stream(b"inline").map_err(failed)?, cache: stream(b"cache").map_err(failed)? })
    }
}

// Written by hand, so that no key is ever logged.
impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cipher")
    }
}

/// The key of one object.
#[derive(Clone)]
pub struct ObjectKey(Arc<LessSafeKey>);

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ObjectKey")
    }
}

/// A random number for a new object.
pub fn fresh_salt() -> [u8; SALT_BYTES] {
    random::bytes()
}

/// A whole object as local disks have it, or the other way round.
pub(crate) fn for_disk(cipher: &Option<Arc<Cipher>>, name: BlockName, body: Body) -> Body {
    let Some(cipher) = cipher else { return body };
    let crypt = |offset: usize, bytes| cipher.crypt(Kept::Cache, name.slice_id, name.index, offset as u64, bytes);
    Body { bytes: crypt(0, &body.bytes), tail: crypt(body.bytes.len(), &body.tail) }
}

impl Cipher {
    /// None: the object is damaged.
    pub(crate) fn open_juicefs(&self, object: &[u8]) -> Option<Vec<u8>> {
        self.juicefs.as_ref()?.open(object)
    }

    pub fn new(key: &[u8]) -> Result<Cipher, ClientError> {
        let root = Salt::new(HKDF_SHA256, b"holdfast").extract(key);
        Ok(Cipher { streams: Streams::new(&root, &[])?, objects: root, later_streams: Vec::new(), juicefs: None })
    }

    /// The key of the volume's backups. It does not reveal the data key, or the key of any object.
    pub fn backup_key(&self) -> Result<[u8; KEY_BYTES], ClientError> {
        let mut key = [0; KEY_BYTES];
        let filled = self.objects.expand(&[b"backups"], HKDF_SHA256).and_then(|derived| derived.fill(&mut key));
        filled.map(|()| key).map_err(|_| ClientError::Failed("cannot derive the key of backups".to_owned()))
    }

    /// `salts`: each with the first session that uses it, oldest first.
    pub(super) fn with_salts(mut self, salts: Vec<(u64, Vec<u8>)>) -> Result<Cipher, ClientError> {
        for (first_session, salt) in salts {
            self.later_streams.push((first_session, Streams::new(&self.objects, &salt)?));
        }
        Ok(self)
    }

    pub(crate) fn object_key(&self, salt: &[u8; SALT_BYTES], name: BlockName) -> Option<ObjectKey> {
        let (slice, index) = (name.slice_id.to_le_bytes(), name.index.to_le_bytes());
        let info = [b"object".as_slice(), salt, &slice, &index];
        let key = UnboundKey::from(self.objects.expand(&info, &AES_256_GCM).ok()?);
        Some(ObjectKey(Arc::new(LessSafeKey::new(key))))
    }

    /// Encrypts or decrypts bytes of a slice, which begin at this offset of its block.
    pub fn crypt(&self, kept: Kept, slice_id: u64, index: u32, offset: u64, bytes: &[u8]) -> Bytes {
        let later = self.later_streams.iter().rfind(|(first, _)| *first <= slice_id::session(slice_id));
        let streams = later.map_or(&self.streams, |(_, streams)| streams);
        let key = if kept == Kept::Inline { &streams.inline } else { &streams.cache };
        let (first, skip) = (offset / AES_BLOCK as u64, offset as usize % AES_BLOCK);
        let mut place = [0; AES_BLOCK];
        place[..8].copy_from_slice(&slice_id.to_be_bytes());
        place[8..12].copy_from_slice(&index.to_be_bytes());
        place[12..].copy_from_slice(&(first as u32).to_be_bytes());
        let mut crypted = AlignedBuf::with_capacity(skip + bytes.len());
        crypted.extend(&[0; AES_BLOCK][..skip], 0);
        crypted.extend(bytes, 0);
        // Counter mode takes every length. What could not be encrypted would not decrypt to itself, and is noticed.
        let done = key.less_safe_encrypt(crypted.as_mut_slice(), EncryptionContext::Iv128(FixedLength::from(place)));
        if done.is_ok() { crypted.freeze().slice(skip..) } else { Bytes::new() }
    }
}

impl ObjectKey {
    fn nonce(number: u32) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[..4].copy_from_slice(&number.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }

    /// Encrypts the end of a buffer, from this offset on, and appends the tag. Each number is used once.
    pub fn seal(&self, number: u32, bytes: &mut Vec<u8>, from: usize) -> Option<()> {
        let tag = self.0.seal_in_place_separate_tag(ObjectKey::nonce(number), Aad::empty(), &mut bytes[from..]).ok()?;
        bytes.extend_from_slice(tag.as_ref());
        Some(())
    }

    /// None: it was changed.
    pub fn open(&self, number: u32, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = bytes.to_vec();
        let len = self.0.open_in_place(ObjectKey::nonce(number), Aad::empty(), &mut bytes).ok()?.len();
        bytes.truncate(len);
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encrypted_bytes_can_be_cut_anywhere() {
        let cipher = Cipher::new(&[7; 32]).expect("a cipher");
        let plain: Vec<u8> = (0..1000_u32).map(|at| (at / 3) as u8).collect();
        let crypt = |kept, id, offset, bytes: &[u8]| cipher.crypt(kept, id, 0, offset, bytes);
        let encrypted = crypt(Kept::Inline, 5, 0, &plain);
        assert_eq!(encrypted.len(), plain.len());
        assert_ne!(&encrypted[..], &plain[..]);
        for (from, to) in [(0, 1000), (1, 2), (15, 17), (16, 500), (999, 1000), (33, 33)] {
            assert_eq!(&crypt(Kept::Inline, 5, from as u64, &encrypted[from..to])[..], &plain[from..to]);
        }
        assert_ne!(crypt(Kept::Inline, 6, 0, &plain), encrypted);
        assert_ne!(crypt(Kept::Cache, 5, 0, &plain), encrypted);
    }

    #[test]
    fn an_object_opens_with_its_own_key_only() {
        let (cipher, name) = (Cipher::new(&[7; 32]).expect("a cipher"), BlockName { slice_id: 5, index: 0, len: 9 });
        let key = cipher.object_key(&[1; SALT_BYTES], name).expect("a key");
        let mut sealed = b"secret".to_vec();
        key.seal(3, &mut sealed, 0).expect("seals");
        assert_eq!(sealed.len(), 6 + TAG_BYTES);
        assert_eq!(key.open(3, &sealed).as_deref(), Some(&b"secret"[..]));
        assert_eq!(key.open(4, &sealed), None);
        for (salt, slice_id) in [([2; SALT_BYTES], 5), ([1; SALT_BYTES], 6)] {
            let other = cipher.object_key(&salt, BlockName { slice_id, ..name }).expect("a key");
            assert_eq!(other.open(3, &sealed), None);
        }
    }
}
