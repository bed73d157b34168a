//! Encrypts the credentials of object stores before they enter the log, and decrypts them for clients that may have
//! them. All nodes have the key in a file beside their data (`secrets-key`), so neither the log nor checkpoints contain
//! plain credentials.

use crate::error::MetadError;
use holdfast_daemon::credentials::key_ring::{FALLBACK, KeyRing};
use holdfast_proto::pb::Storage;
use std::path::{Path, PathBuf};

/// Without a key, credentials are stored in plain text.
#[derive(Debug, Default)]
pub struct Sealing {
    keys: KeyRing,
    /// As it was configured.
    path: PathBuf,
}

impl Sealing {
    /// # Errors
    /// The file cannot be read, or a line is not a key.
    pub fn load(path: &Path) -> Result<Sealing, MetadError> {
        let fallback = path.with_added_extension(FALLBACK);
        let file = if path.symlink_metadata().is_err() && fallback.exists() { &fallback } else { path };
        Ok(Sealing { keys: KeyRing::load(file).map_err(MetadError::Config)?, path: path.to_owned() })
    }

    /// The keys that the next start would read. None: that is not known.
    pub(crate) fn after_restart(&self) -> Option<Sealing> {
        // A pipe can be read only once.
        let is_special = self.path.metadata().is_ok_and(|file| !file.is_file());
        if is_special || self.keys.is_empty() { None } else { Sealing::load(&self.path).ok() }
    }

    pub(crate) fn opens(&self, storage: &Storage) -> bool {
        storage.sealed.iter().all(|(name, value)| self.keys.open(name, value).is_some())
    }

    /// Whether `seal` would change `storage`.
    pub(crate) fn is_due(&self, storage: &Storage) -> bool {
        let is_old = || storage.sealed.values().any(|sealed| !self.keys.is_newest(sealed));
        !self.keys.is_empty() && (!storage.secrets.is_empty() || is_old())
    }

    /// Encrypts all credentials, if there is a key.
    pub(crate) fn seal(&self, storage: &mut Storage) {
        if self.keys.is_empty() {
            return;
        }
        self.open(storage);
        for (name, value) in std::mem::take(&mut storage.secrets) {
            // None only for values of many gigabytes.
            if let Some(sealed) = self.keys.seal(&name, value.as_bytes()) {
                storage.sealed.insert(name, sealed.into());
            }
        }
    }

    /// Decrypts the credentials. Values that no key can decrypt stay encrypted.
    pub fn open(&self, storage: &mut Storage) {
        for (name, value) in std::mem::take(&mut storage.sealed) {
            match self.keys.open(&name, &value).and_then(|plain| String::from_utf8(plain).ok()) {
                Some(opened) => drop(storage.secrets.insert(name, opened)),
                None => drop(storage.sealed.insert(name, value)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn storage() -> Storage {
        let secrets = [("secret_access_key".to_owned(), "hunter2".to_owned())].into();
        Storage { secrets, ..Default::default() }
    }

    fn line(digit: char) -> String {
        digit.to_string().repeat(64)
    }

    fn sealing(text: &str) -> Sealing {
        Sealing { keys: KeyRing::parse(text).expect("keys"), path: PathBuf::new() }
    }

    #[test]
    fn what_is_sealed_is_opened_by_its_key_alone() {
        let one = sealing(&line('1'));
        let mut sealed = storage();
        assert!(one.is_due(&sealed));
        one.seal(&mut sealed);
        assert!(sealed.secrets.is_empty() && !one.is_due(&sealed));
        let bytes = prost::Message::encode_to_vec(&sealed);
        assert!(!bytes.windows(7).any(|part| part == b"hunter2"));
        let mut opened = sealed.clone();
        one.open(&mut opened);
        assert_eq!(opened, storage());
        let mut closed = sealed.clone();
        sealing(&line('2')).open(&mut closed);
        assert_eq!(closed, sealed);
        // Under another name it is worth nothing.
        let value = sealed.sealed.remove("secret_access_key").expect("there");
        sealed.sealed.insert("region".into(), value);
        one.open(&mut sealed);
        assert!(sealed.secrets.is_empty());
    }

    #[test]
    fn a_new_key_in_the_first_line_takes_over() {
        let old = sealing(&line('1'));
        let mut storage = storage();
        old.seal(&mut storage);
        let both = sealing(&format!("# new\n{}\n\n{}\n", line('2'), line('1')));
        assert!(both.is_due(&storage));
        both.seal(&mut storage);
        assert!(!both.is_due(&storage));
        old.open(&mut storage);
        assert!(storage.secrets.is_empty());
    }

    #[test]
    fn without_a_key_credentials_stay_as_they_are() {
        let (none, mut kept) = (Sealing::default(), storage());
        none.seal(&mut kept);
        assert!(kept == storage() && !none.is_due(&kept));
    }
}
