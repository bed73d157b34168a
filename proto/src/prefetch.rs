//! Pure: what prefetched metadata costs, and the bounds of a prefetch. The leader and the client must agree on them.

use crate::pb;

/// The cost of one name with its attributes, bytes. A directory and a list of pieces cost as much.
pub const ENTRY_BYTES: usize = 128;
/// Largest budget of one prefetch.
pub const BUDGET_MAX: usize = 2 << 20;
/// Most directories in each list of a query.
pub const LIST_MAX: usize = 1_024;
/// Most prefetches that one client has under way.
pub const UNDER_WAY_MAX: usize = 3;
/// A directory with more names is not prefetched: a few lookups say little about the rest of it.
pub const DIR_ENTRIES_MAX: usize = 8_192;
/// Inline data is only copied, so this many bytes of it cost as much as one byte of records.
const INLINE_SHARE: usize = 8;

/// A walk of a tree seldom enters its snapshots, which are each as large as the tree.
pub fn is_entered(name: &[u8]) -> bool {
    name != b".snapshots"
}

pub fn cost(page: &pb::PrefetchedPage) -> usize {
    let entries = page.listing.as_ref().map_or(0, |listing| listing.entries.len());
    let inline: usize = page.contents.iter().flat_map(|content| &content.pieces).map(|piece| piece.data.len()).sum();
    let acls: usize = page.acls.iter().map(|acl| acl.value.len()).sum();
    (1 + entries + page.contents.len()) * ENTRY_BYTES + inline / INLINE_SHARE + acls
}
