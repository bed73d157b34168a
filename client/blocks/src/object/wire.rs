//! The HTTP connections below crate object_store, which does three things worse:
//! - Bodies of puts are sent in pieces, so that their progress is seen.
//! - A page of a listing, or a part of an upload, is repeated if it fails. The crate would begin with the first one.
//! - Replies are read before the crate drops their headers: Retry-After, with which a busy store asks for a pause, the
//!   checksum in the reply to a put, which says what the store received, and `habits`. `answers` tidies them.

use super::answers::{self, Read};
use super::habits::Habits;
use super::pool::Pool;
use super::progress::{self, Progress};
use super::refusals::Refusals;
use super::retry::RetryPolicy;
use super::witness::{self, Witness};
use super::{ObjectError, http, listing, uploads, verdict};
use crate::codec::base64;
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use crc_fast::CrcAlgorithm;
use futures::TryStreamExt;
use holdfast_common::crc;
use holdfast_common::error::with_causes;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientOptions, HeaderMap, HeaderValue};
use reqwest::StatusCode;
use std::convert::Infallible;
use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

/// A page of a listing gets as much time as this many bytes, because the server may have to collect it.
const PAGE_BYTES: u64 = 8 << 20;
const REDIRECTS_MAX: usize = 5;
/// How much of a reply goes into an error message, bytes.
const SAYS_BYTES_MAX: usize = 300;

/// The checksum in the reply to a put is not that of the bytes that we sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the store received other bytes than were sent: {header} is {found} instead of {expected}")]
pub struct Garbled {
    header: &'static str,
    found: String,
    expected: String,
}

tokio::task_local! {
    static PAGE: Arc<OnceLock<Bytes>>;
}

/// Runs a request for one page of a listing, and returns the page as the store has sent it. The crate only signs the
/// request: it would fail at a key that is none of its paths, and drops storage classes. None: the crate has taken a
/// refusal for an empty page.
pub async fn raw_page<T>(list: impl Future<Output = object_store::Result<T>>) -> object_store::Result<Option<Bytes>> {
    let page = Arc::new(OnceLock::new());
    let listed = PAGE.scope(page.clone(), list).await;
    page.get().map_or(listed.map(|_| None), |page| Ok(Some(page.clone())))
}

#[derive(Clone, Debug, Default)]
pub struct Connector {
    /// For the pages of listings, and the parts of uploads.
    pub policy: RetryPolicy,
    pub habits: Arc<Habits>,
    /// None: each 404 is the store's own.
    pub witness: Option<Witness>,
    pub refusals: Arc<Refusals>,
    /// Changes each body after it was signed, to find out whether the store notices.
    pub damages_puts: bool,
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
        let query = request.uri().query().unwrap_or_default();
        if is_listing(&request) {
            return self.page(request).await.map_err(known);
        }
        if query.contains("partNumber=") || query.contains("blockid=") {
            return self.part(request).await.map_err(known);
        }
        if uploads::is_completion(&request) {
            return uploads::complete(&self.own.policy, request, |request| self.once(request)).await.map_err(known);
        }
        self.once(request).await
    }
}

impl Wire {
    fn client(&self) -> HttpClient {
        HttpClient::new(self.inner.client())
    }

    /// None: the request goes to a service for credentials, or to a cloud, which marks each reply.
    fn witness(&self, request: &HttpRequest) -> Option<&Witness> {
        self.own.witness.as_ref().filter(|witness| witness.covers(request))
    }

    /// Whether a refusal of this request is retried unless it is the store's own. For the objects of a volume,
    /// `RetryStore` decides that, after `rotation` has tried new credentials.
    fn doubts(&self, request: &HttpRequest) -> bool {
        let is_decided_here = is_listing(request) || !self.own.habits.has_blocks();
        is_decided_here && self.own.refusals.need_proof() && self.witness(request).is_some()
    }

    async fn once(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match self.exchange(&request).await {
            Err(error) if self.doubts(&request) => Err(known(self.own.refusals.of_error(cause_of(&error)))),
            answer => answer,
        }
    }

    async fn exchange(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let (method, query) = (request.method().clone(), request.uri().query().unwrap_or_default().to_owned());
        let len = request.body().content_length();
        let sent = match method.as_str() == "PUT" && len > 0 {
            true if self.own.damages_puts => Some(vec![vec![0; len].into()]),
            true => Some(parts_of(request).await?),
            false => None,
        };
        let response = self.send(request, sent.as_deref()).await?;
        let (mut response, is_doubtful) = self.check_origin(request, response).await.map_err(known)?;
        // Apache refuses the loser of a race for the same collection. The second attempt finds that it exists.
        let has_lost_race = method.as_str() == "MKCOL" && response.status() == StatusCode::FORBIDDEN;
        if has_lost_race || (is_doubtful && sent.is_none()) {
            response = self.send(request, None).await?;
        }
        if matches!(method.as_str(), "PUT" | "MKCOL") && !response.status().is_success() {
            response = not_full(response).await.map_err(known)?;
        }
        let response = not_busy(response).await.inspect_err(|_| self.own.habits.notice_busy()).map_err(known)?;
        let mut response = not_astray(request, response).await.map_err(known)?;
        if method.as_str() == "MKCOL" && response.status() == StatusCode::METHOD_NOT_ALLOWED {
            // Another request has just made the collection.
            *response.status_mut() = StatusCode::CREATED;
        }
        if response.status().as_u16() == 413 && sent.is_some() {
            return Err(known(too_large(len)));
        }
        if !response.status().is_success() {
            return Ok(response);
        }
        if !self.own.refusals.need_proof() && self.witness(request).is_some() {
            self.own.refusals.note_success();
        }
        let headers = response.headers().clone();
        self.own.habits.notice(method.as_str(), &headers);
        self.own.habits.warn_if_block_expires(request.uri().path(), &headers).await;
        if let Some(body) = sent {
            check_receipt(request.headers(), response.headers(), &body)
                .map_err(|wrong| HttpError::new(HttpErrorKind::Unknown, wrong))?;
        }
        if query.contains("comp=batch") {
            // Azure's reply to many deletes has the headers of each in its body.
            let (head, body) = response.into_parts();
            let body = body.bytes().await?;
            self.own.habits.notice_batch(&body);
            return Ok(HttpResponse::from_parts(head, body.into()));
        }
        Ok(response)
    }

    /// `body`: that of a put.
    async fn send(&self, request: &HttpRequest, body: Option<&[Bytes]>) -> Result<HttpResponse, HttpError> {
        let mut response = match body {
            Some(body) => self.put(request, body).await?,
            None if matches!(request.method().as_str(), "GET" | "HEAD") => {
                let (client, habits) = (self.client(), &*self.own.habits);
                Box::pin(Read { client, request, habits, unpacks: &self.unpacks }.answer()).await?
            }
            None => return self.send_plain(request).await,
        };
        answers::tidy(&mut response);
        Ok(response)
    }

    async fn send_plain(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut response = self.client().execute(request.clone()).await?;
        answers::tidy(&mut response);
        Ok(response)
    }

    /// Fails if the reply is a refusal because the store is away. True: it is a refusal without a mark, and the store
    /// is there. The store may have come back just now, so only a second refusal counts.
    async fn check_origin(
        &self,
        request: &HttpRequest,
        response: HttpResponse,
    ) -> Result<(HttpResponse, bool), ObjectError> {
        let status = response.status();
        let is_doubted = verdict::may_be_of_proxy(status.as_u16()) && self.doubts(request);
        let needs_witness = is_doubted || status == StatusCode::NOT_FOUND;
        let Some(witness) = needs_witness.then(|| self.witness(request)).flatten() else {
            return Ok((response, false));
        };
        let (head, body) = response.into_parts();
        let body = body.bytes().await.map_err(|error| ObjectError::Unavailable(with_causes(&error)))?;
        let text = String::from_utf8_lossy(&body);
        let is_marked = witness::is_marked(request.method(), &head.headers, &text);
        let is_away = if is_marked { verdict::says_no_bucket(&text) } else { !witness.may_be_unmarked(status) };
        let response = HttpResponse::from_parts(head, body.into());
        if is_doubted && is_away {
            return Err(ObjectError::Unavailable(format!("the server answers {status}{}", says(response).await)));
        }
        if !is_marked {
            witness.check_presence(&self.client(), status, self.own.habits.has_blocks()).await?;
        }
        Ok((response, !is_marked))
    }

    async fn part(&self, request: HttpRequest) -> Result<HttpResponse, ObjectError> {
        let (place, len) = (request.uri().path().to_owned(), request.body().content_length() as u64);
        let failed = |error: HttpError| cause_of(&error);
        let once = || async { uploads::not_passing(self.once(request.clone()).await.map_err(failed)?).await };
        self.own.policy.persist(None, ("put", &place), len, once).await
    }

    async fn put(&self, request: &HttpRequest, body: &[Bytes]) -> Result<HttpResponse, HttpError> {
        let failed = |error: reqwest::Error| HttpError::new(HttpErrorKind::Request, error.without_url());
        let mut headers = self.headers.clone();
        headers.extend(request.headers().clone());
        headers.insert("content-length", request.body().content_length().into());
        let (mut url, mut redirects) = (request.uri().to_string(), 0);
        let answer = loop {
            let pieces = futures::stream::iter(progress::pieces(body.to_vec()).map(Ok::<_, Infallible>));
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

    async fn page(&self, request: HttpRequest) -> Result<HttpResponse, ObjectError> {
        let place = request.uri().path().to_owned();
        let once =
            || async { self.page_once(request.clone()).await.map_err(|error| self.own.refusals.of_error(error)) };
        self.own.policy.persist(None, ("list", &place), PAGE_BYTES, once).await
    }

    async fn page_once(&self, request: HttpRequest) -> Result<HttpResponse, ObjectError> {
        let failed = |error: HttpError| verdict::failure(with_causes(&error));
        let send = || async { self.send_plain(&request).await.map_err(failed) };
        let (mut response, is_doubtful) = self.check_origin(&request, send().await?).await?;
        if is_doubtful {
            response = send().await?;
        }
        let response = not_astray(&request, not_busy(response).await?).await?;
        let (status, response) = (response.status(), not_failed(response).await?);
        let (head, body) = response.into_parts();
        let (progress, mut page) = (Progress::current(), BytesMut::new());
        let mut pieces = body.bytes_stream();
        while let Some(piece) = pieces.try_next().await.map_err(failed)? {
            progress.received(piece.len());
            page.extend_from_slice(&piece);
        }
        if status.is_success() {
            if listing::is_error_page(&page) {
                return Err(ObjectError::Refused(format!("check the bucket's URL: {}", verdict::NO_LISTING)));
            }
            self.own.refusals.note_success();
            // Outside of `raw_page`, nobody takes it.
            let _ = PAGE.try_with(|taker| taker.set(page.split().freeze()));
        }
        Ok(HttpResponse::from_parts(head, HttpResponseBody::from(page.freeze())))
    }
}

/// The body of a request, without a copy of its bytes. Only the crate's type for replies gives them out.
async fn parts_of(request: &HttpRequest) -> Result<Vec<Bytes>, HttpError> {
    HttpResponseBody::new(request.body().clone()).bytes_stream().try_collect().await
}

/// An error that `RemoteStore` finds again among the causes of the crate's error.
fn known(error: ObjectError) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}

/// The reverse of `known`. Any other error has happened on the way.
fn cause_of(error: &HttpError) -> ObjectError {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref().cloned());
    cause.unwrap_or_else(|| verdict::failure(with_causes(error)))
}

fn is_listing(request: &HttpRequest) -> bool {
    let query = request.uri().query().unwrap_or_default();
    request.method() == "PROPFIND" || query.contains("list-type=2") || query.contains("comp=list")
}

fn too_large(len: usize) -> ObjectError {
    let advice = "raise its limit (client_max_body_size of nginx) to 32 MiB, or choose a smaller block size";
    ObjectError::Refused(format!("{} {len} bytes (413): {advice}", verdict::TOO_LARGE))
}

/// Err: the reply to a put says that a disk or a quota is full. Stores say that with 400, 403, 413, 500 and 507.
async fn not_full(response: HttpResponse) -> Result<HttpResponse, ObjectError> {
    let (head, body) = response.into_parts();
    let body = body.bytes().await.map_err(|error| ObjectError::Unavailable(with_causes(&error)))?;
    let is_full =
        head.status == StatusCode::INSUFFICIENT_STORAGE || verdict::says_full(&String::from_utf8_lossy(&body));
    let response = HttpResponse::from_parts(head, body.into());
    if !is_full {
        return Ok(response);
    }
    let status = response.status();
    Err(ObjectError::Refused(format!("{} ({status}){}", verdict::STORE_IS_FULL, says(response).await)))
}

/// Err: another attempt may succeed.
async fn not_failed(response: HttpResponse) -> Result<HttpResponse, ObjectError> {
    let status = response.status();
    if !status.is_success() && verdict::may_pass(status.as_u16(), "") {
        return Err(ObjectError::Unavailable(format!("the store answers {status}{}", says(response).await)));
    }
    Ok(response)
}

/// Err: the bucket is in another region, or the reply is a redirect that cannot be followed.
async fn not_astray(request: &HttpRequest, response: HttpResponse) -> Result<HttpResponse, ObjectError> {
    let status = response.status();
    if !matches!(status.as_u16(), 301..=303 | 307 | 308 | 400) {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let body = body.bytes().await.map_err(|error| ObjectError::Unavailable(with_causes(&error)))?;
    let text = String::from_utf8_lossy(&body);
    if let Some(advice) = verdict::other_region(request.headers(), status.as_u16(), &head.headers, &text) {
        return Err(ObjectError::Refused(advice));
    }
    let place = head.headers.get("location").and_then(|place| place.to_str().ok()?.split('?').next());
    let to = place.map(|place| format!(" to {place}")).unwrap_or_default();
    let response = HttpResponse::from_parts(head, body.into());
    if status.is_redirection() {
        let says = says(response).await;
        let redirects = verdict::REDIRECTS;
        return Err(ObjectError::Refused(format!("check the bucket's URL: {redirects}{to} ({status}){says}")));
    }
    Ok(response)
}

/// Err: the store is busy. It may ask for a pause.
async fn not_busy(response: HttpResponse) -> Result<HttpResponse, ObjectError> {
    let (status, asked) = (response.status(), retry_after(response.headers()));
    let has_failed = status.is_server_error() || status.as_u16() == 408;
    let is_busy = matches!(status.as_u16(), 429 | 503) || (has_failed && asked.is_some());
    if !is_busy {
        return Ok(response);
    }
    let pause = asked.map(|pause| format!(" and asks to wait {} s", pause.as_secs())).unwrap_or_default();
    let reason = format!("the store is busy ({status}){pause}{}", says(response).await);
    Err(ObjectError::Busy { reason, retry_after: asked.unwrap_or_default() })
}

/// The beginning of a reply, for an error message.
async fn says(response: HttpResponse) -> String {
    let first: Bytes = response.into_body().bytes_stream().try_next().await.ok().flatten().unwrap_or_default();
    match String::from_utf8_lossy(&first[..first.len().min(SAYS_BYTES_MAX)]).trim() {
        "" => String::new(),
        text => format!(": {text}"),
    }
}

/// Retry-After is a number of seconds or a date. A date is compared with the reply's own Date, because clocks may
/// differ.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("retry-after")?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let until = httpdate::parse_http_date(text).ok()?;
    let date = headers.get("date").and_then(|date| date.to_str().ok());
    let now = date.and_then(|date| httpdate::parse_http_date(date).ok()).unwrap_or_else(SystemTime::now);
    Some(until.duration_since(now).unwrap_or_default())
}

/// Compares the checksums in a reply that are cheap to compute: CRC64NVME and CRC32C of S3, and CRC32C of Google.
fn check_receipt(request: &HeaderMap, headers: &HeaderMap, body: &[Bytes]) -> Result<(), Garbled> {
    let same = |header: &'static str, found: &str, expected: String| match found == expected {
        true => Ok(()),
        false => Err(Garbled { header, found: found.to_string(), expected }),
    };
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let checksum = |algorithm| {
        let mut digest = crc::digest(algorithm);
        body.iter().for_each(|part| digest.update(part));
        digest.finalize()
    };
    let crc32c = || base64::encode(&(checksum(CrcAlgorithm::Crc32Iscsi) as u32).to_be_bytes());
    if let Some(found) = text("x-amz-checksum-crc64nvme") {
        // If the request has the checksum, a second pass over the body would only cost time.
        let sent = request.get("x-amz-checksum-crc64nvme").and_then(|value| value.to_str().ok());
        let compute = || base64::encode(&checksum(CrcAlgorithm::Crc64Nvme).to_be_bytes());
        same("x-amz-checksum-crc64nvme", found, sent.map_or_else(compute, str::to_owned))?;
    }
    if let Some(found) = text("x-amz-checksum-crc32c") {
        same("x-amz-checksum-crc32c", found, crc32c())?;
    }
    let google = headers.get_all("x-goog-hash").into_iter().filter_map(|value| value.to_str().ok());
    let mut hashes = google.flat_map(|value| value.split(',').map(str::trim));
    match hashes.find_map(|hash| hash.strip_prefix("crc32c=")) {
        Some(found) => same("x-goog-hash", found, crc32c()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::HeaderValue;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().expect("name"), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn a_pause_is_asked_for_in_seconds_or_by_a_date() {
        let asked = |pairs: &[(&'static str, &'static str)]| retry_after(&headers(pairs));
        assert_eq!(asked(&[]), None);
        assert_eq!(asked(&[("retry-after", " 7 ")]), Some(Duration::from_secs(7)));
        assert_eq!(asked(&[("retry-after", "soon")]), None);
        assert_eq!(asked(&[("retry-after", "-1")]), None);
        let (date, later) = ("Fri, 31 Dec 1999 23:59:50 GMT", "Sat, 01 Jan 2000 00:00:03 GMT");
        assert_eq!(asked(&[("date", date), ("retry-after", later)]), Some(Duration::from_secs(13)));
        assert_eq!(asked(&[("date", later), ("retry-after", date)]), Some(Duration::ZERO));
    }

    #[test]
    fn a_receipt_for_other_bytes_is_no_receipt() {
        // The check values of the two algorithms, for the text that catalogues of CRCs use.
        let body = [Bytes::from_static(b"12345"), Bytes::from_static(b"6789")];
        let check = |pairs: &[(&'static str, &'static str)]| check_receipt(&HeaderMap::new(), &headers(pairs), &body);
        let (crc32c, crc64) = ("4waSgw==", "rosUhgp5mIg=");
        assert_eq!(check(&[("etag", "\"25f9e794323b453885f5181f1b624d0b\"")]), Ok(()));
        assert_eq!(check(&[("x-amz-checksum-crc32c", crc32c), ("x-amz-checksum-crc64nvme", crc64)]), Ok(()));
        assert_eq!(check(&[("x-goog-hash", "md5=JfnnlDI7RTiF9RgfG2JNCw==,crc32c=4waSgw==")]), Ok(()));
        for name in ["x-amz-checksum-crc32c", "x-amz-checksum-crc64nvme"] {
            assert!(check(&[(name, "AAAAAA==")]).is_err_and(|wrong| wrong.header == name));
        }
        assert!(check(&[("x-goog-hash", "crc32c=AAAAAA==")]).is_err());
        let sent = headers(&[("x-amz-checksum-crc64nvme", crc64)]);
        assert_eq!(check_receipt(&sent, &sent, &[]), Ok(()), "the body is not read again");
        assert!(check_receipt(&sent, &headers(&[("x-amz-checksum-crc64nvme", "AAAAAA==")]), &body).is_err());
    }
}
