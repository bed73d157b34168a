//! Checks that the objects of imported pieces still have the versions that were imported. It asks the source once for
//! each object, and reads no bytes: there is no checksum to compare them with.

use crate::inspection::Inspection;
use futures::{StreamExt, stream};
use holdfast_blocks::imports::{REMEDY, open_source};
use holdfast_blocks::object::ObjectError;
use holdfast_blocks::object::source::{Entry, Source};
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::{FsErrno, pb};
use std::collections::{BTreeMap, HashMap, hash_map};
use std::sync::Arc;

const LOOKS_MAX: usize = 64;
const SOURCE_REMEDY: &str = "make the source readable again; `holdfast import --update-credentials` stores other \
                             credentials for it";

/// A piece that cannot be read.
pub(super) struct Stale<'a> {
    pub piece: &'a pb::FilePiece,
    /// The object, or the whole source if that cannot be opened.
    pub object: String,
    pub why: String,
    pub remedy: &'static str,
}

#[derive(Default)]
pub(super) struct ImportCheck {
    /// By id. Err: the name of one that cannot be opened, and why.
    sources: HashMap<u64, Result<Source, (String, String)>>,
}

impl ImportCheck {
    /// Looks at the imported ones of these pieces, and adds their objects to a count.
    ///
    /// # Errors
    /// The cluster or a source does not answer.
    pub async fn check<'a>(
        &mut self,
        volume: &Inspection<'_>,
        pieces: &'a [pb::FilePiece],
        objects_count: &mut u64,
    ) -> Result<Vec<Stale<'a>>, ClientError> {
        let mut objects = BTreeMap::<_, Vec<_>>::new();
        for (piece, origin) in pieces.iter().filter_map(|piece| Some((piece, piece.slice.as_ref()?.origin.as_deref()?)))
        {
            objects.entry((origin.source, &origin.key)).or_default().push((piece, origin));
            if let hash_map::Entry::Vacant(unopened) = self.sources.entry(origin.source) {
                unopened.insert(open(volume, origin.source).await?);
            }
        }
        *objects_count += objects.len() as u64;
        let sources = &self.sources;
        let look = async |((id, key), pieces)| match &sources[&id] {
            Ok(source) => (pieces, Ok((source, source.look(key).await))),
            Err(unopened) => (pieces, Err(unopened)),
        };
        let (mut looks, mut stale) = (stream::iter(objects).map(look).buffer_unordered(LOOKS_MAX), Vec::new());
        while let Some((pieces, looked)) = looks.next().await {
            for (piece, origin) in pieces {
                let (object, why, remedy) = match &looked {
                    Err((name, why)) => (name.clone(), why.clone(), SOURCE_REMEDY),
                    Ok((source, Err(ObjectError::Refused(why)))) => {
                        (source.name_of(&origin.key), why.clone(), SOURCE_REMEDY)
                    }
                    Ok((_, Err(error))) => return Err(error.clone().into()),
                    Ok((source, Ok(now))) => {
                        let Some(why) = difference(origin, now.as_ref()) else { continue };
                        (source.name_of(&origin.key), why, REMEDY)
                    }
                };
                stale.push(Stale { piece, object, why, remedy });
            }
        }
        Ok(stale)
    }
}

async fn open(volume: &Inspection<'_>, id: u64) -> Result<Result<Source, (String, String)>, ClientError> {
    let told = match volume.meta.query(&own_creds(), pb::SourceQuery { source: id, ..Default::default() }).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => {
            return Ok(Err((
                format!("of source {id:016x}"),
                "the volume has forgotten it: import it again".to_owned(),
            )));
        }
        told => told?.reply,
    };
    let url = told.source.as_ref().map_or("", |source| &source.url);
    Ok(open_source(&told, Arc::default())
        .map_err(|error| (format!("{}/*", url.trim_end_matches('/')), error.to_string())))
}

/// None: the object is still the imported one.
fn difference(origin: &pb::Origin, now: Option<&Entry>) -> Option<String> {
    let Some(now) = now else { return Some("it was imported, and is gone".to_owned()) };
    let (then, version) = (&origin.version, now.version.escape_debug());
    ((&now.version, now.size) != (then, origin.size))
        .then(|| format!("it was imported as version {then}, and has changed to {version}"))
}
