//! The keys of an encrypted volume. Its storage has a data key, which the key of the users encrypts (`KeyRing`). So a
//! new key of the users rewrites nothing, and neither the cluster nor the store can read the data.

use super::base64;
use super::cipher::{Cipher, KEY_BYTES, SALT_BYTES, fresh_salt};
use super::formats::{self, DATA_KEY, JUICEFS_CIPHER, JUICEFS_KEY};
use super::juicefs_key::JuicefsKey;
use crate::keys::BlockName;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_daemon::credentials::key_ring::{self, KeyRing};
use holdfast_daemon::process::machine;
use holdfast_proto::pb;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Names the file with the key of the users.
pub const KEY_VARIABLE: &str = "HOLDFAST_ENCRYPT_KEY";
/// Context in which the data key is encrypted. Copies of a volume have the same.
const CONTEXT: &str = "data key of a holdfast volume";
/// The RSA key of JuiceFS is encrypted like an object with this name, which no block has.
const NO_BLOCK: BlockName = BlockName { slice_id: 0, index: 0, len: 0 };

/// The file with the key of the users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum KeyFile {
    #[default]
    None,
    /// It may be there for another volume.
    IfNeeded(PathBuf),
    /// Somebody takes this volume for encrypted.
    Chosen(PathBuf),
}

impl KeyFile {
    /// The file that a flag names, or else the variable.
    pub fn or_variable(flag: Option<&Path>) -> KeyFile {
        let variable = std::env::var_os(KEY_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
        match flag.filter(|flag| Some(*flag) != variable.as_deref()) {
            Some(flag) => KeyFile::Chosen(flag.to_owned()),
            None => variable.map_or(KeyFile::None, KeyFile::IfNeeded),
        }
    }
}

/// Why the key of a volume cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// No file was named.
    #[error("the volume is encrypted")]
    Missing,
    /// A file was named, but the data would be stored as it is.
    #[error("the volume is not encrypted")]
    NotNeeded,
    /// The file has other keys.
    #[error("{} does not have the key of this volume", .0.display())]
    Wrong(PathBuf),
    /// The file, or a key in the volume's settings, cannot be read.
    #[error("{0}")]
    Unreadable(String),
}

/// With what to do on a command line.
impl From<KeyError> for ClientError {
    fn from(error: KeyError) -> ClientError {
        ClientError::Usage(match error {
            KeyError::Missing => format!("{error}: set {KEY_VARIABLE} to the name of the file with its key"),
            KeyError::NotNeeded => format!("{error}, and only `holdfast format` encrypts one: leave out --encrypt-key"),
            KeyError::Wrong(_) | KeyError::Unreadable(_) => error.to_string(),
        })
    }
}

impl Cipher {
    /// That of a volume. None: the volume is not encrypted. Unless a file was chosen, the key may also be in one that
    /// `holdfast init`, `join` or `attach` has recorded for this machine.
    ///
    /// # Errors
    /// There is no key, it is the wrong one, or one was chosen for a volume without encryption.
    pub fn open(storage: &pb::Storage, file: &KeyFile) -> Result<Option<Arc<Cipher>>, KeyError> {
        let opened = Cipher::open_with(storage, file);
        if opened.is_err()
            && !matches!(file, KeyFile::Chosen(_))
            && let Some(path) = fingerprint(storage).and_then(|key| key_ring::file_with(key, &machine::key_files()))
        {
            return Cipher::open_with(storage, &KeyFile::Chosen(path));
        }
        opened
    }

    fn open_with(storage: &pb::Storage, file: &KeyFile) -> Result<Option<Arc<Cipher>>, KeyError> {
        let (text, path) = match (storage.options.get(DATA_KEY), file) {
            (None, KeyFile::Chosen(_)) => return Err(KeyError::NotNeeded),
            (None, _) => return Ok(None),
            (Some(_), KeyFile::None) => return Err(KeyError::Missing),
            (Some(text), KeyFile::IfNeeded(path) | KeyFile::Chosen(path)) => (text, path),
        };
        let keys = KeyRing::load(path).map_err(KeyError::Unreadable)?;
        let (sealed, salts) = split_key(text);
        let key = base64::decode(sealed).and_then(|sealed| keys.open(CONTEXT, &sealed));
        let key = key.ok_or_else(|| KeyError::Wrong(path.clone()))?;
        let made = Cipher::new(&key).and_then(|cipher| cipher.with_salts(salts_in(salts)?));
        let mut cipher = made.map_err(|error| KeyError::Unreadable(error.to_string()))?;
        if let Some((text, algorithm)) = storage.options.get(JUICEFS_KEY).zip(storage.options.get(JUICEFS_CIPHER)) {
            let unusable = || KeyError::Unreadable("the key of JuiceFS is no RSA key of 2048 to 8192 bits".to_owned());
            cipher.juicefs = Some(juicefs_key(&cipher, text, algorithm).ok_or_else(unusable)?);
        }
        Ok(Some(Arc::new(cipher)))
    }

    /// The same with the file that the variable names.
    ///
    /// # Errors
    /// Usage: those of `open`.
    pub fn of(storage: &pb::Storage) -> Result<Option<Arc<Cipher>>, ClientError> {
        Ok(Cipher::open(storage, &KeyFile::or_variable(None))?)
    }
}

/// The fingerprint of the key of the users. None: the volume is not encrypted.
pub fn fingerprint(storage: &pb::Storage) -> Option<u32> {
    key_ring::fingerprint_in(&base64::decode(split_key(storage.options.get(DATA_KEY)?).0)?)
}

fn juicefs_key(cipher: &Cipher, text: &str, algorithm: &str) -> Option<JuicefsKey> {
    let kept = base64::decode(text)?;
    let (salt, sealed) = kept.split_first_chunk()?;
    JuicefsKey::new(&cipher.object_key(salt, NO_BLOCK)?.open(0, sealed)?, algorithm)
}

/// Adds the RSA key of JuiceFS to an encrypted storage.
///
/// # Errors
/// The key of the users is missing, or the RSA key is unusable.
pub fn keep_juicefs_key(storage: &mut pb::Storage, file: &KeyFile, pkcs8: &[u8]) -> Result<(), ClientError> {
    let salt = fresh_salt();
    let mut sealed = [&salt, pkcs8].concat();
    let key = Cipher::open(storage, file)?.and_then(|cipher| cipher.object_key(&salt, NO_BLOCK));
    let done = key.and_then(|key| key.seal(0, &mut sealed, SALT_BYTES));
    done.ok_or_else(|| ClientError::Failed("cannot encrypt the RSA key".to_owned()))?;
    storage.options.insert(JUICEFS_KEY.to_owned(), base64::encode(&sealed));
    Ok(Cipher::open(storage, file).map(drop)?)
}

/// A new data key, for a volume that is made. `keys`: those of the users.
///
/// # Errors
/// There is no key.
pub fn begin(storage: &mut pb::Storage, keys: &KeyRing) -> Result<Cipher, ClientError> {
    let key = random::bytes::<KEY_BYTES>();
    let sealed = keys.seal(CONTEXT, &key);
    let sealed = sealed.ok_or_else(|| ClientError::Usage("the file has no key".to_owned()))?;
    storage.options.insert(DATA_KEY.to_owned(), base64::encode(&sealed));
    formats::guard(storage);
    Cipher::new(&key)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::cipher::Kept;
    use crate::codec::formats::is_encrypted;
    use holdfast_proto::slice_id;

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
                let cipher = Cipher::new(&[7; 32])
                    .and_then(|new| new.with_salts(salts_in(split_key(&storage.options[DATA_KEY]).1)?));
                cipher.expect("a cipher").crypt(kept, slice_id::new(session, 1), 0, 0, &[0; 32])
            };
            assert!([&second, &twin, &third].iter().all(|later| stream(later, 9) == stream(&first, 9)));
            assert!([&first, &twin].iter().all(|other| stream(other, 10) != stream(&second, 10)));
            assert!(stream(&third, 19) == stream(&second, 19) && stream(&third, 20) != stream(&second, 20));
        }
        assert!(formats::is_guarded(&third) && salts_in(" 5").is_err());
    }
}
