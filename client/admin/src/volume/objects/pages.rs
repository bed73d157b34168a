//! Visits the objects of a volume page by page, in the store's own order. Memory does not grow with their number.

use holdfast_blocks::object::{Object, Store};
use holdfast_common::error::ClientError;

/// Visits the objects in the directory `below` of a volume, while it lists the next ones. "" is the whole volume.
///
/// # Errors
/// The store cannot list them, or `visit` fails.
pub async fn each(
    store: &Store,
    below: &str,
    mut visit: impl AsyncFnMut(Vec<Object>) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let mut pages = store.pages(below);
    let mut next = pages.page().await?;
    while let Some(objects) = next {
        let (listed, visited) = futures::future::join(pages.page(), visit(objects)).await;
        visited?;
        next = listed?;
    }
    Ok(())
}
