//! Pure: the part of a volume's state that a backup contains. It belongs to the files, and not to the cluster or its
//! sessions, so another cluster can restore it.
//!
//! Log indexes in the records belong to the old cluster. A restore replaces them where they matter: a slice that waits
//! in a chunk gets a new place in the order. Everything else is older than the new log anyway.

use crate::apply::data::slices;
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::keys::{self, DentryKey, PieceKey, SETTLED, kind};
use crate::store::quota_record::Quota;
use crate::store::records::{Deleted, Dentry, HomeNames, SliceRefs, Symlink, Usage, Xattr};
use crate::store::source_record::Source;
use bytes::Bytes;
use holdfast_proto::Name;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::{pb, slice_id};

/// Replaces log indexes of the old cluster, which mean nothing in another one. It is older than everything that happens
/// there.
const LONG_AGO: u64 = 1;
/// No sound backup has a greater data version. Later changes must not overflow it.
const VERSION_MAX: u64 = 1 << 62;

/// Whether a backup contains a volume's keys of this kind.
pub fn lasts(kind: u8) -> bool {
    use kind::*;
    let of_files = matches!(kind, USAGE | INODE | DENTRY | SLICE | SYMLINK | XATTR | HOME | QUOTA);
    of_files || matches!(kind, ORPHAN | DELETED | SLICE_REFS | OVERHANG | SOURCE)
}

/// A stored pair as a backup has it: without the volume. None if backups do not contain it.
pub fn strip(key: &[u8], value: &Bytes) -> Option<pb::StatePair> {
    let (_, kind) = keys::volume_and_kind(key)?;
    let key = Bytes::copy_from_slice(keys::without_volume(key)?);
    lasts(kind).then(|| pb::StatePair { key, value: exported(kind, value) })
}

/// A record without the fields that never leave the nodes. A damaged one stays as it is.
fn exported(kind: u8, value: &Bytes) -> Bytes {
    if kind == kind::INODE
        && let Ok(inode) = Inode::decode(value)
        && inode.appends.is_some()
    {
        return inode.exported().encode();
    }
    value.clone()
}

/// A pair of a backup, converted for this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Adopted {
    /// Key and value.
    Pair(Bytes, Bytes),
    /// A waiting piece (apply/data/chunk) has no order: it needs a new one.
    Piece { ino: u64, chunk: u32, order: Option<u64>, piece: SlicePiece },
}

/// Converts a pair of a backup for the volume that is restored. None for a pair that no sound state has: it could stop
/// a node later.
pub fn adopt(volume: u32, level: u32, pair: &pb::StatePair) -> Option<Adopted> {
    let key = keys::in_volume(volume, &pair.key);
    let (_, kind) = keys::volume_and_kind(&key)?;
    let number = || keys::parse_number(&key).ok();
    let value = &pair.value[..];
    let (wanted, value) = match kind {
        kind::USAGE => (keys::usage(volume), Usage::decode(value).ok()?.encode()),
        kind::INODE => {
            let ino = number()?;
            (keys::inode(volume, ino), adopt_inode(level, Inode::from_stored(ino, value).ok()?).encode())
        }
        kind::DENTRY => {
            let DentryKey { parent, name, .. } = keys::parse_dentry(&key).ok()?;
            (keys::dentry(volume, parent, sound_name(name)?), Dentry::decode(value).ok()?.encode())
        }
        kind::SLICE => return adopt_piece(volume, &key, SlicePiece::decode(value).ok()?),
        kind::SYMLINK => (keys::symlink(volume, number()?), Symlink::decode(value).ok()?.encode()),
        kind::XATTR => {
            let (ino, name) = keys::parse_xattr(&key).ok()?;
            (keys::xattr(volume, ino, sound_name(name)?), Xattr::decode(value).ok()?.encode())
        }
        kind::HOME => {
            let (ino, dir) = keys::parse_home(&key).ok()?;
            (keys::home(volume, ino, dir), HomeNames::decode(value).ok()?.encode())
        }
        kind::QUOTA => (keys::quota(volume, number()?), Quota::decode(value).ok()?.encode()),
        kind::SLICE_REFS => (keys::slice_refs(volume, number()?), SliceRefs::decode(value).ok()?.encode()),
        kind::SOURCE => {
            let source = Source::decode(value).ok()?;
            (keys::numbered(volume, kind::SOURCE, source.0.id), source.encode())
        }
        kind::OVERHANG => (keys::overhang(volume, number()?), pair.value.clone()),
        kind::ORPHAN => {
            let (_, ino) = keys::parse_orphan(&key).ok()?;
            let key = keys::orphan(volume, LONG_AGO, ino);
            return Some(Adopted::Pair(key.to_bytes(), pair.value.clone()));
        }
        kind::DELETED => {
            let deleted = Deleted { index: LONG_AGO, ..Deleted::decode(value).ok()? };
            (keys::deleted(volume, number()?), deleted.encode())
        }
        _ => return None,
    };
    (wanted[..] == key[..]).then(|| Adopted::Pair(wanted.to_bytes(), value))
}

/// Whether queries may run on a pair of a backup as it is. The backup may be a stranger's.
pub fn is_sound(pair: &pb::StatePair) -> bool {
    match adopt(1, 0, pair) {
        None => false,
        Some(Adopted::Piece { chunk, order, piece, .. }) => {
            let is_in_place = order.is_none_or(|order| order == SETTLED | piece.chunk_end());
            is_in_place && slices::is_within_bounds(&piece.into_wire(chunk))
        }
        // A name such as ".." would lead an export out of its target.
        Some(Adopted::Pair(key, _)) if pair.key.first() == Some(&kind::DENTRY) => {
            keys::parse_dentry(&key).is_ok_and(|entry| Name::new(key.slice_ref(entry.name)).is_ok())
        }
        Some(Adopted::Pair(_, value)) if pair.key.first() == Some(&kind::INODE) => {
            Inode::decode(&value).is_ok_and(|inode| !inode.is_regular() || inode.size <= FILE_BYTES_MAX)
        }
        Some(Adopted::Pair(..)) => true,
    }
}

/// The values of all pairs of one kind.
fn values_of(pairs: &[pb::StatePair], wanted: u8) -> impl Iterator<Item = &[u8]> {
    pairs.iter().filter(move |pair| pair.key.first() == Some(&wanted)).map(|pair| &pair.value[..])
}

/// Whether the pairs of a backup have a part of a snapshot that counts in no quota of a user or group.
pub(crate) fn has_uncharged(pairs: &[pb::StatePair]) -> bool {
    values_of(pairs, kind::INODE).any(|value| Inode::decode(value).is_ok_and(|inode| inode.uncharged))
}

/// Whether a step of a restoration has a source or an imported piece.
pub fn has_imports(op: &pb::RestoreVolumeOp) -> bool {
    let in_record = |record: &pb::DumpRecord| match &record.record {
        Some(pb::dump_record::Record::Piece(piece)) => piece.slice.as_ref().is_some_and(|slice| slice.origin.is_some()),
        record => matches!(record, Some(pb::dump_record::Record::Source(_))),
    };
    let is_imported = |value| SlicePiece::decode(value).is_ok_and(|piece| piece.origin.is_some());
    values_of(&op.pairs, kind::SOURCE).next().is_some()
        || values_of(&op.pairs, kind::SLICE).any(is_imported)
        || op.records.iter().any(in_record)
}

/// The newest session that has written a slice among the pairs of a backup. 0: there is none. Deleted slices count too:
/// a new slice with such an id would lose its objects.
pub fn last_session(pairs: &[pb::StatePair]) -> u64 {
    slice_ids(pairs).map(slice_id::session).max().unwrap_or(0)
}

fn slice_ids(pairs: &[pb::StatePair]) -> impl Iterator<Item = u64> {
    let pieces = values_of(pairs, kind::SLICE).filter_map(|value| SlicePiece::decode(value).ok());
    let deleted = pairs.iter().filter(|pair| pair.key.first() == Some(&kind::DELETED));
    let deleted = deleted.filter_map(|pair| keys::parse_number(&keys::in_volume(0, &pair.key)).ok());
    pieces.map(|piece| piece.slice_id).chain(deleted)
}

/// The pieces of files that need objects, among the pairs of a backup. They come without checksums.
pub fn pieces_with_objects(pairs: &[pb::StatePair]) -> Vec<pb::FilePiece> {
    let piece = |pair: &pb::StatePair| {
        let key = keys::in_volume(0, &pair.key);
        keys::volume_and_kind(&key).filter(|(_, kind)| *kind == kind::SLICE)?;
        let PieceKey { ino, chunk, order } = keys::parse_slice(&key).ok()?;
        let piece = SlicePiece::decode(&pair.value).ok().filter(SlicePiece::has_objects)?;
        let slice = SlicePiece { block_crc32c: Vec::new(), ..piece }.into_wire(chunk);
        Some(pb::FilePiece { key: Some(pb::PieceKey { ino, chunk, order }), slice: Some(slice) })
    };
    pairs.iter().filter_map(piece).collect()
}

/// None for a name of 0 or more than 255 bytes.
fn sound_name(name: &[u8]) -> Option<&[u8]> {
    (1..=255).contains(&name.len()).then_some(name)
}

/// The data version of a restored file, if it keeps that of its backup. The ETags of gateways depend on it. It may be
/// ahead of this cluster's log, and then each change adds one.
pub(super) fn kept_version(level: u32, kind: pb::FileKind, version: u64) -> Option<u64> {
    let is_kept = Feature::RestoredVersions.is_at(level) && kind == pb::FileKind::Regular;
    (is_kept && (LONG_AGO..=VERSION_MAX).contains(&version)).then_some(version)
}

fn adopt_inode(level: u32, inode: Inode) -> Inode {
    let data_version = kept_version(level, inode.kind, inode.data_version).unwrap_or(LONG_AGO);
    let orphaned_at = if inode.orphaned_at == 0 { 0 } else { LONG_AGO };
    Inode { data_version, orphaned_at, owner: 0, ..inode.exported() }
}

fn adopt_piece(volume: u32, key: &[u8], piece: SlicePiece) -> Option<Adopted> {
    let PieceKey { ino, chunk, order } = keys::parse_slice(key).ok()?;
    let wanted = keys::slice(volume, ino, chunk, order);
    if wanted[..] != key[..] {
        return None;
    }
    // The order of a waiting piece contains a log index, by which newer pieces hide older ones.
    let order = (order & SETTLED != 0).then_some(order);
    Some(Adopted::Piece { ino, chunk, order, piece })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::keys::Key;

    fn pair(key: &Key, value: Bytes) -> pb::StatePair {
        strip(key, &value).expect("lasts")
    }

    #[test]
    fn a_file_keeps_a_sound_data_version_from_level_8_on() {
        let kept = |(level, version)| kept_version(level, pb::FileKind::Regular, version);
        assert_eq!([(7, 90), (8, 90), (8, 0), (8, u64::MAX)].map(kept), [None, Some(90), None, None]);
    }

    #[test]
    fn names_and_data_last_and_sessions_do_not() {
        for key in [keys::hold(1, 2, 3), keys::lock(1, 2), keys::settings(1), keys::backups(1), keys::repaired(1)] {
            assert_eq!(strip(&key, &Bytes::new()), None);
        }
        let value = Dentry { ino: 7, kind: pb::FileKind::Regular }.encode();
        let stripped = pair(&keys::dentry(1, 2, b"name"), value.clone());
        assert_eq!(adopt(5, 0, &stripped), Some(Adopted::Pair(keys::dentry(5, 2, b"name").to_bytes(), value)));
    }

    #[test]
    fn what_no_state_has_is_refused() {
        let value = Dentry { ino: 7, kind: pb::FileKind::Regular }.encode();
        let good = pair(&keys::dentry(1, 2, b"name"), value);
        let of = |key: Vec<u8>, value: Bytes| adopt(1, 0, &pb::StatePair { key: key.into(), value });
        assert!(of(good.key.to_vec(), good.value.clone()).is_some());
        let mut hash = good.key.to_vec();
        hash[12] ^= 1;
        assert_eq!(of(hash, good.value.clone()), None);
        assert_eq!(of(good.key[..5].to_vec(), good.value.clone()), None);
        assert_eq!(of(good.key.to_vec(), Bytes::from_static(b"\x01x")), None);
        assert_eq!(of(Vec::new(), Bytes::new()), None);
        let longer = [&keys::inode(1, 2)[4..], &[0]].concat();
        assert_eq!(of(longer, Bytes::new()), None);
    }

    #[test]
    fn only_pieces_with_objects_need_objects() {
        let shown = SlicePiece { slice_id: 7 << 32, slice_len: 50, block_crc32c: vec![1], ..SlicePiece::hole(0, 10) };
        let inline = SlicePiece { slice_id: 8 << 32, data: Bytes::from_static(b"inline"), ..SlicePiece::hole(10, 6) };
        let pieces = [shown, inline, SlicePiece::hole(16, 4)];
        let mut pairs =
            pieces.map(|piece| pair(&keys::settled(1, 2, 3, piece.chunk_offset + 10), piece.encode())).to_vec();
        pairs.push(pair(&keys::symlink(1, 2), Bytes::from_static(b"target")));
        let found = pieces_with_objects(&pairs);
        let [pb::FilePiece { key: Some(key), slice: Some(slice) }] = &found[..] else { panic!("{found:?}") };
        assert_eq!((key.ino, slice.chunk, slice.slice_id, slice.slice_len, slice.len), (2, 3, 7 << 32, 50, 10));
        assert!(slice.block_crc32c.is_empty());
        assert_eq!((last_session(&pairs), last_session(&[])), (8, 0));
        pairs.push(pair(&keys::deleted(1, 9 << 32 | 1), Bytes::new()));
        assert_eq!(last_session(&pairs), 9);
    }

    #[test]
    fn what_waits_gets_a_new_number_and_what_is_settled_stays() {
        let piece = SlicePiece::hole(0, 10);
        let waiting = pair(&keys::slice(1, 2, 3, 77), piece.encode());
        let adopted = |order| Some(Adopted::Piece { ino: 2, chunk: 3, order, piece: piece.clone() });
        assert_eq!(adopt(1, 0, &waiting), adopted(None));
        let settled = pair(&keys::settled(1, 2, 3, 10), piece.encode());
        assert_eq!(adopt(1, 0, &settled), adopted(Some(SETTLED | 10)));
    }
}
