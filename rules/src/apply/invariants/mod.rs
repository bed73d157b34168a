//! The invariants of the whole state, checked from scratch. The check reads everything, and its memory does not grow
//! with the number of files. A damaged state gives problems or an error, never a panic.
//!
//! A volume is checked in one walk over the inode numbers, in which all kinds of records advance side by side. A new
//! kind of record is checked in one of three ways:
//! - Its key begins with an inode number: it gets a `Cursor` in `Walk`, as the targets of symlinks have.
//! - There are few of it: a scan looks up what each record names, as in orphans.rs.
//! - There are many, in another order: a `Sorter` orders them, as it does the names and the ids of slices.
//!
//! All problems are counted, and only the first ones of each kind are kept. Sessions, locks and quotas are held in
//! memory.

mod attributes;
mod cursor;
mod homes;
mod inodes;
mod locks;
mod loops;
mod names;
mod orphans;
pub mod problem;
mod quotas;
mod slices;
pub mod sorter;
mod tally;
mod totals;

use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::records::{Usage, VolumeRef};
use crate::store::slot_record::LapsedSession;
use crate::store::{KvRead, StoreError, keys, read};
use cursor::Cursor;
use problem::{Problem, What};
use sorter::{InMemory, Scratch};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use tally::Tally;

/// Which problems a check reports, and where it sorts.
#[derive(Clone, Copy)]
pub struct Bounds<'a> {
    pub scratch: &'a dyn Scratch,
    /// Problems that are kept, for each volume and each kind. All are counted.
    pub kept_max: usize,
    /// Only this volume is read, and the records of the cluster. None: all volumes.
    pub volume: Option<u32>,
}

/// The result of a check.
#[derive(Debug, Default)]
pub struct Report {
    pub count: u64,
    /// The kept ones, in the order in which they are repaired.
    pub problems: Vec<Problem>,
}

/// All problems of a state that is small enough to be sorted in memory. Empty for a sound one.
///
/// # Errors
/// Storage failed, or a record does not decode.
pub fn check(view: &dyn KvRead) -> Result<Vec<Problem>, StoreError> {
    let bounds = Bounds { scratch: &InMemory::default(), kept_max: usize::MAX, volume: None };
    Ok(check_within(view, bounds)?.problems)
}

/// The problems of a state of any size.
///
/// # Errors
/// Storage or the scratch space failed, or a record does not decode.
pub fn check_within(view: &dyn KvRead, bounds: Bounds<'_>) -> Result<Report, StoreError> {
    let mut report = Report::default();
    let sessions: BTreeSet<u64> = read::sessions(view)?.into_iter().map(|(id, _)| id).collect();
    let mut found = Tally::new(bounds.kept_max);
    check_sessions(view, &sessions, &mut found)?;
    found.add_to(&mut report, 0);
    let mut last_session = sessions.last().copied().unwrap_or(0);
    let mut volumes = Vec::new();
    each(view, &keys::volume_names(), |_, value| {
        volumes.push(VolumeRef::decode(value)?.0);
        Ok(())
    })?;
    for id in volumes.into_iter().filter(|id| bounds.volume.is_none_or(|wanted| wanted == *id)) {
        let volume = Volume { view, id, usage: read::usage(view, id)?, scratch: bounds.scratch };
        let mut found = Tally::new(bounds.kept_max);
        let last_slice_id = Walk::begin(&volume, &mut found)?.run(&mut found)?;
        orphans::check_lists(&volume, &mut found)?;
        locks::check(&volume, &sessions)?.into_iter().for_each(|what| found.push(what));
        last_session = last_session.max(last_slice_id >> 32);
        found.add_to(&mut report, id);
    }
    let next = read::counters(view)?.next_session;
    let mut found = Tally::new(bounds.kept_max);
    found.expect(last_session < next, || What::SessionCounter { next, seen: last_session });
    found.add_to(&mut report, 0);
    Ok(report)
}

fn each(
    view: &dyn KvRead,
    prefix: &keys::Key,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    read::scan(view, prefix, &prefix.end(), |key, value| visit(key, value).map(ControlFlow::Continue))
}

fn check_sessions(view: &dyn KvRead, live: &BTreeSet<u64>, found: &mut Tally) -> Result<(), StoreError> {
    for &session in live {
        match read::session_details(view, session)? {
            None => found.push(What::SessionDetails { session }),
            Some(details) if read::session_of_uuid(view, &details.uuid)? != Some(session) => {
                found.push(What::SessionUuid { session });
            }
            Some(_) => {}
        }
    }
    let lapsed: BTreeSet<u64> = LapsedSession::all(view)?.into_iter().map(|(id, _)| id).collect();
    each(view, &keys::all_slots(), |key, _| {
        let (session, slot) = keys::parse_slot(key)?;
        found.expect(live.contains(&session) || lapsed.contains(&session), || What::Slot { session, slot });
        Ok(())
    })
}

/// The volume that is being checked.
struct Volume<'a> {
    view: &'a dyn KvRead,
    id: u32,
    usage: Usage,
    scratch: &'a dyn Scratch,
}

impl Volume<'_> {
    fn inode(&self, ino: u64) -> Result<Option<Inode>, StoreError> {
        read::inode(self.view, self.id, ino)
    }

    fn has(&self, key: &keys::Key) -> Result<bool, StoreError> {
        Ok(self.view.get(key)?.is_some())
    }
}

/// Visits each number that an inode has or that a record names, in ascending order.
struct Walk<'a> {
    volume: &'a Volume<'a>,
    inodes: Cursor<'a>,
    symlinks: Cursor<'a>,
    xattrs: Cursor<'a>,
    homes: Cursor<'a>,
    names: names::Names<'a>,
    slices: slices::Slices<'a>,
    loops: loops::Loops,
    counted: inodes::Counted,
    quotas: quotas::Quotas,
    totals: totals::Balance<'a>,
}

impl<'a> Walk<'a> {
    fn begin(volume: &'a Volume<'a>, found: &mut Tally) -> Result<Walk<'a>, StoreError> {
        let (view, id) = (volume.view, volume.id);
        Ok(Walk {
            volume,
            inodes: Cursor::new(view, &keys::inodes(id)),
            symlinks: Cursor::new(view, &keys::symlinks(id)),
            xattrs: Cursor::new(view, &keys::all_xattrs(id)),
            homes: Cursor::new(view, &keys::all_homes(id)),
            names: names::Names::sort(volume, found)?,
            slices: slices::Slices::new(volume),
            loops: loops::Loops::default(),
            counted: inodes::Counted::default(),
            quotas: quotas::Quotas::read(volume)?,
            totals: totals::Balance::read(volume)?,
        })
    }

    /// Returns the newest slice that a piece names or that is listed as deleted.
    fn run(mut self, found: &mut Tally) -> Result<u64, StoreError> {
        while let Some(ino) = self.next_ino()? {
            self.visit(ino, found)?;
        }
        inodes::check_roots(self.volume, found)?;
        let slices = self.slices.finish(found)?;
        self.counted.check(self.volume, &slices, found);
        self.quotas.check(found);
        // Other damage upsets the totals, and its repair counts them anew.
        found.expect(!found.is_empty() || self.totals.is_right()?, || What::Totals);
        Ok(slices.last_id)
    }

    fn next_ino(&mut self) -> Result<Option<u64>, StoreError> {
        let next = [
            self.inodes.number()?,
            self.symlinks.number()?,
            self.xattrs.number()?,
            self.homes.number()?,
            self.names.next_ino(),
            self.slices.next_ino()?,
        ];
        Ok(next.into_iter().flatten().min())
    }

    /// Takes and checks all records of one inode number. The inode itself may be missing.
    fn visit(&mut self, ino: u64, found: &mut Tally) -> Result<(), StoreError> {
        let inode = self.inodes.take(ino)?.map(|(_, value)| Inode::from_stored(ino, value)).transpose()?;
        let inode = inode.as_ref();
        attributes::check_target(&mut self.symlinks, ino, inode, found)?;
        attributes::check_xattrs(&mut self.xattrs, ino, inode, found)?;
        let named = self.names.check(ino, inode, found)?;
        homes::check(&mut self.homes, ino, inode, &named.homes, found)?;
        let holes = self.slices.check(ino, inode, found)?;
        let Some(inode) = inode else { return Ok(()) };
        inodes::check(self.volume, inode, &named, found);
        orphans::check_listed(self.volume, inode, found)?;
        self.loops.check(self.volume, inode, found)?;
        self.counted.add(inode);
        self.quotas.add(inode);
        self.totals.add(inode, holes, &named.homes)
    }
}

#[cfg(test)]
#[path = "invariants_test.rs"]
mod tests;
