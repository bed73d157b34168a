//! Brings each answer to GET and HEAD that RFC 9110 allows into the one form that crate object_store takes: headers in
//! ASCII, with a length, a date and an ETag, and exactly the range that was asked for. The bytes are always those that
//! the store keeps, also of an object with a Content-Encoding.

use super::bucket_warnings::BucketWarnings;
use super::listing::in_ascii;
use crate::object::ObjectError;
use crate::object::policy::attempt::Attempt;
use crate::object::sizes::{BLOCK_OBJECT_BYTES_MAX, OTHER_OBJECT_BYTES_MAX};
use bytes::BytesMut;
use futures::TryStreamExt;
use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody};
use object_store::{Extensions, HeaderMap, HeaderValue};
use reqwest::{Method, StatusCode};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::UNIX_EPOCH;

/// The size of the object as the reader knows it. It counts only if the reply to a range says none.
#[derive(Clone, Copy)]
struct KnownSize(u64);

/// In the extensions of the reply to a HEAD. Crate object_store drops the headers of archives and of other tools.
#[derive(Clone, Default)]
pub struct RawHeaders(pub HeaderMap);

/// The extensions of a request for a range of an object that has this size.
pub fn of_size(size: u64) -> Extensions {
    let mut extensions = Extensions::new();
    extensions.insert(KnownSize(size));
    extensions
}

/// One read, which may take several requests.
pub struct Read<'a> {
    pub client: HttpClient,
    pub request: &'a HttpRequest,
    pub bucket_warnings: &'a BucketWarnings,
    /// The store has unpacked an object, as Google does unless a request accepts gzip.
    pub unpacks: &'a AtomicBool,
}

impl Read<'_> {
    pub async fn answer(&self) -> Result<HttpResponse, HttpError> {
        let asked = text(self.request.headers(), "range");
        let mut response = self.send(self.request.method().clone(), asked).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        if let Some(wanted) = asked.and_then(|range| bounds(range.strip_prefix("bytes=")?)) {
            response = self.range(wanted, response).await?;
        } else if length(response.headers()).is_none() {
            response = if self.request.method() == Method::HEAD {
                self.sized(response).await?
            } else {
                let is_block = self.bucket_warnings.is_block(self.request.uri().path());
                whole(response, if is_block { BLOCK_OBJECT_BYTES_MAX } else { OTHER_OBJECT_BYTES_MAX }).await?
            };
        }
        let headers = response.headers_mut();
        let modified = text(headers, "last-modified").and_then(|date| httpdate::parse_http_date(date).ok());
        let is_usual = text(headers, "last-modified").is_some_and(|date| jiff::fmt::rfc2822::parse(date).is_ok());
        if !is_usual {
            set(headers, "last-modified", &httpdate::fmt_http_date(modified.unwrap_or(UNIX_EPOCH)));
        }
        headers.entry("etag").or_insert(HeaderValue::from_static(""));
        Ok(response)
    }

    /// Whether the signature covers the method and the range, so that neither can be changed here.
    fn is_signed(&self) -> bool {
        text(self.request.headers(), "authorization")
            .is_some_and(|how| how.starts_with("AWS") || how.starts_with("Shared"))
    }

    async fn send(&self, method: Method, range: Option<&str>) -> Result<HttpResponse, HttpError> {
        let mut request = self.request.clone();
        *request.method_mut() = method;
        match range {
            Some(range) => set(request.headers_mut(), "range", range),
            None => drop(request.headers_mut().remove("range")),
        }
        loop {
            let accepts_gzip = self.unpacks.load(Relaxed);
            if accepts_gzip {
                set(request.headers_mut(), "accept-encoding", "gzip");
            }
            let mut response = self.client.execute(request.clone()).await?;
            let is_gzip = |name| text(response.headers(), name) == Some("gzip");
            if accepts_gzip || !is_gzip("x-goog-stored-content-encoding") || is_gzip("content-encoding") {
                // Before they are tidied: a header may have the target of a link.
                if request.method() == Method::HEAD && response.status().is_success() {
                    let headers = RawHeaders(response.headers().clone());
                    response.extensions_mut().insert(headers);
                }
                tidy(&mut response);
                return Ok(response);
            }
            self.unpacks.store(true, Relaxed);
        }
    }

    /// Gives the reply to a HEAD the length that it lacks.
    async fn sized(&self, mut response: HttpResponse) -> Result<HttpResponse, HttpError> {
        let stored = text(response.headers(), "x-goog-stored-content-length").and_then(|size| size.parse().ok());
        let size: u64 = match stored {
            Some(size) => size,
            None if self.is_signed() => return Err(refused("the store does not say the size of an object")),
            None => {
                let mut got = self.send(Method::GET, Some("bytes=0-0")).await?;
                if got.status() == StatusCode::PARTIAL_CONTENT && extent(&got)?.1.is_none() {
                    got = self.send(Method::GET, None).await?;
                }
                match got.status() {
                    StatusCode::RANGE_NOT_SATISFIABLE => 0,
                    status if !status.is_success() => return Ok(got),
                    _ => match extent(&got)?.1 {
                        Some(size) => size,
                        None => take(got.into_body(), 0, 0..0, u64::MAX, &mut BytesMut::new()).await?,
                    },
                }
            }
        };
        response.headers_mut().insert("content-length", size.into());
        Ok(response)
    }

    /// A server may send the whole object instead of a range, or another part of it, and need not say its size.
    async fn range(&self, wanted: Range<u64>, response: HttpResponse) -> Result<HttpResponse, HttpError> {
        let (sent, size) = extent(&response)?;
        let (mut head, body) = response.into_parts();
        let (body, end, size) = match size {
            Some(size) if sent == (wanted.start..wanted.end.min(size)) => (body, sent.end, size),
            _ => {
                let (mut bytes, first) = (BytesMut::new(), HttpResponse::from_parts(head.clone(), body));
                let size = self.gather(&wanted, first, &mut bytes).await?;
                let end = wanted.start + bytes.len() as u64;
                head.headers.remove("content-length");
                (bytes.freeze().into(), end, size.unwrap_or(end))
            }
        };
        head.status = StatusCode::RANGE_NOT_SATISFIABLE;
        if end > wanted.start {
            head.status = StatusCode::PARTIAL_CONTENT;
            set(&mut head.headers, "content-range", &format!("bytes {}-{}/{size}", wanted.start, end - 1));
            head.headers.entry("content-length").or_insert((end - wanted.start).into());
        }
        Ok(HttpResponse::from_parts(head, body))
    }

    /// Collects a range, as far as the object has it. Returns the size of the object, if it is known.
    async fn gather(
        &self,
        wanted: &Range<u64>,
        mut response: HttpResponse,
        bytes: &mut BytesMut,
    ) -> Result<Option<u64>, HttpError> {
        let etag = response.headers().get("etag").cloned();
        let known = self.request.extensions().get::<KnownSize>().map(|size| size.0);
        loop {
            let (at, (sent, size)) = (wanted.start + bytes.len() as u64, extent(&response)?);
            if response.status() != StatusCode::PARTIAL_CONTENT {
                // Without a length, only the end of the body tells whether this is the object that the reader means.
                let until = if size.is_some() { wanted.end } else { u64::MAX };
                let end = take(response.into_body(), 0, at..wanted.end, until, bytes).await?;
                self.bucket_warnings.notice_whole_object(at > 0 || size.unwrap_or(end) > wanted.end);
                return Ok(size.or(Some(end)));
            }
            if !sent.contains(&at) {
                return Err(refused(&format!("the store sends the bytes {sent:?} instead of {wanted:?}")));
            }
            let end = take(response.into_body(), sent.start, at..wanted.end, wanted.end, bytes).await?;
            let size = size.or(known);
            if end < sent.end.min(wanted.end) {
                return Err(unavailable("the reply ends too early"));
            }
            if end >= wanted.end.min(size.unwrap_or(u64::MAX)) || (size.is_none() && self.is_signed()) {
                return Ok(size);
            }
            if self.is_signed() {
                return Err(refused(&format!("the store sends only the bytes {sent:?} of {wanted:?}")));
            }
            response = self.send(Method::GET, Some(&format!("bytes={end}-{}", wanted.end - 1))).await?;
            match response.status() {
                StatusCode::RANGE_NOT_SATISFIABLE => return Ok(Some(end)),
                status if status.is_success() && response.headers().get("etag") == etag.as_ref() => {}
                status => {
                    return Err(unavailable(&format!(
                        "the rest of a range is of another version, or fails ({status})"
                    )));
                }
            }
        }
    }
}

/// What every reply needs, whatever the request was.
pub fn tidy(response: &mut HttpResponse) {
    for value in response.headers_mut().values_mut().filter(|value| value.to_str().is_err()) {
        *value = HeaderValue::from_str(&in_ascii(value.as_bytes())).unwrap_or(HeaderValue::from_static(""));
    }
}

async fn whole(response: HttpResponse, bytes_max: u64) -> Result<HttpResponse, HttpError> {
    let ((mut head, body), mut bytes) = (response.into_parts(), BytesMut::new());
    if take(body, 0, 0..bytes_max, bytes_max, &mut bytes).await? >= bytes_max {
        return Err(refused("the reply has more bytes than any object of Holdfast"));
    }
    head.headers.insert("content-length", bytes.len().into());
    Ok(HttpResponse::from_parts(head, bytes.freeze().into()))
}

/// Reads a body that begins at the offset `at` of an object, to its end or to the offset `until`. Keeps the bytes that
/// are `wanted`. Returns the offset that it has reached.
async fn take(
    body: HttpResponseBody,
    mut at: u64,
    wanted: Range<u64>,
    until: u64,
    bytes: &mut BytesMut,
) -> Result<u64, HttpError> {
    let (mut pieces, attempt) = (body.bytes_stream(), Attempt::current());
    while at < until
        && let Some(piece) = pieces.try_next().await?
    {
        attempt.progress.received(piece.len());
        let inside = |offset: u64| offset.saturating_sub(at).min(piece.len() as u64) as usize;
        bytes.extend_from_slice(&piece[inside(wanted.start)..inside(wanted.end)]);
        at = at.saturating_add(piece.len() as u64);
    }
    Ok(at)
}

/// The bytes of the object that a successful reply has, and the object's size. Of a whole object without a length,
/// neither is known.
fn extent(response: &HttpResponse) -> Result<(Range<u64>, Option<u64>), HttpError> {
    if response.status() != StatusCode::PARTIAL_CONTENT {
        let size = length(response.headers());
        return Ok((0..size.unwrap_or(0), size));
    }
    let header = text(response.headers(), "content-range").unwrap_or_default();
    content_range(header).ok_or_else(|| refused(&format!("the store's Content-Range {header:?} cannot be read")))
}

fn content_range(header: &str) -> Option<(Range<u64>, Option<u64>)> {
    let (unit, rest) = header.trim().split_once(' ')?;
    let (range, size) = rest.split_once('/').filter(|_| unit.eq_ignore_ascii_case("bytes"))?;
    Some((bounds(range)?, if size == "*" { None } else { Some(size.parse().ok()?) }))
}

/// "3-5" is 3..6.
fn bounds(text: &str) -> Option<Range<u64>> {
    let (first, last) = text.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?).filter(|range| !range.is_empty())
}

fn length(headers: &HeaderMap) -> Option<u64> {
    text(headers, "content-length")?.parse().ok()
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn set(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

fn refused(why: &str) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, ObjectError::refused(why))
}

fn unavailable(why: &str) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, ObjectError::unavailable(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_content_range_is_read_or_refused() {
        assert_eq!(content_range("Bytes 3-5/9"), Some((3..6, Some(9))));
        assert_eq!(content_range("bytes 0-0/*"), Some((0..1, None)));
        for wrong in ["", "bytes */9", "bytes 5-3/9", "items 3-5/9", "bytes 0-18446744073709551615/1", "bytes 3-5/x"] {
            assert_eq!(content_range(wrong), None, "{wrong}");
        }
    }
}
