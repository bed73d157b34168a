//! The deleted slices that mappable files still need, as the bases of their pages (`page_bases.rs`).
//!
//! Invariant: while any file is mappable, the leader knows that it must ask before a deletion.

use super::Files;
use crate::inode::Inode;
use crate::read_plan::SliceMap;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;
use std::collections::BTreeSet;

impl<M: MetaApi> Files<M> {
    pub(crate) fn allow_mappings(&self, inode: &Inode) {
        let _turn = self.telling.lock();
        inode.state.lock().lists.is_mappable = true;
        self.meta.tell_page_bases(true);
    }

    /// Call it now and then. At each close, it would cost a message for each file.
    pub(crate) fn tell_page_bases(&self) {
        let _turn = self.telling.lock();
        let has_any = self.all().iter().any(|inode| inode.state.lock().lists.is_mappable);
        self.meta.tell_page_bases(has_any);
    }

    /// Those of these deleted slices that no page needs. A list that shows one is outdated, and is fetched again.
    pub fn unneeded(&self, deleted: pb::SliceIds) -> pb::SliceIds {
        let deleted: BTreeSet<u64> = deleted.ids.into_iter().collect();
        let is_outdated = |list: &SliceMap| list.slice_ids().any(|id| deleted.contains(&id));
        let mut unneeded = deleted.clone();
        for inode in self.all() {
            let mut state = inode.state.lock();
            if !state.lists.is_mappable {
                continue;
            }
            let listed = state.lists.of_pages().flat_map(|list| list.slice_ids());
            let needed: Vec<u64> = listed.chain(state.bases.slice_ids()).filter(|id| deleted.contains(id)).collect();
            // The answer to an own commit brings the lists up to date by itself.
            if !needed.is_empty() && state.in_commit.is_empty() {
                state.lists.forget_if(is_outdated);
                drop(state);
                self.meta.forget_slices(inode.ino.get());
            }
            needed.iter().for_each(|id| _ = unneeded.remove(id));
        }
        pb::SliceIds { ids: unneeded.into_iter().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryMeta;
    use holdfast_common::Ino;
    use std::sync::Arc;

    const SLICE: u64 = 1 << 32;

    #[test]
    fn a_slice_is_needed_until_its_list_is_replaced_or_its_stale_pages_are_dropped() {
        for is_overwritten in [false, true] {
            let meta = Arc::new(MemoryMeta::new());
            let files = Files::new(meta.clone(), 1 << 20);
            let attr = pb::Attr { size: 8, data_version: 1, ..meta.create(Ino::new(3)) };
            let piece =
                pb::Piece { len: 8, slice_id: SLICE, slice_len: 8, block_crc32c: vec![0], ..Default::default() };
            let file = files.open(&attr, |_| SliceMap::new(0..8, vec![piece], 1 << 20).ok());
            let unneeded = || files.unneeded(pb::SliceIds { ids: vec![SLICE, SLICE + 1] }).ids;
            assert_eq!(unneeded(), [SLICE, SLICE + 1], "nobody can map the file");

            files.allow_mappings(&file.inode);
            assert_eq!(unneeded(), [SLICE + 1]);
            if is_overwritten {
                files.observe(&pb::Attr { data_version: 2, ..attr });
                assert_eq!(unneeded(), [SLICE + 1]);
                file.inode.state.lock().bases.dropped(2);
            } else {
                assert_eq!(file.inode.state.lock().lists.take_unlisted(), 0..8);
                assert_eq!(unneeded(), [SLICE + 1], "the new list is on its way");
                file.inode.state.lock().lists.take_unlisted();
            }
            assert_eq!(unneeded(), [SLICE, SLICE + 1]);
        }
    }
}
