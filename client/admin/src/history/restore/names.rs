//! Finds out of which volumes a bucket has backups.

use holdfast_backups::store::{BACKUPS_PREFIX, MANIFEST, store_error};
use holdfast_blocks::object::source::Source;
use holdfast_common::error::ClientError;
use holdfast_proto::limits::volume_name_ok;
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// An error message does not wait longer for the names.
const LIST_MAX: Duration = Duration::from_secs(10);

/// The error for a volume without backups. `error`: what the search for them said, if it failed.
pub(crate) async fn none_of(name: &str, storage: &pb::Storage, error: Option<ClientError>) -> ClientError {
    let found = tokio::time::timeout(LIST_MAX, all(storage)).await.ok().and_then(Result::ok);
    let others = match (found, error) {
        (None, Some(error)) => return error,
        // A volume whose own backups cannot be read.
        (Some(names), Some(error)) if names.contains(name) => return error,
        (None, None) => String::new(),
        (Some(names), _) if names.is_empty() => ", nor of any other".to_owned(),
        (Some(names), _) => format!("; it has backups of {}", names.into_iter().collect::<Vec<_>>().join(", ")),
    };
    ClientError::Failed(format!("the bucket {} has no backup of a volume \"{name}\"{others}", storage.url))
}

/// None: there is no such directory. Then its disk may be missing.
fn in_directory(bucket: &Path) -> Option<BTreeSet<String>> {
    let entries = std::fs::read_dir(bucket).ok()?.flatten();
    let has_whole = |place: &Path| {
        let mut backups = std::fs::read_dir(place).into_iter().flatten().flatten();
        backups.any(|backup| backup.path().join(MANIFEST).exists())
    };
    let places = entries.filter(|entry| has_whole(&entry.path()));
    Some(places.filter_map(|entry| volume_of(&entry.file_name().to_string_lossy())).collect())
}

/// The volumes with a complete backup. The objects with their data are not listed.
pub async fn all(storage: &pb::Storage) -> Result<BTreeSet<String>, ClientError> {
    if storage.kind == "file" {
        let found = in_directory(Path::new(storage.url.trim().trim_start_matches("file://")));
        return found.ok_or_else(|| ClientError::Failed(format!("cannot read {}: is its disk mounted?", storage.url)));
    }
    let bucket = Source::open(storage, Arc::default())?;
    let mut listing = bucket.list_narrowed(BACKUPS_PREFIX);
    let mut names = BTreeSet::new();
    while let Some(page) = listing.page().await.map_err(store_error)? {
        let manifests = page.iter().filter(|entry| entry.key.ends_with(MANIFEST.as_bytes()));
        names.extend(manifests.filter_map(|entry| volume_of(&String::from_utf8_lossy(&entry.key))));
        listing.prune(|folder| folder.starts_with(BACKUPS_PREFIX.as_bytes()));
    }
    Ok(names)
}

/// The volume whose backups are at this place of the bucket.
fn volume_of(place: &str) -> Option<String> {
    place.split('/').next()?.strip_prefix(BACKUPS_PREFIX).filter(|name| volume_name_ok(name)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrong_name_is_answered_with_those_that_there_are() {
        let dir = tempfile::tempdir().expect("directory");
        let at = |name: &str| {
            let url = dir.path().join(name).to_string_lossy().into();
            pb::Storage { kind: "file".into(), url, ..Default::default() }
        };
        let missing = || Some(ClientError::store("is its disk mounted?"));
        let said = |error: ClientError| error.to_string();
        assert!(said(none_of("fotos", &at("gone"), missing()).await).contains("disk"));
        std::fs::create_dir_all(dir.path().join("b/backup-empty/1-a")).expect("makes");
        assert!(said(none_of("fotos", &at("b"), missing()).await).ends_with("\"fotos\", nor of any other"));
        for name in ["photos", "music"] {
            let backup = dir.path().join(format!("b/{BACKUPS_PREFIX}{name}/1-a"));
            std::fs::create_dir_all(&backup).expect("makes");
            std::fs::write(backup.join(MANIFEST), "{}").expect("writes");
        }
        assert!(said(none_of("fotos", &at("b"), missing()).await).ends_with("; it has backups of music, photos"));
        assert!(said(none_of("photos", &at("b"), missing()).await).contains("disk"));
    }
}
