//! A collection of a WebDAV server as a target. WebDAV has no parts, so a file streams through one PUT. The mark is a
//! property, which outlasts a PUT, so it is sealed with the ETag. Crate object_store can do neither, and only lists.

use super::mark::Seal;
use super::{
    Content, Found, Inspected, Keys, Mark, PART_BYTES, Target, content_type, folders, inspected, keys, ranges, too_long,
};
use crate::object::backend::kinds;
use crate::object::http::classify::{self, Intent};
use crate::object::http::cleaner::Cleaner;
use crate::object::http::pool::Pool;
use crate::object::http::proxy_check::ProxyCheck;
use crate::object::http::reply::Reply;
use crate::object::http::{self, listing, transport};
use crate::object::permissions::Permissions;
use crate::object::policy::attempt::Attempt;
use crate::object::policy::backoff::RetryPolicy;
use crate::object::policy::refusals::Refusals;
use crate::object::settings::Settings;
use crate::object::source::Listing;
use crate::object::source::server::Server;
use crate::object::{Cause, ObjectError};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use object_store::client::HttpClient;
use parking_lot::Mutex;
use reqwest::header::{ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, LAST_MODIFIED, RANGE};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::OnceCell;
use url::Url;

/// With each byte encoded, a request line stays below the 8 KiB that servers take.
const KEY_BYTES_MAX: usize = 2048;
/// A body goes to the connection in pieces of this size, each of which is progress.
const PIECE_BYTES: u64 = 64 << 10;
/// Of a reply about one property.
const REPLY_BYTES_MAX: usize = 64 << 10;
const KNOWN_FOLDERS_MAX: usize = 4096;
const PROPERTY: &str = r#"mark xmlns="urn:holdfast:export""#;

pub struct Webdav {
    http: Pool<reqwest::Client>,
    lister: Server,
    /// Without a slash at its end.
    url: Url,
    proxy_check: Option<ProxyCheck>,
    refusals: Arc<Refusals>,
    policy: RetryPolicy,
    cleaner: Cleaner,
    seal: Seal,
    /// Folders that exist, or that a task is making.
    folders: Mutex<Lru<String, Arc<OnceCell<()>>, KNOWN_FOLDERS_MAX>>,
    keeps_marks: AtomicBool,
}

impl Webdav {
    pub fn new(settings: &Settings<'_>, lister: Server, seal: Seal) -> Result<Webdav, ClientError> {
        let unusable = |error: &dyn std::error::Error| ClientError::Usage(format!("storage webdav: {error}"));
        let url = settings.url()?;
        let http = http::pool(kinds::webdav_options(settings)?, |client| client);
        Ok(Webdav {
            http: http.map_err(|why| ClientError::Usage(format!("storage webdav: {why}")))?,
            lister,
            url: Url::parse(url).map_err(|error| unusable(&error))?,
            proxy_check: ProxyCheck::of_collection(url),
            refusals: settings.connector.refusals.clone(),
            policy: settings.connector.policy,
            cleaner: settings.cleaner(),
            seal,
            folders: Mutex::default(),
            keeps_marks: AtomicBool::new(true),
        })
    }

    /// Makes a request until it has an answer. The answer is a success, or has one of the `expected` statuses.
    async fn ask(
        &self,
        method: &'static str,
        key: &str,
        expected: &[u16],
        complete: impl Fn(RequestBuilder) -> RequestBuilder + Sync,
    ) -> Result<Response, ObjectError> {
        let mut url = self.url.clone();
        _ = url.path_segments_mut().map(|mut path| _ = path.pop_if_empty().extend(key.split('/')));
        let send = || async {
            let request =
                self.http.client().request(Method::from_bytes(method.as_bytes()).unwrap_or_default(), url.clone());
            let sent = complete(request.header(ACCEPT_ENCODING, "identity")).send().await;
            sent.map_err(|error| self.refusals.of_error(self.broken(error)))
        };
        let once = || async {
            let mut reply = send().await?;
            if let Some(proxy_check) = self.proxy_check.as_ref().filter(|_| self.doubts(method, reply.status())) {
                proxy_check.check_presence(&HttpClient::new(self.http.client()), reply.status(), false).await?;
                // The server may have come back just now, so only a second refusal counts.
                reply = send().await?;
            }
            if reply.status().is_success() {
                self.refusals.note_success();
            }
            let status = reply.status();
            let is_expected = expected.contains(&status.as_u16()) || (status == 410 && expected.contains(&404));
            if status.is_success() || is_expected {
                return Ok(reply);
            }
            // As for a put, an unexpected 404 is that of a proxy whose server is away.
            let failed = Reply { intent: Intent::Write, status, headers: reply.headers().clone(), ..Reply::default() };
            Err(failed.error().map_detail(|detail| format!("{detail} to {method}")))
        };
        self.policy.retry(None, method, key, PART_BYTES, once).await
    }

    /// Whether a reply may be that of a proxy whose server is away.
    fn doubts(&self, method: &str, status: StatusCode) -> bool {
        match status {
            StatusCode::NOT_FOUND => true,
            // The collection exists.
            StatusCode::METHOD_NOT_ALLOWED if method == "MKCOL" => false,
            _ => self.refusals.need_proof() && classify::may_be_of_proxy(status.as_u16()),
        }
    }

    /// A request has failed on its way, or because its content could not be read.
    fn broken(&self, error: reqwest::Error) -> ObjectError {
        transport::classify(&error.without_url()).map_detail(|detail| self.cleaner.clean(detail))
    }

    /// Up to about `bytes_max` of a reply.
    async fn body(&self, mut reply: Response, bytes_max: usize) -> Result<Vec<u8>, ObjectError> {
        let mut body = Vec::new();
        while body.len() < bytes_max {
            let piece = tokio::time::timeout(self.policy.attempt_max, reply.chunk()).await;
            let piece = piece.map_err(|_| ObjectError::unavailable("the server's reply has stopped"))?;
            let Some(piece) = piece.map_err(|error| self.broken(error))? else { break };
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }

    /// The size of an object, and the state with which its mark is sealed. A folder has neither.
    async fn state(&self, key: &str) -> Result<Option<(u64, String)>, ObjectError> {
        if key.ends_with('/') {
            return Ok(Some((0, String::new())));
        }
        let reply = self.ask("HEAD", key, &[404, 405], |request| request).await?;
        let header = |name| reply.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let size = match header(CONTENT_LENGTH).parse() {
            Err(_) if reply.status().is_success() => self.listed_size(key).await?,
            size => size.unwrap_or_default(),
        };
        // Apache's ETag is weak during the first second.
        let state = format!("{size} {} {}", header(ETAG).trim_start_matches("W/"), header(LAST_MODIFIED));
        Ok(reply.status().is_success().then_some((size, state)))
    }

    /// The reply to HEAD need not have a length.
    async fn listed_size(&self, key: &str) -> Result<u64, ObjectError> {
        let wanted = "<D:prop><D:getcontentlength/></D:prop>";
        let find = |request: RequestBuilder| xml(request.header("depth", "0"), "propfind", wanted);
        let body = self.body(self.ask("PROPFIND", key, &[], find).await?, REPLY_BYTES_MAX).await?;
        let size = listing::parse(&body).ok().and_then(|page| Some(page.entries.first()?.size));
        size.ok_or_else(|| ObjectError::refused("the server does not say the size of a file"))
    }

    async fn set_mark(&self, key: &str, state: &str, mark: Mark) -> Result<(), ObjectError> {
        if !self.keeps_marks() {
            return Ok(());
        }
        let set = format!("<D:set><D:prop><{PROPERTY}>{}</mark></D:prop></D:set>", self.seal.text(key, state, mark));
        let is_kept = self.policy.retry(None, "mark", key, PART_BYTES, || self.set_property(key, &set)).await?;
        self.keeps_marks.fetch_and(is_kept, Relaxed);
        Ok(())
    }

    /// False: the server keeps no such properties.
    async fn set_property(&self, key: &str, set: &str) -> Result<bool, ObjectError> {
        let update = |request| xml(request, "propertyupdate", set);
        let reply = self.ask("PROPPATCH", key, &[400, 403, 405, 501], update).await?;
        let status = reply.status();
        let body = self.body(reply, REPLY_BYTES_MAX).await?;
        if status != StatusCode::MULTI_STATUS {
            return Ok(status.is_success());
        }
        let status_line = value_in(&body, "status");
        match status_line.split_whitespace().nth(1).and_then(|code| code.parse().ok()) {
            // Apache answers 500 if it may not write its database of properties.
            Some(inner) if inner != 500 && classify::may_pass(inner) => {
                Err(ObjectError::new(Cause::Transient, format!("the server answers {inner} for a property")))
            }
            inner => Ok(inner == Some(200)),
        }
    }

    /// Makes the folders of a key that are missing.
    async fn make_folders(&self, key: &str) -> Result<(), ObjectError> {
        for folder in folders(key) {
            let made = self.folders.lock().get_or_default(folder.to_owned()).clone();
            made.get_or_try_init(|| self.make_folder(folder)).await?;
        }
        Ok(())
    }

    async fn make_folder(&self, folder: &str) -> Result<(), ObjectError> {
        // 405: it exists. The top may exist where this user makes nothing.
        let expected: &[u16] = if folder.is_empty() { &[403, 405] } else { &[405] };
        let is_new = self.ask("MKCOL", folder, expected, |request| request).await?.status().is_success();
        if is_new && !folder.is_empty() { self.set_mark(folder, "", Mark::default()).await } else { Ok(()) }
    }
}

fn xml(request: RequestBuilder, element: &str, inside: &str) -> RequestBuilder {
    let body = format!(r#"<?xml version="1.0" encoding="utf-8"?><D:{element} xmlns:D="DAV:">{inside}</D:{element}>"#);
    request.header(CONTENT_TYPE, "application/xml").body(body)
}

/// The text of the first element with this name in a reply. Empty if there is none.
fn value_in(reply: &[u8], element: &str) -> String {
    http::xml::parse(&String::from_utf8_lossy(reply)).top.value(element).unwrap_or_default().to_owned()
}

/// The content as the body of this task's request. While the volume is slow, the server is not blamed for it.
fn streamed(content: Arc<dyn Content>) -> reqwest::Body {
    let progress = Attempt::current().progress.clone();
    let sent = progress.clone();
    let steps = stream::iter(ranges(content.size(), PART_BYTES)).then(move |range| {
        let (content, progress) = (content.clone(), progress.clone());
        async move {
            let mut read = content.read(range);
            loop {
                progress.moved();
                if let Ok(step) = tokio::time::timeout(Duration::from_secs(1), &mut read).await {
                    return step;
                }
            }
        }
    });
    let pieces = steps.map_ok(|step: Bytes| {
        let ranges = stream::iter(ranges(step.size(), PIECE_BYTES));
        ranges.map(move |range| Ok::<_, ObjectError>(step.slice(range.start as usize..range.end as usize)))
    });
    reqwest::Body::wrap_stream(pieces.try_flatten().inspect(move |_| sent.moved()))
}

#[async_trait]
impl Target for Webdav {
    fn objection(&self, key: &str, _size: u64) -> Option<String> {
        too_long(key, KEY_BYTES_MAX)
    }

    fn list<'a>(&'a self, folder: &str) -> Keys<'a> {
        keys(Listing::of_server(&self.lister, folder))
    }

    async fn find(&self, key: &str) -> Result<Option<Found>, ObjectError> {
        Ok(self.inspect(key).await?.map(|(found, _)| found))
    }

    async fn inspect(&self, key: &str) -> Result<Inspected, ObjectError> {
        let Some((size, state)) = self.state(key).await? else { return Ok(None) };
        let wanted = format!("<D:prop><{PROPERTY}/></D:prop>");
        let find = |request: RequestBuilder| xml(request.header("depth", "0"), "propfind", &wanted);
        let reply = self.ask("PROPFIND", key, &[404], find).await?;
        if !reply.status().is_success() {
            return Ok(None);
        }
        let body = self.body(reply, REPLY_BYTES_MAX).await?;
        Ok(Some(inspected(&self.seal, key, size, &state, &value_in(&body, "mark"))))
    }

    async fn put(&self, key: &str, content: Arc<dyn Content>, mark: Mark) -> Result<(), ObjectError> {
        self.make_folders(key).await?;
        let size = content.size();
        let put = |request: RequestBuilder| {
            request.header(CONTENT_LENGTH, size).header(CONTENT_TYPE, content_type(key)).body(streamed(content.clone()))
        };
        self.ask("PUT", key, &[], put).await?;
        // Servers may report success for an object that they do not have.
        match self.state(key).await? {
            Some((stored, state)) if stored == size => self.set_mark(key, &state, mark).await,
            _ => Err(ObjectError::unavailable(format!("the server has taken {size} bytes, but does not have them"))),
        }
    }

    async fn put_folder(&self, key: &str, _: &[Permissions]) -> Result<(), ObjectError> {
        self.make_folders(key).await
    }

    async fn delete(&self, key: &str) -> Result<bool, ObjectError> {
        // The server would delete a collection with all that is in it.
        if key.ends_with('/') && self.list(key).try_next().await?.is_some() {
            return Ok(false);
        }
        let reply = self.ask("DELETE", key, &[404], |request| request).await?;
        // A page of a proxy never has status 204.
        if reply.status() != StatusCode::NO_CONTENT && self.state(key).await?.is_some() {
            return Err(ObjectError::new(Cause::Unconfirmed, "the reply may be that of a proxy"));
        }
        Ok(true)
    }

    async fn has(&self, key: &str, content: &dyn Content) -> Result<bool, ObjectError> {
        for range in ranges(content.size(), PART_BYTES) {
            let asked = format!("bytes={}-{}", range.start, range.end - 1);
            let reply = self.ask("GET", key, &[404, 416], |request| request.header(RANGE, &asked)).await?;
            let is_that_range = reply.status() == StatusCode::PARTIAL_CONTENT || content.size() <= PART_BYTES;
            if !(reply.status().is_success() && is_that_range)
                || self.body(reply, PART_BYTES as usize + 1).await? != content.read(range).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn remark(&self, key: &str, mark: Mark) -> Result<(), ObjectError> {
        let Some((_, state)) = self.state(key).await? else { return Ok(()) };
        self.set_mark(key, &state, mark).await
    }

    fn keeps_marks(&self) -> bool {
        self.keeps_marks.load(Relaxed)
    }
}
