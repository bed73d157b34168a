//! Prefetch: walks directories that a client may need next. Each step reads one small page from the state of its own
//! moment, so a prefetch never keeps commits waiting. It shows only what the session may see, and what a lease covers.

use super::leased::Covered;
use super::{View, read_slices, readdir, readlink};
use crate::apply::attributes::xattr;
use crate::apply::context::{Ruling, Stop};
use crate::apply::sessions::reach::reaches;
use crate::apply::tree::trash;
use crate::apply::writeback::owner;
use crate::store::totals_record::totals;
use crate::store::{KvRead, StoreError, keys, read};
use holdfast_proto::interest::Interest;
use holdfast_proto::lease::{XATTR_BYTES_MAX, is_link_group};
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::prefetch::{self, BUDGET_MAX, DIR_ENTRIES_MAX, ENTRY_BYTES};
use holdfast_proto::xattr::{ACL_ACCESS, mark};
use holdfast_proto::{FsErrno, limits};
use prost::Message;
use std::collections::{BTreeSet, VecDeque};

/// About 50 entries.
const PAGE_BYTES: usize = 8 << 10;
/// A page ends behind so many bytes of pieces, and a reply behind so many of pages.
const CONTENT_BYTES_MAX: usize = 256 << 10;
const REPLY_BYTES_MAX: usize = limits::FRAME_BYTES_MAX / 4;

/// One prefetch under way.
pub struct Walk {
    /// Its id and key.
    session: (u64, u64),
    is_of_token: bool,
    starts: VecDeque<pb::PrefetchStart>,
    /// What is left below the current start.
    queue: VecDeque<pb::PrefetchStart>,
    seen: BTreeSet<u64>,
    unwanted: BTreeSet<u64>,
    with_pieces: bool,
    budget: usize,
    reply: pb::PrefetchReply,
    reply_bytes: usize,
    shown: Interest,
}

impl Walk {
    pub fn new(query: &pb::Query, ask: &pb::PrefetchQuery) -> Walk {
        Walk {
            session: (query.session, query.key),
            is_of_token: holdfast_daemon::credentials::token::id_in(&query.identity).is_some(),
            starts: ask.starts.iter().copied().collect(),
            queue: VecDeque::new(),
            seen: ask.starts.iter().map(|start| start.ino).chain(ask.known.iter().copied()).collect(),
            unwanted: ask.unwanted.iter().copied().collect(),
            with_pieces: ask.with_pieces,
            budget: BUDGET_MAX.min(ask.budget as usize),
            reply: pb::PrefetchReply::default(),
            reply_bytes: 0,
            shown: Interest::default(),
        }
    }

    pub fn is_over(&self) -> bool {
        self.budget == 0 || self.reply_bytes >= REPLY_BYTES_MAX || (self.queue.is_empty() && self.starts.is_empty())
    }

    /// Adds the next page, from the state of `log_index`. `lease` leases an inode, or refuses. Returns the ranges of
    /// inodes that the page shows.
    ///
    /// # Errors
    /// Storage has failed.
    pub fn step(
        &mut self,
        kv: &dyn KvRead,
        log_index: u64,
        lease: &mut dyn FnMut(Covered) -> bool,
    ) -> Result<Vec<(u64, u64)>, StoreError> {
        let Some(at) = self.queue.pop_front().or_else(|| self.starts.pop_front()) else { return Ok(Vec::new()) };
        match self.page(kv, at, lease) {
            Ok(page) => Ok(self.add(at.ino, &pb::PrefetchedPage { log_index, ..page })),
            Err(Stop::Store(error)) if !matches!(error, StoreError::Damaged { .. }) => Err(error),
            // Damage that no program has asked for must not stop one node after the other.
            Err(_) => {
                self.budget = self.budget.saturating_sub(ENTRY_BYTES);
                self.reply.left_out.push(at.ino);
                Ok(Vec::new())
            }
        }
    }

    pub fn into_reply(self) -> pb::PrefetchReply {
        pb::PrefetchReply { shown: Some(self.shown.to_wire()), ..self.reply }
    }

    fn page(
        &self,
        kv: &dyn KvRead,
        pb::PrefetchStart { ino, after }: pb::PrefetchStart,
        lease: &mut dyn FnMut(Covered) -> bool,
    ) -> Ruling<pb::PrefetchedPage> {
        let (id, key) = self.session;
        let session = read::session(kv, id)?.filter(|session| session.key == key).ok_or(FsErrno::Access)?;
        let token_session = self.is_of_token.then_some(id);
        let view = View { kv, volume: session.volume, root: session.access.root, unseal: &|_| {}, token_session };
        let dir = view.directory(ino)?;
        let sums = totals(kv, &keys::totals(view.volume, dir.parent, ino))?.unwrap_or_default().sums;
        let is_useless = sums.files.saturating_add(sums.subdirs) > DIR_ENTRIES_MAX as u64 || dir.is_orphan();
        let has_owners = read::owners_count(kv)? > 0;
        let mut leases = |inode: Covered| -> Ruling<bool> {
            let is_owned = has_owners && inode.scope == inode.ino && owner::of(kv, view.volume, inode.ino)?.is_some();
            Ok(!is_owned && !trash::is_own(inode.scope) && !self.unwanted.contains(&inode.scope) && lease(inode))
        };
        // A directory may have left the grant since an earlier step has listed it.
        if is_useless || !reaches(kv, (id, &session), ino)? || !leases(Covered::dir(ino))? {
            return Err(FsErrno::Again.into());
        }
        let bytes_max = PAGE_BYTES.min(self.budget) as u32;
        let mut listing = readdir::answer(&view, &pb::ReaddirQuery { ino, after, bytes_max, with_attrs: true })?;
        let mut contents = self.contents(&view, &mut listing)?;
        for entry in &mut listing.entries {
            let Some(inode) = entry.attr.as_ref().map(Covered::of) else { continue };
            let is_sound = [ino, inode.ino].contains(&inode.scope) || is_link_group(inode.scope);
            if !is_sound || !leases(inode)? {
                entry.attr = None;
                contents.retain(|content| content.ino != inode.ino);
            }
        }
        let dir = dir.to_attr();
        let acls = acls(&view, listing.entries.iter().flat_map(|entry| &entry.attr).chain([&dir]))?;
        Ok(pb::PrefetchedPage { dir: Some(dir), after, log_index: 0, listing: Some(listing), contents, acls })
    }

    /// Ends the listing early after much inline data.
    fn contents(&self, view: &View<'_>, listing: &mut pb::ReaddirReply) -> Ruling<Vec<pb::PrefetchedContent>> {
        let (mut contents, mut bytes, mut count) = (Vec::new(), 0, 0);
        let block_bytes = read::usage(view.kv, view.volume)?.block_bytes;
        for group in listing.entries.chunk_by(|one, next| one.cookie == next.cookie) {
            if bytes >= CONTENT_BYTES_MAX {
                break;
            }
            count += group.len();
            for attr in group.iter().filter_map(|entry| entry.attr) {
                let pb::Attr { ino, data_version, size, .. } = attr;
                let mut content = pb::PrefetchedContent { ino, data_version, ..Default::default() };
                match attr.kind() {
                    FileKind::Symlink => content.target = readlink::answer(view, &pb::ReadlinkQuery { ino })?.target,
                    FileKind::Regular if self.with_pieces && size > 0 => {
                        let Some(pieces) = read_slices::all_if_few(view, (ino, block_bytes), size)? else { continue };
                        content.pieces = pieces;
                    }
                    _ => continue,
                }
                bytes += content.encoded_len();
                contents.push(content);
            }
        }
        listing.end &= count == listing.entries.len();
        listing.entries.truncate(count);
        Ok(contents)
    }

    fn add(&mut self, ino: u64, page: &pb::PrefetchedPage) -> Vec<(u64, u64)> {
        let Some(pb::ReaddirReply { entries, end }) = &page.listing else { return Vec::new() };
        if let Some(last) = entries.last().filter(|_| !end) {
            self.queue.push_front(pb::PrefetchStart { ino, after: last.cookie });
        }
        let below =
            entries.iter().filter(|entry| entry.kind() == FileKind::Directory && prefetch::is_entered(&entry.name));
        let new = below.filter(|entry| self.seen.insert(entry.ino));
        self.queue.extend(new.map(|entry| pb::PrefetchStart { ino: entry.ino, after: 0 }));
        let encoded = page.encode_to_vec();
        self.budget = self.budget.saturating_sub(prefetch::cost(page));
        self.reply_bytes += encoded.len();
        self.reply.pages.push(encoded.into());
        let ranges: Vec<_> = entries.iter().map(|entry| entry.ino).chain([ino]).map(|ino| (ino, ino)).collect();
        ranges.iter().for_each(|range| self.shown.add(*range));
        ranges
    }
}

/// The access ACLs of these inodes. The files of a directory usually have the same one.
fn acls<'a>(view: &View<'_>, attrs: impl Iterator<Item = &'a pb::Attr>) -> Ruling<Vec<pb::PrefetchedAcl>> {
    let mut acls: Vec<pb::PrefetchedAcl> = Vec::new();
    for attr in attrs.filter(|attr| attr.xattrs & mark::ACL_ACCESS != 0) {
        let stored = xattr::get(view.kv, view.volume, attr.ino, ACL_ACCESS)?;
        let Some(value) = stored.map(|acl| acl.0).filter(|value| value.len() <= XATTR_BYTES_MAX) else { continue };
        match acls.iter_mut().find(|acl| acl.value == value) {
            Some(acl) => acl.inos.push(attr.ino),
            None => acls.push(pb::PrefetchedAcl { value, inos: vec![attr.ino] }),
        }
    }
    Ok(acls)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::TestFs;
    use crate::store::KvCommit;
    use holdfast_proto::lease::{link_group, scope};
    use holdfast_proto::{Op, ROOT_INO};

    /// The directories "0" to "3", each with the file "f".
    fn tree() -> (TestFs, [u64; 4]) {
        let mut fs = TestFs::new();
        let dirs = ["0", "1", "2", "3"].map(|name| fs.mkdir(name, 0o777).expect("makes").ino);
        dirs.iter().for_each(|dir| drop(fs.create_at(*dir, "f", 0o666, true).expect("creates")));
        (fs, dirs)
    }

    /// The directories whose leases would have to cover the reply. Just those must have been leased.
    fn prefetched(fs: &TestFs, starts: &[u64], unwanted: u64, busy: u64) -> Vec<u64> {
        let starts = starts.iter().map(|ino| pb::PrefetchStart { ino: *ino, after: 0 }).collect();
        let ask = pb::PrefetchQuery { starts, unwanted: vec![unwanted], budget: u32::MAX, ..Default::default() };
        let mut walk = Walk::new(&pb::Query { session: fs.session(), key: fs.key(), ..Default::default() }, &ask);
        let (mut leased, mut covered) = (BTreeSet::new(), BTreeSet::new());
        let mut lease = |inode: Covered| (inode.scope != busy).then(|| leased.insert(inode.scope)).is_some();
        while !walk.is_over() {
            fs.store().view(|view| walk.step(view, 1, &mut lease)).expect("reads");
        }
        for page in walk.reply.pages.iter().map(|page| pb::PrefetchedPage::decode(&page[..]).expect("decodes")) {
            let entries = page.listing.expect("is there").entries;
            assert!(entries.iter().all(|entry| walk.shown.covers((entry.ino, entry.ino))));
            covered.extend(entries.iter().flat_map(|entry| &entry.attr).chain(&page.dir).map(scope));
        }
        assert_eq!(covered, leased);
        covered.into_iter().collect()
    }

    #[test]
    fn nothing_is_shown_of_directories_that_are_owned_unwanted_or_not_leased() {
        let (mut fs, [owned, unwanted, busy, quiet]) = tree();
        let shared = fs.create("shared", 0o666).expect("creates").ino;
        fs.link(shared, quiet, "shared").expect("links");
        fs.mutate(pb::OwnOp { ino: owned }).expect("owns");
        assert_eq!(prefetched(&fs, &[ROOT_INO], unwanted, busy), [ROOT_INO, quiet, link_group(shared)]);
    }

    #[test]
    fn a_directory_with_a_damaged_record_is_left_out() {
        let (mut fs, [damaged, sound, ..]) = tree();
        let file = fs.lookup(damaged, "f").expect("finds").ino;
        fs.edit_inode(file, |inode| inode.kind = FileKind::Symlink);
        let starts = [damaged, sound].map(|ino| pb::PrefetchStart { ino, after: 0 }).into();
        let ask = pb::PrefetchQuery { starts, budget: u32::MAX, ..Default::default() };
        let mut walk = Walk::new(&pb::Query { session: fs.session(), key: fs.key(), ..Default::default() }, &ask);
        while !walk.is_over() {
            fs.store().view(|view| walk.step(view, 1, &mut |_| true)).expect("the node goes on");
        }
        fs.edit_inode(file, |inode| inode.kind = FileKind::Regular);
        assert_eq!((walk.reply.left_out, walk.reply.pages.len()), (vec![damaged], 1));
    }

    #[test]
    fn a_prefetch_stays_within_the_grant() {
        let (mut fs, [inside, outside, ..]) = tree();
        let grant = Some(pb::Grant { client: "ci".into(), path: "/0".into(), ..Default::default() });
        fs.send(0, 0, pb::GrantAccessOp { grant }.into_wire());
        fs.send(0, 0, pb::EnforceAccessOp { enforced: true }.into_wire());
        fs.expire_session();
        assert_eq!(prefetched(&fs, &[inside], 0, 0), [0; 0]);
        fs.become_identity("client/ci");
        fs.open_session();
        assert_eq!(prefetched(&fs, &[ROOT_INO, outside, inside], 0, 0), [inside]);
    }
}
