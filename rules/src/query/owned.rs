//! Owned: the records of a directory, for the mount whose session owns it (apply/writeback/owner.rs). Also finds the
//! owners who must return something before others may see an answer.

use super::View;
use crate::apply::Verdict;
use crate::apply::context::Ruling;
use crate::apply::sessions::{access, screen};
use crate::apply::writeback::owner;
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::keys::{self, Key};
use crate::store::records::Dentry;
use crate::store::{KvRead, StoreError, read};
use bytes::Bytes;
use holdfast_proto::lease::covering;
use holdfast_proto::pb::query::Ask;
use holdfast_proto::{FsErrno, pb};
use prost::Message;
use std::ops::ControlFlow;

/// A reply ends behind so many bytes.
const BYTES_MAX: usize = 512 << 10;

/// EPERM: the session does not own the directory.
pub(super) fn answer(view: &View<'_>, session: u64, query: &pb::OwnedQuery) -> Ruling<pb::OwnedReply> {
    let dir = view.directory(query.ino)?;
    if owner::of(view.kv, view.volume, dir.ino)? != Some(session) {
        return Err(FsErrno::Perm.into());
    }
    let mut found = Records { view, pairs: Vec::new(), bytes: 0 };
    if query.after == 0 {
        found.add_inode(&dir)?;
    }
    let from = keys::dentries_from(view.volume, dir.ino, query.after.saturating_add(1));
    let (mut last, mut is_end) = (query.after, true);
    read::scan(view.kv, &from, &keys::dentries(view.volume, dir.ino).end(), |key, value| {
        let cookie = keys::parse_dentry(key)?.hash;
        if found.bytes >= BYTES_MAX && cookie != last {
            is_end = false;
            return Ok(ControlFlow::Break(()));
        }
        last = cookie;
        found.add(key, Bytes::copy_from_slice(value));
        let Dentry { ino, kind } = Dentry::decode(value)?;
        if kind != pb::FileKind::Directory
            && let Some(file) = read::inode(view.kv, view.volume, ino)?.filter(|file| file.parent == dir.ino)
        {
            found.add_inode(&file)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(pb::OwnedReply { pairs: found.pairs, reached: if is_end { 0 } else { last } })
}

struct Records<'a> {
    view: &'a View<'a>,
    pairs: Vec<pb::StatePair>,
    bytes: usize,
}

impl Records<'_> {
    fn add(&mut self, key: &[u8], value: Bytes) {
        let key = Bytes::copy_from_slice(keys::without_volume(key).unwrap_or_default());
        self.bytes += key.len() + value.len();
        self.pairs.push(pb::StatePair { key, value });
    }

    /// An inode with its extended attributes and its target, but without data.
    fn add_inode(&mut self, inode: &Inode) -> Result<(), StoreError> {
        let View { kv, volume, .. } = *self.view;
        self.add(&keys::inode(volume, inode.ino), inode.exported().encode());
        if inode.kind == pb::FileKind::Symlink {
            self.add_stored(&keys::symlink(volume, inode.ino))?;
        }
        if inode.xattrs != 0 {
            let prefix = keys::xattrs(volume, inode.ino);
            read::scan(kv, &prefix, &prefix.end(), |key, value| {
                self.add(key, Bytes::copy_from_slice(value));
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(())
    }

    fn add_stored(&mut self, key: &Key) -> Result<(), StoreError> {
        if let Some(value) = self.view.kv.get(key)? {
            self.add(key, value);
        }
        Ok(())
    }
}

/// Directories of others that an answer shows, each with the session that owns it. The answer may be older than what
/// that session has done.
///
/// # Errors
/// Storage or stored data is damaged.
pub fn in_the_way(view: &dyn KvRead, query: &pb::Query, verdict: &Verdict) -> Result<Vec<(u64, u64)>, StoreError> {
    if read::owners_count(view)? == 0 {
        return Ok(Vec::new());
    }
    let (Some(ask), Some(session)) = (&query.ask, read::session(view, query.session)?) else { return Ok(Vec::new()) };
    // A query that was refused for its key or its grant must not take directories from others.
    if matches!(verdict, Verdict::Failed(_) | Verdict::Refused(FsErrno::Access))
        && (session.key != query.key || !screen::passes(access::check_ask(view, (query.session, &session), ask))?)
    {
        return Ok(Vec::new());
    }
    let mut dirs = Vec::new();
    let reply = match verdict {
        Verdict::Reply(reply) => reply.clone(),
        _ => Bytes::new(),
    };
    match ask {
        Ask::Lookup(_) | Ask::Getattr(_) | Ask::Open(_) => {
            let attr = pb::EntryReply::decode(reply).unwrap_or_default().attr;
            dirs.extend(attr.iter().map(covering));
        }
        Ask::Readdir(_) => {
            let entries = pb::ReaddirReply::decode(reply).unwrap_or_default().entries;
            dirs.extend(entries.iter().filter_map(|entry| entry.attr.as_ref()).map(covering));
        }
        Ask::Listings(ask) => {
            let listings = pb::ListingsReply::decode(reply).unwrap_or_default().listings;
            let attrs = listings.iter().flat_map(|listing| &listing.entries).flat_map(|entry| &entry.attr);
            dirs.extend(attrs.map(covering));
            dirs.extend(ask.starts.iter().take(listings.len().max(1)).map(|start| start.ino));
        }
        _ => {}
    }
    match ask {
        Ask::Lookup(ask) => dirs.push(ask.parent),
        Ask::Readdir(ask) => dirs.push(ask.ino),
        Ask::Digests(ask) => dirs.push(ask.ino),
        _ => {
            if let Some(ino) = subject(ask) {
                dirs.push(read::inode(view, session.volume, ino)?.map_or(0, |inode| owner::home(&inode)));
            }
        }
    }
    dirs.sort_unstable();
    dirs.dedup();
    owner::of_others(view, session.volume, query.session, &dirs)
}

/// The inode that a question is about, where its answer has no attributes that say so.
fn subject(ask: &Ask) -> Option<u64> {
    match ask {
        Ask::Readlink(ask) => Some(ask.ino),
        Ask::GetXattr(ask) => Some(ask.ino),
        Ask::ListXattr(ask) => Some(ask.ino),
        Ask::ReadSlices(ask) => Some(ask.ino),
        Ask::OrphanUse(ask) => Some(ask.ino),
        Ask::GetLock(ask) => Some(ask.ino),
        _ => None,
    }
}
