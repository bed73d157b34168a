//! Known: the records that a mount has of directories that its session owns. Nobody else changes those, so they are the
//! newest. Each other record is `StoreError::Unknown`, and never taken for one that does not exist.

use super::codec::Record;
use super::inode_record::Inode;
use super::keys::{self, Key, kind};
use super::records::Dentry;
use super::{Batch, KvRead, StoreError, Visit, read};
use bytes::Bytes;
use holdfast_proto::pb::{self, FileKind};
use std::collections::{BTreeMap, HashMap};
use std::ops::{Bound, ControlFlow};

/// Memory that a pair takes beside its bytes.
const PAIR_OVERHEAD_BYTES: usize = 96;

/// What is known of an inode beside its own record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Facts {
    /// All names in the directory.
    names: bool,
    /// All pieces of the file.
    data: bool,
}

/// The records of one volume.
#[derive(Debug, Default)]
pub struct Known {
    volume: u32,
    pairs: BTreeMap<Bytes, Bytes>,
    inodes: HashMap<u64, Facts>,
    bytes: usize,
}

impl Known {
    pub fn new(volume: u32) -> Known {
        Known { volume, ..Known::default() }
    }

    /// About how much memory the records take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether all names of a directory are known.
    pub fn has_names(&self, dir: u64) -> bool {
        self.inodes.get(&dir).is_some_and(|facts| facts.names)
    }

    pub fn has(&self, ino: u64) -> bool {
        self.inodes.contains_key(&ino)
    }

    pub fn inode(&self, ino: u64) -> Option<Inode> {
        read::inode(self, self.volume, ino).ok().flatten()
    }

    /// A record that belongs to no inode, such as the volume's usage.
    pub fn put(&mut self, key: &Key, value: Bytes) {
        self.write(key.to_bytes(), Some(value));
    }

    /// Directories that this quota counts are left to the cluster from here on.
    pub fn forget_quota(&mut self, quota: u64) {
        self.write(keys::quota(self.volume, quota).to_bytes(), None);
    }

    /// All records of a directory (`OwnedReply`). Files in `but` are left out, because they may have changed since.
    ///
    /// # Errors
    /// A record does not decode.
    pub fn load(&mut self, dir: u64, pairs: Vec<pb::StatePair>, but: impl Fn(u64) -> bool) -> Result<(), StoreError> {
        for pb::StatePair { key, value } in pairs {
            let key = keys::in_volume(self.volume, &key);
            let is_name = keys::volume_and_kind(&key).is_some_and(|(_, kind)| kind == kind::DENTRY);
            let ino = keys::parse_number(&key)?;
            if is_name || ino == dir || !but(ino) {
                if !is_name {
                    self.inodes.entry(ino).or_default();
                }
                self.put(&key, value);
            }
        }
        self.inodes.insert(dir, Facts { names: true, data: false });
        Ok(())
    }

    /// Takes over what an operation has written. What it makes is known as a whole.
    pub fn apply(&mut self, batch: Batch) {
        for (key, value) in batch.0 {
            let Some((_, kind)) = keys::volume_and_kind(&key) else { continue };
            if !is_read(kind) {
                continue;
            }
            if kind == kind::INODE
                && let Ok(ino) = keys::parse_number(&key)
            {
                self.inodes.entry(ino).or_insert(Facts { names: true, data: true });
            }
            self.write(key, value);
        }
    }

    /// Replaces the record of a file that the cluster has changed at the request of this mount. Its data is unknown.
    pub fn learn_file(&mut self, attr: &pb::Attr) {
        let Some(file) = Inode::of_file(attr) else { return };
        self.forget(file.ino);
        self.inodes.insert(file.ino, Facts::default());
        self.put(&keys::inode(self.volume, file.ino), file.encode());
    }

    /// Forgets a directory with its names, and the files that have their names there.
    pub fn forget_dir(&mut self, dir: u64) {
        let names = keys::dentries(self.volume, dir);
        let entries = self.range(&names).filter_map(|(_, value)| Dentry::decode(value).ok());
        let files: Vec<u64> =
            entries.filter(|entry| entry.kind != FileKind::Directory).map(|entry| entry.ino).collect();
        files.into_iter().for_each(|ino| self.forget(ino));
        self.remove_all(&names);
        self.forget(dir);
    }

    /// Forgets all inodes and names. Records that belong to no inode stay.
    pub fn forget_inodes(&mut self) {
        let inos: Vec<u64> = self.inodes.keys().copied().collect();
        inos.into_iter().for_each(|ino| self.forget_dir(ino));
    }

    /// Forgets an inode. It keeps its names.
    pub fn forget(&mut self, ino: u64) {
        if self.inodes.remove(&ino).is_none() {
            return;
        }
        self.remove_all(&keys::inode(self.volume, ino));
        self.remove_all(&keys::symlink(self.volume, ino));
        self.remove_all(&keys::xattrs(self.volume, ino));
        self.remove_all(&keys::slices(self.volume, ino));
    }

    /// Forgets where the data of a file is.
    pub fn forget_data(&mut self, ino: u64) {
        if let Some(facts) = self.inodes.get_mut(&ino) {
            facts.data = false;
            self.remove_all(&keys::slices(self.volume, ino));
        }
    }

    fn range(&self, prefix: &Key) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        let end = prefix.end();
        self.pairs.range::<[u8], _>((Bound::Included(&prefix[..]), Bound::Excluded(&end[..])))
    }

    fn remove_all(&mut self, prefix: &Key) {
        let found: Vec<Bytes> = self.range(prefix).map(|(key, _)| key.clone()).collect();
        found.into_iter().for_each(|key| self.write(key, None));
    }

    fn write(&mut self, key: Bytes, value: Option<Bytes>) {
        let size = |key: usize, value: &Bytes| key + value.len() + PAIR_OVERHEAD_BYTES;
        let key_len = key.len();
        let old = match value {
            Some(value) => {
                self.bytes += size(key_len, &value);
                self.pairs.insert(key, value)
            }
            None => self.pairs.remove(&key),
        };
        self.bytes -= old.map_or(0, |old| size(key_len, &old));
    }

    /// # Errors
    /// `Unknown`, unless all records that begin like this are here.
    fn check(&self, key: &[u8]) -> Result<(), StoreError> {
        let Some((volume, kind)) = keys::volume_and_kind(key) else { return Err(StoreError::Unknown(0)) };
        let ino = keys::parse_number(key).unwrap_or_default();
        let facts = || self.inodes.get(&ino);
        let is_known = match kind {
            // The owner's own, and the same for all inodes.
            kind::SESSION | kind::LEVEL | kind::USAGE | kind::QUOTA => self.pairs.contains_key(key),
            _ if volume != self.volume => false,
            kind::INODE | kind::SYMLINK | kind::XATTR | kind::HOME | kind::OVERHANG => facts().is_some(),
            kind::DENTRY => facts().is_some_and(|facts| facts.names),
            kind::SLICE => facts().is_some_and(|facts| facts.data),
            // Only of slices that this mount has written in files whose data is known, so nobody else shares them.
            kind::SLICE_REFS => true,
            _ => false,
        };
        if is_known { Ok(()) } else { Err(StoreError::Unknown(ino)) }
    }
}

/// Whether an operation that a mount does ahead may read records of this kind later.
fn is_read(kind: u8) -> bool {
    use kind::*;
    matches!(kind, USAGE | QUOTA | INODE | SYMLINK | XATTR | HOME | OVERHANG | DENTRY | SLICE | SLICE_REFS)
}

impl KvRead for Known {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.check(key)?;
        Ok(self.pairs.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.check(start)?;
        if start < end {
            for (key, value) in self.pairs.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end))) {
                if visit(key, value) == ControlFlow::Break(()) {
                    break;
                }
            }
        }
        Ok(())
    }
}
