//! Decides which objects below its prefix a loaded volume owns (proto/src/ownership.rs), and tells them from others.
//!
//! Parts of one volume may be loaded into several clusters. So the load of a part leaves an empty object
//! `loads/<first session>` below the prefix, and later loads take higher session numbers.

use crate::inspection::Inspection;
use crate::load::sink::Extent;
use crate::objects::listing::Listing;
use bytes::Bytes;
use holdfast_blocks::object::ObjectStore;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::ownership::{Ownership, SESSIONS_SKIPPED};
use holdfast_proto::slice_id;

const LOADS: &str = "loads";
/// An object with a higher session number has a stray name. Skipping to it would use up the cluster's numbers.
const SESSION_SEEN_MAX: u64 = 1 << 31;

/// The object that records the load of a part.
pub fn record_key(first_session: u64) -> String {
    format!("{LOADS}/{first_session}")
}

/// The first sessions of the parts that were loaded.
async fn loads(store: &dyn ObjectStore) -> Result<Vec<u64>, ClientError> {
    let listed = store.list(LOADS).await?;
    Ok(listed.iter().filter_map(|(key, _)| key.rsplit('/').next()?.parse().ok()).collect())
}

/// Compares a dump with the objects in its bucket.
pub struct Takeover {
    /// Slices that have objects, in order, and whether the dump names each.
    slices: Vec<(u64, bool)>,
    has_parts: bool,
    pub first_session: u64,
    pub extent: Extent,
}

impl Takeover {
    /// `next_session`: of the dump. The volume's sessions come after all that have written objects.
    pub async fn new(store: &dyn ObjectStore, listing: &Listing, next_session: u64) -> Result<Takeover, ClientError> {
        let (slices, parts) = (listing.slice_ids(), loads(store).await?);
        let seen = slices.iter().map(|id| slice_id::session(*id)).chain(parts.iter().copied());
        let last = seen.filter(|session| *session < SESSION_SEEN_MAX).fold(next_session, u64::max);
        let first_session = last.saturating_add(SESSIONS_SKIPPED).min(u32::MAX.into());
        let slices = slices.into_iter().map(|id| (id, false)).collect();
        Ok(Takeover { slices, has_parts: !parts.is_empty(), first_session, extent: Extent::Whole })
    }

    /// A file of the dump shows this slice.
    pub fn name(&mut self, id: u64) {
        if let Ok(at) = self.slices.binary_search_by_key(&id, |(id, _)| *id) {
            self.slices[at].1 = true;
        }
    }

    /// Call it after the whole dump. Also returns a note for the user, unless the volume owns all objects.
    pub async fn end(&self, store: &dyn ObjectStore) -> Result<(Ownership, Option<&'static str>), ClientError> {
        let (names_all, first_session) = (self.slices.iter().all(|(_, is_named)| *is_named), self.first_session);
        match self.extent {
            Extent::Whole | Extent::Closed if names_all && !self.has_parts => Ok((Ownership::ALL, None)),
            Extent::Whole if !self.has_parts => {
                let note = "the bucket has objects that the dump does not name, and they stay: see `holdfast gc`";
                Ok((Ownership { first_session, has_named: true }, Some(note)))
            }
            _ => {
                store.put(&record_key(first_session), Bytes::new()).await?;
                let note = "files outside of this dump may need the objects in the bucket, so the volume deletes only \
                            objects that it writes itself; if no such files exist, run `holdfast gc --adopt`";
                Ok((Ownership { first_session, has_named: false }, Some(note)))
            }
        }
    }
}

/// Tells the objects that a volume has written from those of others.
pub struct Authors {
    pub owns: Ownership,
    /// The first session of the next part that was loaded below the same prefix.
    next_part: u64,
}

impl Authors {
    pub async fn of(volume: &Inspection<'_>) -> Result<Authors, ClientError> {
        let owns = Ownership::of(&volume.settings, volume.meta.session());
        let parts = if owns == Ownership::ALL { Vec::new() } else { loads(&**volume.bucket.objects()).await? };
        let next_part = parts.into_iter().filter(|first| *first > owns.first_session).min().unwrap_or(u64::MAX);
        Ok(Authors { owns, next_part })
    }

    pub fn has_written(&self, id: u64) -> bool {
        self.owns.has_written(id) && slice_id::session(id) < self.next_part
    }
}
