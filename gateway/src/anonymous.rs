//! Pure: the requests that need no signature. They read one object below a directory that the operator has named.

use crate::asked::Query;
use crate::keys::{self, Key};
use bytes::Bytes;
use holdfast_common::schedule;

/// A directory of `--anonymous-read`, as the names from the root of the volume.
#[derive(Clone, Debug)]
pub struct PublicDir(Vec<Bytes>);

impl PublicDir {
    /// The leading slash is required, so that an empty variable does not publish the whole volume.
    pub fn parse(path: &str) -> Result<PublicDir, String> {
        let names = keys::names(path.as_bytes());
        if path.starts_with('/') && keys::is_served(&names) {
            Ok(PublicDir(names))
        } else {
            Err("write a directory of the volume, such as /site/images".to_owned())
        }
    }

    /// `bucket`: the names from the root of the volume. Snapshots stay private, because they keep withdrawn files.
    pub fn contains(&self, bucket: &[Bytes], key: &Key) -> bool {
        let dirs = [bucket, &key.dirs].concat();
        let below = dirs.strip_prefix(self.0.as_slice());
        !key.is_dir && below.is_some_and(|below| below.iter().all(|name| name != schedule::DIRECTORY))
    }
}

/// With `response-content-type`, anybody could make a browser run an uploaded file as a page.
pub(crate) fn allows(operation: &str, query: &Query) -> bool {
    matches!(operation, "GetObject" | "HeadObject") && !query.0.iter().any(|(name, _)| name.starts_with("response-"))
}
