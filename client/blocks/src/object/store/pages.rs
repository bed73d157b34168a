//! Pages: a listing of a `Store` that is under way. Its memory does not grow with the objects that it has given.

use super::Store;
use crate::object::{Object, ObjectError, PageToken};
use futures::future::{BoxFuture, try_join_all};

/// Parallel requests of one listing, if the store lists one directory at a time.
const PAGES_AT_ONCE: usize = 8;

/// Objects that are put or deleted meanwhile may be listed or not.
pub struct Pages<'a> {
    store: &'a Store,
    folder: &'a str,
    /// A stack, so that a tree is walked depth first. None stands for the first page.
    due: Vec<Option<PageToken>>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(store: &'a Store, folder: &'a str) -> Pages<'a> {
        Pages { store, folder, due: vec![None] }
    }

    /// The next objects, which may be none. None: the listing is complete.
    pub fn page(&mut self) -> BoxFuture<'_, Result<Option<Vec<Object>>, ObjectError>> {
        Box::pin(async move {
            let tokens = self.due.split_off(self.due.len().saturating_sub(PAGES_AT_ONCE));
            if tokens.is_empty() {
                return Ok(None);
            }
            let requests = tokens.iter().map(|token| self.store.list_page(self.folder, token.as_ref()));
            let mut objects = Vec::new();
            for page in try_join_all(requests).await? {
                objects.extend(page.objects);
                self.due.extend(page.next.into_iter().map(Some));
            }
            Ok(Some(objects))
        })
    }
}
