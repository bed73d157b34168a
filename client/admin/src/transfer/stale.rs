//! Checks that the objects of imported pieces still have the versions that were imported, and can be read. It asks the
//! source once for each object. There is no checksum to compare bytes with, so even a deep check reads only a few.

use crate::transfer::watched::Watched;
use futures::{StreamExt, stream};
use holdfast_blocks::imports::{REMEDY, open_source};
use holdfast_blocks::object::ObjectError;
use holdfast_blocks::object::source::Entry;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::{FsErrno, pb};
use std::collections::{BTreeMap, HashMap, hash_map};
use std::sync::Arc;

const LOOKS_MAX: usize = 64;
const SOURCE_REMEDY: &str = "make the source readable again; `holdfast import --update-credentials` stores other \
                             credentials for it, and `holdfast import --moved-from` another place";
const ARCHIVE_REMEDY: &str = "restore the object in the store; `holdfast import --copy` then keeps its bytes";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Staleness {
    /// The object has changed, or is gone.
    Outdated,
    Unreadable,
    Archived,
}

impl Staleness {
    pub fn remedy(self) -> &'static str {
        match self {
            Staleness::Outdated => REMEDY,
            Staleness::Unreadable => SOURCE_REMEDY,
            Staleness::Archived => ARCHIVE_REMEDY,
        }
    }
}

/// A piece that cannot be read.
pub(crate) struct Stale<'a> {
    pub piece: &'a pb::FilePiece,
    /// The object, or the whole source if that cannot be opened or is away.
    pub object: String,
    pub why: String,
    pub kind: Staleness,
}

/// Err: the name of a source that cannot be opened, and why.
type Opened = Result<Watched, (String, String)>;

#[derive(Default)]
pub(crate) struct ImportCheck {
    /// By id.
    sources: HashMap<u64, Opened>,
    /// Also read some bytes. That may cost money, and moves an object out of a cheap tier.
    reads: bool,
}

impl ImportCheck {
    pub fn new(reads: bool) -> ImportCheck {
        ImportCheck { reads, ..ImportCheck::default() }
    }

    /// Looks for the objects of one source at a place that the cluster does not know yet.
    pub fn at(id: u64, told: &pb::SourceReply) -> ImportCheck {
        ImportCheck { sources: [(id, opened(told))].into(), reads: false }
    }

    /// Looks at the imported ones of these pieces, and adds their objects to a count.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn check<'a>(
        &mut self,
        meta: &MetaClient,
        pieces: &'a [pb::FilePiece],
        objects_count: &mut u64,
    ) -> Result<Vec<Stale<'a>>, ClientError> {
        let mut objects = BTreeMap::<_, (&pb::Origin, Vec<_>)>::new();
        for (piece, origin) in pieces.iter().filter_map(|piece| Some((piece, piece.slice.as_ref()?.origin.as_deref()?)))
        {
            let object = (origin.source, &origin.key, &origin.version, origin.size);
            objects.entry(object).or_insert((origin, Vec::new())).1.push(piece);
            if let hash_map::Entry::Vacant(unopened) = self.sources.entry(origin.source) {
                unopened.insert(open(meta, origin.source).await?);
            }
        }
        *objects_count += objects.len() as u64;
        let this = &*self;
        let looks = objects.into_values().map(|(origin, pieces)| async move { (pieces, this.look(origin).await) });
        let (mut looks, mut stale) = (stream::iter(looks).buffer_unordered(LOOKS_MAX), Vec::new());
        while let Some((pieces, flaw)) = looks.next().await {
            let Some((object, why, kind)) = flaw else { continue };
            let of = |piece| Stale { piece, object: object.clone(), why: why.clone(), kind };
            stale.extend(pieces.into_iter().map(of));
        }
        Ok(stale)
    }

    /// The object, and what is wrong with it. None: it is sound.
    async fn look(&self, origin: &pb::Origin) -> Option<(String, String, Staleness)> {
        let watched = match &self.sources[&origin.source] {
            Ok(watched) => watched,
            Err((name, why)) => return Some((name.clone(), why.clone(), Staleness::Unreadable)),
        };
        match self.flaw(watched, origin).await {
            Ok(flaw) => flaw.map(|(why, kind)| (watched.source.name_of(&origin.key), why, kind)),
            Err(away) => Some((all_of(watched.url()), away.to_string(), Staleness::Unreadable)),
        }
    }

    async fn flaw(&self, watched: &Watched, origin: &pb::Origin) -> Result<Option<(String, Staleness)>, ClientError> {
        let flaw = match watched.ask(watched.source.look(&origin.key)).await? {
            Ok(now) => difference(origin, now.as_ref()),
            Err(error) => Some((error.to_string(), Staleness::Unreadable)),
        };
        if flaw.is_some() || !self.reads {
            return Ok(flaw);
        }
        Ok(watched.sample(origin).await?.err().map(|error| match error {
            ObjectError::NotFound(_) => {
                (format!("a read does not find version {}", origin.version), Staleness::Outdated)
            }
            error => (error.to_string(), Staleness::Unreadable),
        }))
    }
}

fn all_of(url: &str) -> String {
    format!("{}/*", url.trim_end_matches('/'))
}

async fn open(meta: &MetaClient, id: u64) -> Result<Opened, ClientError> {
    match meta.query(&own_creds(), pb::SourceQuery { source: id, ..Default::default() }).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => {
            Ok(Err((format!("of source {id:016x}"), "the volume has forgotten it: import it again".to_owned())))
        }
        told => Ok(opened(&told?.reply)),
    }
}

fn opened(told: &pb::SourceReply) -> Opened {
    let url = told.source.as_ref().map_or("", |source| &source.url);
    open_source(told, Arc::default()).map(Watched::new).map_err(|error| (all_of(url), error.to_string()))
}

/// None: the object is still the imported one.
fn difference(origin: &pb::Origin, now: Option<&Entry>) -> Option<(String, Staleness)> {
    let Some(now) = now else { return Some(("it was imported, and is gone".to_owned(), Staleness::Outdated)) };
    let then = &origin.version;
    let version = now.version.printable();
    if (&now.version, now.size) != (then, origin.size) {
        return Some((format!("it was imported as version {then}, and has changed to {version}"), Staleness::Outdated));
    }
    now.obstacle.map(|why| (why.to_owned(), Staleness::Archived))
}
