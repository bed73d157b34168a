//! `Backend`: the seven requests of a store. A directory, a server, the proxy of a token and the doubles of tests
//! implement it. Each call is one attempt, and `Store` decides whether another one follows.

use super::{Body, ObjectError};
use async_trait::async_trait;
use bytes::Bytes;
use std::ffi::OsString;
use std::fmt::Debug;
use std::ops::Range;

/// What a put does if its key has an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutMode {
    Replace,
    /// The object stays. A new one appears as a whole.
    Create,
    /// As `Create`, at the cost of `Replace`. In a directory, others may see a part of the new object.
    CreateInPlace,
}

/// What a put has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Put {
    Stored,
    /// The key has an object, which stays.
    Exists,
}

/// An object of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub key: String,
    pub size: u64,
    /// By its storage class.
    pub is_archived: bool,
}

/// Where a listing goes on: the token of a bucket, or the path of a directory. Only its backend reads it.
pub type PageToken = OsString;

#[derive(Debug, Default)]
pub struct Page {
    pub objects: Vec<Object>,
    /// The pages that follow from this one, in any order. A bucket has one at most.
    pub next: Vec<PageToken>,
}

/// The objects that a store has kept, although it has answered the request to delete them.
#[derive(Debug)]
pub struct NotDeleted {
    pub keys: Vec<String>,
    pub error: ObjectError,
}

/// Keys are relative to the volume's prefix.
#[async_trait]
pub trait Backend: Debug + Send + Sync + 'static {
    /// A stored object is durable. Some stores ignore the condition of a mode, and some refuse it.
    async fn put(&self, key: &str, body: Body, mode: PutMode) -> Result<Put, ObjectError>;
    /// A range begins inside the object. What is behind the object's end is left out, as HTTP does.
    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, ObjectError>;
    /// The size of an object, in bytes.
    async fn head(&self, key: &str) -> Result<u64, ObjectError>;
    /// A page of the objects below a folder; "" is the top. Without a token, it is the first one.
    async fn list_page(&self, folder: &str, token: Option<&PageToken>) -> Result<Page, ObjectError>;
    /// Gets at most `Policy::batch_max` keys. A missing object counts as deleted.
    async fn delete(&self, keys: &[String]) -> Result<Option<NotDeleted>, ObjectError>;
    /// Copies an object within the store. A store that cannot do that refuses.
    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError>;
    /// Creates the place for the volume's objects, if the store needs one.
    async fn prepare(&self) -> Result<(), ObjectError>;
}
