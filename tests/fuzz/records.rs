//! Records and keys in metad's state.

use bytes::Bytes;
use holdfast_proto::range_lock::{Held, Mode, Owner, Range, RangeLocks};
use holdfast_proto::{FsErrno, pb};
use holdfast_rules::store::backup_record::Recovery;
use holdfast_rules::store::clone_record::{Earlier, Job, Jobs, Linked, Task};
use holdfast_rules::store::codec::Record;
use holdfast_rules::store::inode_record::{Appends, Inode, SlicePiece};
use holdfast_rules::store::keys;
use holdfast_rules::store::lock_record::{Delegation, FileLocks, LockCount, LockKind, Wait};
use holdfast_rules::store::loss_record::Losses;
use holdfast_rules::store::node_record::{NodeRecord, StoreId};
use holdfast_rules::store::owner_record::{self, InoRange, Owners};
use holdfast_rules::store::quota_record::Quota;
use holdfast_rules::store::records::*;
use holdfast_rules::store::replica_record::Replicas;
use holdfast_rules::store::slot_record::{LapsedSession, SlotRecord};
use holdfast_rules::store::totals_record::{Counted, Holes, Sums, Totals};
use holdfast_rules::store::upkeep_record::Upkeep;
use holdfast_rules::store::write_history_record::{Change, Precision, WriteHistory};
use holdfast_tests::fuzz::{Decoder, Law};
use pb::FileKind;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::fmt::Debug;

/// Small numbers, random numbers, and extreme ones.
pub fn number(random: &mut StdRng) -> u64 {
    match random.random_range(0..6) {
        0 => 0,
        1 => u64::MAX - random.random_range(0..2),
        2 => 1 << random.random_range(0..64),
        3 => random.random(),
        _ => random.random_range(0..100),
    }
}

fn small(random: &mut StdRng) -> u32 {
    number(random) as u32
}

pub fn text(random: &mut StdRng) -> String {
    let letters: Vec<char> = "ab0-./:[]é\0 \n".chars().collect();
    (0..random.random_range(0..12)).map(|_| letters[random.random_range(0..letters.len())]).collect()
}

pub fn some_bytes(random: &mut StdRng) -> Bytes {
    (0..random.random_range(0..40)).map(|_| random.random::<u8>()).collect::<Vec<u8>>().into()
}

fn check<R: Record + PartialEq + Debug>(name: &'static str, law: Law, make: impl Fn(&mut StdRng) -> R) {
    let valid = |random: &mut StdRng| {
        let value = make(random);
        let bytes = value.encode();
        assert_eq!(R::decode(&bytes).expect("its own encoding"), value);
        bytes.to_vec()
    };
    let read = |bytes: &[u8]| R::decode(bytes).map(|record| record.encode().to_vec()).map_err(|e| e.to_string());
    Decoder { name, law, cases: 3000, valid: &valid, read: &read }.run();
}

fn stamp(random: &mut StdRng) -> Stamp {
    Stamp { sec: number(random) as i64, nsec: small(random) }
}

fn inode(random: &mut StdRng) -> Inode {
    let kinds = [FileKind::Regular, FileKind::Directory, FileKind::Symlink, FileKind::Fifo, FileKind::Block];
    let read_only: bool = random.random();
    Inode {
        ino: 0,
        kind: kinds[random.random_range(0..kinds.len())],
        mode: small(random),
        nlink: small(random),
        uid: small(random),
        gid: small(random),
        rdev: small(random),
        size: number(random),
        atime: stamp(random),
        mtime: stamp(random),
        ctime: stamp(random),
        btime: stamp(random),
        generation: number(random),
        data_version: number(random),
        parent: number(random),
        entries: number(random),
        orphaned_at: number(random),
        xattrs: small(random),
        quota: number(random),
        owner: number(random),
        read_only,
        uncharged: read_only && random.random(),
        appends: random.random_bool(0.3).then(|| Appends { from: number(random), through: number(random) }),
    }
}

#[test]
fn inodes_and_what_they_name() {
    check("record-inode", Law::Normal, inode);
    check("record-losses", Law::Normal, |random| {
        let file = Some(pb::LostFile { ino: number(random), ..Default::default() });
        let named = vec![pb::Loss { file, host: text(random), ..Default::default() }];
        Losses(pb::Losses { named, unnamed: number(random), unnamed_recorded: number(random) as i64 })
    });
    check("record-quota", Law::Normal, |random| Quota {
        capacity_bytes: number(random),
        inodes_max: number(random),
        used_bytes: number(random),
        used_inodes: number(random),
        uncounted: number(random),
    });
    check("record-totals", Law::Canonical, |random| Totals {
        sums: Sums::from_array(std::array::from_fn(|_| number(random))),
        owner: number(random),
        is_public: random.random(),
    });
    let holes = |random: &mut StdRng| if random.random() { Holes::Unknown } else { Holes::Bytes(number(random)) };
    check("record-holes", Law::Canonical, holes);
    check("record-counted", Law::Canonical, |random| Counted(number(random)));
    check("record-dentry", Law::Canonical, |random| Dentry { ino: number(random), kind: inode(random).kind });
    check("record-slice", Law::Canonical, |random| SlicePiece {
        slice_id: number(random),
        chunk_offset: small(random),
        len: small(random),
        slice_offset: small(random),
        slice_len: small(random).max(1),
        block_crc32c: (0..random.random_range(0..5)).map(|_| random.random()).collect(),
        data: Bytes::new(),
        origin: None,
    });
    check("record-slice-inline", Law::Canonical, |random| {
        let data = some_bytes(random);
        let (slice_id, slice_offset, len) = (number(random).max(1), small(random), data.len() as u32);
        SlicePiece { slice_id, slice_offset, data, ..SlicePiece::hole(small(random), len) }
    });
    check("record-symlink", Law::Canonical, |random| Symlink(some_bytes(random)));
    check("record-xattr", Law::Canonical, |random| Xattr(some_bytes(random)));
    // A record of an older version gets longer when it is encoded again.
    check("record-deleted", Law::Normal, |random| Deleted { slice_len: small(random), index: number(random) });
    check("record-owner", Law::Canonical, |random| {
        let mut range = || InoRange { first: number(random), end: number(random) };
        let inos = [range(), range()];
        owner_record::Owner { id: number(random), since: number(random), inos }
    });
    check("record-owners", Law::Canonical, |random| Owners(small(random)));
    check("record-slice-refs", Law::Canonical, |random| SliceRefs(number(random)));
}

#[test]
fn clones_and_their_notes() {
    check("record-clones", Law::Canonical, |random| {
        let [id, since, ino_end, session, source, parent, quota, count] = [(); 8].map(|()| number(random));
        let (tasks, (stepped_sec, uid, read_only, surveys)) = (number(random)..number(random), random.random());
        let job = Job {
            id,
            since,
            ino_end,
            session,
            source,
            parent,
            quota,
            tasks,
            count,
            stepped_sec,
            uid,
            read_only,
            surveys,
        };
        Jobs(vec![job; random.random_range(0..3)])
    });
    check("record-earlier", Law::Canonical, |random| Earlier(random.random::<bool>().then(|| some_bytes(random))));
    check("record-task", Law::Canonical, |random| Task {
        source: number(random),
        copy: number(random),
        depth: small(random),
        from: some_bytes(random),
    });
    check("record-linked", Law::Canonical, |random| Linked(number(random)));
}

#[test]
fn the_clusters_and_the_volumes_own() {
    check("record-stamp", Law::Canonical, stamp);
    check("record-counters", Law::Canonical, |random| Counters {
        next_session: number(random),
        next_volume: small(random),
    });
    check("record-volume-ref", Law::Canonical, |random| VolumeRef(small(random)));
    check("record-recovery", Law::Canonical, |random| {
        let (recovered, last_change) = (number(random) as i64, number(random) as i64);
        Recovery(pb::Recovery { recovered, last_change, log_index: number(random) })
    });
    check("record-repaired", Law::Canonical, |random| Repaired(number(random)));
    check("record-part-volume", Law::Canonical, |random| PartVolume { volume: small(random), steps: number(random) });
    check("record-backups", Law::Canonical, |random| Backups {
        oldest: number(random),
        newest: number(random),
        noted: stamp(random),
    });
    check("record-usage", Law::Normal, |random| Usage {
        next_ino: number(random),
        used_bytes: number(random),
        used_inodes: number(random),
        orphans: number(random),
        deleted_slices: number(random),
        capacity_bytes: number(random),
        inodes_max: number(random),
        block_bytes: small(random),
        trash_days: small(random),
        inline_max: small(random),
        inline_bytes: number(random),
    });
    check("record-settings", Law::Normal, |random| {
        let pairs = |random: &mut StdRng| -> BTreeMap<String, String> {
            (0..random.random_range(0..3)).map(|_| (text(random), text(random))).collect()
        };
        let storage = pb::Storage {
            kind: text(random),
            url: text(random),
            options: pairs(random),
            secrets: pairs(random),
            sealed: pairs(random).into_iter().map(|(name, value)| (name, value.into())).collect(),
            role: random.random_range(0..4),
        };
        Settings(pb::VolumeSettings {
            id: small(random),
            name: text(random),
            uuid: some_bytes(random),
            storage: random.random::<bool>().then_some(storage),
            block_size: small(random),
            capacity_bytes: number(random),
            ..Default::default()
        })
    });
}

#[test]
fn sessions_and_slots() {
    check("record-session", Law::Normal, |random| Session {
        volume: small(random),
        opened_index: number(random),
        watermark: number(random),
        key: number(random),
        access: Access { root: number(random), read_only: random.random() },
    });
    check("record-grant", Law::Normal, |random| {
        Grant(pb::Grant { client: text(random), volume: text(random), admin: random.random(), ..Default::default() })
    });
    check("record-session-ref", Law::Canonical, |random| SessionRef(number(random)));
    check("record-session-details", Law::Normal, |random| SessionDetails {
        uuid: random.random(),
        info: pb::SessionInfo { session: number(random), host: text(random), pid: small(random), ..Default::default() },
    });
    check("record-home", Law::Canonical, |random| HomeNames(small(random)));
    check("record-slot", Law::Canonical, |random| {
        let result = if random.random() { Ok(some_bytes(random)) } else { Err(FsErrno::NoEnt) };
        SlotRecord { fingerprint: number(random), slot: Slot { seq: number(random), result } }
    });
    check("record-lapsed-session", Law::Canonical, |random| LapsedSession {
        volume: small(random),
        key: number(random),
        at_sec: number(random) as i64,
        slots_count: small(random),
        may_be_taken_over: random.random(),
    });
    check("record-write-history", Law::Canonical, |random| {
        let change = |precision| Change {
            range: number(random)..number(random),
            version: number(random),
            time: stamp(random),
            precision,
        };
        WriteHistory([Precision::Exact, Precision::Growth, Precision::Coarse].map(change).into())
    });
}

fn held(random: &mut StdRng) -> Held {
    let (a, b) = (number(random) >> 1, number(random) >> 1);
    Held {
        range: Range { first: a.min(b), last: a.max(b) },
        owner: Owner { session: number(random), number: number(random) },
        mode: if random.random() { Mode::Shared } else { Mode::Exclusive },
        pid: small(random),
    }
}

fn locks(random: &mut StdRng) -> RangeLocks {
    let mut locks = RangeLocks::default();
    (0..random.random_range(0..4)).for_each(|_| locks.lock(held(random)));
    locks
}

#[test]
fn locks_of_files() {
    check("record-locks", Law::Canonical, |random| {
        let wait = |random: &mut StdRng| Wait {
            kind: if random.random() { LockKind::Flock } else { LockKind::Range },
            wanted: held(random),
            number: number(random),
            no_deadlock: random.random(),
        };
        let waits = (0..random.random_range(0..3)).map(|_| wait(random)).collect();
        let delegation = random.random::<bool>().then(|| Delegation { session: number(random), since: number(random) });
        FileLocks { flocks: locks(random), ranges: locks(random), waits, delegation }
    });
    check("record-lock-count", Law::Canonical, |random| LockCount(number(random)));
}

#[test]
fn members() {
    let store = |random: &mut StdRng| StoreId::new(random.random::<u128>() >> random.random_range(0..128));
    check("record-node", Law::Canonical, |random| NodeRecord {
        addr: text(random),
        store: store(random),
        newcomer: store(random),
        former: (0..random.random_range(0..4)).filter_map(|_| store(random)).collect(),
    });
}

#[test]
fn keys_have_an_end_and_are_read_as_they_were_made() {
    let valid = |random: &mut StdRng| {
        let (volume, ino) = (random.random(), number(random));
        let key = match random.random_range(0..6) {
            0 => keys::dentry(volume, ino, &some_bytes(random).repeat(6)),
            1 => keys::slice(volume, ino, random.random(), number(random)),
            2 => keys::orphan(volume, number(random), ino),
            3 => keys::slot(ino, random.random()),
            4 => keys::xattr(volume, ino, &some_bytes(random)),
            _ => keys::volume_name(&text(random)),
        };
        key.to_vec()
    };
    let read = |bytes: &[u8]| {
        let key = keys::Key::from_stored(bytes);
        let end = key.end();
        if bytes.iter().any(|byte| *byte != 0xff) {
            assert!(*end > *key && end.len() <= key.len());
            assert!(*keys::Key::from_stored(&[bytes, &[0xff; 80]].concat()) < *end);
        }
        assert_eq!(keys::volume_and_kind(&key).is_some(), bytes.len() >= 5);
        assert_eq!(keys::parse_number(&key).is_ok(), bytes.len() >= 5 + 8);
        assert_eq!(keys::parse_slot(&key).is_ok(), bytes.len() >= 5 + 12);
        assert_eq!(keys::parse_dentry(&key).is_ok(), bytes.len() >= 5 + 16);
        assert_eq!(keys::parse_slice(&key).is_ok(), bytes.len() >= 5 + 20);
        Ok(key.to_vec())
    };
    Decoder { name: "keys", law: Law::Canonical, cases: 5000, valid: &valid, read: &read }.run();
}

#[test]
fn the_record_of_upkeep() {
    check("upkeep", Law::Normal, |random| {
        let (tried, next_part) = (Some(number(random) as i64), small(random));
        let checks = vec![pb::CheckState { tried, next_part, finding: text(random), ..Default::default() }];
        Upkeep(pb::UpkeepState { checks, runner: text(random), ..Default::default() })
    });
}

#[test]
fn the_record_of_replicas() {
    check("replicas", Law::Normal, |random| {
        let stored = Some(pb::LogPosition { index: number(random), time_ms: number(random) as i64 });
        let progress = Some(pb::ReplicaProgress { stored, problem: text(random), ..Default::default() });
        let all = vec![pb::Replica { name: text(random), id: number(random), progress, ..Default::default() }];
        Replicas(pb::Replicas { all })
    });
}
