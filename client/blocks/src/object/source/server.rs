//! S3, Google, Azure or WebDAV as a source. The version of an object is its ETag. A read asks for it (If-Match), and
//! compares the ETag of the reply too, because some servers ignore the condition, and no weak ETag meets it.

use super::pages::{Entry, Page, bare_etag};
use crate::object::backend::kinds::percent_decoded;
use crate::object::backend::opened::Opened;
use crate::object::backend::remote::received;
use crate::object::http::answers::{self, RawHeaders};
use crate::object::http::cleaner::Cleaner;
use crate::object::{Cause, ObjectError};
use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::import::{check_key, split_key};
use holdfast_proto::pb;
use object_store::path::Path;
use object_store::{Error, GetOptions, GetRange, GetResult};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Directories of WebDAV that are listed at once.
const COLLECTIONS_MAX: usize = 8;
const UNASKABLE: &str = "its key has a control character or is no UTF-8, so no request can name it";
const CLOSED: &str = "the server does not list this folder";

pub struct Server {
    opened: Opened,
    /// What the keys of the store have before ours. Empty, or with a slash at its end.
    prefix: String,
    cleaner: Cleaner,
    /// The server has refused If-Match with the ETag that the object has.
    has_weak_etags: AtomicBool,
}

/// What a listing asks for next.
pub struct Walk<'a> {
    server: &'a Server,
    folder: String,
    /// Tokens of pages, or keys of WebDAV's directories. Empty for the first request.
    due: Vec<String>,
    /// For an export: the directories whose contents are not all listed yet. Each comes after its contents, and must
    /// be readable.
    unfinished: Option<Vec<Entry>>,
}

impl Server {
    pub fn new(opened: Opened, cleaner: Cleaner) -> Server {
        let prefix = with_slash(&percent_decoded(&opened.path));
        Server { opened, prefix, cleaner, has_weak_etags: AtomicBool::new(false) }
    }

    pub fn walk(&self) -> Walk<'_> {
        Walk { server: self, folder: String::new(), due: vec![String::new()], unfinished: None }
    }

    /// Lists a folder of a target. A directory that does not exist is empty.
    pub fn walk_whole(&self, folder: &str) -> Walk<'_> {
        let first = if self.has_pages() { "" } else { folder };
        Walk { server: self, folder: folder.to_owned(), due: vec![first.to_owned()], unfinished: Some(Vec::new()) }
    }

    fn has_pages(&self) -> bool {
        self.opened.endpoint.has_pages()
    }

    fn path(&self, key: &[u8]) -> Result<Path, ObjectError> {
        let path = str::from_utf8(key).ok().and_then(|key| Path::parse(format!("{}{key}", self.prefix)).ok());
        // An empty part brings back the slash of a folder marker.
        let is_marker = key.ends_with(b"/") && self.has_pages();
        path.map(|path| if is_marker { path.join("") } else { path })
            .ok_or_else(|| ObjectError::refused(format!("object {}: {UNASKABLE}", key.printable())))
    }

    fn error(&self, key: &[u8], error: &Error) -> ObjectError {
        self.cleaner.error(&key.printable().to_string(), error)
    }

    pub async fn look(&self, key: &Bytes) -> Result<Option<(Entry, RawHeaders)>, ObjectError> {
        let head = self.opened.bucket.get_opts(&self.path(key)?, GetOptions::new().with_head(true)).await;
        let GetResult { meta: found, mut extensions, .. } = match head.map_err(|error| self.error(key, &error)) {
            Err(failure) if failure.is(Cause::Missing) => return Ok(None),
            found => found?,
        };
        let version = bare_etag(&found.e_tag.unwrap_or_default()).to_owned();
        let modified = pb::TimeSpec { sec: found.last_modified.timestamp(), nsec: 0 };
        let entry = Entry { key: key.clone(), size: found.size, version, modified, obstacle: None };
        Ok(Some((entry, extensions.remove().unwrap_or_default())))
    }

    pub async fn read(&self, origin: &pb::Origin, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let (key, len) = (&origin.key, range.end - range.start);
        let changed = || ObjectError::new(Cause::Missing, key.printable().to_string());
        let path = self.path(key)?;
        let get = |if_match| {
            let (range, extensions) = (Some(GetRange::Bounded(range.clone())), answers::of_size(origin.size));
            self.opened.bucket.get_opts(&path, GetOptions { range, if_match, extensions, ..Default::default() })
        };
        let mut got = get((!self.has_weak_etags.load(Relaxed)).then(|| format!("\"{}\"", origin.version))).await;
        let is_unmet = matches!(got, Err(Error::Precondition { .. }));
        if is_unmet {
            got = get(None).await;
        }
        let got = got.map_err(|error| match self.error(key, &error) {
            // The object has become shorter.
            error if error.is(Cause::BeyondEnd) => changed(),
            error => error,
        })?;
        if (got.meta.e_tag.as_deref().map(bare_etag), got.meta.size) != (Some(&origin.version), origin.size) {
            return Err(changed());
        }
        self.has_weak_etags.fetch_or(is_unmet, Relaxed);
        match received(got).await.map_err(|error| self.error(key, &error))? {
            bytes if bytes.len() as u64 == len => Ok(bytes),
            bytes => Err(ObjectError::unavailable(format!("the reply has {} bytes instead of {len}", bytes.len()))),
        }
    }

    /// A page of a bucket, and the token of the next one.
    async fn page(&self, folder: &str, token: &str) -> Result<(Vec<Entry>, Vec<String>), ObjectError> {
        let token = Some(token).filter(|token| !token.is_empty());
        let prefix = format!("{}{folder}", self.prefix);
        let endpoint = &self.opened.endpoint;
        let Page { entries, next } = endpoint.retry_listing(|| endpoint.list_page(&prefix, token)).await?;
        Ok((self.below(&self.prefix, entries)?, next.into_iter().collect()))
    }

    /// A directory of WebDAV, and the directories in it.
    async fn collection(&self, dir: &str) -> Result<(Vec<Entry>, Vec<String>), ObjectError> {
        let path = self.path(dir.as_bytes())?;
        let endpoint = &self.opened.endpoint;
        let entries = match endpoint.retry_listing(|| endpoint.list_collection(&path)).await? {
            Some(page) => page.entries,
            None if dir.is_empty() => return Err(ObjectError::new(Cause::Missing, dir)),
            // Somebody has just removed it.
            None => Vec::new(),
        };
        let top = format!("/{}", with_slash(self.opened.listed_below.as_deref().unwrap_or_default()));
        let mut entries = self.below(&top, entries)?;
        // A directory also lists itself, and a server may list more than one level.
        entries.retain(|entry| split_key(entry.key.strip_suffix(b"/").unwrap_or(&entry.key)).0 == dir.as_bytes());
        Ok(with_dirs(entries))
    }

    /// The same. A directory that fails while the top can be listed is an entry with an obstacle.
    async fn collection_unless_closed(&self, dir: &str) -> Result<(Vec<Entry>, Vec<String>), ObjectError> {
        match self.collection(dir).await {
            Err(error) if !dir.is_empty() && self.collection("").await.is_ok() => {
                tracing::debug!(?dir, %error, "cannot list a folder");
                Ok((vec![Entry { key: dir.to_owned().into(), obstacle: Some(CLOSED), ..Entry::default() }], Vec::new()))
            }
            listed => listed,
        }
    }

    /// The same for an export, which makes the top, and may write longer keys than an import takes.
    async fn collection_of_target(&self, dir: &str) -> Result<(Vec<Entry>, Vec<String>), ObjectError> {
        let mut entries = match self.collection(dir).await {
            Err(failure) if failure.is(Cause::Missing) => Vec::new(),
            listed => listed?.0,
        };
        entries.iter_mut().filter(|entry| is_askable(&entry.key)).for_each(|entry| entry.obstacle = None);
        Ok(with_dirs(entries))
    }

    /// The entries with their keys below a prefix, without the prefix itself.
    fn below(&self, prefix: &str, mut entries: Vec<Entry>) -> Result<Vec<Entry>, ObjectError> {
        entries.retain(|entry| entry.key != prefix);
        for entry in &mut entries {
            if !entry.key.starts_with(prefix.as_bytes()) {
                let key = entry.key.printable();
                let prefix = prefix.printable();
                return Err(ObjectError::refused(format!("the store lists {key}, which is not below {prefix}")));
            }
            entry.key = entry.key.slice(prefix.len()..);
            entry.obstacle =
                entry.obstacle.or(check_key(&entry.key).err()).or((!is_askable(&entry.key)).then_some(UNASKABLE));
        }
        Ok(entries)
    }
}

impl Walk<'_> {
    pub fn prune(&mut self, is_wanted: impl Fn(&[u8]) -> bool) {
        if !self.server.has_pages() {
            self.due.retain(|dir| dir.is_empty() || is_wanted(dir.as_bytes()));
        }
    }

    pub async fn page(&mut self) -> Result<Option<Vec<Entry>>, ObjectError> {
        let (server, now) = (self.server, self.due.split_off(self.due.len().saturating_sub(COLLECTIONS_MAX)));
        let list = async |due: &str| match self.unfinished {
            _ if server.has_pages() => server.page(&self.folder, due).await,
            None => server.collection_unless_closed(due).await,
            Some(_) => server.collection_of_target(due).await,
        };
        let (mut page, listed) = (Vec::new(), try_join_all(now.iter().map(|due| list(due))).await?);
        for (entries, due) in listed {
            page.extend(entries);
            self.due.extend(due);
        }
        if let Some(unfinished) = self.unfinished.as_mut().filter(|_| !server.has_pages()) {
            unfinished.extend(page.extract_if(.., |entry| is_dir(entry)));
            // Both are stacks of the same order, so a directory above the next due one has no contents left.
            let is_due = |dir: &Entry| self.due.last().is_some_and(|due| dir.key == due.as_bytes());
            page.extend(std::iter::from_fn(|| unfinished.pop_if(|dir| !is_due(dir))));
        }
        Ok((!now.is_empty()).then_some(page))
    }
}

fn is_askable(key: &[u8]) -> bool {
    str::from_utf8(key).is_ok() && !key.iter().any(u8::is_ascii_control)
}

fn with_dirs(entries: Vec<Entry>) -> (Vec<Entry>, Vec<String>) {
    let dirs =
        entries.iter().filter(|entry| is_dir(entry)).map(|dir| String::from_utf8_lossy(&dir.key).into()).collect();
    (entries, dirs)
}

fn is_dir(entry: &Entry) -> bool {
    entry.key.ends_with(b"/") && entry.obstacle.is_none()
}

fn with_slash(path: &str) -> String {
    match path.trim_matches('/') {
        "" => String::new(),
        path => format!("{path}/"),
    }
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
