//! Import: makes objects of a source files, with the directories above them. Each chunk of a file gets one piece, which
//! names the object and its version.
//!
//! A changed object becomes a new inode, as after a rename over the old file. So no descriptor reads two versions. The
//! client has decided what may be replaced (query/occupants.rs); here the file must still be the one that it has seen.

use crate::apply::attributes::inode::{self, MODE_BITS};
use crate::apply::attributes::xattr;
use crate::apply::changes;
use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::data::{imported, pieces, slices};
use crate::apply::quotas::quota;
use crate::apply::tree::dir::{self, NewInode};
use crate::apply::tree::{removal, trash};
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::records::Stamp;
use crate::store::{keys, read, source_record, txn::Txn};
use holdfast_proto::import::{EMPTY_ORIGIN, check_key, is_version, names_in, slices_count, split_key};
use holdfast_proto::limits::{CHUNK_BYTES, FILE_BYTES_MAX, IMPORTS_MAX};
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::xattr::ACL_ACCESS;
use holdfast_proto::{FsErrno, Name, slice_id};
use prost::Message;

/// Objects, directories and pieces that each operation may make in any case.
const WORK_MIN: usize = 16;

struct Importer<'s, 'a, 'c> {
    txn: &'s mut Txn<'a>,
    cx: &'s mut Context<'c>,
    op: &'s pb::ImportOp,
    /// The directories in the last key, and the inode at their end. Neighbours in a listing mostly share them.
    last: (&'s [u8], u64),
}

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ImportOp) -> Ruling<pb::ImportReply> {
    let are_sound = op.objects.iter().all(|object| is_sound(object, cx.session));
    if !(1..=IMPORTS_MAX).contains(&op.objects.len()) || !are_sound || (op.file_mode | op.dir_mode) > MODE_BITS {
        return Err(FsErrno::Inval.into());
    }
    source_record::source(txn, cx.volume, op.source)?.ok_or(FsErrno::NoEnt)?;
    dir::load(txn, cx, op.top)?;
    cx.work.earn(WORK_MIN);
    let (before, mut results) = (txn.writes_count(), Vec::new());
    let mut importer = Importer { txn, cx, op, last: (b"", op.top) };
    for object in &op.objects {
        match importer.object(object) {
            Ok(Some(ino)) => results.push(pb::ImportResult { ino, errno: 0 }),
            Ok(None) => break,
            // The next operation begins with this object, and is refused.
            Err(Stop::Refused(FsErrno::NoSpc)) if !results.is_empty() || importer.txn.writes_count() != before => break,
            Err(Stop::Refused(errno)) if errno != FsErrno::NoSpc => {
                results.push(pb::ImportResult { ino: 0, errno: errno.number() });
            }
            Err(stop) => return Err(stop),
        }
        importer.cx.work.spend(1);
        if importer.cx.work.left() == 0 {
            break;
        }
    }
    Ok(pb::ImportReply { results })
}

fn is_sound(object: &pb::ImportedObject, session: u64) -> bool {
    let is_file = !object.is_gone && !object.key.ends_with(b"/");
    let last_id = object.slice_id.saturating_add(slices_count(object.size));
    let has_data = is_version(&object.version)
        && object.size <= FILE_BYTES_MAX
        && [object.slice_id, last_id].map(slice_id::session) == [session; 2]
        && object.modified.is_some_and(|time| time.nsec < 1_000_000_000);
    check_key(&object.key).is_ok() && (has_data || !is_file)
}

impl<'s> Importer<'s, '_, '_> {
    /// Returns the inode at the object's path. None: the work budget has ended before the object.
    fn object(&mut self, object: &'s pb::ImportedObject) -> Ruling<Option<u64>> {
        let (dirs, name) = split_key(&object.key);
        let Some(dir) = self.directory(dirs, !object.is_gone)? else { return Ok(None) };
        if name.is_empty() {
            return Ok(Some(dir.ino));
        }
        let name = Name::new(object.key.slice_ref(name))?;
        let found = dir::find(self.txn, self.cx, &dir, &name)?;
        let old = found.map(|found| read::named_inode(self.txn, self.cx.volume, found.ino)).transpose()?;
        let file = match old {
            Some(old) if old.is_dir() => return Err(FsErrno::IsDir.into()),
            Some(old) if self.has_begun(&old, object)? => old,
            Some(old) if !self.may_replace(&old, object)? => return Err(FsErrno::Exist.into()),
            None if object.is_gone => return Err(FsErrno::NoEnt.into()),
            Some(old) if object.is_gone => return self.remove(dir.ino, &name).map(|()| Some(old.ino)),
            _ => self.create(dir, &name, old, object)?,
        };
        self.fill(file, object)
    }

    /// Finds the directory at a path, and `makes` what is missing. None: the work budget has ended.
    fn directory(&mut self, path: &'s [u8], makes: bool) -> Ruling<Option<Inode>> {
        if self.last.0 == path {
            return dir::load(self.txn, self.cx, self.last.1).map(Some);
        }
        let mut ino = self.op.top;
        for name in names_in(path) {
            let name = Name::new(name.to_vec().into())?;
            let mut dir = inode::load_to_read(self.txn, self.cx, ino)?;
            trash::check_adds_to(&dir)?;
            ino = match dir::find(self.txn, self.cx, &dir, &name)? {
                Some(found) if found.kind == FileKind::Directory => found.ino,
                Some(_) => return Err(FsErrno::NotDir.into()),
                None if !makes => return Err(FsErrno::NoEnt.into()),
                None if dir.read_only => return Err(FsErrno::ROFs.into()),
                None if self.cx.work.left() == 0 => return Ok(None),
                None => {
                    dir::check_subdir_room(&dir, FileKind::Directory)?;
                    self.cx.work.spend(1);
                    self.add(&mut dir, &name, FileKind::Directory, self.op.dir_mode)?.ino
                }
            };
        }
        let dir = dir::load(self.txn, self.cx, ino)?;
        trash::check_adds_to(&dir)?;
        self.last = (path, ino);
        Ok(Some(dir))
    }

    fn add(&mut self, dir: &mut Inode, name: &Name, kind: FileKind, mode: u32) -> Ruling<Inode> {
        let owner = (self.op.uid, self.op.gid);
        let made = dir::add_new(self.txn, self.cx, dir, name, NewInode { kind, mode, umask: 0 }, |_, inode| {
            (inode.uid, inode.gid) = owner;
        })?;
        Ok(read::named_inode(self.txn, self.cx.volume, made.attr.unwrap_or_default().ino)?)
    }

    fn remove(&mut self, parent: u64, name: &Name) -> Ruling<()> {
        removal::remove(self.txn, self.cx, parent, &name.clone().into_bytes(), &[], None, |_| Ok(())).map(drop)
    }

    fn may_replace(&self, old: &Inode, object: &pb::ImportedObject) -> Ruling<bool> {
        let is_seen = object.replaces == Some(pb::FileVersion { ino: old.ino, data_version: old.data_version });
        Ok(is_seen && imported::is_replaceable(self.txn, self.cx.volume, old)?)
    }

    /// Whether an earlier operation has given the file the first chunks of this object, and nobody has written since.
    fn has_begun(&self, file: &Inode, object: &pb::ImportedObject) -> Ruling<bool> {
        let (chunks, rest) = slices::locate(file.size);
        if object.is_gone || chunks == 0 || rest != 0 || file.mtime != file.btime || file.read_only {
            return Ok(false);
        }
        let last = read::slice(self.txn, &keys::settled(self.cx.volume, file.ino, chunks - 1, CHUNK_BYTES))?;
        let has_id = last.is_some_and(|last| last.slice_id == object.slice_id + u64::from(chunks - 1));
        Ok(has_id && file.size < object.size)
    }

    /// An empty file for the object. It takes owner, mode and ACL from the file that it replaces.
    fn create(&mut self, dir: Inode, name: &Name, old: Option<Inode>, object: &pb::ImportedObject) -> Ruling<Inode> {
        let volume = self.cx.volume;
        // Before the old file goes, which may keep its room in the trash.
        let usage = read::usage(self.txn, volume)?;
        quota::check_inode(self.txn, self.cx, &usage, &dir)?;
        quota::check_size(self.txn, self.cx, &usage, &Inode { size: 0, ..dir }, object.size)?;
        if old.is_some() {
            self.remove(dir.ino, name)?;
        }
        let mut dir = read::named_inode(self.txn, volume, dir.ino)?;
        let mut file = self.add(&mut dir, name, FileKind::Regular, self.op.file_mode)?;
        if let Some(old) = old {
            (file.uid, file.gid, file.mode) = (old.uid, old.gid, inode::without_set_id_bits(old.mode));
            match read::xattr(self.txn, volume, old.ino, ACL_ACCESS)? {
                Some(acl) => xattr::put(self.txn, volume, &mut file, ACL_ACCESS, acl.0),
                None => xattr::remove(self.txn, volume, &mut file, ACL_ACCESS)?,
            }
        }
        let modified = Stamp::from(object.modified.unwrap_or_default());
        (file.mtime, file.btime) = (modified, modified);
        if object.size == 0 {
            xattr::put(self.txn, volume, &mut file, EMPTY_ORIGIN, self.origin(object, 0).encode_to_vec().into());
        }
        Ok(file)
    }

    fn origin(&self, object: &pb::ImportedObject, offset: u64) -> pb::Origin {
        let (key, version) = (object.key.clone(), object.version.clone());
        pb::Origin { source: self.op.source, key, version, size: object.size, offset }
    }

    /// Appends the next chunks of the object, at least one, and saves the file. Returns its inode if it is whole.
    fn fill(&mut self, mut file: Inode, object: &pb::ImportedObject) -> Ruling<Option<u64>> {
        let (volume, chunk_bytes) = (self.cx.volume, u64::from(CHUNK_BYTES));
        let mut usage = read::usage(self.txn, volume)?;
        let end = object.size.min(file.size + self.cx.work.left().max(1) as u64 * chunk_bytes);
        if file.size > 0 {
            quota::check_size(self.txn, self.cx, &usage, &file, end)?;
            file.data_version = self.cx.version_after(file.data_version);
        }
        quota::count_size(self.txn, self.cx, &mut usage, &file, end)?;
        self.cx.work.spend(slices_count(end - file.size).saturating_sub(1) as usize);
        while file.size < end {
            let (chunk, len) = (slices::locate(file.size).0, (end - file.size).min(chunk_bytes) as u32);
            let (slice_id, origin) = (object.slice_id + u64::from(chunk), Some(self.origin(object, file.size).into()));
            let piece = SlicePiece { slice_id, slice_len: len, origin, ..SlicePiece::hole(0, len) };
            pieces::put(self.txn, &mut usage, &keys::settled(volume, file.ino, chunk, len), &piece);
            file.size += u64::from(len);
        }
        self.txn.put(&keys::usage(volume), &usage);
        inode::save(self.txn, self.cx, &file);
        if file.size == object.size {
            changes::of_inode(self.txn, volume, pb::ChangeKind::Finished, &file)?;
        }
        Ok((file.size == object.size).then_some(file.ino))
    }
}

#[cfg(test)]
#[path = "import_test.rs"]
mod tests;
