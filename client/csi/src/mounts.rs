//! The mounts of a machine, as a directory says which there should be. The node service adds them, and the keeper makes
//! and keeps them. So either of the two may end and start again at any time.
//!
//! ```text
//! DIR/<key>/wanted.json    what to mount; the key is a digest of it
//! DIR/<key>/staging.json   the same, from the first mount with a disk until its stage is known to be empty
//! DIR/<key>/ca.crt, tls.crt, tls.key   the client's certificate, if the volume names a Secret; renewed in place
//! DIR/<key>/fs             here it is mounted
//! DIR/<key>/error          why that failed last
//! ```

use holdfast_common::error::ClientError;
use holdfast_daemon::files::atomic_file;
use holdfast_fuse::table::{self, MountEntry};
use holdfast_vfs::Device;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const PRIVATE: u32 = 0o600;
const WANTED: &str = "wanted.json";
const STAGING: &str = "staging.json";
const ERROR: &str = "error";
/// Keys of a Secret of type kubernetes.io/tls, and its authority.
pub(crate) const TLS_FILES: [&str; 3] = ["ca.crt", "tls.crt", "tls.key"];

/// What to mount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    pub meta: String,
    /// As for `mount -o`.
    pub options: Vec<String>,
    /// Digest of the first certificate, so that each client has a mount of its own. Empty: that of the machine is used.
    pub certificate: String,
}

impl Wanted {
    /// `secrets` may have TLS_FILES.
    ///
    /// # Errors
    /// Usage, if a Secret is given that lacks some of them.
    pub fn new(
        meta: String,
        mut options: Vec<String>,
        secrets: &BTreeMap<String, String>,
    ) -> Result<Wanted, ClientError> {
        let given = TLS_FILES.iter().filter(|name| secrets.contains_key(**name)).count();
        if !secrets.is_empty() && given != TLS_FILES.len() {
            let has = secrets.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            return Err(ClientError::Usage(format!("the Secret must have {}; it has {has}", TLS_FILES.join(", "))));
        }
        options.sort();
        Ok(Wanted { meta, options, certificate: digest_of(secrets) })
    }

    /// Whether such a mount may have a stage. One with only a cache takes over the stages of others there.
    fn has_disk(&self) -> bool {
        let mut options = self.options.iter().flat_map(|list| list.split(','));
        options.any(|option| ["cache", "stage"].iter().any(|start| option.trim().starts_with(start)))
    }

    fn key(&self) -> String {
        digest(&format!("{self:?}"))
    }
}

/// Of the TLS_FILES in a Secret. Empty: it lacks some.
pub(crate) fn digest_of(secrets: &BTreeMap<String, String>) -> String {
    let files: Option<Vec<_>> = TLS_FILES.iter().map(|name| secrets.get(*name).map(String::as_str)).collect();
    files.map(|files| digest(&files.join("\0"))).unwrap_or_default()
}

/// A short name for a text that no other text has.
pub fn digest(text: &str) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
    hex::encode(&digest.as_ref()[..16])
}

/// Writes a file that only root can read, as a whole. It is not synced.
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut part = atomic_file::beside(path, PRIVATE)?;
    part.as_file_mut().write_all(text.as_bytes())?;
    part.persist(path)?;
    Ok(())
}

/// Removes a file. It is no error if it is not there.
pub fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The device that is mounted at a place. Only the directory above it is looked at: a mount may hang.
pub(crate) fn device_at(table: &[MountEntry], place: &Path) -> Option<Device> {
    // The table has paths without symbolic links, and the kubelet's directory may be one.
    let real = place.parent()?.canonicalize().ok()?.join(place.file_name()?);
    table::find(table, &real).map(|entry| entry.device)
}

/// The directory.
#[derive(Clone, Debug)]
pub struct Mounts(pub PathBuf);

/// One mount that is wanted.
#[derive(Clone, Debug)]
pub struct Entry {
    pub key: String,
    pub dir: PathBuf,
}

impl Entry {
    pub fn mount_point(&self) -> PathBuf {
        self.dir.join("fs")
    }

    /// # Errors
    /// The file is damaged.
    pub fn wanted(&self) -> io::Result<Wanted> {
        serde_json::from_slice(&fs::read(self.dir.join(WANTED))?).map_err(io::Error::other)
    }

    /// The TLS_FILES that its mount uses now.
    pub fn secrets(&self) -> BTreeMap<String, String> {
        let read = |name: &str| Some((name.to_owned(), fs::read_to_string(self.dir.join(name)).ok()?));
        TLS_FILES.into_iter().filter_map(read).collect()
    }

    /// A running mount loads them by itself. They are synced, because a stage needs them after a power loss.
    pub(crate) fn set_secrets(&self, secrets: &BTreeMap<String, String>) -> io::Result<()> {
        let mut files = TLS_FILES.iter().filter_map(|name| Some((self.dir.join(name), secrets.get(*name)?)));
        files.try_for_each(|(path, text)| atomic_file::write(&path, text, PRIVATE))
    }

    /// A certificate that a renewal has replaced no longer leads to this mount: it may be revoked.
    pub fn serves(&self, wanted: &Wanted) -> bool {
        self.wanted().is_ok_and(|known| Wanted { certificate: digest_of(&self.secrets()), ..known } == *wanted)
    }

    /// What was mounted here, if that may have left staged data.
    pub(crate) fn staging(&self) -> Option<Wanted> {
        serde_json::from_slice(&fs::read(self.dir.join(STAGING)).ok()?).ok()
    }

    /// Notes what is mounted, so that its stage is uploaded even after the last pod, and after a power loss.
    pub(crate) fn note_staging(&self, wanted: &Wanted) -> io::Result<()> {
        if !wanted.has_disk() || self.staging().is_some() {
            return Ok(());
        }
        write(&self.dir.join(STAGING), &serde_json::to_string(wanted)?)?;
        let files = TLS_FILES.iter().chain(&[STAGING]).map(|name| self.dir.join(name)).filter(|file| file.exists());
        files
            .chain(self.dir.ancestors().take(2).map(Path::to_owned))
            .try_for_each(|path| fs::File::open(path)?.sync_all())
    }

    /// Whether something is mounted there.
    ///
    /// # Errors
    /// /proc cannot be read.
    pub fn device(&self) -> Result<Option<Device>, ClientError> {
        Ok(device_at(&table::read()?, &self.mount_point()))
    }

    /// Why it could not be mounted last.
    pub fn error(&self) -> Option<String> {
        fs::read_to_string(self.dir.join(ERROR)).ok()
    }

    pub(crate) fn set_error(&self, error: Option<&str>) -> io::Result<()> {
        match error {
            Some(error) => write(&self.dir.join(ERROR), error),
            None => remove(&self.dir.join(ERROR)),
        }
    }

    /// The keeper unmounts it when its data is saved, and removes its directory.
    pub(crate) fn give_up(&self) -> io::Result<()> {
        remove(&self.dir.join(WANTED))
    }

    /// Removes the directory, unless it is wanted again or still mounted.
    pub(crate) fn discard(&self) -> io::Result<()> {
        let _turn = self.turn()?;
        if self.wanted().is_ok() {
            return Ok(());
        }
        // Fails if it is mounted, and so deletes no data.
        let _ = fs::remove_dir(self.mount_point());
        if self.mount_point().exists() { Ok(()) } else { fs::remove_dir_all(&self.dir) }
    }

    /// An entry that the driver is still making looks like one that it has given up. So the two processes take turns.
    fn turn(&self) -> io::Result<Flock<fs::File>> {
        let all = fs::File::open(self.dir.parent().unwrap_or(&self.dir))?;
        Flock::lock(all, FlockArg::LockExclusive).map_err(|(_, errno)| errno.into())
    }
}

impl Mounts {
    pub fn entry(&self, key: &str) -> Entry {
        Entry { key: key.to_owned(), dir: self.0.join(key) }
    }

    /// All entries, also those that are given up.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn entries(&self) -> io::Result<Vec<Entry>> {
        let names = fs::read_dir(&self.0)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let names: Vec<String> = names.collect::<io::Result<_>>()?;
        Ok(names.iter().map(|key| self.entry(key)).collect())
    }

    /// Asks for a mount, if nobody has yet.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn want(&self, wanted: &Wanted, secrets: &BTreeMap<String, String>) -> io::Result<Entry> {
        if let Some(entry) = self.entries()?.into_iter().find(|entry| entry.serves(wanted)) {
            return Ok(entry);
        }
        let mut entry = self.entry(&wanted.key());
        // A renewed entry keeps the key of its first certificate.
        while !["", wanted.certificate.as_str()].contains(&digest_of(&entry.secrets()).as_str()) {
            entry = self.entry(&digest(&entry.key));
        }
        let _turn = entry.turn()?;
        fs::create_dir_all(entry.mount_point())?;
        entry.set_secrets(secrets)?;
        write(&entry.dir.join(WANTED), &serde_json::to_string(wanted)?)?;
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secrets(names: &[&str]) -> BTreeMap<String, String> {
        names.iter().map(|name| (name.to_string(), format!("text of {name}"))).collect()
    }

    #[test]
    fn an_entry_that_is_being_made_is_not_discarded() {
        let dir = tempfile::tempdir().expect("directory");
        let (mounts, secrets) = (Mounts(dir.path().to_owned()), secrets(&TLS_FILES));
        let wanted = Wanted::new("holdfast://a:1/v".into(), Vec::new(), &secrets).expect("is sound");
        let entry = mounts.entry(&wanted.key());
        std::thread::scope(|scope| {
            let driver = scope.spawn(|| {
                for _ in 0..100 {
                    mounts.want(&wanted, &secrets).expect("writes");
                    assert!(entry.mount_point().is_dir() && entry.dir.join("tls.key").exists());
                    entry.give_up().expect("removes");
                }
            });
            while !driver.is_finished() {
                let _ = entry.discard();
                std::thread::yield_now();
            }
        });
    }

    #[test]
    fn the_same_wish_is_one_mount_and_each_client_has_its_own() {
        let dir = tempfile::tempdir().expect("directory");
        let mounts = Mounts(dir.path().to_owned());
        let want = |options: &[&str], secrets: &BTreeMap<String, String>| {
            let options = options.iter().map(|option| option.to_string()).collect();
            let wanted = Wanted::new("holdfast://a:1/v".into(), options, secrets).expect("is sound");
            mounts.want(&wanted, secrets).expect("writes").key
        };
        let none = BTreeMap::new();
        assert_eq!(want(&["noatime", "ro"], &none), want(&["ro", "noatime"], &none));
        assert_ne!(want(&[], &none), want(&[], &secrets(&TLS_FILES)));
        assert_eq!(mounts.entries().expect("reads").len(), 3);
        let entry = mounts.entry(&want(&[], &secrets(&TLS_FILES)));
        assert_eq!(fs::read_to_string(entry.dir.join("tls.key")).expect("reads"), "text of tls.key");
        assert!(!format!("{:?}", entry.wanted().expect("reads")).contains("text of"));
        entry.give_up().expect("removes");
        assert!(entry.wanted().is_err());
        for others in [&["tls.crt"][..], &["client.pem", "client.key", "ca.pem"]] {
            assert!(Wanted::new(String::new(), Vec::new(), &secrets(others)).is_err(), "{others:?}");
        }
    }
}
