//! Source: a bucket, prefix or directory with objects that are not Holdfast's. It can be listed and read, and has no
//! method that writes. Each read names a version, and gives bytes of that version or none.

mod directory;
mod headers;
pub(super) mod server;

use super::backend::kinds;
use super::http::answers::RawHeaders;
use super::open::{self, settings_of};
use super::permissions::Permissions;
use super::policy::rates::Rates;
use super::policy::refusals::Refusals;
use super::policy::requests::Requests;
use super::{ObjectError, Priority, aside};
use bytes::Bytes;
use futures::FutureExt;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::import::check_key;
use holdfast_proto::pb;
use server::Server;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use headers::Posix;
pub use pages::Entry;

/// Reads a page of a listing of S3, Google, Azure or WebDAV.
pub mod pages {
    pub use crate::object::http::listing::*;
}

const MARKER_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Source {
    url: String,
    kind: String,
    location: Location,
    requests: Requests,
    refusals: Arc<Refusals>,
}

enum Location {
    Directory(Arc<Path>),
    Server(Box<Server>),
}

/// A listing that is under way. Its memory does not grow with the objects that it has given.
pub struct Listing<'a>(Walk<'a>);

enum Walk<'a> {
    /// None: at its end.
    Directory(Option<directory::Walk>),
    Server(server::Walk<'a>),
}

impl Source {
    /// Opens it without any request.
    ///
    /// # Errors
    /// `Usage`, if a setting is wrong. The message says how to write it.
    pub fn open(storage: &pb::Storage, rates: Arc<Rates>) -> Result<Source, ClientError> {
        Source::open_with(storage, rates, Refusals::doubted())
    }

    pub(super) fn open_with(
        storage: &pb::Storage,
        rates: Arc<Rates>,
        refusals: Refusals,
    ) -> Result<Source, ClientError> {
        let (mut settings, requests_max) = settings_of(storage)?;
        settings.connector.refusals = Arc::new(refusals);
        let location = match storage.kind.as_str() {
            "file" => Location::Directory(open::directory(&storage.url)?.into()),
            _ => Location::Server(Box::new(Server::new(kinds::open(&settings)?, settings.cleaner()))),
        };
        let requests = Requests::new(Some(settings.connector.policy), requests_max, rates);
        let refusals = settings.connector.refusals;
        Ok(Source { url: storage.url.clone(), kind: storage.kind.clone(), location, requests, refusals })
    }

    /// As `Store::trust_settings`.
    pub(crate) fn trust_settings(&self) {
        self.refusals.trust_settings();
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// As in `pb::Storage`.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// Whether it has keys and no real directories.
    pub fn is_bucket(&self) -> bool {
        !matches!(self.kind(), "file" | "webdav")
    }

    /// The name of an object, for people. It has no control characters.
    pub fn name_of(&self, key: &[u8]) -> String {
        format!("{}/{}", self.url.trim_end_matches('/'), key.printable())
    }

    /// All bytes of a range of an object.
    ///
    /// # Errors
    /// `NotFound`: the object has another version by now, or is gone.
    pub async fn read(
        &self,
        origin: &pb::Origin,
        range: Range<u64>,
        priority: Priority<'_>,
    ) -> Result<Bytes, ObjectError> {
        checked(&origin.key)?;
        let read = || async {
            match &self.location {
                Location::Server(server) => server.read(origin, range.clone()).await,
                Location::Directory(top) => {
                    let (top, origin, range) = (top.clone(), origin.clone(), range.clone());
                    aside(move || directory::read(&top, &origin, range)).await?
                }
            }
        };
        // Boxed, or the futures of all callers nest too deeply for the compiler.
        self.requests.read(&self.name_of(&origin.key), range.end - range.start, priority, || read().boxed()).await
    }

    /// The object that has this key now, without its bytes. None: there is none.
    pub async fn look(&self, key: &Bytes) -> Result<Option<Entry>, ObjectError> {
        Ok(self.describe(key).await?.map(|(entry, _)| entry))
    }

    /// Those of a file or folder in a directory. None: it is gone, or the source is no directory.
    pub async fn permissions(&self, key: &Bytes) -> Result<Option<Permissions>, ObjectError> {
        let Location::Directory(top) = &self.location else { return Ok(None) };
        checked(key)?;
        let (top, key) = (top.clone(), key.clone());
        aside(move || directory::permissions(&top, &key)).await?
    }

    /// The permissions of the source's directory, and then of each one above it. Empty if it is no directory.
    pub async fn way(&self) -> Result<Vec<Permissions>, ObjectError> {
        let Location::Directory(top) = &self.location else { return Ok(Vec::new()) };
        let top = top.clone();
        aside(move || directory::way_to(&top)).await?
    }

    /// What other tools have noted in a folder marker that may not exist. There is only one attempt, because servers
    /// that keep objects in a filesystem fail at the name of a directory.
    pub async fn describe_marker(&self, key: &Bytes) -> Option<Posix> {
        let Location::Server(server) = &self.location else { return None };
        checked(key).ok()?;
        let (entry, RawHeaders(said)) = tokio::time::timeout(MARKER_TIMEOUT, server.look(key)).await.ok()?.ok()??;
        Some(headers::posix(&said, entry.size))
    }

    /// `look`, with what other tools have noted about its file.
    pub async fn describe(&self, key: &Bytes) -> Result<Option<(Entry, Posix)>, ObjectError> {
        checked(key)?;
        let look = || async {
            match &self.location {
                Location::Server(server) => server.look(key).await,
                Location::Directory(top) => {
                    let (top, key) = (top.clone(), key.clone());
                    Ok(aside(move || directory::look(&top, key)).await??.map(|entry| (entry, RawHeaders::default())))
                }
            }
        };
        let found = self.requests.run("head", &self.name_of(key), 0, look).await?;
        Ok(found.map(|(entry, RawHeaders(said))| {
            let archived = headers::is_archived(&said).then_some(pages::ARCHIVED);
            let posix = headers::posix(&said, entry.size);
            (Entry { obstacle: entry.obstacle.or(archived), ..entry }, posix)
        }))
    }

    /// Object stores list by the bytes of the keys. Directories and WebDAV have no order.
    pub fn list(&self) -> Listing<'_> {
        Listing(match &self.location {
            Location::Directory(top) => Walk::Directory(Some(directory::Walk::new(top.clone()))),
            Location::Server(server) => Walk::Server(server.walk()),
        })
    }

    /// The same. A bucket leaves out the keys that do not begin with `prefix`, which need not end with a slash.
    pub fn list_narrowed(&self, prefix: &str) -> Listing<'_> {
        match &self.location {
            Location::Server(server) if self.is_bucket() => Listing::of_server(server, prefix),
            _ => self.list(),
        }
    }

    /// How long a read of `len` bytes takes on a free line, as far as it was measured.
    pub fn read_time(&self, len: u64) -> Option<Duration> {
        self.requests.scheduler.read_time(len)
    }
}

impl<'a> Listing<'a> {
    /// Of a folder of an export's target.
    pub(super) fn of_directory(top: &Path, folder: &str) -> Listing<'a> {
        Listing(Walk::Directory(Some(directory::Walk::whole(top.into(), folder))))
    }

    /// The same in a bucket, or on a WebDAV server.
    pub(super) fn of_server(server: &'a server::Server, folder: &str) -> Listing<'a> {
        Listing(Walk::Server(server.walk_whole(folder)))
    }

    /// Leaves out the contents of folders that were listed so far, if each folder costs a request.
    pub fn prune(&mut self, is_wanted: impl Fn(&[u8]) -> bool) {
        if let Walk::Server(walk) = &mut self.0 {
            walk.prune(is_wanted);
        }
    }

    /// The next objects, which may be none. None: the listing is complete.
    pub async fn page(&mut self) -> Result<Option<Vec<Entry>>, ObjectError> {
        match &mut self.0 {
            Walk::Server(walk) => walk.page().await,
            Walk::Directory(state) => {
                let Some(mut walk) = state.take() else { return Ok(None) };
                let (page, walk) = aside(move || (walk.page(), walk)).await?;
                *state = (!walk.has_ended()).then_some(walk);
                page.map(Some)
            }
        }
    }
}

/// Keys come from the metadata, and must not lead out of the source.
fn checked(key: &[u8]) -> Result<(), ObjectError> {
    check_key(key).map_err(|why| ObjectError::refused(format!("object {}: {why}", key.printable())))
}
