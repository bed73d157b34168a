//! What each operation of S3 works with.

use super::{Conditions, failure};
use crate::asked::Asked;
use crate::buckets::Service;
use crate::tree::Tree;
use holdfast_common::Ino;
use s3s::{S3Result, TrailingHeaders, s3_error};

/// The volume as one request sees it.
pub struct Gateway<'a> {
    pub service: &'a Service,
    /// As the account's user sees it. The gateways' own files are in `service.tree`.
    pub tree: Tree,
    /// The directory of the account's grant.
    pub root: Ino,
    /// If-Match and If-None-Match of a write. s3s does not read them for a copy.
    pub conditions: Conditions,
    pub asked: &'a Asked,
    /// Headers behind the body.
    pub trailers: Option<TrailingHeaders>,
}

impl Gateway<'_> {
    /// The directory of a bucket.
    ///
    /// # Errors
    /// NoSuchBucket.
    pub async fn bucket(&self, name: &str) -> S3Result<Ino> {
        let found = match self.service.path_of(name) {
            Some(path) => self.tree.walk(self.root, &path).await.map_err(failure)?,
            None => None,
        };
        found.ok_or_else(|| s3_error!(NoSuchBucket))
    }
}
