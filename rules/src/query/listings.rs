//! Listings: pages of several directories in one reply, for a walk of a tree. The bounds are those of the whole reply,
//! so many small directories cost a node no more than one large one.

use super::{View, digests, holes, read_slices, readdir};
use crate::apply::attributes::xattr;
use crate::apply::budget::Budget;
use crate::apply::context::{Ruling, Stop};
use crate::apply::sessions::reach::Reach;
use crate::store::inode_record::Inode;
use crate::store::read;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind, ListingDetail};
use holdfast_proto::xattr::{ACL_ACCESS, mark};
use prost::Message;

/// About 1 000 names, in the measure of `ReaddirQuery`.
const NAMES_BYTES_MAX: usize = 40 << 10;
/// With ACLs, pieces and inline data.
const REPLY_BYTES_MAX: usize = 512 << 10;
/// Records of pieces and extended attributes that one reply reads.
const RECORDS_MAX: usize = 4 * holes::PIECES_MAX;

/// One reply under way.
struct Listings<'a> {
    view: &'a View<'a>,
    creds: &'a pb::Creds,
    detail: ListingDetail,
    block_bytes: u32,
    names_bytes: usize,
    reply_bytes: usize,
    records: usize,
}

pub fn answer(view: &View<'_>, id: u64, creds: &pb::Creds, query: &pb::ListingsQuery) -> Ruling<pb::ListingsReply> {
    let session = read::session(view.kv, id)?.ok_or(FsErrno::Access)?;
    let mut reach = Reach::of((id, &session));
    let mut budget = Budget::OF_REQUEST;
    let block_bytes = read::usage(view.kv, view.volume)?.block_bytes;
    let mut listings =
        Listings { view, creds, detail: query.detail(), block_bytes, names_bytes: 0, reply_bytes: 0, records: 0 };
    let mut reply = pb::ListingsReply::default();
    for start in &query.starts {
        let page = match reach.has(view.kv, start.ino, &mut budget) {
            Ok(true) => listings.page(start),
            Ok(false) => Err(FsErrno::Access.into()),
            Err(stop) => Err(stop),
        };
        match page {
            Ok(page) => reply.listings.push(page),
            Err(Stop::Refused(_) | Stop::Failed(_)) if !reply.listings.is_empty() => break,
            Err(stop) => return Err(stop),
        }
        if listings.is_full() || listings.names_bytes >= NAMES_BYTES_MAX {
            break;
        }
    }
    Ok(reply)
}

impl Listings<'_> {
    fn is_full(&self) -> bool {
        self.reply_bytes >= REPLY_BYTES_MAX || self.records >= RECORDS_MAX
    }

    fn page(&mut self, &pb::ListingStart { ino, after }: &pb::ListingStart) -> Ruling<pb::Listing> {
        let dir = self.view.directory(ino)?;
        let bytes_max = (NAMES_BYTES_MAX - self.names_bytes) as u32;
        let names = readdir::of(self.view, &dir, &pb::ReaddirQuery { ino, after, bytes_max, with_attrs: false })?;
        let mut page = pb::Listing { entries: Vec::with_capacity(names.entries.len()), end: names.end };
        for name in names.entries {
            if self.is_full() && page.entries.last().is_some_and(|last| last.cookie != name.cookie) {
                page.end = false;
                break;
            }
            let entry = self.with_details(&dir, name.into())?;
            self.names_bytes += readdir::ENTRY_BYTES + entry.name.len();
            self.reply_bytes += entry.encoded_len();
            page.entries.push(entry);
        }
        if !page.end {
            self.names_bytes = NAMES_BYTES_MAX;
        }
        Ok(page)
    }

    fn with_details(&mut self, dir: &Inode, mut entry: pb::ListedEntry) -> Ruling<pb::ListedEntry> {
        let (view, detail) = (self.view, self.detail);
        let is_dir = entry.kind() == FileKind::Directory;
        if detail == ListingDetail::Names && !is_dir {
            return Ok(entry);
        }
        let inode = read::named_inode(view.kv, view.volume, entry.ino)?;
        let has_attrs = matches!(detail, ListingDetail::Attrs | ListingDetail::Pieces);
        if has_attrs || is_dir {
            let (attr, records) = holes::attr(view, &inode)?;
            entry.attr = Some(attr);
            self.records += records;
        }
        if has_attrs && inode.xattrs & mark::ACL_ACCESS != 0 {
            entry.acl = xattr::get(view.kv, view.volume, inode.ino, ACL_ACCESS)?.map(|acl| acl.0);
        }
        if detail == ListingDetail::Pieces && inode.kind == FileKind::Regular {
            let pieces = read_slices::all_if_few(view, (inode.ino, self.block_bytes), inode.size)?;
            self.records += pieces.as_ref().map_or(read_slices::FEW.pieces, Vec::len);
            entry.pieces = pieces.map(|all| pb::ListedPieces { all });
        }
        if detail == ListingDetail::Digests {
            entry.digest = Some(digests::of(view, self.creds, dir, &inode, &mut self.records)?);
        }
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::TestFs;

    /// The number of entries on each page, and whether it is the last one of its directory.
    fn list(fs: &TestFs, dirs: &[u64]) -> Result<Vec<(usize, bool)>, FsErrno> {
        let starts = dirs.iter().map(|ino| pb::ListingStart { ino: *ino, after: 0 }).collect();
        let reply = fs.ask(pb::ListingsQuery { starts, detail: ListingDetail::Pieces.into() })?;
        Ok(reply.listings.iter().map(|page| (page.entries.len(), page.end)).collect())
    }

    #[test]
    fn a_reply_ends_before_a_refusal_and_when_it_is_full() {
        let mut fs = TestFs::new();
        let [small, large] = ["small", "large"].map(|name| fs.mkdir(name, 0o777).expect("makes").ino);
        fs.create_at(small, "f", 0o600, true).expect("creates");
        let file = fs.lookup(small, "f").expect("finds").ino;
        for number in 0..200 {
            fs.create_at(large, &format!("{number:0228}"), 0o600, true).expect("creates");
        }
        assert_eq!(list(&fs, &[small, small, file, small]), Ok(vec![(1, true), (1, true)]));
        assert_eq!(list(&fs, &[file, small]), Err(FsErrno::NotDir));
        assert_eq!(list(&fs, &[small, large, small]), Ok(vec![(1, true), (159, false)]));
    }

    #[test]
    fn no_directory_outside_the_grant_is_listed() {
        let mut fs = TestFs::new();
        let [inside, outside] = ["in", "out"].map(|name| fs.mkdir(name, 0o777).expect("makes").ino);
        let grant = Some(pb::Grant { client: "ci".into(), path: "/in".into(), ..Default::default() });
        fs.send(0, 0, holdfast_proto::Op::into_wire(pb::GrantAccessOp { grant }));
        fs.send(0, 0, holdfast_proto::Op::into_wire(pb::EnforceAccessOp { enforced: true }));
        fs.expire_session();
        fs.become_identity("client/ci");
        fs.open_session();
        assert_eq!(list(&fs, &[inside, outside, inside]), Ok(vec![(0, true)]));
        assert_eq!(list(&fs, &[outside, inside]), Err(FsErrno::Access));
    }
}
