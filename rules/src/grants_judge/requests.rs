//! A generator for each operation and each query. A new message does not compile until it has its line here.

use super::draw::Draw;
use super::world::{SOURCE, VOLUME, token_id};
use crate::apply::ahead;
use crate::store::inode_record::Inode;
use crate::store::{kind, read};
use holdfast_proto::pb::{self, group_query::About, mutation::Op, query::Ask};

pub type Generator<T> = fn(&mut Draw<'_>) -> T;

macro_rules! generators {
    ($all:ident, $blanks:ident, $wire:ident: $($variant:ident => $make:expr,)*) => {
        pub const $all: &[Generator<$wire>] = &[$(|draw| {
            let make: Generator<_> = $make;
            $wire::$variant(make(draw))
        },)*];

        /// An empty message of each kind, in the same order.
        pub fn $blanks() -> Vec<$wire> {
            // This match makes the compiler ask for each variant.
            let _is_complete = |wire: &$wire| match wire { $($wire::$variant(_) => (),)* };
            vec![$($wire::$variant(Default::default()),)*]
        }
    };
}

/// The generators of the operations that a mount may send as steps.
pub fn steps() -> Vec<Generator<Op>> {
    OPS.iter().zip(blank_ops()).filter(|(_, op)| ahead::is_possible(op)).map(|(make, _)| *make).collect()
}

/// For a message that is refused whatever it says.
fn blank<T: Default>(_: &mut Draw<'_>) -> T {
    T::default()
}

generators! { OPS, blank_ops, Op:
    Create => |d| pb::CreateOp { parent: d.dir(), name: d.name(), mode: 0o644, ..Default::default() },
    Tmpfile => |d| pb::TmpfileOp { parent: d.dir(), mode: 0o644, umask: 0 },
    Mkdir => |d| pb::MkdirOp { parent: d.dir(), name: d.name(), mode: 0o755, umask: 0 },
    Mknod => |d| pb::MknodOp { parent: d.dir(), name: d.name(), kind: pb::FileKind::Fifo.into(), ..Default::default() },
    Symlink => |d| pb::SymlinkOp { parent: d.dir(), name: d.name(), target: d.name() },
    Link => |d| pb::LinkOp { ino: d.file(), new_parent: d.dir(), new_name: d.name(), from_trash: d.one_in(2) },
    Relink => |d| pb::RelinkOp { ino: d.file(), new_parent: d.dir(), new_name: d.name(), ..Default::default() },
    Untrash => |d| {
        let (ino, dir) = (d.file(), d.dir());
        let key = Some(pb::RemovalKey { dir, id: ino });
        let entry = pb::Returning { key, ino, new_parent: dir, new_name: d.name(), restores_mtime: false };
        pb::UntrashOp { top: dir, of_all: true, entries: vec![entry], ..Default::default() }
    },
    Unlink => |d| {
        let (parent, name) = d.entry(|inode| !inode.is_dir());
        pb::UnlinkOp { parent, name, ..Default::default() }
    },
    UnlinkMany => |d| {
        let (parent, name) = d.entry(|inode| !inode.is_dir());
        pb::UnlinkManyOp { parent, names: vec![name, d.name()], remover: None }
    },
    Rmdir => |d| {
        let (parent, name) = d.entry(|inode| inode.is_dir() && inode.entries == 0);
        pb::RmdirOp { parent, name, remover: None }
    },
    Rename => rename,
    Setattr => |d| {
        let size = d.pick(&[None, None, Some(60)]);
        pb::SetattrOp { ino: d.ino(), mode: Some(d.pick(&[0o700, 0o755])), size, ..Default::default() }
    },
    CommitWrite => |d| pb::CommitWriteOp { ino: d.file(), slices: d.some(Draw::piece), ..Default::default() },
    Fallocate => |d| pb::FallocateOp { ino: d.file(), offset: 10, len: 400, mode: d.pick(&[0, 3]) },
    CopyFileRange => |d| pb::CopyFileRangeOp { ino_in: d.file(), ino_out: d.file(), len: 80, ..Default::default() },
    SetXattr => |d| pb::SetXattrOp { ino: d.ino(), name: d.xattr_name(), ..Default::default() },
    RemoveXattr => |d| pb::RemoveXattrOp { ino: d.with(kind::XATTR), name: d.xattr_name() },
    TouchAtimes => |d| pb::TouchAtimesOp { reads: d.some(|d| pb::AtimeRead { ino: d.ino(), ..Default::default() }) },
    Finish => |d| pb::FinishOp { files: d.some(file_version) },
    ReportLosses => |d| {
        let files = d.some(|d| pb::LostFile { ino: d.ino(), ..Default::default() });
        pb::ReportLossesOp { files, unnamed: d.pick(&[0, 1]) }
    },
    SetQuota => |d| {
        let limits = Some(pb::QuotaLimits { capacity_bytes: 1 << 41, inodes_max: 0 });
        pb::SetQuotaOp { ino: d.quota(), limits }
    },
    JoinQuota => |d| pb::JoinQuotaOp { inos: vec![d.uncounted()] },
    BeginClone => |d| {
        let ino = d.such(|inode| inode.is_dir() && inode.entries <= 3);
        pb::BeginCloneOp { ino, parent: d.dir(), name: "clone".into(), read_only: d.one_in(2) }
    },
    ContinueClone => |d| pb::ContinueCloneOp { id: d.clone_job().0 },
    FinishClone => |d| {
        let (id, parent) = d.clone_job();
        pb::FinishCloneOp { id, parent, name: d.name() }
    },
    CancelClone => |d| pb::CancelCloneOp { id: if d.one_in(3) { d.clone_job().0 } else { 0 } },
    RemoveSnapshot => |d| {
        let (parent, name) = d.entry(|inode| inode.is_dir() && inode.read_only);
        pb::RemoveSnapshotOp { parent, name }
    },
    SetLock => |d| pb::SetLockOp {
        ino: d.file(),
        owner: 1,
        kind: pb::LockKind::Range.into(),
        mode: d.pick(&[pb::LockMode::Shared, pb::LockMode::Exclusive]).into(),
        range: Some(RANGE),
        wait: d.pick(&[0, 1]),
        delegate: d.one_in(2),
        ..Default::default()
    },
    CancelLock => |d| pb::CancelLockOp { ino: d.with(kind::LOCK), wait: 1 },
    DropLocks => |d| pb::DropLocksOp { ino: d.with(kind::LOCK), owners: d.pick(&[vec![], vec![1]]) },
    ReturnLocks => |d| {
        let ino = d.with(kind::LOCK);
        let delegation = read::locks(&d.world.state, VOLUME, ino).expect("reads").delegation;
        let since = delegation.map_or(0, |delegation| delegation.since);
        pb::ReturnLocksOp { ino, delegation: Some(pb::Delegation { since, locks: Vec::new() }), unused: false }
    },
    RetakeLocks => |d| {
        let ino = d.with(kind::LAPSED);
        let lapsed = read::lapsed(&d.world.state, VOLUME, ino).expect("reads");
        let session = lapsed.and_then(|lapsed| lapsed.locks.held().next().map(|held| held.owner.session));
        pb::RetakeLocksOp { ino, session: session.unwrap_or_default(), locks: Vec::new() }
    },
    Hold => |d| pb::HoldOp { through_index: d.world.index, inos: d.some(|d| d.such(Inode::is_orphan)) },
    Release => |d| pb::ReleaseOp { inos: vec![d.such(Inode::is_orphan)] },
    PurgeSlices => |d| pb::PurgeSlicesOp { slice_ids: d.numbers(kind::DELETED) },
    Pack => |d| d.pack(),
    Import => |d| {
        let object = pb::ImportedObject {
            key: "imported".into(),
            version: "1".into(),
            size: 100,
            modified: Some(pb::TimeSpec::default()),
            slice_id: d.slice_id(),
            ..Default::default()
        };
        pb::ImportOp { top: d.dir(), source: SOURCE, objects: vec![object], ..Default::default() }
    },
    Own => |d| pb::OwnOp { ino: d.dir() },
    Ahead => |d| d.ahead(false),
    CreateToken => |d| {
        let id = token_id(d.world.index);
        pb::CreateTokenOp { id, root: d.dir(), lifetime_s: 2, ..Default::default() }
    },
    ChangeToken => |d| pb::ChangeTokenOp { id: d.token(), lifetime_s: Some(3600), ..Default::default() },
    CloseSession => blank,
    // No session may send the others.
    Reclaim => |d| pb::ReclaimOp { volume: VOLUME, inos: d.some(Draw::ino), answered_through: Some(d.world.index) },
    ExpireSessions => |_| pb::ExpireSessionsOp { sessions: vec![1], timed_out: false },
    ConfigVolume => |_| pb::ConfigVolumeOp { name: "vol".into(), trash_days: Some(9), ..Default::default() },
    EnforceAccess => |_| pb::EnforceAccessOp { enforced: false },
    RevokeAccess => |_| pb::RevokeAccessOp { client: "two".into(), volume: None },
    GrantAccess => blank,
    RevokeKey => blank,
    ChangeMachine => blank,
    TendTokens => blank,
    OpenSession => blank,
    FormatVolume => blank,
    RestoreVolume => blank,
    RemoveVolume => blank,
    SetSource => blank,
    SetReplica => blank,
    NoteReplica => blank,
    NoteCustody => blank,
    Catalog => blank,
    ReleaseSlices => blank,
    AgeBackups => blank,
    EvictTrash => blank,
    NoteBackup => blank,
    NoteCheck => blank,
    LeaseUpkeep => blank,
    Repair => blank,
    EmptyTrash => blank,
    Sweep => blank,
    CountQuotas => blank,
    CountTotals => blank,
    TendChanges => blank,
    Seize => blank,
    Found => blank,
    AddNode => blank,
    RemoveNode => blank,
    JoinNode => blank,
    AdmitNode => blank,
    RaiseLevel => blank,
}

generators! { ASKS, blank_asks, Ask:
    Lookup => |d| match d.pick(&[0, 0, 1, 2]) {
        0 => {
            let (parent, name) = d.entry(|_| true);
            pb::LookupQuery { parent, name }
        }
        1 => pb::LookupQuery { parent: d.such(|inode| inode.is_dir() && inode.is_orphan()), name: "..".into() },
        _ => pb::LookupQuery { parent: d.dir(), name: d.pick(&[".", "..", ".trash"]).into() },
    },
    Getattr => |d| pb::GetattrQuery { ino: d.ino() },
    Open => |d| pb::OpenQuery { ino: d.file() },
    Readlink => |d| pb::ReadlinkQuery { ino: d.with(kind::SYMLINK) },
    Readdir => |d| pb::ReaddirQuery { ino: d.dir(), after: 0, bytes_max: 1 << 16, with_attrs: d.one_in(2) },
    GetXattr => |d| pb::GetXattrQuery { ino: d.with(kind::XATTR), name: d.xattr_name() },
    ListXattr => |d| pb::ListXattrQuery { ino: d.with(kind::XATTR) },
    GetLock => |d| {
        let mode = pb::LockMode::Exclusive.into();
        pb::GetLockQuery { ino: d.with(kind::LOCK), owner: 2, mode, range: Some(RANGE) }
    },
    LockWait => |d| pb::LockWaitQuery { session: d.pick(&[1, d.scope.id]), ino: d.with(kind::LOCK), wait: 1 },
    Quotas => |d| pb::QuotasQuery { after: 0, ino: if d.one_in(2) { 0 } else { d.quota() } },
    OrphanUse => |d| pb::OrphanUseQuery { ino: d.file() },
    Statfs => |d| pb::StatfsQuery { ino: d.ino() },
    OwnQuotas => |d| pb::OwnQuotasQuery { ino: d.ino() },
    Who => |d| pb::WhoQuery { ino: d.with(kind::LOCK), ..Default::default() },
    ReadSlices => |d| pb::ReadSlicesQuery { ino: d.file(), to: 1000, ..Default::default() },
    DeletedSlices => |_| pb::DeletedSlicesQuery { count_max: 100, ..Default::default() },
    Inline => |_| pb::InlineQuery { after: None, bytes_max: 1 << 16 },
    Owned => |d| pb::OwnedQuery { ino: d.such(|inode| inode.owner != 0), after: 0 },
    ScanSlices => |d| {
        let after = d.one_in(2).then(|| pb::PieceKey { ino: d.file(), chunk: 0, order: 0 });
        pb::ScanSlicesQuery { after, count_max: 100, count_pieces: true, ino: if d.one_in(4) { 0 } else { d.file() } }
    },
    Source => |d| pb::SourceQuery { source: SOURCE, ino: if d.one_in(4) { 0 } else { d.with(kind::SLICE) }, chunk: 0 },
    Occupants => |d| {
        let (top, name) = d.entry(|_| true);
        pb::OccupantsQuery { top, keys: vec![name] }
    },
    Totals => |d| pb::TotalsQuery { ino: d.dir(), after: if d.one_in(2) { Vec::new() } else { d.some(Draw::dir) } },
    Group => |d| {
        let member = pb::GroupMember { address: "host:1".into(), ..Default::default() };
        let about = d.pick(&[About::Members(0), About::Serves(member), About::Reader("client/two".into())]);
        pb::GroupQuery { group: "g".into(), about: Some(about), ..Default::default() }
    },
    Changes => |d| pb::ChangesQuery { from_oldest: true, root: d.dir(), ..Default::default() },
    Follow => |d| {
        let files = d.some(|d| pb::FileVersion { ino: d.file(), data_version: 0 });
        pb::FollowQuery { files, closed: Vec::new() }
    },
    Digests => |d| pb::DigestsQuery { ino: d.dir(), after: 0 },
    Removals => |d| pb::RemovalsQuery { dirs: d.some(Draw::dir), of_all: true, ..Default::default() },
    Prefetch => |d| {
        let starts = d.some(|d| pb::PrefetchStart { ino: d.dir(), after: 0 });
        pb::PrefetchQuery { starts, budget: 1 << 16, with_pieces: true, ..Default::default() }
    },
    Listings => |d| {
        let starts = d.some(|d| pb::ListingStart { ino: d.dir(), after: 0 });
        pb::ListingsQuery { starts, detail: d.pick(&[0, 1, 2, 3]) }
    },
    Volume => |d| pb::VolumeQuery { name: d.pick(&["vol", "other"]).into(), without_sessions: false },
    Tokens => blank,
    Proxy => |d| {
        let session = d.pick(&[0, 0, d.scope.id]);
        pb::ProxyQuery { token: d.token(), session, ino: d.file(), to: 1000, ..Default::default() }
    },
    ListVolumes => blank,
}

const RANGE: pb::LockRange = pb::LockRange { first: 0, last: 9 };

fn rename(draw: &mut Draw<'_>) -> pb::RenameOp {
    let (parent, name) = draw.entry(|_| true);
    let (new_parent, new_name) = if draw.one_in(3) { draw.entry(|_| true) } else { (draw.dir(), draw.name()) };
    let flags = draw.pick(&[0, 0, 0, libc::RENAME_EXCHANGE, libc::RENAME_WHITEOUT]);
    pb::RenameOp { parent, name, new_parent, new_name, flags, condition: None }
}

fn file_version(draw: &mut Draw<'_>) -> pb::FileVersion {
    let ino = draw.file();
    pb::FileVersion { ino, data_version: draw.inode(ino).map_or(0, |file| file.data_version) }
}
