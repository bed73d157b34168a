//! Pure: the settings of a restored volume. Each option that the volume had comes back, or is named.

use crate::volume::storage::earlier::{self, Earlier};
use holdfast_backups::store::Backup;
use holdfast_blocks::codec::formats::Formats;
use holdfast_proto::{pb, role_keys};

/// `given`: the store as the command names it. Its options win. `last`: the newest settings that are known.
pub(crate) fn merged(backup: &Backup, given: pb::Storage, last: pb::VolumeSettings) -> (pb::VolumeSettings, Earlier) {
    let old = last.storage.clone().unwrap_or_default();
    let mut then = backup.settings(given.clone());
    let mut storage = then.storage.take().unwrap_or_default();
    if last.storage.is_some()
        && let (Ok(stored), Ok(Formats { codec, .. })) = (Formats::of(&storage), Formats::of(&old))
    {
        Formats { codec, ..stored }.set(&mut storage);
    }
    let earlier = earlier::inherit(&mut storage, &given, &old);
    let mut base = if last.storage.is_some() { last } else { then };
    // Their policies may name another prefix or bucket.
    role_keys::forget(&mut base);
    (pb::VolumeSettings { id: 0, storage: Some(storage), ..base }, earlier)
}

/// The record of a restore in the place of a lost volume. It drops all replicas, because no backup has their keys.
/// If the backup is in one of them, that replica gets the URL of the `new` settings, which may be spelled differently.
pub fn restored(saved: &pb::BackupSettings, new: &pb::VolumeSettings, time: i64) -> Box<pb::Restored> {
    let earlier = saved.volume.as_ref().and_then(|volume| volume.restored.as_ref());
    let mut dropped_replicas = earlier.map(|restored| restored.dropped_replicas.clone()).unwrap_or_default();
    for replica in &saved.replicas {
        dropped_replicas.insert(replica.name.clone(), replica.storage.clone().unwrap_or_default().url);
    }
    if let (Some(old), Some(new)) = (saved.volume.as_ref().and_then(|volume| volume.storage.as_ref()), &new.storage) {
        dropped_replicas.values_mut().filter(|url| **url == old.url).for_each(|url| url.clone_from(&new.url));
    }
    Box::new(pb::Restored { time, dropped_replicas })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_blocks::codec::formats;

    fn storage(kind: &str, url: &str, options: &str) -> pb::Storage {
        let options = options.split(' ').filter_map(|pair| pair.split_once('='));
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        pb::Storage { kind: kind.into(), url: url.into(), options, ..Default::default() }
    }

    fn restored(old: &pb::Storage, given: pb::Storage) -> (pb::Storage, String) {
        let last = pb::VolumeSettings { storage: Some(old.clone()), ..Default::default() };
        let (new, Earlier { left_out, .. }) = merged(&Backup::of(&last, 0), given, last);
        (new.storage.expect("a storage"), left_out.join(" "))
    }

    #[test]
    fn each_option_comes_back_where_it_fits_and_is_named_elsewhere() {
        let old = storage("s3", "a", "encryption=aws:kms kms=1 region=eu upload_limit=5 verify_puts=true");
        assert_eq!(restored(&old, storage("s3", "a", "")), (old.clone(), String::new()));
        let replica = storage("s3", "b", "encryption=aws:kms kms=2 upload_limit=5 verify_puts=true");
        assert_eq!(restored(&old, storage("s3", "b", "kms=2")), (replica, "region=eu".into()));
        let directory = storage("file", "/b", "upload_limit=5 verify_puts=true");
        assert_eq!(restored(&old, storage("file", "/b", "")), (directory, "encryption=aws:kms kms=1 region=eu".into()));
        let of_machine = storage("s3", "a", "machine_credentials=true");
        assert_eq!(restored(&of_machine, storage("s3", "a", "")).1, "machine_credentials=true");
    }

    #[test]
    fn the_guard_of_a_compressed_volume_does_not_replace_verify_puts() {
        let mut old = storage("s3", "a", "compress=lz4 verify_puts=true");
        formats::guard(&mut old);
        assert_eq!(restored(&old, storage("s3", "a", "")).0, old);
        let (new, _) = restored(&old, storage("s3", "a", "verify_puts=false"));
        assert!(formats::is_guarded(&new) && new.options[formats::verify_name(&new)] == "false");
    }
}
