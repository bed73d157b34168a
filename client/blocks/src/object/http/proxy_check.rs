//! Tells a refusal of the store from that of a proxy whose store is away. Only the first is final, and only the store's
//! 404 means that an object is missing.
//!
//! S3, Google and Azure mark their replies. Without such a mark, the bucket itself is requested: a proxy without a
//! route refuses that request in the same way, and a store does not.

use super::classify;
use super::reply::Reply;
use crate::object::{Cause, ObjectError};
use holdfast_common::error::with_causes;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpRequestBody, HttpResponse};
use object_store::{HeaderMap, HeaderValue};
use reqwest::{Method, StatusCode};
use url::Url;

/// Headers that stores put into each reply.
const STORE_HEADERS: [&str; 3] = ["x-amz-request-id", "x-ms-request-id", "x-guploader-uploadid"];
const STORE_IS_AWAY: &str = "the store is away behind a proxy, or the bucket URL is wrong";

/// The bucket to request after a refusal without a mark.
#[derive(Clone, Debug)]
pub struct ProxyCheck {
    /// Ends with a slash.
    url: Url,
    pub is_webdav: bool,
}

impl ProxyCheck {
    /// None: this is no URL.
    pub fn of_bucket(url: &str) -> Option<ProxyCheck> {
        let url = Url::parse(&format!("{}/", url.trim_end_matches('/'))).ok()?;
        Some(ProxyCheck { url, is_webdav: false })
    }

    /// The same for a collection of WebDAV.
    pub fn of_collection(url: &str) -> Option<ProxyCheck> {
        Some(ProxyCheck { is_webdav: true, ..ProxyCheck::of_bucket(url)? })
    }

    /// Whether a request goes to the store, and not to a service for credentials.
    pub fn covers(&self, request: &HttpRequest) -> bool {
        Url::parse(&request.uri().to_string()).is_ok_and(|url| url.origin() == self.url.origin())
    }

    /// Whether a reply with this status and no mark can be the store's own.
    pub fn may_be_unmarked(&self, status: StatusCode) -> bool {
        self.is_webdav || matches!(status, StatusCode::NOT_FOUND | StatusCode::GONE)
    }

    /// `refusal`: the status that another request has got.
    /// `must_exist`: the collection is that of a volume. That of an export may not have been made yet, so a collection
    /// above it counts too.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn check_presence(
        &self,
        client: &HttpClient,
        refusal: StatusCode,
        must_exist: bool,
    ) -> Result<(), ObjectError> {
        let reply = self.request(client, &self.url).await?;
        let status = reply.status().as_u16();
        let has_failed = classify::may_pass(status);
        let is_absent = has_failed || matches!(status, 404 | 410) || reply.status() == refusal;
        if !is_absent || (status == 404 && has_store_header(reply.headers())) {
            return Ok(());
        }
        let mut above = self.url.clone();
        while self.is_webdav && !must_exist && above.path() != "/" {
            let Ok(parent) = above.join("..") else { break };
            above = parent;
            if self.request(client, &above).await?.status() == StatusCode::MULTI_STATUS {
                return Ok(());
            }
        }
        let why = format!("the server answers {refusal}, and does not serve the bucket itself: {STORE_IS_AWAY}");
        Err(ObjectError::unavailable(why))
    }

    /// A request to a bucket has no signature, because a refusal is proof enough.
    async fn request(&self, client: &HttpClient, url: &Url) -> Result<HttpResponse, ObjectError> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        let mut url = url.clone();
        if self.is_webdav {
            *request.method_mut() = Method::from_bytes(b"PROPFIND").unwrap_or_default();
            request.headers_mut().insert("depth", HeaderValue::from_static("0"));
        } else {
            url.set_query(Some("list-type=2&max-keys=1"));
        }
        *request.uri_mut() = url.as_str().parse().map_err(|_| ObjectError::unavailable(STORE_IS_AWAY))?;
        client.execute(request).await.map_err(broken)
    }
}

/// The error if a WebDAV server lacks the folder of a volume or of its backups.
pub fn no_folder(path: &str) -> ObjectError {
    ObjectError::new(Cause::NoDirectory, format!("the server has no folder {path}: is its disk mounted?"))
}

fn broken(error: HttpError) -> ObjectError {
    ObjectError::unavailable(with_causes(&error))
}

pub fn has_store_header(headers: &HeaderMap) -> bool {
    STORE_HEADERS.iter().any(|name| headers.contains_key(*name))
}

/// Whether a refusal has a mark of a store.
pub fn is_marked(method: &Method, reply: &Reply) -> bool {
    // The reply to HEAD has only the type of the error document.
    let is_xml = reply.headers.get("content-type").is_some_and(|kind| kind.as_bytes() == b"application/xml");
    let has_document = if method == Method::HEAD { is_xml } else { reply.code().is_some() };
    has_document || has_store_header(&reply.headers)
}
