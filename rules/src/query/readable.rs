//! Pure: converts stored records into messages for tools that copy a volume's files and do not know how they are
//! stored.

use crate::store::StoreError;
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::keys::{self, DentryKey, PieceKey, SETTLED, kind};
use crate::store::quota_record::Quota;
use crate::store::records::{Dentry, SliceRefs, Symlink, Xattr};
use crate::store::source_record::Source;
use bytes::Bytes;
use holdfast_proto::pb::{self, dump_record};

/// None for a record that says nothing about files.
///
/// # Errors
/// Stored data is damaged.
pub fn record(key: &[u8], value: &[u8]) -> Result<Option<pb::DumpRecord>, StoreError> {
    let Some((_, kind)) = keys::volume_and_kind(key) else { return Ok(None) };
    let record = match kind {
        kind::INODE => dump_record::Record::Inode(Inode::from_stored(keys::parse_number(key)?, value)?.to_attr()),
        kind::DENTRY => {
            let (DentryKey { parent, name, .. }, Dentry { ino, kind }) =
                (keys::parse_dentry(key)?, Dentry::decode(value)?);
            let name = Bytes::copy_from_slice(name);
            dump_record::Record::Name(pb::DumpName { parent, name, ino, kind: kind.into(), half: 0 })
        }
        kind::SLICE => {
            let PieceKey { ino, chunk, order } = keys::parse_slice(key)?;
            // Settled pieces lie below all waiting ones.
            let order = if order & SETTLED == 0 { order } else { 0 };
            let slice = Some(SlicePiece::decode(value)?.into_wire(chunk));
            let key = Some(pb::PieceKey { ino, chunk, order });
            dump_record::Record::Piece(pb::FilePiece { key, slice })
        }
        kind::SYMLINK => {
            let target = Symlink::decode(value)?.0;
            dump_record::Record::Symlink(pb::DumpSymlink { ino: keys::parse_number(key)?, target })
        }
        kind::XATTR => {
            let ((ino, name), Xattr(value)) = (keys::parse_xattr(key)?, Xattr::decode(value)?);
            dump_record::Record::Xattr(pb::DumpXattr { ino, name: Bytes::copy_from_slice(name), value })
        }
        kind::SLICE_REFS => {
            let (slice_id, SliceRefs(pieces)) = (keys::parse_number(key)?, SliceRefs::decode(value)?);
            dump_record::Record::Shared(pb::DumpShared { slice_id, pieces })
        }
        kind::QUOTA => dump_record::Record::Quota(Quota::decode(value)?.into_wire(keys::parse_number(key)?)),
        kind::SOURCE => dump_record::Record::Source(Source::decode(value)?.0),
        _ => return Ok(None),
    };
    Ok(Some(pb::DumpRecord { record: Some(record) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_pieces_are_told_and_the_volume_s_own_records_are_not() {
        let value = Dentry { ino: 7, kind: pb::FileKind::Regular }.encode();
        let told = record(&keys::dentry(1, 2, b"name"), &value).expect("reads").expect("is told").record;
        let name = pb::DumpName { parent: 2, name: "name".into(), ino: 7, kind: pb::FileKind::Regular.into(), half: 0 };
        assert_eq!(told, Some(dump_record::Record::Name(name)));
        let piece = SlicePiece::hole(3, 10).encode();
        let order = |key: keys::Key| match record(&key, &piece).expect("reads").and_then(|told| told.record) {
            Some(dump_record::Record::Piece(slice)) => slice.key.map(|key| key.order),
            _ => None,
        };
        assert_eq!((order(keys::settled(1, 2, 0, 13)), order(keys::slice(1, 2, 0, 77))), (Some(0), Some(77)));
        assert_eq!(record(&keys::settings(1), b"").expect("reads"), None);
        assert!(record(&keys::dentry(1, 2, b"name"), b"\x01").is_err());
    }
}
