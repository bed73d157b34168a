//! The inodes that the leader recalls from this client before they change. Such a *held* inode vouches for its
//! attributes, its extended attributes, and the names that lead to it. A held directory also vouches for all names in
//! it, and for absent ones.

use super::planner::PrefetchKind;
use super::xattrs::Xattrs;
use super::{Dir, Listed, Name, State};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::pb;
use std::time::Duration;

/// After the recall of a directory's inode, the kernel caches nothing of it for so long. Each further recall would
/// otherwise wait until the kernel's entries have expired.
const CONTENDED_FOR: Duration = Duration::from_secs(3);
/// Memory of a file, with its slots in two tables.
pub(super) const FILE_BYTES: usize = size_of::<Held>() + 64;

#[derive(Debug, Default)]
pub(super) struct Held {
    /// No other client has changed the inode since this log index.
    pub since: u64,
    /// None: they were never asked for, or this client has changed them.
    pub attr: Option<pb::Attr>,
    pub xattrs: Xattrs,
    /// The directory in which it was last found, or 0. Only a hint for prefetching.
    pub found_in: u64,
}

impl Dir {
    pub(super) fn is_held_since(&self, log_index: u64) -> bool {
        self.own.as_ref().is_some_and(|own| own.since <= log_index)
    }
}

impl State {
    /// The directory or link group under which an inode would be cached.
    pub(super) fn scope_of(&self, ino: u64) -> u64 {
        self.dir_of_file.get(&ino).copied().unwrap_or(ino)
    }

    /// Marks its lease as used.
    pub(super) fn held(&self, ino: u64) -> Option<&Held> {
        let scope = self.scope_of(ino);
        let dir = self.used(scope)?;
        if scope == ino { dir.own.as_ref() } else { dir.files.get(&ino).map(Box::as_ref) }
    }

    pub(super) fn held_mut(&mut self, ino: u64) -> Option<&mut Held> {
        let scope = self.scope_of(ino);
        let dir = self.dirs.get_mut(&scope)?;
        if scope == ino { dir.own.as_mut() } else { dir.files.get_mut(&ino).map(Box::as_mut) }
    }

    pub(super) fn is_held_since(&self, ino: u64, log_index: u64) -> bool {
        self.held(ino).is_some_and(|held| held.since <= log_index)
    }

    /// Whether a cached name is still true. Its removal changes both its directory and its inode.
    pub(super) fn is_current(&self, dir: &Dir, name: &Name) -> bool {
        dir.is_held_since(name.log_index)
            || self.is_held_since(name.ino, name.log_index)
            || bugs::planted(Bug::KeptName)
    }

    /// Records that the leader has leased an inode as it is at this log index. None: that is too old, or there is no
    /// room.
    pub(super) fn hold(&mut self, ino: u64, scope: u64, log_index: u64) -> Option<&mut Held> {
        if scope == 0 || !self.can_cache(scope, log_index) || !self.can_cache(ino, log_index) {
            return None;
        }
        let new = || Held { since: log_index, ..Held::default() };
        if scope == ino {
            self.leased(scope, log_index).own.get_or_insert_with(new);
        } else {
            let dir = self.leased(scope, log_index);
            if !dir.files.contains_key(&ino) {
                let is_full = dir.bytes() >= self.budget.dir_bytes_max();
                let held = self.release(ino).unwrap_or_else(|| Box::new(new()));
                if is_full {
                    return None;
                }
                self.resize(scope, |dir| {
                    dir.xattr_bytes += held.xattrs.bytes();
                    dir.files.insert(ino, held);
                });
                self.dir_of_file.insert(ino, scope);
            }
        }
        let held = self.held_mut(ino)?;
        held.since = held.since.min(log_index);
        Some(held)
    }

    /// Stops holding a file.
    pub(super) fn release(&mut self, ino: u64) -> Option<Box<Held>> {
        let scope = self.dir_of_file.remove(&ino)?;
        self.resize(scope, |dir| {
            let held = dir.files.remove(&ino)?;
            dir.xattr_bytes -= held.xattrs.bytes();
            if dir.files.len() < dir.files.capacity() / 4 {
                dir.files.shrink_to_fit();
            }
            Some(held)
        })?
    }

    /// Another client changes an inode. The lease that covers it stays.
    pub(super) fn recall_inode(&mut self, ino: u64) {
        let scope = self.scope_of(ino);
        self.release(ino);
        let Some(dir) = self.dirs.get_mut(&scope) else { return };
        dir.offers_since_recall.get_or_insert(0);
        if scope == ino {
            dir.listed = Listed::Some;
            dir.fetched[PrefetchKind::Names as usize].listed = Listed::Some;
            dir.misses = 0;
            dir.contended_until = Some(self.now + CONTENDED_FOR);
            self.resize(ino, |dir| dir.xattr_bytes -= dir.own.take().map_or(0, |own| own.xattrs.bytes()));
            self.ignore_path_unless_busy(ino);
        }
    }

    /// Call it for each name that is offered. It searches the directory so seldom that each call costs little.
    pub(super) fn drop_stale_names(&mut self, ino: u64) {
        let Some(dir) = self.dirs.get_mut(&ino) else { return };
        let Some(offers) = &mut dir.offers_since_recall else { return };
        *offers += 1;
        if *offers <= dir.names.len() / 2 {
            return;
        }
        dir.offers_since_recall = None;
        let dir = &self.dirs[&ino];
        let stale = dir.names.after(0).filter(|(_, name)| !self.is_current(dir, name));
        let stale: Vec<_> = stale.map(|(text, _)| text.to_vec()).collect();
        self.resize(ino, |dir| stale.iter().for_each(|text| dir.names.remove(text)));
    }
}
