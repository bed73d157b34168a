//! The headers of the reply to a HEAD request. Crate object_store drops those that say whether an object is archived.

use object_store::HeaderMap;
use std::cell::RefCell;

tokio::task_local! {
    static LAST: RefCell<HeaderMap>;
}

/// Runs a request. Also returns the headers of its last successful HEAD, which are empty if there was none.
pub async fn with_headers<T>(request: impl Future<Output = T>) -> (T, HeaderMap) {
    LAST.scope(RefCell::default(), async { (request.await, LAST.with(RefCell::take)) }).await
}

/// Outside of `with_headers`, nobody takes them.
pub fn notice(headers: &HeaderMap) {
    let _ = LAST.try_with(|last| last.replace(headers.clone()));
}
