//! Typed reads: one function for each kind of record.

use super::clone_record::{Job, Jobs};
use super::codec::Record;
use super::inode_record::{Inode, SlicePiece};
use super::keys::{self, Key};
use super::level_record::Level;
use super::lock_record::{FileLocks, Lapsed, LockCount};
use super::node_record::NodeRecord;
use super::owner_record::{Owner, Owners};
use super::quota_record::Quota;
use super::records::{
    Backups, Counters, Dentry, Grant, HomeNames, PartVolume, Repaired, Session, SessionDetails, SessionRef, Settings,
    SliceRefs, Slot, Stamp, Symlink, Usage, VolumeRef, Xattr,
};
use super::slot_record::SlotRecord;
use super::{KvRead, StoreError};
use holdfast_proto::pb;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

pub(crate) fn record<R: Record>(view: &dyn KvRead, key: &Key) -> Result<Option<R>, StoreError> {
    view.get(key)?.map(|bytes| R::decode(&bytes)).transpose()
}

pub fn clock(view: &dyn KvRead) -> Result<Stamp, StoreError> {
    Ok(record(view, &keys::clock())?.unwrap_or_default())
}

pub fn counters(view: &dyn KvRead) -> Result<Counters, StoreError> {
    Ok(record(view, &keys::counters())?.unwrap_or_default())
}

pub fn level(view: &dyn KvRead) -> Result<u32, StoreError> {
    Ok(record::<Level>(view, &keys::level())?.unwrap_or_default().0)
}

pub fn volume_named(view: &dyn KvRead, name: &str) -> Result<Option<u32>, StoreError> {
    Ok(record::<VolumeRef>(view, &keys::volume_name(name))?.map(|found| found.0))
}

pub(crate) fn part_volume(view: &dyn KvRead, name: &str) -> Result<Option<PartVolume>, StoreError> {
    record(view, &keys::part_volume(name))
}

pub fn backups(view: &dyn KvRead, volume: u32) -> Result<Option<Backups>, StoreError> {
    record(view, &keys::backups(volume))
}

pub fn settings(view: &dyn KvRead, volume: u32) -> Result<pb::VolumeSettings, StoreError> {
    record::<Settings>(view, &keys::settings(volume))?
        .map(|found| found.0)
        .ok_or_else(|| missing("settings of volume", u64::from(volume)))
}

pub fn usage(view: &dyn KvRead, volume: u32) -> Result<Usage, StoreError> {
    record(view, &keys::usage(volume))?.ok_or_else(|| missing("usage of volume", u64::from(volume)))
}

pub fn session(view: &dyn KvRead, session: u64) -> Result<Option<Session>, StoreError> {
    record(view, &keys::session(session))
}

pub fn session_details(view: &dyn KvRead, session: u64) -> Result<Option<SessionDetails>, StoreError> {
    record(view, &keys::session_info(session))
}

pub(crate) fn session_of_uuid(view: &dyn KvRead, uuid: &[u8]) -> Result<Option<u64>, StoreError> {
    Ok(record::<SessionRef>(view, &keys::session_uuid(uuid))?.map(|found| found.0))
}

/// What a session may use that owns directories. None: it never owned any.
pub fn owner(view: &dyn KvRead, session: u64) -> Result<Option<Owner>, StoreError> {
    record(view, &keys::owner(session))
}

/// How many sessions may own directories.
pub(crate) fn owners_count(view: &dyn KvRead) -> Result<u32, StoreError> {
    Ok(record::<Owners>(view, &keys::owners())?.unwrap_or_default().0)
}

pub fn slot(view: &dyn KvRead, session: u64, slot: u32) -> Result<Option<Slot>, StoreError> {
    Ok(SlotRecord::find(view, session, slot)?.map(|record| record.slot))
}

pub fn node(view: &dyn KvRead, id: u64) -> Result<Option<NodeRecord>, StoreError> {
    record(view, &keys::node(id))
}

/// All members of the cluster, by id. Empty before they are recorded.
pub fn nodes(view: &dyn KvRead) -> Result<BTreeMap<u64, NodeRecord>, StoreError> {
    let prefix = keys::nodes();
    let mut found = BTreeMap::new();
    scan(view, &prefix, &prefix.end(), |key, value| {
        found.insert(keys::parse_number(key)?, NodeRecord::decode(value)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

pub fn is_founding(view: &dyn KvRead) -> Result<bool, StoreError> {
    Ok(view.get(&keys::founding())?.is_some())
}

pub fn inode(view: &dyn KvRead, volume: u32, ino: u64) -> Result<Option<Inode>, StoreError> {
    view.get(&keys::inode(volume, ino))?.map(|bytes| Inode::from_stored(ino, &bytes)).transpose()
}

/// The number of names in a HOME key.
pub(crate) fn home_names(view: &dyn KvRead, key: &Key) -> Result<u32, StoreError> {
    Ok(record::<HomeNames>(view, key)?.unwrap_or_default().0)
}

/// The first `max` directories in which a file has names, with the number of names in each. Empty if all names are in
/// one directory.
pub(crate) fn homes(view: &dyn KvRead, volume: u32, ino: u64, max: usize) -> Result<Vec<(u64, u32)>, StoreError> {
    let prefix = keys::homes(volume, ino);
    let mut found = Vec::new();
    scan(view, &prefix, &prefix.end(), |key, value| {
        found.push((keys::parse_home(key)?.1, HomeNames::decode(value)?.0));
        Ok(if found.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}

/// The quota of a directory. Without limits and without anything in it if there is none.
pub fn quota(view: &dyn KvRead, volume: u32, ino: u64) -> Result<Quota, StoreError> {
    Ok(record(view, &keys::quota(volume, ino))?.unwrap_or_default())
}

/// The clones that are under way, by id.
pub fn clones(view: &dyn KvRead, volume: u32) -> Result<Vec<Job>, StoreError> {
    Ok(record::<Jobs>(view, &keys::clones(volume))?.unwrap_or_default().0)
}

pub fn grant(view: &dyn KvRead, identity: &str, volume: &str) -> Result<Option<pb::Grant>, StoreError> {
    Ok(record::<Grant>(view, &keys::grant(identity, volume))?.map(|found| found.0))
}

/// The grants with a prefix: `keys::grants` or `keys::grants_of`.
pub fn grants(view: &dyn KvRead, prefix: &Key) -> Result<Vec<pb::Grant>, StoreError> {
    let mut found = Vec::new();
    scan(view, prefix, &prefix.end(), |_, value| {
        found.push(Grant::decode(value)?.0);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// An inode that other stored data refers to, so that it must exist.
///
/// # Errors
/// It does not exist: stored data is damaged.
pub fn named_inode(view: &dyn KvRead, volume: u32, ino: u64) -> Result<Inode, StoreError> {
    inode(view, volume, ino)?.ok_or_else(|| missing("inode", ino))
}

pub fn dentry(view: &dyn KvRead, volume: u32, parent: u64, name: &[u8]) -> Result<Option<Dentry>, StoreError> {
    record(view, &keys::dentry(volume, parent, name))
}

pub fn symlink(view: &dyn KvRead, volume: u32, ino: u64) -> Result<Option<Symlink>, StoreError> {
    record(view, &keys::symlink(volume, ino))
}

pub fn xattr(view: &dyn KvRead, volume: u32, ino: u64, name: &[u8]) -> Result<Option<Xattr>, StoreError> {
    record(view, &keys::xattr(volume, ino, name))
}

/// The locks of a file. Empty if nobody has any.
pub fn locks(view: &dyn KvRead, volume: u32, ino: u64) -> Result<FileLocks, StoreError> {
    Ok(record(view, &keys::lock(volume, ino))?.unwrap_or_default())
}

pub(crate) fn lapsed(view: &dyn KvRead, volume: u32, ino: u64) -> Result<Option<Lapsed>, StoreError> {
    record(view, &keys::lapsed(volume, ino))
}

/// How many ranges a session holds or waits for.
pub(crate) fn lock_count(view: &dyn KvRead, volume: u32, session: u64) -> Result<u64, StoreError> {
    Ok(record::<LockCount>(view, &keys::lock_count(volume, session))?.unwrap_or_default().0)
}

/// The last numbers of all keys with this prefix.
pub(crate) fn last_numbers(view: &dyn KvRead, prefix: &Key) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    scan(view, prefix, &prefix.end(), |key, _| {
        found.push(keys::parse_last_number(key, prefix)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// All live sessions, by id.
pub fn sessions(view: &dyn KvRead) -> Result<Vec<(u64, Session)>, StoreError> {
    let prefix = keys::sessions();
    let mut found = Vec::new();
    scan(view, &prefix, &prefix.end(), |key, value| {
        found.push((keys::parse_number(key)?, Session::decode(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// A stored piece and its key.
pub struct StoredSlice {
    pub ino: u64,
    pub chunk: u32,
    pub order: u64,
    pub piece: SlicePiece,
}

/// How many pieces name a slice. Call it only for a slice that has at least one.
pub fn slice_refs(view: &dyn KvRead, volume: u32, slice_id: u64) -> Result<u64, StoreError> {
    Ok(record::<SliceRefs>(view, &keys::slice_refs(volume, slice_id))?.map_or(1, |refs| refs.0))
}

/// Visits the pieces in a range of keys, in key order.
pub fn slices(
    view: &dyn KvRead,
    start: &Key,
    end: &Key,
    mut visit: impl FnMut(StoredSlice) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    scan(view, start, end, |key, value| {
        let keys::PieceKey { ino, chunk, order } = keys::parse_slice(key)?;
        Ok(visit(StoredSlice { ino, chunk, order, piece: SlicePiece::decode(value)? }))
    })
}

pub fn slice(view: &dyn KvRead, key: &Key) -> Result<Option<SlicePiece>, StoreError> {
    record(view, key)
}

/// All stored pieces of one chunk.
pub fn chunk_slices(view: &dyn KvRead, volume: u32, ino: u64, chunk: u32) -> Result<Vec<StoredSlice>, StoreError> {
    let prefix = keys::chunk_slices(volume, ino, chunk);
    let mut found = Vec::new();
    slices(view, &prefix, &prefix.end(), |slice| {
        found.push(slice);
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Scans with a visitor that may fail.
pub fn scan(
    view: &dyn KvRead,
    start: &[u8],
    end: &[u8],
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    let mut failure = None;
    view.scan(start, end, &mut |key, value| {
        visit(key, value).unwrap_or_else(|error| {
            failure = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failure.map_or(Ok(()), Err)
}

/// Whether any key starts with this.
pub fn any(view: &dyn KvRead, prefix: &Key) -> Result<bool, StoreError> {
    let mut found = false;
    view.scan(prefix, &prefix.end(), &mut |_, _| {
        found = true;
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Log index of the last repair of a volume. 0 if there was none.
pub fn repaired(view: &dyn KvRead, volume: u32) -> Result<u64, StoreError> {
    Ok(record::<Repaired>(view, &keys::repaired(volume))?.unwrap_or_default().0)
}

fn missing(what: &'static str, number: u64) -> StoreError {
    StoreError::Damaged { what, detail: format!("{number} is named but not there") }
}
