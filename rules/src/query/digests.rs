//! Digests: the entries of a directory, each with hashes of what a copy shares with its source.

use super::holes::PIECES_MAX;
use super::{View, readdir};
use crate::apply::attributes::xattr;
use crate::apply::context::Ruling;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::{StoreError, keys, read};
use holdfast_proto::name;
use holdfast_proto::pb::{self, FileKind};
use prost::Message;
use siphasher::sip::SipHasher13;
use std::hash::{Hash, Hasher};
use std::ops::ControlFlow;

/// A reply ends with the entry that takes it beyond this size, bytes.
const BYTES_MAX: usize = 7500;
/// Enough names to fill a reply, in the measure of `ReaddirQuery`.
const LISTED_BYTES: u32 = 6 << 10;

pub fn answer(view: &View<'_>, creds: &pb::Creds, query: &pb::DigestsQuery) -> Ruling<pb::DigestsReply> {
    let dir = view.directory(query.ino)?;
    let ask = pb::ReaddirQuery { ino: dir.ino, after: query.after, bytes_max: LISTED_BYTES, with_attrs: false };
    let listed = readdir::of(view, &dir, &ask)?;
    let (mut reply, mut bytes, mut looked) = (pb::DigestsReply { entries: Vec::new(), end: listed.end }, 0, 0);
    for entry in listed.entries {
        let is_full = bytes >= BYTES_MAX || looked >= PIECES_MAX;
        if is_full && reply.entries.last().is_some_and(|last| name::cookie(&last.name) != entry.cookie) {
            reply.end = false;
            break;
        }
        let inode = read::named_inode(view.kv, view.volume, entry.ino)?;
        let digest = pb::Digest { name: entry.name, ..of(view, creds, &dir, &inode, &mut looked)? };
        bytes += 3 + digest.encoded_len();
        reply.entries.push(digest);
    }
    Ok(reply)
}

/// The digest of an entry of `dir`, without its name. `looked` counts the records that it reads.
pub(super) fn of(
    view: &View<'_>,
    creds: &pb::Creds,
    dir: &Inode,
    inode: &Inode,
    looked: &mut usize,
) -> Result<pb::Digest, StoreError> {
    Ok(pb::Digest {
        name: bytes::Bytes::new(),
        kind: inode.kind.into(),
        mode: inode.mode,
        uid: inode.uid,
        gid: inode.gid,
        size: inode.charge_bytes(),
        mtime: Some(inode.mtime.into()),
        content: content(view, inode, looked)?,
        xattrs: xattrs(view, creds, inode, looked)?,
        is_snapshot: inode.read_only && inode.is_dir() && !dir.read_only,
        ino: inode.ino,
        nlink: inode.nlink,
        data_version: inode.data_version,
        ticket: 0,
        snapshot_ino: 0,
        dir: 0,
    })
}

fn content(view: &View<'_>, inode: &Inode, looked: &mut usize) -> Result<u64, StoreError> {
    let (mut hasher, before) = (SipHasher13::new(), *looked);
    inode.rdev.hash(&mut hasher);
    if inode.kind == FileKind::Symlink {
        view.kv.get(&keys::symlink(view.volume, inode.ino))?.hash(&mut hasher);
    }
    if inode.charge_bytes() > 0 {
        let all = keys::slices(view.volume, inode.ino);
        read::slices(view.kv, &all, &all.end(), |slice| {
            let SlicePiece { slice_id, chunk_offset, len, slice_offset, .. } = slice.piece;
            (slice.chunk, slice.order & keys::SETTLED, slice_id, chunk_offset, len, slice_offset).hash(&mut hasher);
            *looked += 1;
            if *looked - before < PIECES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    Ok(if *looked - before < PIECES_MAX { hasher.finish().max(1) } else { 0 })
}

/// Without flags, which no copy has. 0: there are none.
fn xattrs(view: &View<'_>, creds: &pb::Creds, inode: &Inode, looked: &mut usize) -> Result<u64, StoreError> {
    let (mut hasher, mut hash) = (SipHasher13::new(), 0);
    if inode.xattrs != 0 {
        let all = keys::xattrs(view.volume, inode.ino);
        read::scan(view.kv, &all, &all.end(), |key, value| {
            let (_, name) = keys::parse_xattr(key)?;
            if xattr::is_visible(creds, name) {
                (name, value).hash(&mut hasher);
                hash = hasher.finish();
            }
            *looked += 1 + value.len() / 1024;
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(hash)
}
