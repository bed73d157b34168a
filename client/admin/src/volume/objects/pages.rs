//! Lists the objects of a volume page by page, in the store's own order. Memory does not grow with their number.
//!
//! `ObjectStore::list` returns all objects at once, so the pages come from a `Source` at the same place.

use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::source::pages::ARCHIVED;
use holdfast_blocks::object::source::{Entry, Source};
use holdfast_blocks::object::spelling;
use holdfast_blocks::object::{ObjectError, ObjectStore};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::sync::Arc;

/// A directory that is empty, except while a store is tested.
const PROOF: &str = "proof";

/// Visits key and size of each object in the directory `below` of a volume. "" is the whole volume. `store` has the
/// volume's objects. Objects that are put or deleted meanwhile may be listed or not.
///
/// # Errors
/// The store cannot list them, or `visit` fails.
pub async fn each(
    volume: (&pb::VolumeSettings, &dyn ObjectStore),
    below: &str,
    mut visit: impl AsyncFnMut(Vec<(String, u64)>) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let plain = |page: Vec<Object>| page.into_iter().map(|object| (object.key, object.size)).collect();
    each_object(volume, below, async |page| visit(plain(page)).await).await
}

pub struct Object {
    pub key: String,
    pub size: u64,
    /// By its storage class.
    pub is_archived: bool,
}

async fn all_at_once(store: &dyn ObjectStore, below: &str) -> Result<Vec<Object>, ObjectError> {
    Ok(store.list(below).await?.into_iter().map(|(key, size)| Object { key, size, is_archived: false }).collect())
}

/// As `each`, with all that a listing says.
pub(crate) async fn each_object(
    (settings, store): (&pb::VolumeSettings, &dyn ObjectStore),
    below: &str,
    mut visit: impl AsyncFnMut(Vec<Object>) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let Some(place) = place(settings, below) else { return visit(all_at_once(store, below).await?).await };
    let is_directory = place.kind == "file";
    if is_directory {
        // Fails if the disk is not mounted.
        store.list(PROOF).await?;
    }
    let source = Source::open(&place, Arc::default())?;
    let mut listing = source.list();
    let mut next = match listing.page().await {
        // The directory may not exist yet. Only the store knows whether that is an error.
        Err(error) if is_directory || matches!(error, ObjectError::NotFound(_)) => {
            return visit(all_at_once(store, below).await?).await;
        }
        // The source is new, so it takes each refusal as final. A store that has worked waits for the end of an outage.
        Err(ObjectError::Refused(_)) => {
            store.list(PROOF).await?;
            listing = source.list();
            listing.page().await?
        }
        first => first?,
    };
    while let Some(mut entries) = next {
        // The store hides its marker and its unfinished files.
        entries.retain(|entry| !is_directory || !entry.key.split(|byte| *byte == b'/').any(|it| it.starts_with(b".")));
        let is_object = |entry: &Entry| !entry.key.ends_with(b"/");
        let closed = entries.iter().find_map(|entry| Some(entry).filter(|it| !is_object(it)).zip(entry.obstacle));
        if let Some((dir, why)) = closed.filter(|_| is_directory || place.kind == "webdav") {
            return Err(ClientError::store(format!("cannot list {}: {why}", source.name_of(&dir.key))));
        }
        let slash = if below.is_empty() { "" } else { "/" };
        let object = |entry: Entry| Object {
            key: [below, slash, &String::from_utf8_lossy(&entry.key)].concat(),
            size: entry.size,
            is_archived: entry.obstacle == Some(ARCHIVED),
        };
        let objects = entries.into_iter().filter(is_object).map(object).collect();
        let (listed, visited) = futures::future::join(listing.page(), visit(objects)).await;
        visited?;
        next = listed?;
    }
    Ok(())
}

/// The storage whose top is a directory of the volume. None if a name has a character that needs escaping: a source
/// and a store would escape it differently, and so mean different places.
fn place(settings: &pb::VolumeSettings, below: &str) -> Option<pb::Storage> {
    let (storage, prefix) = (settings.storage.clone()?, volume_prefix(settings));
    let is_plain = |path: &str| {
        path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte))
            && path.split('/').all(|name| name != "." && name != "..")
    };
    let url = storage.url.trim().trim_end_matches('/');
    let path = url.split_once("://").and_then(|(_, rest)| rest.split_once('/')).map_or("", |(_, path)| path);
    let names = prefix.split('/').chain([below]).filter(|name| !name.is_empty());
    let url = names.fold(url.to_owned(), |url, name| format!("{url}/{name}"));
    let is_same_folder = is_plain(path) || spelling::is_marked(&url);
    let is_same = is_same_folder && is_plain(&prefix) && !prefix.starts_with('/') && !url.contains(['?', '#']);
    is_same.then_some(pb::Storage { url, ..storage })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_blocks::keys::PREFIX;
    use holdfast_blocks::object;

    fn settings(url: &str, prefix: &str) -> pb::VolumeSettings {
        let options = [(PREFIX.to_owned(), prefix.to_owned())].into();
        let storage = pb::Storage { kind: "file".into(), url: url.into(), options, ..Default::default() };
        pb::VolumeSettings { storage: Some(storage), ..Default::default() }
    }

    #[test]
    fn only_a_place_with_a_plain_name_is_a_source() {
        let url = |url, prefix| place(&settings(url, prefix), "chunks").map(|place| place.url);
        assert_eq!(url("s3://b/", "v-01/").as_deref(), Some("s3://b/v-01/chunks"));
        assert_eq!(url("http://[::1]:9/b/x", "a/b/").as_deref(), Some("http://[::1]:9/b/x/a/b/chunks"));
        assert_eq!(url("/my disk", "v/").as_deref(), Some("/my disk/v/chunks"));
        assert_eq!([url("s3://b/a%20b", "v/"), url("s3://b", "v~/"), url("s3://b", "../")], [None, None, None]);
    }

    #[tokio::test]
    async fn pages_have_what_the_store_lists_and_a_missing_disk_is_an_error() {
        for prefix in ["v/", "v~/"] {
            let dir = tempfile::tempdir().expect("directory");
            let settings = settings(&dir.path().to_string_lossy(), prefix);
            let store = object::open(settings.storage.as_ref().expect("set"), prefix, Arc::default()).expect("opens");
            let listed = async |below| {
                let mut all = Vec::new();
                let gather = async |page| {
                    all.extend(page);
                    Ok(())
                };
                each((&settings, &*store), below, gather).await.ok()?;
                all.sort();
                Some(all)
            };
            std::fs::create_dir(dir.path().join(prefix)).expect("makes");
            assert_eq!(listed("").await, None);
            store.prepare().await.expect("prepares");
            assert_eq!(listed("chunks").await, Some(Vec::new()));
            for key in ["chunks/0/0/1_0_3", "chunks/0/0/.tmp-1", "chunks/notes", "loads/7"] {
                store.put(key, "abc".into()).await.expect("puts");
            }
            for (below, count) in [("", 3), ("chunks", 2)] {
                let whole = store.list(below).await.expect("lists");
                assert_eq!((whole.len(), listed(below).await), (count, Some(whole)));
            }
        }
    }
}
