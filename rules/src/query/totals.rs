//! Totals: adds up the directories of a tree, depth first, a part at a time (apply/totals).
//!
//! The answer is "unknown" wherever a walk through a mount could find something else. The caller then lists the
//! directory, and asks again for each one in it.

use super::View;
use crate::apply::attributes::acl;
use crate::apply::context::Ruling;
use crate::apply::totals::key_of;
use crate::store::codec::Record;
use crate::store::owner_record::Owner;
use crate::store::totals_record::{self, Counted, Totals};
use crate::store::{keys, read};
use holdfast_proto::acl::{EXECUTE, READ};
use holdfast_proto::pb;
use holdfast_proto::xattr::ACL_ACCESS;
use std::ops::ControlFlow::{Break, Continue};

/// Work of one answer. A record of a scan is one unit.
const WORK_MAX: usize = 16384;
/// A lookup, or the start of a scan, may read the disk.
const SEEK_WORK: usize = 32;
/// Most records of one scan.
const SCAN_MAX: usize = 256;
/// Each question carries the way down.
const DEPTH_MAX: usize = 256;

pub fn answer(view: &View<'_>, creds: &pb::Creds, query: &pb::TotalsQuery) -> Ruling<pb::TotalsReply> {
    let top = view.directory(query.ino)?;
    let is_counted = totals_record::counted(view.kv, view.volume)? == Some(Counted::ALL);
    let key = key_of(view.volume, &top).filter(|_| is_counted && query.after.len() <= DEPTH_MAX);
    let mut walk = Walk { view, creds, sum: pb::TotalsReply::default(), work: 0 };
    let is_known = match key.map(|key| totals_record::totals(view.kv, &key)).transpose()?.flatten() {
        Some(totals) if query.after.is_empty() => walk.add(top.ino, &totals)? && walk.below(top.ino, &[])?,
        Some(totals) => walk.may_list(top.ino, &totals)? && walk.below(top.ino, &query.after)?,
        None => false,
    };
    Ok(if is_known { walk.sum } else { pb::TotalsReply { is_unknown: true, ..Default::default() } })
}

struct Walk<'a> {
    view: &'a View<'a>,
    creds: &'a pb::Creds,
    sum: pb::TotalsReply,
    work: usize,
}

impl Walk<'_> {
    /// Adds what follows `after`, as far as the work allows. False: it is unknown.
    fn below(&mut self, top: u64, after: &[u64]) -> Ruling<bool> {
        // The directories that the walk is in, and in the last of them the subdirectory that is done. 0: none.
        let (mut path, mut done) = (vec![top], 0);
        for &ino in after {
            // What has moved away meanwhile is left, and a made-up way leads nowhere.
            let key = keys::totals(self.view.volume, path[path.len() - 1], ino);
            match totals_record::totals(self.view.kv, &key)? {
                Some(totals) if self.may_list(ino, &totals)? => path.push(ino),
                _ => {
                    done = ino;
                    break;
                }
            }
        }
        self.work = 0;
        while let Some(&dir) = path.last() {
            let subdirs = self.subdirs(dir, done)?;
            if subdirs.is_empty() {
                done = dir;
                path.pop();
            }
            for (ino, totals) in subdirs {
                if path.len() > DEPTH_MAX || !self.add(ino, &totals)? {
                    return Ok(false);
                }
                if self.work >= WORK_MAX {
                    self.sum.after = path[1..].iter().copied().chain([ino]).collect();
                    return Ok(true);
                }
                done = ino;
                if totals.sums.subdirs > 0 {
                    path.push(ino);
                    done = 0;
                }
            }
        }
        Ok(true)
    }

    /// The next subdirectories, up to the first that has some of its own.
    fn subdirs(&mut self, dir: u64, done: u64) -> Ruling<Vec<(u64, Totals)>> {
        let (volume, mut found) = (self.view.volume, Vec::new());
        let from = keys::totals(volume, dir, done).end();
        read::scan(self.view.kv, &from, &keys::subdirectories(volume, dir).end(), |key, value| {
            let totals = Totals::decode(value)?;
            found.push((keys::parse_totals(key)?.1, totals));
            Ok(if totals.sums.subdirs > 0 || found.len() == SCAN_MAX { Break(()) } else { Continue(()) })
        })?;
        self.work += SEEK_WORK;
        Ok(found)
    }

    /// Adds one directory. False: it is unknown.
    fn add(&mut self, ino: u64, totals: &Totals) -> Ruling<bool> {
        let (sum, sums) = (&mut self.sum, totals.sums);
        sum.dirs += 1;
        sum.files = sum.files.saturating_add(sums.files);
        sum.bytes = sum.bytes.saturating_add(sums.bytes);
        sum.blocks = sum.blocks.saturating_add(sums.blocks);
        self.work += 1;
        Ok(sums.unsure == 0 && !self.is_owned(totals.owner)? && self.may_list(ino, totals)?)
    }

    /// An owner may have changes that the cluster does not know.
    fn is_owned(&self, owner: u64) -> Ruling<bool> {
        Ok(owner != 0 && read::owner(self.view.kv, Owner::session_of(owner))?.is_some_and(|known| known.id == owner))
    }

    /// No kernel has checked the directories below the top.
    fn may_list(&mut self, ino: u64, totals: &Totals) -> Ruling<bool> {
        if self.creds.uid == 0 || totals.is_public {
            return Ok(true);
        }
        self.work += SEEK_WORK;
        let list = || acl::load(self.view.kv, self.view.volume, ino, ACL_ACCESS);
        Ok(acl::may_access(&self.view.inode(ino)?, self.creds, READ | EXECUTE, list)?)
    }
}
