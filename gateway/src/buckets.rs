//! What all requests of S3 share, and where its buckets are in the volume.

use crate::keys::Key;
use crate::names::Names;
use crate::secrets::Secrets;
use crate::tree::Tree;
use bytes::Bytes;
use std::sync::Arc;

#[derive(Clone)]
pub struct Service {
    pub tree: Arc<Tree>,
    pub secrets: Arc<Secrets>,
    pub names: Arc<Names>,
    /// Name of the only bucket.
    pub name: String,
    /// Each directory in the root is a bucket.
    pub has_many: bool,
}

impl Service {
    /// The names from the directory of an account to that of a bucket. None: there can be no such bucket.
    pub(crate) fn path_of(&self, bucket: &str) -> Option<Vec<Bytes>> {
        match self.has_many {
            true => Key::parse(bucket).ok().map(|key| vec![key.name]),
            false => (bucket == self.name).then(Vec::new),
        }
    }
}
