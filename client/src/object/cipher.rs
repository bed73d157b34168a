//! Cipher: encrypts the contents of a volume. Neither the cluster nor the store ever has its key.
//!
//! The storage of a volume has a data key, which the key of the users encrypts (`KeyRing`). So a new key of the users
//! rewrites nothing. Everything else comes from the data key:
//! - Each object has a key of its own, from a random number in its header. So no nonce is ever used twice, whatever
//!   retries, copies and restored volumes do. It encrypts each frame with AES-256-GCM (frames.rs).
//! - Inline data and the cache on disk are cut and joined by whoever keeps them, so their length must not change:
//!   AES-256 in counter mode, at the place that the bytes have in their slice. A slice has the same bytes there for
//!   ever.
//! - A restored or loaded volume may number slices as another volume with the same data key does. So its new sessions
//!   get other keys for counter mode, from a random salt. The slices of older sessions keep theirs.

use super::aligned::AlignedBuf;
use super::juicefs_key::JuicefsKey;
use super::keys::BlockName;
use super::{Body, base64, formats};
use crate::error::ClientError;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use aws_lc_rs::iv::FixedLength;
use bytes::Bytes;
use holdfast_daemon::key_ring::KeyRing;
use holdfast_proto::{pb, slice_id};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Names the file with the key of the users.
pub const KEY_VARIABLE: &str = "HOLDFAST_ENCRYPT_KEY";
/// Option of the storage: the encrypted data key. After it comes ` <first session>:<salt>` for each restore, oldest
/// first. They share the option so that no program copies the key without them.
pub const DATA_KEY: &str = "data_key";
/// Context in which it is encrypted. Copies of a volume have the same.
const CONTEXT: &str = "data key of a holdfast volume";
/// Options of a volume that JuiceFS has encrypted: the name of its algorithm, and its RSA key under the data key.
pub const JUICEFS_CIPHER: &str = "juicefs_cipher";
pub const JUICEFS_KEY: &str = "juicefs_key";
/// The RSA key is encrypted like an object with this name, which no block has.
const NO_BLOCK: BlockName = BlockName { slice_id: 0, index: 0, len: 0 };
/// What the command line names instead.
static KEY_FILE: OnceLock<PathBuf> = OnceLock::new();
const KEY_BYTES: usize = 32;
pub const SALT_BYTES: usize = 16;
pub const TAG_BYTES: usize = 16;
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
    juicefs: Option<JuicefsKey>,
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

/// The parts of the option DATA_KEY: the encrypted key, and the salts with the space before each.
pub fn split_key(text: &str) -> (&str, &str) {
    text.split_at(text.find(' ').unwrap_or(text.len()))
}

/// Each salt with its first session.
fn salts_in(salts: &str) -> Result<Vec<(u64, Vec<u8>)>, ClientError> {
    let salt = |text: &str| {
        let (first, salt) = text.split_once(':')?;
        Some((first.parse().ok()?, base64::decode(salt)?))
    };
    let all: Option<_> = salts.split_whitespace().map(salt).collect();
    all.ok_or_else(|| ClientError::Usage(format!("storage option {DATA_KEY} is damaged: it ends with {salts:?}")))
}

/// Gives the sessions from this number on keystreams that no other volume has. No stored slice may be of such a
/// session. Changes nothing in a volume without encryption.
///
/// # Errors
/// The option is damaged.
pub fn renew_streams(storage: &mut pb::Storage, first_session: u64) -> Result<(), ClientError> {
    let Some((sealed, salts)) = storage.options.get(DATA_KEY).map(|text| split_key(text)) else { return Ok(()) };
    let older = salts_in(salts)?.into_iter().filter(|(first, _)| *first < first_session);
    let salts = older.chain([(first_session, fresh_salt().to_vec())]);
    let text = salts.fold(sealed.to_owned(), |text, (first, salt)| format!("{text} {first}:{}", base64::encode(&salt)));
    storage.options.insert(DATA_KEY.to_owned(), text);
    storage.options.insert(formats::VERIFY.to_owned(), formats::GUARD_STREAMS.to_owned());
    Ok(())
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

/// Makes this process take the key of the users from this file.
pub fn use_key(file: &Path) {
    KEY_FILE.get_or_init(|| file.to_path_buf());
}

/// A random number for a new object.
pub fn fresh_salt() -> [u8; SALT_BYTES] {
    rand::random()
}

/// A new data key, for a volume that is made. `keys`: those of the users.
///
/// # Errors
/// There is no key.
pub fn begin(storage: &mut pb::Storage, keys: &KeyRing) -> Result<(), ClientError> {
    let mut key = [0; KEY_BYTES];
    let drawn = aws_lc_rs::rand::fill(&mut key).ok();
    let sealed = drawn.and_then(|()| keys.seal(CONTEXT, &key));
    let sealed = sealed.ok_or_else(|| ClientError::Usage("the file has no key".to_owned()))?;
    storage.options.insert(DATA_KEY.to_owned(), base64::encode(&sealed));
    formats::guard(storage);
    Ok(())
}

/// Encrypts the data key with the first of `keys`. One of them must be the old one.
///
/// # Errors
/// The volume is not encrypted, or none of the keys is right.
pub fn change_key(storage: &mut pb::Storage, keys: &KeyRing) -> Result<(), ClientError> {
    let (sealed, salts) = storage.options.get(DATA_KEY).map(|text| split_key(text)).unzip();
    let sealed =
        sealed.and_then(base64::decode).ok_or_else(|| ClientError::Usage("the volume is not encrypted".to_owned()))?;
    let key = keys.open(CONTEXT, &sealed).ok_or_else(|| {
        ClientError::Usage(
            "the file must have the old key, too: the new one in the first line, and the old one below".into(),
        )
    })?;
    let sealed = keys.seal(CONTEXT, &key).unwrap_or(sealed);
    let text = base64::encode(&sealed) + salts.unwrap_or_default();
    storage.options.insert(DATA_KEY.to_owned(), text);
    Ok(())
}

pub fn is_encrypted(storage: &pb::Storage) -> bool {
    storage.options.contains_key(DATA_KEY)
}

pub fn lacks_juicefs_key(storage: &pb::Storage) -> bool {
    storage.options.contains_key(JUICEFS_CIPHER) && !storage.options.contains_key(JUICEFS_KEY)
}

/// Adds the RSA key of JuiceFS to an encrypted storage.
///
/// # Errors
/// The key of the users is missing, or the RSA key is unusable.
pub fn keep_juicefs_key(storage: &mut pb::Storage, pkcs8: &[u8]) -> Result<(), ClientError> {
    let salt = fresh_salt();
    let mut sealed = [&salt, pkcs8].concat();
    let key = Cipher::of(storage)?.and_then(|cipher| cipher.object_key(&salt, NO_BLOCK));
    let done = key.and_then(|key| key.seal(0, &mut sealed, SALT_BYTES));
    done.ok_or_else(|| ClientError::Failed("cannot encrypt the RSA key".to_owned()))?;
    storage.options.insert(JUICEFS_KEY.to_owned(), base64::encode(&sealed));
    Cipher::of(storage).map(drop)
}

/// A whole object as local disks have it, or the other way round.
pub fn for_disk(cipher: &Option<Arc<Cipher>>, name: BlockName, body: Body) -> Body {
    let Some(cipher) = cipher else { return body };
    let veil = |offset: usize, bytes| cipher.veil(Kept::Cache, (name.slice_id, name.index), offset as u64, bytes);
    Body { bytes: veil(0, &body.bytes), tail: veil(body.bytes.len(), &body.tail) }
}

impl Cipher {
    /// That of a volume, with the key of the users. None: the volume is not encrypted.
    ///
    /// # Errors
    /// There is no key, it is the wrong one, or the command line names one for a volume without encryption.
    pub fn of(storage: &pb::Storage) -> Result<Option<Arc<Cipher>>, ClientError> {
        let named = || std::env::var_os(KEY_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
        let Some(text) = storage.options.get(DATA_KEY) else {
            // The variable may be there for another volume.
            let is_chosen = KEY_FILE.get().is_some_and(|file| Some(file) != named().as_ref());
            let why = "the volume is not encrypted, and only `holdfast format` encrypts one: leave out --encrypt-key";
            return if is_chosen { Err(ClientError::Usage(why.to_owned())) } else { Ok(None) };
        };
        let path = KEY_FILE.get().cloned().or_else(named).ok_or_else(|| {
            let why = format!("the volume is encrypted: set {KEY_VARIABLE} to the name of the file with its key");
            ClientError::Usage(why)
        })?;
        let keys = KeyRing::load(&path).map_err(ClientError::Usage)?;
        let (sealed, salts) = split_key(text);
        let key = base64::decode(sealed).and_then(|sealed| keys.open(CONTEXT, &sealed));
        let key =
            key.ok_or_else(|| ClientError::Usage(format!("{} does not have the key of this volume", path.display())))?;
        let mut cipher = Cipher::new(&key)?.with_salts(salts)?;
        if let Some((text, algorithm)) = storage.options.get(JUICEFS_KEY).zip(storage.options.get(JUICEFS_CIPHER)) {
            let unusable = || ClientError::Usage("the key of JuiceFS is no RSA key of 2048 to 8192 bits".to_owned());
            cipher.juicefs = Some(cipher.juicefs_key(text, algorithm).ok_or_else(unusable)?);
        }
        Ok(Some(Arc::new(cipher)))
    }

    fn juicefs_key(&self, text: &str, algorithm: &str) -> Option<JuicefsKey> {
        let kept = base64::decode(text)?;
        let (salt, sealed) = kept.split_first_chunk()?;
        JuicefsKey::new(&self.object_key(salt, NO_BLOCK)?.open(0, sealed)?, algorithm)
    }

    /// None: the object is damaged.
    pub fn open_juicefs(&self, object: &[u8]) -> Option<Vec<u8>> {
        self.juicefs.as_ref()?.open(object)
    }

    pub fn new(key: &[u8]) -> Result<Cipher, ClientError> {
        let root = Salt::new(HKDF_SHA256, b"holdfast").extract(key);
        Ok(Cipher { streams: Streams::new(&root, &[])?, objects: root, later_streams: Vec::new(), juicefs: None })
    }

    fn with_salts(mut self, salts: &str) -> Result<Cipher, ClientError> {
        for (first_session, salt) in salts_in(salts)? {
            self.later_streams.push((first_session, Streams::new(&self.objects, &salt)?));
        }
        Ok(self)
    }

    pub fn object_key(&self, salt: &[u8; SALT_BYTES], name: BlockName) -> Option<ObjectKey> {
        let (slice, index) = (name.slice_id.to_le_bytes(), name.index.to_le_bytes());
        let info = [b"object".as_slice(), salt, &slice, &index];
        let key = UnboundKey::from(self.objects.expand(&info, &AES_256_GCM).ok()?);
        Some(ObjectKey(Arc::new(LessSafeKey::new(key))))
    }

    /// Encrypts or decrypts bytes of a slice, which begin at this offset of its block.
    pub fn veil(&self, kept: Kept, (slice_id, index): (u64, u32), offset: u64, bytes: &[u8]) -> Bytes {
        let later = self.later_streams.iter().rfind(|(first, _)| *first <= slice_id::session(slice_id));
        let streams = later.map_or(&self.streams, |(_, streams)| streams);
        let key = if kept == Kept::Inline { &streams.inline } else { &streams.cache };
        let (first, skip) = (offset / AES_BLOCK as u64, offset as usize % AES_BLOCK);
        let mut place = [0; AES_BLOCK];
        place[..8].copy_from_slice(&slice_id.to_be_bytes());
        place[8..12].copy_from_slice(&index.to_be_bytes());
        place[12..].copy_from_slice(&(first as u32).to_be_bytes());
        let mut veiled = AlignedBuf::with_capacity(skip + bytes.len());
        veiled.extend(&[0; AES_BLOCK][..skip], 0);
        veiled.extend(bytes, 0);
        // Counter mode takes every length. What could not be encrypted would not decrypt to itself, and is noticed.
        let done = key.less_safe_encrypt(veiled.as_mut_slice(), EncryptionContext::Iv128(FixedLength::from(place)));
        if done.is_ok() { veiled.freeze().slice(skip..) } else { Bytes::new() }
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

    fn ring(digits: &str) -> KeyRing {
        let lines: Vec<String> = digits.chars().map(|digit| digit.to_string().repeat(64)).collect();
        KeyRing::parse(&lines.join("\n")).expect("keys")
    }

    #[test]
    fn a_new_key_of_the_users_rewrites_nothing() {
        let mut storage = pb::Storage::default();
        begin(&mut storage, &ring("1")).expect("begins");
        let old = storage.options[DATA_KEY].clone();
        assert!(formats::is_guarded(&storage) && is_encrypted(&storage));
        assert!(change_key(&mut storage, &ring("2")).is_err(), "the old key is missing");
        change_key(&mut storage, &ring("21")).expect("changes");
        let data_key = |text: &str, keys: &str| ring(keys).open(CONTEXT, &base64::decode(text).expect("base64"));
        let new = storage.options[DATA_KEY].clone();
        assert!(data_key(&old, "1").is_some() && data_key(&new, "1").is_none());
        assert_eq!(data_key(&old, "1"), data_key(&new, "2"));
    }

    #[test]
    fn veiled_bytes_can_be_cut_anywhere() {
        let cipher = Cipher::new(&[7; 32]).expect("a cipher");
        let plain: Vec<u8> = (0..1000_u32).map(|at| (at / 3) as u8).collect();
        let veil = |kept, id, offset, bytes: &[u8]| cipher.veil(kept, (id, 0), offset, bytes);
        let veiled = veil(Kept::Inline, 5, 0, &plain);
        assert_eq!(veiled.len(), plain.len());
        assert_ne!(&veiled[..], &plain[..]);
        for (from, to) in [(0, 1000), (1, 2), (15, 17), (16, 500), (999, 1000), (33, 33)] {
            assert_eq!(&veil(Kept::Inline, 5, from as u64, &veiled[from..to])[..], &plain[from..to]);
        }
        assert_ne!(veil(Kept::Inline, 6, 0, &plain), veiled);
        assert_ne!(veil(Kept::Cache, 5, 0, &plain), veiled);
    }

    #[test]
    fn each_restore_has_its_own_keystreams_and_older_slices_keep_theirs() {
        let mut first = pb::Storage::default();
        begin(&mut first, &ring("1")).expect("begins");
        let restored = |from: &pb::Storage, session| {
            let mut storage = from.clone();
            renew_streams(&mut storage, session).expect("renews");
            change_key(&mut storage, &ring("1")).expect("changes");
            storage
        };
        let (second, twin) = (restored(&first, 10), restored(&first, 10));
        let third = restored(&second, 20);
        for kept in [Kept::Inline, Kept::Cache] {
            let stream = |storage: &pb::Storage, session| {
                let cipher =
                    Cipher::new(&[7; 32]).and_then(|new| new.with_salts(split_key(&storage.options[DATA_KEY]).1));
                cipher.expect("a cipher").veil(kept, (slice_id::new(session, 1), 0), 0, &[0; 32])
            };
            assert!([&second, &twin, &third].iter().all(|later| stream(later, 9) == stream(&first, 9)));
            assert!([&first, &twin].iter().all(|other| stream(other, 10) != stream(&second, 10)));
            assert!(stream(&third, 19) == stream(&second, 19) && stream(&third, 20) != stream(&second, 20));
        }
        assert!(formats::is_guarded(&third) && salts_in(" 5").is_err());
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
