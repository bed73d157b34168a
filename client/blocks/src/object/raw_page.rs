//! Gets a page of a listing as the store has sent it. Crate object_store only signs the request: its parser would fail
//! at a key that is none of its paths, and drops storage classes.
//!
//! An error is the only result that the crate passes on without parsing the reply. So the page travels in one.

use super::transport;
use bytes::Bytes;
use object_store::Extensions;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest};

/// In the extensions of a request.
#[derive(Clone, Copy)]
struct Wanted;

#[derive(Debug, thiserror::Error)]
#[error("a page of a listing")]
struct RawPage(Bytes);

/// The extensions of a request for a page of a bucket.
pub fn extensions() -> Extensions {
    let mut extensions = Extensions::new();
    extensions.insert(Wanted);
    extensions
}

/// The crate's requests of WebDAV have no extensions. There, each listing of a single collection is raw.
pub fn is_wanted(request: &HttpRequest) -> bool {
    let lists_collection =
        request.method() == "PROPFIND" && request.headers().get("depth").is_some_and(|depth| depth == "1");
    lists_collection || request.extensions().get::<Wanted>().is_some()
}

/// What the connection gives to the crate in place of the page.
pub fn past_parser(page: Bytes) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, RawPage(page))
}

/// Takes the page out of the crate's result. None: the crate has taken a refusal for an empty page.
pub fn take<T>(listed: object_store::Result<T>) -> object_store::Result<Option<Bytes>> {
    let Err(error) = listed else { return Ok(None) };
    let page = transport::sources::<RawPage>(&error).next().map(|page| page.0.clone());
    page.map(Some).ok_or(error)
}

#[cfg(test)]
mod tests {
    use crate::object::source::Source;
    use holdfast_proto::pb;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::sync::Arc;

    const OF_S3: &str = "<ListBucketResult><Contents><Key>a//b</Key><Size>3</Size></Contents></ListBucketResult>";
    const OF_AZURE: &str = "<EnumerationResults><Blobs><Blob><Name>a//b</Name><Properties>\
        <Content-Length>3</Content-Length></Properties></Blob></Blobs></EnumerationResults>";
    const OF_WEBDAV: &str = "<multistatus xmlns='DAV:'><response><href>/bucket/a</href><propstat><prop>\
        <getcontentlength>3</getcontentlength></prop><status>HTTP/1.1 200 OK</status></propstat></response>\
        </multistatus>";

    /// Answers one request with this page. Returns the URL of the bucket.
    fn serve(page: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/bucket", listener.local_addr().expect("an address"));
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{page}", page.len()).expect("answers");
        });
        url
    }

    #[tokio::test]
    async fn a_page_that_the_crate_cannot_parse_arrives_from_each_kind_of_store() {
        let kinds =
            [("s3", OF_S3, "a//b"), ("gs", OF_S3, "a//b"), ("azure", OF_AZURE, "a//b"), ("webdav", OF_WEBDAV, "a")];
        for (kind, page, key) in kinds {
            let options = [("skip_signature", "true"), ("account", "account")];
            let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let storage = pb::Storage { kind: kind.into(), url: serve(page), options, ..Default::default() };
            let source = Source::open(&storage, Arc::default()).expect(kind);
            let entries = source.list().page().await.expect(kind).expect(kind);
            let found: Vec<_> = entries.iter().map(|entry| (&entry.key[..], entry.size)).collect();
            assert_eq!(found, [(key.as_bytes(), 3)], "{kind}");
        }
    }
}
