//! Lists a directory, one page at a time. An entry that is there all the time comes exactly once.

use crate::Meta;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

/// How far a directory has been listed.
#[derive(Clone, Copy, Debug)]
pub struct Pages {
    pub ino: u64,
    /// The size of the next page.
    pub bytes_max: u32,
    with_attrs: bool,
    /// The cookie after which the next page begins. None: the listing is over.
    after: Option<u64>,
}

impl Pages {
    pub fn new(ino: u64, bytes_max: u32, with_attrs: bool) -> Pages {
        Pages { ino, bytes_max, with_attrs, after: Some(0) }
    }

    pub fn is_over(&self) -> bool {
        self.after.is_none()
    }

    /// The entries of the next page. Only the last page may be empty.
    ///
    /// # Errors
    /// ESTALE or ENOENT: the directory was removed. After any error, the next call asks for the same page.
    pub fn next<'a>(
        &'a mut self,
        meta: &'a Meta,
        creds: &'a pb::Creds,
    ) -> BoxFuture<'a, Result<Vec<pb::DirEntry>, ClientError>> {
        Box::pin(async move {
            let Pages { ino, bytes_max, with_attrs, after: Some(after) } = *self else { return Ok(Vec::new()) };
            let page = meta.query(creds, pb::ReaddirQuery { ino, after, bytes_max, with_attrs }).await?.reply;
            self.after = next_cookie(&page)?;
            Ok(page.entries)
        })
    }
}

/// Where the page after this one begins. None: it is the last one.
///
/// # Errors
/// The page is empty and not the last, so the listing would never end.
pub fn next_cookie(page: &pb::ReaddirReply) -> Result<Option<u64>, ClientError> {
    match page.entries.last() {
        _ if page.end => Ok(None),
        Some(last) => Ok(Some(last.cookie)),
        None => Err(endless()),
    }
}

pub(crate) fn endless() -> ClientError {
    ClientError::Protocol("a page of a directory is empty and not the last".to_owned())
}
