//! Pure: the records in a binary dump of JuiceFS. Those in the form of JuiceFS's database are big-endian.

use super::convert::{Attr, DumpedAcl, Named, Slice};
use bytes::{Buf, Bytes};

/// The settings of the volume, as JSON.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Format {
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Node {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// See `attr`.
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

/// A name in a directory.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Edge {
    #[prost(uint64, tag = "1")]
    pub parent: u64,
    #[prost(uint64, tag = "2")]
    pub inode: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub name: Bytes,
    #[prost(uint32, tag = "4")]
    pub kind: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Chunk {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(uint32, tag = "2")]
    pub index: u32,
    /// See `slices`.
    #[prost(bytes = "bytes", tag = "3")]
    pub slices: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Xattr {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub name: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub value: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Symlink {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub target: Bytes,
}

/// Removed files that a session had open.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Sustained {
    #[prost(uint64, repeated, tag = "2")]
    pub inodes: Vec<u64>,
}

/// Limits of a directory, a user or a group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Limits {
    #[prost(uint64, tag = "1")]
    pub key: u64,
    #[prost(int64, tag = "2")]
    pub max_space: i64,
    #[prost(int64, tag = "3")]
    pub max_inodes: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Acl {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// See `acl`.
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Footer {
    #[prost(uint32, tag = "1")]
    pub magic: u32,
    #[prost(uint32, tag = "2")]
    pub version: u32,
}

/// The types of files, as the JSON of JuiceFS names them.
const KINDS: [&str; 8] = ["unknown", "regular", "directory", "symlink", "fifo", "blockdev", "chardev", "socket"];
pub const DIRECTORY: u32 = 2;

pub fn kind(number: u32) -> &'static str {
    KINDS.get(number as usize).unwrap_or(&KINDS[0])
}

/// An inode, and the ids of its ACLs: for access, and the default. 0: none.
pub fn attr(inode: u64, mut data: &[u8]) -> Option<(Attr, [u32; 2])> {
    let data = &mut data;
    let flags = data.try_get_u8().ok()?;
    let kind_and_mode = u32::from(data.try_get_u16().ok()?);
    let (uid, gid) = (data.try_get_u32().ok()?, data.try_get_u32().ok()?);
    let mut time = || Some((data.try_get_i64().ok()?, data.try_get_u32().ok()?));
    let ((atime, atimensec), (mtime, mtimensec), (ctime, ctimensec)) = (time()?, time()?, time()?);
    let (nlink, length, rdev) = (data.try_get_u32().ok()?, data.try_get_u64().ok()?, data.try_get_u32().ok()?);
    // Old inodes end here, and later ones before the ACLs.
    let _parent = data.try_get_u64();
    let acls = match data.len() {
        8.. => [data.get_u32(), data.get_u32()],
        _ => [0, 0],
    };
    let kind = kind(kind_and_mode >> 12);
    let attr = Attr {
        inode,
        flags,
        kind: kind.into(),
        mode: kind_and_mode & 0xfff,
        uid,
        gid,
        atime,
        mtime,
        ctime,
        atimensec,
        mtimensec,
        ctimensec,
        nlink,
        length: if kind == "regular" { length } else { 0 },
        rdev,
        tier: data.try_get_u8().unwrap_or(0),
    };
    Some((attr, acls))
}

/// The slices of a chunk: 24 bytes each.
pub fn slices(mut data: &[u8]) -> Option<Vec<Slice>> {
    let mut slices = Vec::with_capacity(data.len() / 24);
    while !data.is_empty() {
        let (pos, id) = (data.try_get_u32().ok()?, data.try_get_u64().ok()?);
        let (size, off, len) = (data.try_get_u32().ok()?, data.try_get_u32().ok()?, data.try_get_u32().ok()?);
        slices.push(Slice { id, pos, size, off, len, chunkid: 0 });
    }
    Some(slices)
}

pub fn acl(mut data: &[u8]) -> Option<DumpedAcl> {
    let data = &mut data;
    let mut perm = || data.try_get_u16().ok().map(u32::from);
    let (owner, group, mask, other) = (perm()?, perm()?, perm()?, perm()?);
    let mut named = || {
        let count = data.try_get_u32().ok()?;
        let one = |_| Some(Named { id: data.try_get_u32().ok()?, perm: data.try_get_u16().ok()?.into() });
        (0..count).map(one).collect::<Option<Vec<_>>>()
    };
    let (users, groups) = (named()?, named()?);
    Some(DumpedAcl { owner, group, other, mask, users: Some(users), groups: Some(groups) })
}
