//! The id of a member. It lies beside the cache, so that a member gets the same blocks after a restart.

use holdfast_common::error::{ClientError, Context};
use holdfast_common::random;
use holdfast_proto::pb;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;

/// Reads the id, or makes one. The file is locked as long as it is open.
///
/// # Errors
/// The directory cannot be written to, or another process serves it to this group.
pub fn claim(dir: &Path, settings: &pb::VolumeSettings, group: &str) -> Result<(u64, File), ClientError> {
    let path = dir.join(format!("{}.{group}.member", hex::encode(&settings.uuid)));
    let claim = || -> io::Result<_> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(&path)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another process serves this cache to the group"),
            TryLockError::Error(error) => error,
        })?;
        let mut id = [0; 8];
        if file.read_exact_at(&mut id, 0).is_err() {
            id = random::bytes();
            file.write_all_at(&id, 0).and_then(|()| file.sync_all())?;
        }
        Ok((u64::from_le_bytes(id), file))
    };
    Ok(claim().context(path.display())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_stays_and_has_one_user() {
        let dir = tempfile::tempdir().expect("a directory");
        let claim = || claim(&dir.path().join("new"), &pb::VolumeSettings::default(), "g");
        let (id, file) = claim().expect("claims");
        assert!(claim().expect_err("taken").to_string().contains("another process"));
        drop(file);
        assert_eq!(claim().expect("claims").0, id);
    }
}
