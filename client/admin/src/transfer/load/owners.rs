//! Decides which objects below its prefix a loaded volume owns (proto/src/ownership.rs), and tells them from others.
//!
//! Parts of one volume may be loaded into several clusters. So the load of a part leaves an empty object
//! `loads/<first session>` below the prefix, and later loads take higher session numbers.

use crate::transfer::load::sink::Extent;
use crate::volume::catalog::Catalog;
use crate::volume::inspection::Inspection;
use bytes::Bytes;
use holdfast_blocks::object::Store;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::ownership::{Ownership, SESSIONS_SKIPPED, is_skipped};
use holdfast_proto::{pb, slice_id};
use holdfast_volume::layers::reservations;

const LOADS: &str = "loads";
/// An object with a higher session number has a stray name. Skipping to it would use up the cluster's numbers.
const SESSION_SEEN_MAX: u64 = 1 << 31;

/// The object that records the load of a part.
pub(crate) fn record_key(first_session: u64) -> String {
    format!("{LOADS}/{first_session}")
}

/// The first sessions of the parts that were loaded.
async fn loads(store: &Store) -> Result<Vec<u64>, ClientError> {
    let listed = store.list(LOADS).await?;
    Ok(listed.iter().filter_map(|(key, _)| key.rsplit('/').next()?.parse().ok()).collect())
}

/// The session numbers that loads and restores have reserved below a prefix.
pub(crate) struct Reserved {
    /// The first session of the newest one, or 0.
    pub last: u64,
    /// One of them has loaded only a part of a volume.
    has_parts: bool,
}

impl Reserved {
    pub async fn read(store: &Store) -> Result<Reserved, ClientError> {
        let of_parts = loads(store).await?;
        let of_volumes = reservations::list(store).await?;
        let has_parts = !of_parts.is_empty();
        let last = of_parts.into_iter().chain(of_volumes).fold(0, later);
        Ok(Reserved { last, has_parts })
    }
}

/// The later one of two sessions, unless `seen` is a stray number.
pub fn later(last: u64, seen: u64) -> u64 {
    if seen < SESSION_SEEN_MAX { last.max(seen) } else { last }
}

/// Compares a dump with the objects in its bucket.
pub struct Takeover {
    has_parts: bool,
    pub first_session: u64,
    pub extent: Extent,
}

impl Takeover {
    /// The volume's sessions come after `last`: the newest session of the dump and of the objects in the bucket.
    pub async fn new(store: &Store, last: u64) -> Result<Takeover, ClientError> {
        let reserved = Reserved::read(store).await?;
        let last = last.max(reserved.last);
        let first_session = last.saturating_add(reservations::gap()).min(u32::MAX.into());
        Ok(Takeover { has_parts: reserved.has_parts, first_session, extent: Extent::Whole })
    }

    /// Call it after the whole dump. `names_all`: it names each slice that has objects. Also returns a note for the
    /// user, unless the volume owns all objects that are there.
    pub async fn end(&self, store: &Store, names_all: bool) -> Result<(Ownership, Option<&'static str>), ClientError> {
        let first_session = self.first_session;
        match self.extent {
            // The dumped volume may go on, so objects that appear later are not this one's.
            Extent::Whole | Extent::Closed if names_all && !self.has_parts => {
                Ok((Ownership { first_session, has_named: true }, None))
            }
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
    /// Sessions that this cluster has skipped, and not adopted.
    gaps: Vec<pb::SessionGap>,
}

impl Authors {
    pub async fn of(volume: &Inspection<'_>) -> Result<Authors, ClientError> {
        let owns = Ownership::of(&volume.settings, volume.meta.session());
        let parts = if owns == Ownership::ALL { Vec::new() } else { loads(volume.bucket.objects()).await? };
        // A restore or a recovery gives an earlier part numbers beyond those of the last one.
        let has_earlier = parts.iter().any(|first| *first < owns.first_session);
        let end = if has_earlier { owns.first_session + SESSIONS_SKIPPED } else { u64::MAX };
        let next_part = parts.into_iter().filter(|first| *first > owns.first_session).fold(end, u64::min);
        let known = Catalog { meta: &volume.meta, settings: &volume.settings }.fetch().await?.unwrap_or_default();
        let mut gaps = known.gaps;
        let adopted_before = known.catalog.unwrap_or_default().adopted_before;
        gaps.retain(|gap| gap.end > adopted_before);
        Ok(Authors { owns, next_part, gaps })
    }

    pub(crate) fn has_written(&self, id: u64) -> bool {
        let session = slice_id::session(id);
        self.owns.has_written(id) && session < self.next_part && !is_skipped(&self.gaps, session)
    }
}
