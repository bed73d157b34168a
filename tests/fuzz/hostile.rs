//! Makes requests as a hostile client could send them, with any numbers and any names.
//! Long, because it has a generator for each operation.

use crate::records::number;
use bytes::Bytes;
use holdfast_proto::account::Account;
use holdfast_proto::pb::group_query::About;
use holdfast_proto::pb::mutation::Op;
use holdfast_proto::pb::query::Ask;
use holdfast_proto::{ROOT_INO, TRASH_INO, pb};
use holdfast_rules::apply::clone::workshop;
use rand::RngExt;
use rand::rngs::StdRng;

fn pick<T: Clone>(random: &mut StdRng, from: &[T]) -> T {
    from[random.random_range(0..from.len())].clone()
}

/// Mostly inodes that exist.
fn ino(random: &mut StdRng) -> u64 {
    match random.random_range(0..12) {
        0 => number(random),
        1 => TRASH_INO,
        2..6 => ROOT_INO,
        _ => random.random_range(1..24),
    }
}

fn name(random: &mut StdRng) -> Bytes {
    let strange: [&[u8]; 11] =
        [b"", b".", b"..", b"a/b", b"/", b"a\0b", b"\xff\xfe", &[b'x'; 255], &[b'x'; 256], &[b'x'; 4097], b".trash"];
    let usual: [&[u8]; 6] = [b"a", b"b", b"c", b"d", b"e", b"lost+found"];
    let from: &[&[u8]] = if random.random_range(0..4) == 0 { &strange } else { &usual };
    Bytes::copy_from_slice(pick(random, from))
}

fn xattr_name(random: &mut StdRng) -> Bytes {
    let names: [&[u8]; 8] = [
        b"user.a",
        b"user.",
        b"",
        b"system.posix_acl_access",
        b"system.posix_acl_default",
        b"security.capability",
        b"trusted.x",
        &[b'u'; 300],
    ];
    Bytes::copy_from_slice(pick(random, &names))
}

/// Offsets in files: small ones, those near borders of chunks, and extreme ones.
fn place(random: &mut StdRng) -> u64 {
    match random.random_range(0..4) {
        0 => number(random),
        1 => ((64 << 20) * random.random_range(0..3) + random.random_range(0..3_u64)).saturating_sub(1),
        _ => random.random_range(0..300_000),
    }
}

fn small(random: &mut StdRng) -> u32 {
    number(random) as u32
}

fn maybe<T>(random: &mut StdRng, make: impl FnOnce(&mut StdRng) -> T) -> Option<T> {
    random.random::<bool>().then(|| make(random))
}

fn time(random: &mut StdRng) -> pb::SetTime {
    let time = maybe(random, |random| pb::TimeSpec { sec: number(random) as i64, nsec: small(random) });
    pb::SetTime { now: random.random(), time }
}

fn slice(random: &mut StdRng, session: u64) -> pb::Piece {
    let len = pick(random, &[1, 4096, 65_536, 100_000, 0, u32::MAX]);
    let own = session << 32 | random.random_range(1..1000);
    let usual = random.random_range(0..3) > 0;
    if random.random_range(0..4) == 0 {
        let (data, chunk_offset) = (vec![7; len.min(70_000) as usize].into(), random.random_range(0..200_000));
        return pb::Piece { chunk_offset, len, slice_id: own, data, ..Default::default() };
    }
    pb::Piece {
        chunk: if usual { random.random_range(0..2) } else { small(random) },
        chunk_offset: if usual { random.random_range(0..200_000) } else { small(random) },
        len,
        slice_id: pick(random, &[own, own, own, 0, 1, u64::MAX]),
        slice_offset: if usual { 0 } else { small(random) },
        slice_len: if usual { len } else { small(random) },
        block_crc32c: vec![7; if usual { len.div_ceil(65_536).min(64) } else { random.random_range(0..4) } as usize],
        data: Bytes::new(),
        origin: None,
    }
}

fn range(random: &mut StdRng) -> pb::LockRange {
    let (a, b) = (number(random), number(random));
    pb::LockRange { first: a, last: if random.random() { b.max(a) } else { b } }
}

fn flags(random: &mut StdRng, most: u32) -> u32 {
    if random.random_range(0..5) == 0 { small(random) } else { random.random_range(0..=most) }
}

pub fn op(random: &mut StdRng, session: u64) -> Op {
    match random.random_range(0..4) {
        0..2 => of_names(random),
        2 => of_files(random, session),
        _ => of_others(random),
    }
}

/// Clones, snapshots, rmr and quotas of users. `ids`: clones that have begun.
pub fn of_trees(random: &mut StdRng, ids: &[u64]) -> Op {
    let id = if ids.is_empty() { number(random) } else { pick(random, ids) };
    let (parent, name, user) = (ino(random), name(random), Account::User(creds(random).uid).number());
    match random.random_range(0..27) {
        26 => {
            let key = pb::RemovalKey { dir: ino(random), id: ino(random) };
            let new_parent = pick(random, &[key.dir, parent]);
            let entry = pb::Returning { key: Some(key), ino: key.id, new_parent, new_name: name, restores_mtime: true };
            let (entries, left) = (vec![entry], vec![key]);
            Op::Untrash(pb::UntrashOp { top: parent, source: key.dir, of_all: true, entries, left, left_for: id })
        }
        25 => {
            let file = pb::LostFile { ino: parent, cause: random.random_range(0..7), time: number(random) as i64 };
            Op::ReportLosses(pb::ReportLossesOp { files: vec![file], unnamed: number(random) })
        }
        24 => {
            let keep_changes_s = Some(number(random) % 3);
            Op::ConfigVolume(pb::ConfigVolumeOp {
                name: "vol".into(),
                keep_changes_s,
                keep_changes_bytes: Some(number(random)),
                ..Default::default()
            })
        }
        23 => Op::TendChanges(pb::TendChangesOp { volume: random.random_range(0..3) }),
        22 => {
            Op::Finish(pb::FinishOp { files: vec![pb::FileVersion { ino: ino(random), data_version: number(random) }] })
        }
        20..22 => Op::Tmpfile(pb::TmpfileOp { parent, mode: random.random(), umask: random.random() }),
        18..20 => {
            let name = pick(random, &[holdfast_proto::xattr::IMMUTABLE, holdfast_proto::xattr::APPEND_ONLY]).into();
            Op::SetXattr(pb::SetXattrOp { ino: ino(random), name, ..Default::default() })
        }
        16..18 => Op::CountTotals(pb::CountTotalsOp { volume: random.random_range(0..3) }),
        0..2 => Op::BeginClone(pb::BeginCloneOp { ino: ino(random), parent, name, read_only: random.random() }),
        2..5 => Op::ContinueClone(pb::ContinueCloneOp { id }),
        5..8 => Op::FinishClone(pb::FinishCloneOp { id, parent, name }),
        8 => Op::CancelClone(pb::CancelCloneOp { id }),
        9 => Op::RemoveSnapshot(pb::RemoveSnapshotOp { parent, name }),
        10 => Op::Sweep(pb::SweepOp { volume: random.random_range(0..3) }),
        11 => Op::CountQuotas(pb::CountQuotasOp { volume: random.random_range(0..3), numbers: vec![user, parent] }),
        12 => {
            let (new_parent, new_name, name) = (parent, name, id.to_string().into());
            Op::Rename(pb::RenameOp { parent: workshop::INO, name, new_parent, new_name, flags: 0, condition: None })
        }
        15 => {
            let (ino, hour) = (ino(random), pick(random, &[0, 0, TRASH_INO, TRASH_INO + 1]));
            let entry = [format!("{parent}-{ino}-").as_bytes(), &name].concat().into();
            Op::Relink(pb::RelinkOp { ino, new_parent: parent, new_name: name, hour, entry })
        }
        13 => {
            let names = (0..random.random_range(0..6)).map(|_| self::name(random)).collect();
            Op::UnlinkMany(pb::UnlinkManyOp { parent, names, remover: None })
        }
        _ => {
            let limits = pb::QuotaLimits { capacity_bytes: number(random), inodes_max: number(random) };
            Op::SetQuota(pb::SetQuotaOp { ino: user, limits: Some(limits) })
        }
    }
}

fn of_names(random: &mut StdRng) -> Op {
    let (parent, name, mode, umask) = (ino(random), name(random), small(random), small(random));
    match random.random_range(0..9) {
        0 | 1 => Op::Create(pb::CreateOp { parent, name, mode, exclusive: random.random(), umask }),
        2 => Op::Mkdir(pb::MkdirOp { parent, name, mode, umask }),
        3 => {
            let kind = random.random_range(-1..9);
            Op::Mknod(pb::MknodOp { parent, name, mode, kind, rdev: small(random), umask })
        }
        4 => Op::Symlink(pb::SymlinkOp { parent, target: self::name(random), name }),
        5 => Op::Link(pb::LinkOp { ino: ino(random), new_parent: parent, new_name: name, from_trash: false }),
        6 => Op::Unlink(pb::UnlinkOp { parent, name, ..Default::default() }),
        7 => Op::Rmdir(pb::RmdirOp { parent, name, remover: None }),
        _ => {
            let (new_parent, new_name) = (ino(random), self::name(random));
            Op::Rename(pb::RenameOp { parent, name, new_parent, new_name, flags: flags(random, 4), condition: None })
        }
    }
}

fn of_files(random: &mut StdRng, session: u64) -> Op {
    let ino = ino(random);
    match random.random_range(0..8) {
        0 => Op::Setattr(pb::SetattrOp {
            ino,
            mode: maybe(random, small),
            uid: maybe(random, small),
            gid: maybe(random, small),
            size: maybe(random, place),
            atime: maybe(random, time),
            mtime: maybe(random, time),
            by_handle: random.random(),
            kill_priv: random.random(),
            expected_version: None,
        }),
        1 | 2 => {
            let slices = (0..random.random_range(0..4)).map(|_| slice(random, session)).collect();
            let (found_version, appended_at) = (small(random).into(), maybe(random, place));
            let written = maybe(random, time).and_then(|set| set.time);
            Op::CommitWrite(pb::CommitWriteOp {
                is_accepted: random.random(),
                is_seen: maybe(random, |random| random.random()),
                is_late: random.random_range(0..8) == 0,
                ino,
                slices,
                kill_priv: random.random(),
                written,
                found_version,
                appended_at,
                late: maybe(random, order_point),
                merged: Vec::from_iter(maybe(random, byte_range)),
                spared: Vec::from_iter(maybe(random, byte_range)),
                found_size: place(random),
            })
        }
        3 => {
            let (offset, len) = (place(random), place(random));
            Op::Fallocate(pb::FallocateOp { ino, offset, len, mode: pick(random, &[0, 1, 2, 3, 16, 17, 64, u32::MAX]) })
        }
        4 => Op::CopyFileRange(pb::CopyFileRangeOp {
            ino_in: ino,
            offset_in: place(random),
            ino_out: self::ino(random),
            offset_out: place(random),
            len: place(random),
            expected_version: None,
        }),
        5 => {
            let piece = |random: &mut StdRng| {
                let order = 1 << 63 | random.random_range(0..200_000);
                let key = pb::PieceKey { ino, chunk: random.random_range(0..2), order };
                pb::FilePiece { key: Some(key), slice: maybe(random, |random| slice(random, session)) }
            };
            let pieces = (0..random.random_range(0..3)).map(|_| piece(random)).collect();
            Op::Pack(pb::PackOp { slice: maybe(random, |random| slice(random, session)), pieces })
        }
        6 if random.random() => Op::JoinQuota(pb::JoinQuotaOp { inos: vec![ino, number(random)] }),
        6 => {
            let limits =
                |random: &mut StdRng| pb::QuotaLimits { capacity_bytes: number(random), inodes_max: number(random) };
            Op::SetQuota(pb::SetQuotaOp { ino, limits: maybe(random, limits) })
        }
        _ => {
            let (name, value) = (xattr_name(random), crate::records::some_bytes(random));
            match random.random() {
                true => Op::SetXattr(pb::SetXattrOp { ino, name, value, flags: flags(random, 2) }),
                false => Op::RemoveXattr(pb::RemoveXattrOp { ino, name }),
            }
        }
    }
}

fn of_others(random: &mut StdRng) -> Op {
    let ino = ino(random);
    let inos = |random: &mut StdRng| (0..random.random_range(0..4)).map(|_| self::ino(random)).collect();
    match random.random_range(0..11) {
        0..4 => Op::SetLock(pb::SetLockOp {
            ino,
            owner: random.random_range(0..3),
            kind: random.random_range(0..4),
            mode: random.random_range(0..5),
            range: maybe(random, range),
            pid: small(random),
            wait: random.random_range(0..4),
            no_deadlock: random.random(),
            delegate: random.random(),
        }),
        4 => Op::CancelLock(pb::CancelLockOp { ino, wait: random.random_range(0..4) }),
        5 if random.random() => {
            let lock = pb::DelegatedLock {
                kind: random.random_range(0..4),
                owner: random.random_range(0..3),
                mode: random.random_range(0..5),
                range: maybe(random, range),
                pid: small(random),
            };
            let delegation = pb::Delegation { since: random.random_range(0..300), locks: vec![lock; 2] };
            match random.random_range(0..3) {
                0 => Op::RetakeLocks(pb::RetakeLocksOp {
                    ino,
                    session: random.random_range(0..4),
                    locks: delegation.locks,
                }),
                n => Op::ReturnLocks(pb::ReturnLocksOp { ino, delegation: Some(delegation), unused: n == 1 }),
            }
        }
        5 => Op::DropLocks(pb::DropLocksOp { ino, owners: vec![random.random_range(0..3), number(random)] }),
        6 => Op::Hold(pb::HoldOp { through_index: random.random_range(0..200), inos: inos(random) }),
        7 => Op::Release(pb::ReleaseOp { inos: inos(random) }),
        8 => {
            Op::PurgeSlices(pb::PurgeSlicesOp { slice_ids: vec![number(random), 1 << 32 | random.random_range(1..50)] })
        }
        9 => {
            let reads = vec![pb::AtimeRead { ino, age_ms: number(random), relative: random.random() }];
            Op::TouchAtimes(pb::TouchAtimesOp { reads })
        }
        _ if random.random_ratio(1, 5) => of_history(random),
        _ => of_leaders_and_operators(random),
    }
}

fn of_leaders_and_operators(random: &mut StdRng) -> Op {
    let inos = (0..random.random_range(0..4)).map(|_| ino(random)).collect();
    match random.random_range(0..8) {
        0 => Op::Reclaim(pb::ReclaimOp {
            volume: random.random_range(0..3),
            inos,
            answered_through: random.random::<bool>().then(|| random.random()),
        }),
        1 => Op::EmptyTrash(pb::EmptyTrashOp { volume: random.random_range(0..3) }),
        2 => Op::ExpireSessions(pb::ExpireSessionsOp {
            sessions: vec![random.random_range(3..9), number(random)],
            timed_out: true,
        }),
        3 => Op::OpenSession(pb::OpenSessionOp {
            uuid: random.random::<[u8; 16]>().to_vec().into(),
            volume: pick(random, &["vol", "", "other"]).to_owned(),
            node: maybe(random, |random| pb::NodeProcess { id: number(random), uptime_ms: number(random) }),
            ..Default::default()
        }),
        4 => Op::FormatVolume(pb::FormatVolumeOp {
            settings: Some(pb::VolumeSettings {
                name: crate::records::text(random),
                uuid: random.random::<[u8; 16]>().to_vec().into(),
                block_size: small(random),
                trash_days: small(random),
                inline_max: small(random),
                storage: maybe(random, |_| pb::Storage::default()),
                ..Default::default()
            }),
            root: maybe(random, |random| pb::RootDirectory {
                uid: small(random),
                gid: small(random),
                mode: small(random),
            }),
        }),
        5 => Op::ConfigVolume(pb::ConfigVolumeOp {
            keep_changes_s: maybe(random, number),
            keep_changes_bytes: maybe(random, number),
            moves: random.random(),
            name: pick(random, &["vol", "x"]).to_owned(),
            capacity_bytes: maybe(random, number),
            inodes_max: maybe(random, number),
            storage: None,
            trash_days: maybe(random, small),
            inline_max: maybe(random, small),
            retention: maybe(random, |random| pb::Retention {
                hourly: small(random),
                daily: small(random),
                weekly: small(random),
            }),
            backup_key: maybe(random, small),
            derived_key: None,
            history_s: maybe(random, number),
            backup_interval_s: maybe(random, number),
            trash_bytes_max: maybe(random, number),
            snapshot_schedule: maybe(random, schedule),
            role_keys: maybe(random, |random| {
                let reader = maybe(random, |_| pb::Storage::default());
                let writer = maybe(random, |_| pb::Storage::default());
                Box::new(pb::RoleKeys { reader, writer })
            }),
        }),
        6 => Op::AddNode(pb::AddNodeOp {
            node: maybe(random, |random| pb::NodeAddr { id: number(random), addr: crate::records::text(random) }),
        }),
        _ => Op::JoinNode(pb::JoinNodeOp {
            id: number(random),
            store: random.random::<[u8; 16]>().to_vec().into(),
            blank: random.random(),
        }),
    }
}

fn of_history(random: &mut StdRng) -> Op {
    let volume = random.random_range(0..3);
    let made = number(random) as i64;
    match random.random_range(0..4) {
        0 => {
            let backups =
                vec![pb::CatalogEntry { made, log_index: number(random), pinned: made, ..Default::default() }];
            let catalog = Some(pb::Catalog { version: random.random_range(0..3), backups, ..Default::default() });
            Op::Catalog(pb::CatalogOp { volume, catalog, next_session: number(random) })
        }
        1 => Op::ReleaseSlices(pb::ReleaseSlicesOp {
            volume,
            slice_ids: vec![number(random)],
            deleted_until: number(random),
            examined: vec![made],
        }),
        2 => Op::AgeBackups(pb::AgeBackupsOp { volume }),
        _ => Op::EvictTrash(pb::EvictTrashOp {
            volume,
            entries: vec![pb::DentryRef { parent: ino(random), name: name(random) }],
        }),
    }
}

fn schedule(random: &mut StdRng) -> Box<pb::SnapshotSchedule> {
    let path = pick(random, &["/", "/a", "a/.."]).to_owned();
    let label = crate::records::text(random);
    Box::new(pb::SnapshotSchedule { path, label, every_s: number(random), keep: small(random), id: 0, since: 0 })
}

fn listings(random: &mut StdRng, ino: u64) -> pb::ListingsQuery {
    let starts = [ino, number(random)].map(|ino| pb::ListingStart { ino, after: number(random) });
    pb::ListingsQuery { starts: starts.into(), detail: random.random_range(0..5) }
}

fn prefetch(random: &mut StdRng, ino: u64) -> pb::PrefetchQuery {
    pb::PrefetchQuery {
        starts: vec![pb::PrefetchStart { ino, after: number(random) }],
        known: vec![number(random)],
        unwanted: vec![number(random)],
        budget: small(random),
        with_pieces: random.random(),
    }
}

pub fn ask(random: &mut StdRng) -> Ask {
    let ino = ino(random);
    match random.random_range(0..26) {
        0 => Ask::Lookup(pb::LookupQuery { parent: ino, name: name(random) }),
        1 => Ask::Getattr(pb::GetattrQuery { ino }),
        2 => Ask::Open(pb::OpenQuery { ino }),
        3 => Ask::Readlink(pb::ReadlinkQuery { ino }),
        4 => Ask::Readdir(pb::ReaddirQuery {
            ino,
            after: number(random),
            bytes_max: small(random),
            with_attrs: random.random(),
        }),
        5 => Ask::Statfs(pb::StatfsQuery { ino }),
        6 => Ask::ReadSlices(pb::ReadSlicesQuery { ino, from: place(random), to: place(random), ahead: place(random) }),
        7 => Ask::DeletedSlices(pb::DeletedSlicesQuery {
            count_max: small(random),
            after: number(random),
            unneeded_only: random.random(),
        }),
        8 => Ask::Volume(pb::VolumeQuery { name: crate::records::text(random), without_sessions: random.random() }),
        9 => Ask::GetXattr(pb::GetXattrQuery { ino, name: xattr_name(random) }),
        10 => Ask::ListXattr(pb::ListXattrQuery { ino }),
        11 | 12 => Ask::GetLock(pb::GetLockQuery {
            ino,
            owner: number(random),
            mode: random.random_range(0..5),
            range: maybe(random, range),
        }),
        14 => Ask::Quotas(pb::QuotasQuery { after: number(random), ino: maybe(random, number).unwrap_or_default() }),
        15 => Ask::Totals(pb::TotalsQuery {
            ino,
            after: (0..random.random_range(0..3)).map(|_| number(random)).collect(),
        }),
        16 => {
            let member = pb::GroupMember { address: format!("h:{}", small(random)), ..Default::default() };
            let about = [About::Members(ino), About::Serves(member), About::Reader(format!("client/{ino}"))];
            let about = about.into_iter().nth(random.random_range(0..4));
            Ask::Group(pb::GroupQuery {
                group: "g".repeat(random.random_range(0..3)),
                about,
                reader_key_id: "0".repeat(random.random_range(0..99)),
            })
        }
        17 => {
            let after = random.random::<bool>().then(|| pb::ChangeCursor { number: number(random), time: None });
            Ask::Changes(pb::ChangesQuery { after, from_oldest: random.random(), root: ino, below: name(random) })
        }
        18 => Ask::Follow(pb::FollowQuery {
            files: vec![pb::FileVersion { ino, data_version: number(random) }],
            closed: vec![ino],
        }),
        19 => Ask::Digests(pb::DigestsQuery { ino, after: number(random) }),
        20 => Ask::Prefetch(prefetch(random, ino)),
        21 => Ask::OrphanUse(pb::OrphanUseQuery { ino }),
        22 => Ask::Listings(listings(random, ino)),
        23 => Ask::Who(pb::WhoQuery { ino, inquiry: number(random), asker: None }),
        24 => Ask::OwnQuotas(pb::OwnQuotasQuery { ino }),
        13 => Ask::LockWait(pb::LockWaitQuery { session: number(random), ino, wait: number(random) }),
        _ => Ask::ScanSlices(pb::ScanSlicesQuery {
            after: maybe(random, |random| pb::PieceKey { ino, chunk: small(random), order: number(random) }),
            count_max: small(random),
            count_pieces: random.random(),
            ino: if random.random() { ino } else { 0 },
        }),
    }
}

pub fn creds(random: &mut StdRng) -> pb::Creds {
    let uid = pick(random, &[0, 0, 0, 1000, u32::MAX]);
    pb::Creds { uid, gid: uid, groups: vec![random.random_range(0..3)] }
}

fn order_point(random: &mut StdRng) -> pb::OrderPoint {
    let time = maybe(random, time).and_then(|set| set.time);
    pb::OrderPoint { version: small(random).into(), time, size: maybe(random, place) }
}

fn byte_range(random: &mut StdRng) -> pb::ByteRange {
    pb::ByteRange { start: place(random), end: place(random) }
}
