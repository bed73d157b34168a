//! Tests of inode_record.rs, and of the encoding of other records.

use super::*;
use crate::store::quota_record::Quota;
use crate::store::records::*;
use bytes::Bytes;
use holdfast_proto::FsErrno;

fn inode() -> Inode {
    let stamp = |sec| Stamp { sec, nsec: 5 };
    Inode {
        ino: 0,
        kind: FileKind::Directory,
        mode: 0o1755,
        nlink: 2,
        uid: 3,
        gid: 4,
        rdev: 5,
        size: 6,
        atime: stamp(-7),
        mtime: stamp(8),
        ctime: stamp(9),
        btime: stamp(10),
        generation: 11,
        data_version: 12,
        parent: 13,
        entries: 14,
        orphaned_at: 15,
        xattrs: 3,
        quota: 0,
        owner: 0,
        read_only: false,
        uncharged: false,
        appends: None,
    }
}

fn round_trip<R: Record + PartialEq + std::fmt::Debug>(record: &R) {
    let bytes = record.encode();
    assert_eq!(&R::decode(&bytes).expect("decodes"), record);
    for len in 0..bytes.len() {
        // A truncated record is an error or, if its last field has no fixed length, another record. It never
        // panics.
        let _ = R::decode(&bytes[..len]);
    }
    let mut newer = bytes.to_vec();
    newer[0] = 99;
    assert!(matches!(R::decode(&newer), Err(StoreError::RecordVersion { found: 99, .. })));
}

#[test]
fn every_record_survives_its_encoding_and_refuses_newer_versions() {
    round_trip(&inode());
    round_trip(&Inode { xattrs: 0, ..inode() });
    round_trip(&Inode { xattrs: 0, quota: 7, ..inode() });
    round_trip(&Inode { xattrs: 0, owner: 7, ..inode() });
    round_trip(&Inode { appends: Some(Appends { from: 7, through: 12 }), ..inode() });
    round_trip(&Stamp { sec: -1, nsec: 999 });
    round_trip(&Counters { next_session: 9, next_volume: 2 });
    round_trip(&VolumeRef(7));
    round_trip(&SessionRef(8));
    round_trip(&Session {
        volume: 1,
        opened_index: 2,
        watermark: 3,
        key: 4,
        access: Access { root: 5, read_only: true },
    });
    round_trip(&SessionDetails {
        uuid: [7; 16],
        info: pb::SessionInfo { session: 5, host: "h".into(), ..Default::default() },
    });
    round_trip(&Slot { seq: 4, result: Ok(Bytes::from_static(b"reply")) });
    round_trip(&Slot { seq: 4, result: Err(FsErrno::NoEnt) });
    round_trip(&Usage { next_ino: 2, used_bytes: 3, block_bytes: 4, ..Usage::default() });
    round_trip(&Dentry { ino: 7, kind: FileKind::Fifo });
    round_trip(&Symlink(Bytes::from_static(b"../x")));
    round_trip(&Deleted { slice_len: 9, index: 8 });
    round_trip(&Backups { oldest: 1, newest: 2, noted: Stamp { sec: 3, nsec: 4 } });
    round_trip(&PartVolume { volume: 1, steps: 2 });
    round_trip(&SliceRefs(3));
    round_trip(&Repaired(4));
    round_trip(&HomeNames(5));
    round_trip(&Quota { capacity_bytes: 1, inodes_max: 2, used_bytes: 3, used_inodes: 4, uncounted: 5 });
    round_trip(&Grant(pb::Grant { client: "c".into(), volume: "v".into(), read_only: true, ..Default::default() }));
    let piece = SlicePiece {
        slice_id: 1,
        chunk_offset: 2,
        len: 3,
        slice_offset: 4,
        slice_len: 5,
        block_crc32c: vec![6, 7],
        data: Bytes::new(),
        origin: None,
    };
    round_trip(&piece);
    round_trip(&SlicePiece { slice_len: 0, block_crc32c: vec![], data: Bytes::from_static(b"abc"), ..piece });
}

#[test]
fn settings_are_the_same_bytes_whatever_the_order_of_their_maps() {
    let storage = |n: u32| pb::Storage {
        kind: "s3".into(),
        url: "u".into(),
        options: (0..n).map(|i| (format!("o{i}"), "v".into())).collect(),
        secrets: (0..n).rev().map(|i| (format!("s{i}"), "v".into())).collect(),
        sealed: (0..n).rev().map(|i| (format!("e{i}"), "v".into())).collect(),
        role: 0,
    };
    let settings = || pb::VolumeSettings { id: 1, name: "a".into(), storage: Some(storage(20)), ..Default::default() };
    assert_eq!(Settings(settings()).encode(), Settings(settings()).encode());
    round_trip(&Settings(settings()));
}

#[test]
fn a_damaged_inode_is_an_error() {
    let good = inode().encode();
    assert!(matches!(Inode::decode(&good[..20]), Err(StoreError::Damaged { .. })));
    let mut kind = good.to_vec();
    kind[1] = 200;
    assert!(matches!(Inode::decode(&kind), Err(StoreError::Damaged { .. })));
}
