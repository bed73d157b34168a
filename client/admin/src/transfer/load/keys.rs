//! The keys with which `holdfast load` takes over an encrypted volume of JuiceFS. The new volume is encrypted as well,
//! and keeps the RSA key under its data key. So its clients need only one file.

use holdfast_backups::derived::{self, DerivedKey};
use holdfast_blocks::codec::cipher::Cipher;
use holdfast_blocks::codec::formats;
use holdfast_blocks::codec::key::{self, KeyError, KeyFile};
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::{BlockError, Bucket};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::pb;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// JuiceFS takes the passphrase of the RSA key from the same variable.
const PASSPHRASE: &str = "JFS_RSA_PASSPHRASE";
/// Objects on which the key is tried. One of them may be damaged.
pub(super) const TRIES_MAX: usize = 3;

/// The files with the keys of an encrypted volume.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    /// The RSA key of JuiceFS, as PEM.
    pub encrypt_rsa_key: Option<PathBuf>,
    /// The key that mounts need.
    pub encrypt_key: Option<PathBuf>,
}

impl Keys {
    pub(super) fn file(&self) -> KeyFile {
        KeyFile::or_variable(self.encrypt_key.as_deref())
    }

    /// Gives the storage of a dumped volume the keys that it lacks.
    ///
    /// # Errors
    /// Usage: a key is missing, not needed, or cannot be read.
    pub(super) fn add_to(&self, storage: &mut pb::Storage) -> Result<(), ClientError> {
        let usage = |why: &str| Err(ClientError::Usage(why.to_owned()));
        match (formats::lacks_juicefs_key(storage), &self.encrypt_rsa_key, &self.encrypt_key) {
            (false, None, None) => Ok(()),
            (false, None, Some(_)) => Ok(Cipher::open(storage, &self.file()).map(drop)?),
            (false, Some(_), _) => usage("this dump needs no RSA key: leave out --encrypt-rsa-key"),
            (true, Some(rsa), Some(own)) => {
                key::begin(storage, &KeyRing::load(own).map_err(ClientError::Usage)?)?;
                key::keep_juicefs_key(storage, &self.file(), &read_rsa_key(rsa)?)
            }
            (true, ..) => usage(
                "JuiceFS has encrypted this volume: name its RSA key with --encrypt-rsa-key, and a new key of \
                 `holdfast cert sealing-key` with --encrypt-key",
            ),
        }
    }

    /// The key of the new volume's backups. None: the volume is not encrypted.
    pub(super) fn for_backups(&self, storage: &pb::Storage) -> Result<Option<DerivedKey>, ClientError> {
        match Cipher::open(storage, &self.file()) {
            Err(KeyError::Missing) => Err(ClientError::Usage(
                "nothing was loaded: the volume is encrypted, and the key of its backups is derived from its key: name \
                 that file with --encrypt-key"
                    .to_owned(),
            )),
            opened => opened?.map(|cipher| derived::from_cipher(&cipher)).transpose(),
        }
    }

    /// Tries the RSA key on some blocks of JuiceFS.
    ///
    /// # Errors
    /// It opens none of them.
    pub(super) async fn prove(&self, bucket: &Bucket, names: &[BlockName]) -> Result<(), ClientError> {
        let Some(file) = &self.encrypt_rsa_key else { return Ok(()) };
        let mut outcome = Ok(());
        for name in names.iter().copied() {
            match bucket.get(name).await {
                Ok(bytes) if bytes.len() == name.len as usize => return Ok(()),
                Err(BlockError::Store(error)) => return Err(error.into()),
                Ok(_) | Err(BlockError::Flawed(..)) => {}
            }
            let (file, key) = (file.printable(), name.key());
            let why = format!("nothing was loaded: {file} does not open {key}; name the key of `juicefs format`");
            outcome = Err(ClientError::Failed(why));
        }
        outcome
    }
}

/// As PKCS #8. Users have made their keys with openssl, which knows all of their formats.
fn read_rsa_key(file: &Path) -> Result<Vec<u8>, ClientError> {
    let mut openssl = Command::new("openssl");
    openssl.args(["pkcs8", "-topk8", "-nocrypt", "-outform", "DER", "-passin", &format!("env:{PASSPHRASE}"), "-in"]);
    openssl.arg(file).env(PASSPHRASE, std::env::var_os(PASSPHRASE).unwrap_or_default()).stdin(Stdio::null());
    let ended = openssl.output().context("cannot run openssl")?;
    if ended.status.success() {
        return Ok(ended.stdout);
    }
    let said = String::from_utf8_lossy(&ended.stderr);
    let (file, why) = (file.printable(), said.lines().next().unwrap_or_default());
    Err(ClientError::Usage(format!("cannot read the RSA key {file} ({why}); is its passphrase in {PASSPHRASE}?")))
}
