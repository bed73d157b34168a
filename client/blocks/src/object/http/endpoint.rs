//! Endpoint: the requests about a whole bucket, which are listings, batch deletions and the folders of WebDAV. We send
//! them ourselves, because the parsers of crate object_store fail at a key that is none of its paths, drop storage
//! classes, and search the names of deleted objects for error codes. No message of this file contains a credential.

use super::batch::{self, Undeleted};
use super::bucket_warnings::BucketWarnings;
use super::cleaner::Cleaner;
use super::listing::{self, Page};
use super::signer::Signer;
use super::transport;
use super::wire::{Connector, OwnRequest};
use crate::codec::base64;
use crate::object::policy::backoff::RetryPolicy;
use crate::object::sizes::PAGE_BYTES;
use crate::object::{Cause, ObjectError};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use holdfast_daemon::process::random;
use md5::{Digest, Md5};
use object_store::client::{HttpClient, HttpConnector, HttpRequest};
use object_store::path::Path;
use object_store::{ClientOptions, HeaderValue, ObjectStoreExt};
use percent_encoding::percent_decode_str;
use reqwest::Method;
use std::sync::Arc;
use url::Url;

/// Objects in one batch, by the limits of the stores.
const S3_BATCH_MAX: usize = 1000;
const AZURE_BATCH_MAX: usize = 256;

/// The protocol of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    S3,
    /// Lists as S3 does. Its batches belong to another API, which servers that imitate Google lack.
    Google,
    Azure,
    Webdav,
}

pub struct Endpoint {
    dialect: Dialect,
    /// Of the bucket, the container or the collection.
    url: Url,
    signer: Signer,
    client: HttpClient,
    policy: RetryPolicy,
    bucket_warnings: Arc<BucketWarnings>,
    cleaner: Cleaner,
}

impl Endpoint {
    /// # Errors
    /// `url` is no URL of a server, or no HTTP client can be made.
    pub fn new(
        dialect: Dialect,
        url: &str,
        signer: Signer,
        connector: &Connector,
        options: &ClientOptions,
        cleaner: Cleaner,
    ) -> object_store::Result<Endpoint> {
        let wrong = || object_store::Error::Generic { store: "HTTP", source: format!("{url:?} is no URL").into() };
        Ok(Endpoint {
            dialect,
            url: Url::parse(url).ok().filter(Url::has_host).ok_or_else(wrong)?,
            signer,
            client: connector.connect(options)?,
            policy: connector.policy,
            bucket_warnings: connector.bucket_warnings.clone(),
            cleaner,
        })
    }

    /// False: the server lists one collection at a time.
    pub fn has_pages(&self) -> bool {
        self.dialect != Dialect::Webdav
    }

    /// One attempt to get a page of the keys that begin with `prefix`.
    pub async fn list_page(&self, prefix: &str, token: Option<&str>) -> Result<Page, ObjectError> {
        let prefix = Some(prefix).filter(|prefix| !prefix.is_empty());
        let query: &[_] = match self.dialect {
            Dialect::Azure => {
                &[("restype", Some("container")), ("comp", Some("list")), ("prefix", prefix), ("marker", token)]
            }
            _ => &[("continuation-token", token), ("list-type", Some("2")), ("prefix", prefix)],
        };
        let mut url = self.url.clone();
        url.query_pairs_mut().extend_pairs(query.iter().filter_map(|(name, value)| Some((*name, (*value)?))));
        let page = self.list(request(Method::GET, &url, OwnRequest::Listing, String::new())?).await?;
        let page = page.ok_or_else(|| ObjectError::new(Cause::NoBucket, "the server does not list it"))?;
        if page.next.is_some() && page.next.as_deref() == token {
            return Err(ObjectError::refused("the store lists the same page again and again"));
        }
        Ok(page)
    }

    /// The same for what a collection of WebDAV has, and the collection itself. None: it does not exist.
    pub async fn list_collection(&self, collection: &Path) -> Result<Option<Page>, ObjectError> {
        let page = self.propfind(collection, "1").await?;
        if page.is_none() && self.is_listed_above(collection).await? {
            return Err(ObjectError::unavailable(format!(
                "the server has a folder {collection}, but does not list it"
            )));
        }
        Ok(page)
    }

    /// Whether a WebDAV server has a collection. It is cheaper than a listing.
    pub async fn has_collection(&self, collection: &Path) -> Result<bool, ObjectError> {
        Ok(self.propfind(collection, "0").await?.is_some())
    }

    /// Creates a collection of WebDAV, and the missing ones between it and the bucket's URL.
    pub async fn create_collection(&self, collection: &Path) -> Result<(), ObjectError> {
        if self.has_collection(collection).await? {
            return Ok(());
        }
        let no_bucket = || ObjectError::new(Cause::NoBucket, "the server has no collection at the bucket URL");
        Box::pin(self.create_collection(&collection.parent().ok_or_else(no_bucket)?)).await?;
        let method = Method::from_bytes(b"MKCOL").unwrap_or_default();
        let create = request(method, &self.url_of_collection(collection), OwnRequest::Folder, String::new())?;
        self.send(create).await?.map(drop).ok_or_else(no_bucket)
    }

    async fn propfind(&self, collection: &Path, depth: &str) -> Result<Option<Page>, ObjectError> {
        let method = Method::from_bytes(b"PROPFIND").unwrap_or_default();
        let mut find = request(method, &self.url_of(collection), OwnRequest::Listing, String::new())?;
        set(&mut find, "depth", depth)?;
        self.list(find).await
    }

    /// Whether the parent of a collection names it. Then its 404 is that of a proxy.
    async fn is_listed_above(&self, collection: &Path) -> Result<bool, ObjectError> {
        let Some(parent) = collection.parent() else { return Ok(false) };
        let siblings = Box::pin(self.list_collection(&parent)).await?.unwrap_or_default().entries;
        let path: Vec<u8> = percent_decode_str(self.url_of(collection).path()).chain(*b"/").collect();
        Ok(siblings.iter().any(|entry| entry.key == path))
    }

    async fn list(&self, request: HttpRequest) -> Result<Option<Page>, ObjectError> {
        let unreadable = |why| ObjectError::refused(format!("the store's listing cannot be read: {why}"));
        self.send(request).await?.map(|page| listing::parse(&page).map_err(unreadable)).transpose()
    }

    /// Repeats a request for a page of a listing, where no `Store` does that.
    pub async fn retry_listing<T, Fut>(&self, attempt_once: impl FnMut() -> Fut + Send) -> Result<T, ObjectError>
    where
        Fut: Future<Output = Result<T, ObjectError>> + Send,
    {
        // The request for credentials has retries of its own, and its error must not be hidden by a timeout of ours.
        self.sign(request(Method::GET, &self.url, OwnRequest::Listing, String::new())?).await?;
        self.policy.retry(None, "list", self.url.path(), PAGE_BYTES, attempt_once).await
    }

    /// How many objects one request deletes.
    pub fn batch_max(&self) -> usize {
        match self.dialect {
            Dialect::S3 => S3_BATCH_MAX,
            Dialect::Azure => AZURE_BATCH_MAX,
            Dialect::Google | Dialect::Webdav => 1,
        }
    }

    /// One attempt. A missing object counts as deleted.
    pub async fn delete_batch(&self, paths: &[Path]) -> Result<(), Undeleted> {
        let is_azure = self.dialect == Dialect::Azure;
        let request = if is_azure { self.batch_of_azure(paths).await? } else { self.batch_of_s3(paths)? };
        let reply = self.send(request).await?.unwrap_or_default();
        self.bucket_warnings.notice_batch(&reply);
        let reply = String::from_utf8_lossy(&reply);
        let (undeleted, answered_count) = if is_azure {
            (batch::of_azure(&reply), batch::count_of_azure(&reply))
        } else {
            (batch::of_s3(&reply), batch::count_of_s3(&reply))
        };
        let is_whole = answered_count >= paths.len();
        match undeleted {
            Some(Undeleted { items, error }) if is_whole => Err(Undeleted { items, error: self.clean(error) }),
            Some(undeleted) => Err(self.clean(undeleted.error).into()),
            None if is_whole => Ok(()),
            None => Err(ObjectError::unavailable("the reply to a batch does not answer for all of its objects").into()),
        }
    }

    /// One attempt to delete one object of `bucket`. It may fail with `Cause::Missing`. A reply that a proxy may have
    /// given counts only if the object is gone afterwards. On Azure, the crate would send a batch, and lose the code of
    /// its error.
    pub async fn delete(&self, bucket: &dyn object_store::ObjectStore, path: &Path) -> Result<(), ObjectError> {
        if self.dialect == Dialect::Azure {
            return self.delete_batch(std::slice::from_ref(path)).await.map_err(|left| left.error);
        }
        let failed = |error| self.cleaner.error(path.as_ref(), &error);
        match bucket.delete(path).await.map_err(failed) {
            Err(doubt) if doubt.is(Cause::Unconfirmed) => Err(bucket.head(path).await.map_or_else(failed, |_| doubt)),
            deleted => deleted,
        }
    }

    fn batch_of_s3(&self, paths: &[Path]) -> Result<HttpRequest, ObjectError> {
        let body = batch::for_s3(paths);
        // S3 demands a checksum of this request. MinIO and others take only the MD5.
        let md5 = base64::encode(&Md5::digest(body.as_bytes()));
        let sha256 = base64::encode(digest(&SHA256, body.as_bytes()).as_ref());
        let mut url = self.url.clone();
        url.set_query(Some("delete"));
        let mut post = request(Method::POST, &url, OwnRequest::Batch, body)?;
        set(&mut post, "content-md5", &md5)?;
        set(&mut post, "x-amz-checksum-sha256", &sha256)?;
        set(&mut post, "content-type", "application/xml")?;
        Ok(post)
    }

    async fn batch_of_azure(&self, paths: &[Path]) -> Result<HttpRequest, ObjectError> {
        let mut deletes = Vec::new();
        for path in paths {
            let mut delete = request(Method::DELETE, &self.url_of(path), OwnRequest::Batch, String::new())?;
            set(&mut delete, "content-length", "0")?;
            deletes.push(self.sign(delete).await?);
        }
        let boundary = format!("batch_{:016x}{:016x}", random::number(), random::number());
        let body = batch::for_azure(&deletes, &boundary);
        let len = body.len();
        let mut url = self.url.clone();
        url.set_query(Some("restype=container&comp=batch"));
        let mut post = request(Method::POST, &url, OwnRequest::Batch, body)?;
        set(&mut post, "content-type", &format!("multipart/mixed; boundary={boundary}"))?;
        set(&mut post, "content-length", &len.to_string())?;
        Ok(post)
    }

    fn url_of(&self, path: &Path) -> Url {
        let mut url = self.url.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.extend(path.parts());
        }
        url
    }

    /// It ends with a slash, without which nginx creates no collection.
    fn url_of_collection(&self, collection: &Path) -> Url {
        let mut url = self.url_of(collection);
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.push("");
        }
        url
    }

    async fn sign(&self, request: HttpRequest) -> Result<HttpRequest, ObjectError> {
        self.signer.sign(request).await.map_err(|error| self.cleaner.error("the credentials", &error))
    }

    /// One attempt, with a new signature. Returns the body of the reply. None: WebDAV has no such collection.
    async fn send(&self, request: HttpRequest) -> Result<Option<Bytes>, ObjectError> {
        let failed = |error| self.clean(transport::classify(&error));
        let response = self.client.execute(self.sign(request).await?).await.map_err(failed)?;
        if !response.status().is_success() {
            return Ok(None);
        }
        response.into_body().bytes().await.map(Some).map_err(failed)
    }

    fn clean(&self, error: ObjectError) -> ObjectError {
        error.map_detail(|detail| self.cleaner.clean(detail))
    }
}

fn request(method: Method, url: &Url, kind: OwnRequest, body: String) -> Result<HttpRequest, ObjectError> {
    let mut request = HttpRequest::new(body.into());
    *request.method_mut() = method;
    *request.uri_mut() = url.as_str().parse().map_err(|_| ObjectError::refused("the URL of a request is invalid"))?;
    request.extensions_mut().insert(kind);
    Ok(request)
}

fn set(request: &mut HttpRequest, name: &'static str, value: &str) -> Result<(), ObjectError> {
    request.headers_mut().insert(name, HeaderValue::from_str(value).map_err(ObjectError::refused)?);
    Ok(())
}
