//! The HTTP connections below crate object_store, which does three things worse:
//! - Bodies of puts are sent in pieces, so that their progress is seen.
//! - A part of an upload is repeated if it fails. The crate would begin with the first one.
//! - Each failed reply is classified here, because the crate keeps only a text of it. The crate also drops headers that
//!   we need: the checksum of what the store has received, and `bucket_warnings`. `answers` tidies them.
//!
//! The listings and batch deletions of `endpoint` take the same connections.

use super::answers::{self, Read};
use super::bucket_warnings::BucketWarnings;
use super::classify::{self, Intent};
use super::pool::Pool;
use super::proxy_check::{self, ProxyCheck};
use super::receipt::check_receipt;
use super::reply::Reply;
use super::{listing, transport, uploads, xml};
use crate::object::policy::attempt::Attempt;
use crate::object::policy::backoff::RetryPolicy;
use crate::object::policy::progress::{self, PIECE_BYTES};
use crate::object::policy::refusals::Refusals;
use crate::object::{Cause, ObjectError, Outcome, http};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientOptions, HeaderMap, HeaderValue};
use reqwest::{Method, StatusCode};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

const REDIRECTS_MAX: usize = 5;
/// How much of a failed reply is read.
const FAILURE_BYTES_MAX: usize = 64 << 10;
const COPY_HEADERS: [&str; 3] = ["x-amz-copy-source", "x-goog-copy-source", "x-ms-copy-source"];

/// Alibaba's store has this in the place of If-None-Match, and answers 409.
pub const FORBID_OVERWRITE: &str = "x-oss-forbid-overwrite";
/// Headers with which a put demands that its name is free.
const CONDITIONS: [&str; 3] = ["if-none-match", "x-goog-if-generation-match", FORBID_OVERWRITE];

/// In the extensions of a request that does not come from crate object_store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnRequest {
    Listing,
    Batch,
    /// Creates a collection of WebDAV for `prepare`.
    Folder,
}

#[derive(Clone, Debug, Default)]
pub struct Connector {
    /// For the pages of listings, and the parts of uploads.
    pub policy: RetryPolicy,
    pub bucket_warnings: Arc<BucketWarnings>,
    /// None: each 404 is the store's own.
    pub proxy_check: Option<ProxyCheck>,
    pub refusals: Arc<Refusals>,
    /// Gives each PUT the condition that its object is new.
    pub only_creates: bool,
    /// Changes each body after it was signed, to find out whether the store notices.
    pub damages_puts: bool,
    /// The crate tries version 1 of Amazon's metadata service if version 2 refuses.
    pub tries_imds_v1: bool,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let unusable = |why: String| object_store::Error::Generic { store: "HTTP", source: why.into() };
        let inner = http::pool(options.clone(), |client| client).map_err(unusable)?;
        // Ends a connection whose other side takes no bytes for so long, however slow it was before.
        let stall_max = self.policy.attempt_max.min(self.policy.deadline);
        // `put` follows redirects, and decides who gets the password. After a 303, the client would send a GET, and
        // take its success for that of the put.
        let puts = http::pool(options.clone().with_default_headers(HeaderMap::new()), move |client| {
            client.tcp_user_timeout(stall_max).redirect(reqwest::redirect::Policy::none())
        });
        let puts = puts.map_err(unusable)?;
        let headers = options.get_default_headers().cloned().unwrap_or_default();
        Ok(HttpClient::new(Wire { inner, puts, headers, unpacks: AtomicBool::new(false), own: self.clone() }))
    }
}

#[derive(Debug)]
struct Wire {
    inner: Pool<reqwest::Client>,
    puts: Pool<reqwest::Client>,
    /// Of each put: the password of WebDAV.
    headers: HeaderMap,
    unpacks: AtomicBool,
    own: Connector,
}

#[async_trait]
impl HttpService for Wire {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // Without this header, a server may choose any compression.
        request.headers_mut().insert("accept-encoding", HeaderValue::from_static("identity"));
        if self.own.only_creates && request.method() == "PUT" {
            request.headers_mut().insert("if-none-match", HeaderValue::from_static("*"));
        }
        let query = request.uri().query().unwrap_or_default();
        let answer = if query.contains("partNumber=") || query.contains("blockid=") {
            let len = request.body().content_length() as u64;
            self.own.policy.retry(None, "put", request.uri().path(), len, || self.once(&request)).await
        } else if uploads::is_completion(&request) {
            uploads::complete(&self.own.policy, &request, || self.once(&request)).await
        } else if self.would_recreate_folder(&request) {
            self.find_folder(&request).await
        } else {
            self.once(&request).await
        };
        match answer {
            // Some servers fail the condition if the collection above is missing. After a 409 the crate makes it.
            Err(error) if self.own.only_creates && error.is(Cause::Exists) && self.lacks(&request).await => {
                let mut response = HttpResponse::new(error.to_string().into());
                *response.status_mut() = StatusCode::CONFLICT;
                Ok(response)
            }
            answer => answer.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error)),
        }
    }
}

impl Wire {
    fn client(&self) -> HttpClient {
        HttpClient::new(self.inner.client())
    }

    /// Whether the server says that it has no object at the URL of a request.
    async fn lacks(&self, request: &HttpRequest) -> bool {
        let mut head = HttpRequest::new(object_store::client::HttpRequestBody::empty());
        *head.method_mut() = Method::HEAD;
        *head.uri_mut() = request.uri().clone();
        self.once(&head).await.is_ok_and(|response| response.status() == StatusCode::NOT_FOUND)
    }

    /// Whether crate object_store asks for the volume's folder, as it does after a put has found no parent.
    fn would_recreate_folder(&self, request: &HttpRequest) -> bool {
        let is_of_prepare = request.extensions().get() == Some(&OwnRequest::Folder);
        request.method() == "MKCOL" && !is_of_prepare && self.own.bucket_warnings.is_folder(request.uri().path())
    }

    /// Takes the place of a request that would create the volume's folder. In an empty mount point, new objects would
    /// be hidden when the disk is back.
    async fn find_folder(&self, request: &HttpRequest) -> Result<HttpResponse, ObjectError> {
        let mut find = request.clone();
        *find.method_mut() = Method::from_bytes(b"PROPFIND").unwrap_or_default();
        find.headers_mut().insert("depth", HeaderValue::from_static("0"));
        let reply = self.once(&find).await?;
        if reply.status().is_success() { Ok(reply) } else { Err(proxy_check::no_folder(request.uri().path())) }
    }

    /// None: the request goes to a service for credentials, or to a cloud, which marks each reply.
    fn proxy_check(&self, request: &HttpRequest) -> Option<&ProxyCheck> {
        self.own.proxy_check.as_ref().filter(|proxy_check| proxy_check.covers(request))
    }

    /// Whether a refusal of this request is retried unless it is the store's own. For the objects of a volume,
    /// `Store` decides that, after it has tried new credentials.
    fn doubts(&self, request: &HttpRequest) -> bool {
        let is_decided_here = is_listing(request) || !self.own.bucket_warnings.has_blocks();
        is_decided_here && self.own.refusals.need_proof() && self.proxy_check(request).is_some()
    }

    async fn once(&self, request: &HttpRequest) -> Result<HttpResponse, ObjectError> {
        Box::pin(self.exchange(request)).await.map_err(|error| {
            let url = request.uri().to_string();
            let place = url.split('?').next().unwrap_or_default();
            let error = error.map_detail(|detail| format!("{} {place}: {detail}", request.method()));
            let may_be_outage = error.cause().is_some_and(|cause| self.may_be_outage(request, cause));
            if may_be_outage { self.own.refusals.of_error(error) } else { error }
        })
    }

    /// Whether `Refusals` decides about this failure here, because no `Store` above does. `check_origin` has
    /// examined all other refusals.
    fn may_be_outage(&self, request: &HttpRequest, cause: Cause) -> bool {
        if cause.is_before_store() {
            return is_listing(request) || self.doubts(request);
        }
        let is_stale = cause.outcome() == Outcome::NewCredentials || cause == Cause::ClockSkew;
        // WebDAV has no token to renew.
        is_stale && !self.is_webdav() && (is_listing(request) || !self.own.bucket_warnings.has_blocks())
    }

    fn is_webdav(&self) -> bool {
        self.own.proxy_check.as_ref().is_some_and(|proxy_check| proxy_check.is_webdav)
    }

    async fn exchange(&self, request: &HttpRequest) -> Result<HttpResponse, ObjectError> {
        let len = request.body().content_length();
        let sent = match request.method() == "PUT" && len > 0 {
            true if self.own.damages_puts => Some(vec![vec![0; len].into()]),
            true => Some(parts_of(request).await.map_err(broken)?),
            false => None,
        };
        let mut answer = self.send(request, sent.as_deref()).await.map_err(broken)?;
        if let Answer::Failure(reply) = &answer {
            let is_doubtful = self.check_origin(request, reply).await?;
            // Apache refuses the loser of a race for the same collection. The second attempt finds that it exists.
            let has_lost_race = request.method() == "MKCOL" && reply.status == StatusCode::FORBIDDEN;
            if has_lost_race || (is_doubtful && sent.is_none()) {
                answer = self.send(request, None).await.map_err(broken)?;
            }
        }
        if request.method() == "DELETE" && answer.is_unproven_deletion() {
            return Err(ObjectError::new(Cause::Unconfirmed, "the reply may be that of a proxy"));
        }
        match answer {
            Answer::Success(response) if is_listing(request) => self.read_page(response).await,
            Answer::Success(response) => self.accept(request, sent.as_deref(), response).await,
            Answer::Failure(reply) => {
                let status = self.status_for_crate(request, &reply).ok_or_else(|| self.classify(request, &reply))?;
                let mut response = HttpResponse::new(reply.body.into());
                *response.status_mut() = status;
                Ok(response)
            }
        }
    }

    /// The few failures that the crate handles itself.
    fn status_for_crate(&self, request: &HttpRequest, reply: &Reply) -> Option<StatusCode> {
        let is_webdav = self.is_webdav();
        let asks_for_token = request.headers().contains_key("x-aws-ec2-metadata-token-ttl-seconds");
        match (request.method().as_str(), reply.status.as_u16()) {
            // Another request has just made the collection.
            ("MKCOL", 405) => Some(StatusCode::CREATED),
            (_, 404 | 410) if is_webdav => Some(StatusCode::NOT_FOUND),
            // The collection above is missing, or the object is a collection.
            ("PUT" | "MKCOL" | "COPY", 409) | ("GET" | "HEAD", 405) if is_webdav => Some(reply.status),
            ("PUT", 403) if asks_for_token && self.own.tries_imds_v1 => Some(reply.status),
            ("GET", 412) if request.headers().contains_key("if-match") => Some(reply.status),
            _ => None,
        }
    }

    fn classify(&self, request: &HttpRequest, reply: &Reply) -> ObjectError {
        if let Some(region) = reply.other_region(request.headers()) {
            self.own.bucket_warnings.other_region.get_or_init(|| region.clone());
            return ObjectError::new(
                Cause::OtherRegion,
                format!(
                    "the bucket is in the region {region}: pass --region {region}, and no endpoint of another region"
                ),
            );
        }
        let error = reply.error();
        match error.cause() {
            Some(Cause::Throttled) => self.own.bucket_warnings.notice_busy(),
            Some(cause) if cause.outcome() == Outcome::NewCredentials => self.own.refusals.note_refused_token(),
            Some(Cause::TooLarge) if reply.status == 413 => return too_large(request.body().content_length()),
            _ => {}
        }
        error
    }

    async fn accept(
        &self,
        request: &HttpRequest,
        sent: Option<&[Bytes]>,
        mut response: HttpResponse,
    ) -> Result<HttpResponse, ObjectError> {
        if !self.own.refusals.need_proof() && self.proxy_check(request).is_some() && !is_batch(request) {
            self.own.refusals.note_success();
        }
        let path = request.uri().path();
        let headers = response.headers_mut();
        self.own.bucket_warnings.notice(request.method().as_str(), headers);
        self.own.bucket_warnings.warn_if_block_expires(path, headers).await;
        if let Some(body) = sent {
            check_receipt(request.headers(), headers, body)
                .map_err(|wrong| ObjectError::new(Cause::Misstored, wrong))?;
        }
        if path.ends_with('/') || path.ends_with("%2F") {
            // Some servers give a folder no ETag, and the crate demands one.
            headers.entry("etag").or_insert(HeaderValue::from_static(""));
        }
        Ok(response)
    }

    /// `body`: that of a put.
    async fn send(&self, request: &HttpRequest, body: Option<&[Bytes]>) -> Result<Answer, HttpError> {
        let mut response = match body {
            Some(body) => self.put(request, body).await?,
            None if matches!(request.method().as_str(), "GET" | "HEAD") && !is_listing(request) => {
                let (client, bucket_warnings) = (self.client(), &*self.own.bucket_warnings);
                Box::pin(Read { client, request, bucket_warnings, unpacks: &self.unpacks }.answer()).await?
            }
            None => self.client().execute(request.clone()).await?,
        };
        answers::tidy(&mut response);
        Answer::read(request, response).await
    }

    /// Fails if the reply is a refusal because the store is away. True: it is a refusal without a mark, and the store
    /// is there. The store may have come back just now, so only a second refusal counts.
    async fn check_origin(&self, request: &HttpRequest, reply: &Reply) -> Result<bool, ObjectError> {
        let status = reply.status;
        let is_doubted = classify::may_be_of_proxy(status.as_u16()) && self.doubts(request);
        let needs_witness = is_doubted || matches!(status.as_u16(), 404 | 410);
        let Some(proxy_check) = needs_witness.then(|| self.proxy_check(request)).flatten() else { return Ok(false) };
        let is_marked = proxy_check::is_marked(request.method(), reply);
        let is_away = if is_marked { reply.cause() == Cause::NoBucket } else { !proxy_check.may_be_unmarked(status) };
        if is_doubted && is_away {
            return Err(ObjectError::new(Cause::Transient, reply.summary()));
        }
        if !is_marked {
            proxy_check.check_presence(&self.client(), status, self.own.bucket_warnings.has_blocks()).await?;
        }
        Ok(!is_marked)
    }

    async fn put(&self, request: &HttpRequest, body: &[Bytes]) -> Result<HttpResponse, HttpError> {
        let failed = |error: reqwest::Error| HttpError::new(HttpErrorKind::Request, error.without_url());
        let mut headers = self.headers.clone();
        headers.extend(request.headers().clone());
        headers.insert("content-length", request.body().content_length().into());
        let (mut url, mut redirects) = (request.uri().to_string(), 0);
        let answer = loop {
            let pieces = progress::pieces(body.to_vec(), PIECE_BYTES, Attempt::current().progress.clone());
            let pieces = futures::stream::iter(pieces.map(Ok::<_, Infallible>));
            let put = self.puts.client().put(url).headers(headers.clone());
            let answer = put.body(reqwest::Body::wrap_stream(pieces)).send().await.map_err(failed)?;
            let to = answer.headers().get("location").and_then(|to| answer.url().join(to.to_str().ok()?).ok());
            // A signature of S3 is for one URL.
            let may_follow = redirects < REDIRECTS_MAX && !headers.contains_key("x-amz-date");
            let Some(to) = to.filter(|_| may_follow && matches!(answer.status().as_u16(), 307 | 308)) else {
                break answer;
            };
            if to.origin() != answer.url().origin() {
                headers.remove("authorization");
            }
            (url, redirects) = (to.into(), redirects + 1);
        };
        let (status, headers) = (answer.status(), answer.headers().clone());
        let mut response = HttpResponse::new(answer.bytes().await.map_err(failed)?.into());
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        Ok(response)
    }

    async fn read_page(&self, response: HttpResponse) -> Result<HttpResponse, ObjectError> {
        let (head, body) = response.into_parts();
        let (attempt, mut page) = (Attempt::current(), BytesMut::new());
        let mut pieces = body.bytes_stream();
        while let Some(piece) = pieces.try_next().await.map_err(broken)? {
            attempt.progress.received(piece.len());
            page.extend_from_slice(&piece);
        }
        if listing::is_error_page(&page) {
            return Err(ObjectError::new(Cause::Misdirected, "the reply is an error page, and no listing"));
        }
        self.own.refusals.note_success();
        Ok(HttpResponse::from_parts(head, HttpResponseBody::from(page.freeze())))
    }
}

/// The body of a request, without a copy of its bytes. Only the crate's type for replies gives them out.
async fn parts_of(request: &HttpRequest) -> Result<Vec<Bytes>, HttpError> {
    HttpResponseBody::new(request.body().clone()).bytes_stream().try_collect().await
}

enum Answer {
    Success(HttpResponse),
    Failure(Reply),
}

impl Answer {
    /// Whether a proxy may have given this reply to a deletion, which says that the object is gone. A page of a proxy
    /// never has status 204.
    fn is_unproven_deletion(&self) -> bool {
        match self {
            Answer::Success(response) => {
                response.status() != StatusCode::NO_CONTENT && !proxy_check::has_store_header(response.headers())
            }
            Answer::Failure(reply) => {
                reply.cause() == Cause::Missing && !proxy_check::is_marked(&Method::DELETE, reply)
            }
        }
    }

    async fn read(request: &HttpRequest, response: HttpResponse) -> Result<Answer, HttpError> {
        // S3 sends the status of these before it does the work.
        let may_fail_late = uploads::is_completion(request) || is_copy(request);
        if response.status().is_success() && !may_fail_late {
            return Ok(Answer::Success(response));
        }
        let (head, body) = response.into_parts();
        let mut pieces = body.bytes_stream();
        let mut bytes = Vec::new();
        while bytes.len() < FAILURE_BYTES_MAX
            && let Some(piece) = pieces.try_next().await?
        {
            // Such a reply may begin with any number of spaces.
            bytes.extend_from_slice(if bytes.is_empty() { piece.trim_ascii_start() } else { &piece });
        }
        let body = String::from_utf8_lossy(&bytes).into_owned();
        if head.status.is_success() && xml::parse(&body).top.value("Code").is_none() {
            return Ok(Answer::Success(HttpResponse::from_parts(head, body.into())));
        }
        let target = request.uri().to_string();
        Ok(Answer::Failure(Reply {
            intent: intent_of(request),
            target,
            status: head.status,
            headers: head.headers,
            body,
        }))
    }
}

fn broken(error: HttpError) -> ObjectError {
    transport::classify(&error)
}

fn intent_of(request: &HttpRequest) -> Intent {
    match request.method().as_str() {
        "GET" | "POST" if is_listing(request) || is_batch(request) => Intent::Bucket,
        "PUT" if CONDITIONS.iter().any(|name| request.headers().contains_key(*name)) => Intent::Create,
        "PUT" | "POST" | "MKCOL" if !is_copy(request) => Intent::Write,
        _ => Intent::Access,
    }
}

fn is_copy(request: &HttpRequest) -> bool {
    request.method() == "PUT" && COPY_HEADERS.iter().any(|name| request.headers().contains_key(*name))
}

fn is_batch(request: &HttpRequest) -> bool {
    request.extensions().get() == Some(&OwnRequest::Batch)
}

fn is_listing(request: &HttpRequest) -> bool {
    request.extensions().get() == Some(&OwnRequest::Listing)
}

fn too_large(len: usize) -> ObjectError {
    let advice = "raise its limit (client_max_body_size of nginx) to 32 MiB, or choose a smaller block size";
    ObjectError::new(
        Cause::TooLarge,
        format!("the store, or a proxy in front of it, takes no bodies of {len} bytes (413): {advice}"),
    )
}
