//! Copies records from the moment of a clone into its hidden tree, as far as the work budget allows. After each step
//! that tree keeps all invariants, and counts in usage and quotas. No client knows it, so a step has no effects.

use super::moment::Moment;
use super::{pop_task, push_task, workshop};
use crate::apply::attributes::acl::may_access;
use crate::apply::attributes::inode::{self, S_ISGID, S_ISUID};
use crate::apply::attributes::xattr;
use crate::apply::changes;
use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::data::{pieces, slices};
use crate::apply::quotas::quota;
use crate::apply::tree::home;
use crate::store::clone_record::{Job, Linked, Note, Task};
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::keys::{self, PieceKey, SETTLED, kind};
use crate::store::records::{Dentry, Usage, Xattr};
use crate::store::{KvRead, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::account::Owners;
use holdfast_proto::acl::{self, Acl};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{CHUNK_BYTES, INLINE_VOLUME_BYTES_MAX};
use holdfast_proto::pb::{FailureCode, FileKind};
use holdfast_proto::xattr::{ACL_ACCESS, is_own};
use holdfast_proto::{FsErrno, stat};

/// Each record is one unit of work, and one more for so many of its bytes.
const WORK_BYTES: usize = 1024;

struct Copier<'s, 'a, 'c> {
    txn: &'s mut Txn<'a>,
    cx: &'s mut Context<'c>,
    job: &'s mut Job,
    moment: Moment<'a>,
    usage: Usage,
    has_inline_room: bool,
}

/// One step. After an error the caller takes back what it has written.
pub fn step(txn: &mut Txn<'_>, cx: &mut Context<'_>, job: &mut Job) -> Ruling<()> {
    let (moment, usage) = (Moment::of(txn, cx.volume, job)?, read::usage(txn, cx.volume)?);
    let has_inline_room = usage.inline_bytes <= INLINE_VOLUME_BYTES_MAX;
    Copier { txn, cx, job, moment, usage, has_inline_room }.run()
}

impl Copier<'_, '_, '_> {
    fn run(mut self) -> Ruling<()> {
        let volume = self.cx.volume;
        if self.job.count == 0 {
            let source = self.moment.source()?;
            let top = self.inode(&source, self.job.id, workshop::INO)?;
            workshop::put(self.txn, self.cx, top)?;
            push_task(self.txn, self.cx, self.job, &Task { source: source.ino, copy: top.ino, ..Task::default() })?;
            self.job.count = 1;
        }
        while let Some(task) = pop_task(self.txn, self.cx, self.job)? {
            let (source, copy) = (self.moment.inode(task.source)?, self.load(task.copy)?);
            self.fill(&source, copy, task)?;
        }
        self.txn.put(&keys::usage(volume), &self.usage);
        Ok(())
    }

    fn load(&self, ino: u64) -> Ruling<Inode> {
        Ok(read::inode(self.txn, self.cx.volume, ino)?.ok_or(FsErrno::Io)?)
    }

    fn save(&mut self, copy: &Inode) {
        self.txn.put(&keys::inode(self.cx.volume, copy.ino), copy);
        self.txn.copies.push(copy.ino);
    }

    /// Does a task, and saves the copy. What the budget leaves undone becomes a new task.
    fn fill(&mut self, source: &Inode, mut copy: Inode, task: Task) -> Ruling<()> {
        let rest = self.records(source, &mut copy, &task)?;
        self.save(&copy);
        self.cx.work.spend(2);
        rest.map_or(Ok(()), |from| push_task(self.txn, self.cx, self.job, &Task { from, ..task }))
    }

    /// Copies names, pieces and extended attributes, in the order of their keys. Returns the first key that is left.
    fn records(&mut self, source: &Inode, copy: &mut Inode, task: &Task) -> Ruling<Option<Bytes>> {
        let kinds = [
            (kind::DENTRY, source.is_dir()),
            (kind::SLICE, source.charge_bytes() > 0),
            (kind::XATTR, source.xattrs != 0),
        ];
        for (kind, may_have) in kinds {
            let prefix = keys::numbered(self.cx.volume, kind, source.ino);
            if !may_have || task.from[..] >= prefix.end()[..] {
                continue;
            }
            let page = self.moment.page(&prefix, &task.from)?;
            for (key, value) in page.pairs {
                if self.cx.work.left() == 0 {
                    return Ok(Some(key));
                }
                self.cx.work.spend(1 + value.len() / WORK_BYTES);
                match kind {
                    kind::DENTRY => {
                        let child = self.moment.inode(Dentry::decode(&value)?.ino)?;
                        if !self.leaves_out(source, &child) {
                            self.name(copy, keys::parse_dentry(&key)?.name, &child, task)?;
                        }
                    }
                    kind::SLICE => self.piece(copy, keys::parse_slice(&key)?, SlicePiece::decode(&value)?)?,
                    _ => self.xattr(copy, keys::parse_xattr(&key)?.1, Xattr::decode(&value)?),
                }
            }
            if page.next.is_some() {
                return Ok(page.next);
            }
        }
        Ok(None)
    }

    /// A snapshot leaves out the snapshots in its source. Only their tops are judged, so each is whole or absent, also
    /// if the level rises during the clone.
    fn leaves_out(&self, dir: &Inode, child: &Inode) -> bool {
        let is_top = child.read_only && child.is_dir() && !dir.read_only;
        is_top && self.job.read_only && self.cx.supports(Feature::SnapshotsSkipSnapshots)
    }

    /// Copies one entry of a directory. Names of one file stay names of one file.
    fn name(&mut self, dir: &mut Inode, name: &[u8], source: &Inode, of: &Task) -> Ruling<()> {
        let volume = self.cx.volume;
        let link = keys::clone_note(volume, self.job, Note::Linked(source.ino));
        let has_links = !source.is_dir() && source.nlink > 1;
        let linked = if has_links { self.txn.get(&link)? } else { None };
        let ino = match linked {
            Some(linked) => {
                let mut copy = self.load(Linked::decode(&linked)?.0)?;
                home::gain(self.txn, volume, &mut copy, dir.ino)?;
                copy.nlink += 1;
                self.save(&copy);
                copy.ino
            }
            None => self.child(source, dir.ino, of.depth + 1)?,
        };
        if has_links {
            self.txn.put(&link, &Linked(ino));
        }
        self.txn.put(&keys::dentry(volume, dir.ino, name), &Dentry { ino, kind: source.kind });
        changes::index(self.txn, volume, (dir.ino, name), ino);
        dir.entries += 1;
        dir.nlink += u32::from(source.is_dir());
        self.job.count += 1;
        Ok(())
    }

    /// Copies an inode below the top, and returns the new number. A directory is filled later.
    fn child(&mut self, source: &Inode, parent: u64, depth: u32) -> Ruling<u64> {
        let copy = self.inode(source, self.usage.next_ino, parent)?;
        self.usage.next_ino += 1;
        let task = Task { source: source.ino, copy: copy.ino, depth, from: Bytes::new() };
        if source.is_dir() {
            self.save(&copy);
            self.cx.work.spend(2);
            push_task(self.txn, self.cx, self.job, &task)?;
        } else {
            self.fill(source, copy, task)?;
        }
        Ok(copy.ino)
    }

    /// A new inode like `source`, counted and not yet saved. As with `cp -a`, only root keeps the owners.
    fn inode(&mut self, source: &Inode, ino: u64, parent: u64) -> Ruling<Inode> {
        self.check_reads(source)?;
        let cx = &*self.cx;
        let uid = if cx.is_root() { source.uid } else { cx.creds.uid };
        let gid = if cx.is_root() || cx.in_group(source.gid) { source.gid } else { cx.creds.gid };
        let keeps_set_id = (uid, gid) == (source.uid, source.gid) || (source.is_dir() && gid == source.gid);
        let mode = if keeps_set_id { source.mode } else { source.mode & !(S_ISUID | S_ISGID) };
        let Inode { rdev, size, atime, mtime, .. } = *source;
        let blank = inode::blank(cx, ino, source.kind, mode, Owners { uid, gid }, parent);
        let Job { quota, read_only, .. } = *self.job;
        // The owners of the files cannot remove them from root's snapshot. A user's own snapshots count for that user.
        let uncharged = read_only && cx.is_root() && cx.supports(Feature::UnchargedSnapshots);
        // Backup tools take a file for changed by its ctime. That of the top is the time of the snapshot.
        let keeps_times = read_only && parent != workshop::INO && cx.supports(Feature::SnapshotTimes);
        let Inode { ctime, btime, .. } = if keeps_times { *source } else { blank };
        let generation = match read_only && cx.supports(Feature::SnapshotTimes) {
            true => stat::SHOWS_SOURCE | stat::source_ino(source.generation).unwrap_or(source.ino),
            false => blank.generation,
        };
        let copy = Inode { rdev, size, atime, mtime, ctime, btime, generation, quota, read_only, uncharged, ..blank };
        quota::check_inode(self.txn, cx, &self.usage, &copy)?;
        quota::check_size(self.txn, cx, &self.usage, &Inode { size: 0, ..copy }, copy.charge_bytes())?;
        quota::enter(self.txn, cx.volume, &copy)?;
        self.usage.used_inodes += 1;
        self.usage.used_bytes += copy.charge_bytes();
        if source.kind == FileKind::Symlink {
            let target = self.moment.get(&keys::symlink(cx.volume, source.ino))?.ok_or(FsErrno::Io)?;
            self.txn.put_bytes(&keys::symlink(cx.volume, ino), target);
        }
        Ok(copy)
    }

    /// No kernel has checked what is inside of the source. EACCES, or EPERM for a device, which only root may make.
    fn check_reads(&self, source: &Inode) -> Ruling<()> {
        let wanted = match source.kind {
            _ if self.cx.is_root() => return Ok(()),
            FileKind::Char | FileKind::Block => return Err(FsErrno::Perm.into()),
            FileKind::Directory => acl::READ | acl::EXECUTE,
            FileKind::Regular => acl::READ,
            _ => return Ok(()),
        };
        let list = || -> Ruling<_> {
            let Some(stored) = self.moment.get(&keys::xattr(self.cx.volume, source.ino, ACL_ACCESS))? else {
                return Ok(None);
            };
            Ok(Acl::parse(&Xattr::decode(&stored)?.0)?)
        };
        let may = may_access(source, self.cx.creds, wanted, list)?;
        if may { Ok(()) } else { Err(FsErrno::Access.into()) }
    }

    /// Copies a piece, without what an unfinished truncation has left beyond the size.
    fn piece(&mut self, file: &Inode, at: PieceKey, mut piece: SlicePiece) -> Ruling<()> {
        let volume = self.cx.volume;
        let end = file.size.saturating_sub(u64::from(at.chunk) * u64::from(CHUNK_BYTES)).min(piece.chunk_end());
        if end <= u64::from(piece.chunk_offset) {
            return Ok(());
        }
        if end < piece.chunk_end() {
            piece = piece.part(piece.chunk_offset..end as u32, self.usage.block_bytes);
        }
        if piece.is_inline() && !self.has_inline_room {
            // The client tries again. Meanwhile inline data moves into the object store.
            return Err(Stop::Failed(FailureCode::Unavailable));
        }
        let deleted = keys::deleted(volume, piece.slice_id);
        if piece.has_objects() && self.usage.deleted_slices > 0 && self.txn.get(&deleted)?.is_some() {
            // The slice has lost its last piece since the moment. Its objects were kept for this clone.
            self.txn.delete(&deleted);
            self.usage.deleted_slices -= 1;
        } else {
            slices::add_name(self.txn, volume, &piece)?;
        }
        let order = if at.order & SETTLED == 0 { at.order } else { SETTLED | end };
        pieces::put(self.txn, &mut self.usage, &keys::slice(volume, file.ino, at.chunk, order), &piece);
        Ok(())
    }

    /// Copies an extended attribute, if the caller could set it. So no user gets a file with capabilities.
    /// As with `cp -a`, flags are not copied.
    fn xattr(&mut self, copy: &mut Inode, name: &[u8], Xattr(value): Xattr) {
        if (self.cx.is_root() && !is_own(name)) || name.starts_with(xattr::USER) || xattr::is_acl(name) {
            xattr::put(self.txn, self.cx.volume, copy, name, value);
        }
    }
}
