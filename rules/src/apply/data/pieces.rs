//! Writes and removes the records of pieces. Inline pieces are also listed (INLINE) and counted, so that `pack` finds
//! them, and their bytes stay bounded.
//!
//! The bytes of an inline piece are in its SLICE record. A copy gets its own bytes, and a piece that is cut keeps the
//! rest. So inline data needs no reference counts, and leaves nothing to delete. We rejected a record for each inline
//! slice: each read would look up two records, and a packed file would need the second one for ever.

use crate::store::inode_record::SlicePiece;
use crate::store::keys::{self, Key};
use crate::store::records::{self, Usage};
use crate::store::txn::Txn;

/// Nothing may be stored under this key.
pub fn put(txn: &mut Txn<'_>, usage: &mut Usage, key: &Key, piece: &SlicePiece) {
    if piece.is_inline() {
        txn.put_bytes(&keys::inline_of(key), records::marker());
        usage.inline_bytes += u64::from(piece.len);
    }
    txn.put(key, piece);
}

/// `piece` is what is stored under the key.
pub fn remove(txn: &mut Txn<'_>, usage: &mut Usage, key: &Key, piece: &SlicePiece) {
    if piece.is_inline() {
        txn.delete(&keys::inline_of(key));
        usage.inline_bytes = usage.inline_bytes.saturating_sub(u64::from(piece.len));
    }
    txn.delete(key);
}
