//! Opened: the clients of one bucket on a server, from which a volume's store, a source or a target is made.

use crate::object::http::endpoint::Endpoint;
use crate::object::http::rules::RulesReader;
use std::sync::Arc;

/// A bucket, before a volume's prefix.
pub struct Opened {
    pub bucket: Arc<dyn object_store::ObjectStore>,
    pub endpoint: Endpoint,
    /// Below the bucket, from the URL.
    pub path: String,
    /// Only for a store that lists one directory at a time: the directory that listings put before each path.
    pub listed_below: Option<String>,
    /// The same bucket, if the crate lacks its conditional PUT. No put of this one replaces an object.
    pub creating: Option<Arc<dyn object_store::ObjectStore>>,
    /// False: the settings ask for one request for each deletion.
    pub deletes_in_batches: bool,
    /// Only for S3.
    pub rules: Option<RulesReader>,
}

impl Opened {
    pub fn new(bucket: impl object_store::ObjectStore, endpoint: Endpoint, path: String) -> Opened {
        let bucket = Arc::new(bucket);
        Opened { bucket, endpoint, path, listed_below: None, creating: None, deletes_in_batches: true, rules: None }
    }

    /// Objects that one request deletes.
    pub fn batch_max(&self) -> usize {
        if self.deletes_in_batches { self.endpoint.batch_max() } else { 1 }
    }
}
