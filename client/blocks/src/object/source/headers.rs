//! Pure: what the headers of an object say about it, beside its size and its version.

use super::pages::ARCHIVES;
use object_store::HeaderMap;

/// Whether an object is in an archive, and has no restored copy.
pub fn is_archived(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let mut classes = ["x-amz-storage-class", "x-ms-access-tier"].into_iter().filter_map(text);
    // Intelligent-Tiering names its archive tiers apart from the class.
    let is_cold = text("x-amz-archive-status").is_some() || classes.any(|class| ARCHIVES.contains(&class));
    is_cold && !text("x-amz-restore").is_some_and(|restore| restore.contains(r#"ongoing-request="false""#))
}
