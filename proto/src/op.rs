//! The table of all operations and questions: message, name, reply, who may send it, and the bounds of its lists.
//! `apply`, `query` and `rpc` read it, so that an operation is classified here and nowhere else. A new one does not
//! compile before it has its line.

use crate::custody::CATALOG_ENTRIES_MAX;
use crate::limits::{
    ACCOUNTS_MAX, BACKGROUND_BATCH_MAX, COMMIT_SLICES_MAX, IMPORTS_MAX, LOCK_OWNERS_MAX, LOCKS_FILE_MAX,
    MOVE_DEPTH_MAX, PACK_PIECES_MAX, STEPS_MAX, UNLINKS_MAX, UNTRASHES_MAX, UNWRITTEN_MAX,
};
use crate::listing::STARTS_MAX;
use crate::pb::{self, mutation, query};
use crate::prefetch::LIST_MAX;

/// A mutation. Its reply is stored for its (session, slot, seq), so that a retry gets the same one.
pub trait Op: Clone + Send + 'static {
    type Reply: prost::Message + Default + Send + 'static;
    const NAME: &'static str;
    fn into_wire(self) -> mutation::Op;
}

/// A question. It is answered linearizably and changes nothing.
pub trait Ask: Send + 'static {
    type Reply: prost::Message + Default + Send + 'static;
    const NAME: &'static str;
    fn into_wire(self) -> query::Ask;
}

/// Who may send an operation or a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A client in its session, in the name of a user: credentials are required.
    User,
    /// A client in its session, for itself.
    Session,
    /// A client without a session. Such an operation is idempotent.
    Anyone,
    /// An administrator, through the services for administrators. The node proposes it without a session.
    Admin,
    /// The leader alone, without a session.
    Leader,
}

/// What an operation does to the stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impact {
    /// Changes files or volumes, and may need more room: refused while the leader's disk is nearly full.
    Grows,
    /// Changes files or volumes, and needs hardly more room.
    Changes,
    /// Leaves files and volumes as they are. A read-only session may do this.
    Keeps,
}

/// A repeated field of a request.
#[derive(Clone, Copy, Debug)]
pub struct List {
    pub name: &'static str,
    pub len: usize,
    /// The leader refuses a longer list before it does any work.
    pub len_max: usize,
}

/// The bound of a list in an operation that no client can send.
const OF_NODE: usize = usize::MAX;

macro_rules! table {
    ($trait:ident, $module:ident, $wire:ident, $name_of:ident, $sender_of:ident, $lists_of:ident:
     $($message:ident => $variant:ident, $name:literal, $reply:ident, $sender:ident,
       [$($list:ident <= $len_max:ident),*];)*) => {
        /// Its lists, with their bounds.
        pub fn $lists_of(wire: &$module::$wire) -> Vec<List> {
            match wire {
                $($module::$wire::$variant(_message) => {
                    vec![$(List { name: stringify!($list), len: _message.$list.len(), len_max: $len_max }),*]
                })*
            }
        }

        $(impl $trait for pb::$message {
            type Reply = pb::$reply;
            const NAME: &'static str = $name;
            fn into_wire(self) -> $module::$wire { $module::$wire::$variant(self) }
        })*

        /// The name in traces and metrics.
        pub fn $name_of(wire: &$module::$wire) -> &'static str {
            match wire { $($module::$wire::$variant(_) => $name,)* }
        }

        /// Who may send it.
        pub fn $sender_of(wire: &$module::$wire) -> Sender {
            match wire { $($module::$wire::$variant(_) => Sender::$sender,)* }
        }
    };
}

/// Operations have one column more than questions: their impact.
macro_rules! operations {
    ($($message:ident => $variant:ident, $name:literal, $reply:ident, $sender:ident, $impact:ident,
       $lists:tt;)*) => {
        table! { Op, mutation, Op, op_name, op_sender, op_lists:
            $($message => $variant, $name, $reply, $sender, $lists;)*
        }

        /// What it does to the stored state.
        pub fn op_impact(op: &mutation::Op) -> Impact {
            match op {
                // Punching a hole frees room.
                mutation::Op::Fallocate(op) if op.mode & libc::FALLOC_FL_PUNCH_HOLE as u32 != 0 => Impact::Changes,
                $(mutation::Op::$variant(_) => Impact::$impact,)*
            }
        }
    };
}

operations! {
    CreateOp => Create, "create", EntryReply, User, Grows, [];
    TmpfileOp => Tmpfile, "tmpfile", EntryReply, User, Grows, [];
    MkdirOp => Mkdir, "mkdir", EntryReply, User, Grows, [];
    MknodOp => Mknod, "mknod", EntryReply, User, Grows, [];
    SymlinkOp => Symlink, "symlink", EntryReply, User, Grows, [];
    LinkOp => Link, "link", EntryReply, User, Grows, [];
    UnlinkOp => Unlink, "unlink", RemovedReply, User, Changes, [unwritten <= UNWRITTEN_MAX];
    RelinkOp => Relink, "relink", EntryReply, User, Grows, [];
    UntrashOp => Untrash, "untrash", UntrashReply, User, Changes, [entries <= UNTRASHES_MAX, left <= UNTRASHES_MAX];
    UnlinkManyOp => UnlinkMany, "unlink_many", UnlinkManyReply, User, Changes, [names <= UNLINKS_MAX];
    RmdirOp => Rmdir, "rmdir", RemovedReply, User, Changes, [];
    RenameOp => Rename, "rename", RemovedReply, User, Changes, [];
    SetattrOp => Setattr, "setattr", EntryReply, User, Changes, [];
    CommitWriteOp => CommitWrite, "commit_write", EntryReply, User, Grows,
        [slices <= COMMIT_SLICES_MAX, merged <= COMMIT_SLICES_MAX, spared <= COMMIT_SLICES_MAX];
    FallocateOp => Fallocate, "fallocate", RangeReply, User, Grows, [];
    CopyFileRangeOp => CopyFileRange, "copy_file_range", RangeReply, User, Grows, [];
    SetXattrOp => SetXattr, "set_xattr", EntryReply, User, Grows, [];
    RemoveXattrOp => RemoveXattr, "remove_xattr", EntryReply, User, Changes, [];
    SetQuotaOp => SetQuota, "set_quota", Empty, User, Changes, [];
    JoinQuotaOp => JoinQuota, "join_quota", Empty, User, Changes, [inos <= BACKGROUND_BATCH_MAX];
    CountQuotasOp => CountQuotas, "count_quotas", Empty, Leader, Changes, [numbers <= OF_NODE];
    CountTotalsOp => CountTotals, "count_totals", Empty, Leader, Changes, [];
    BeginCloneOp => BeginClone, "begin_clone", CloneReply, User, Grows, [];
    ContinueCloneOp => ContinueClone, "continue_clone", CloneReply, User, Grows, [];
    FinishCloneOp => FinishClone, "finish_clone", EntryReply, User, Changes, [];
    CancelCloneOp => CancelClone, "cancel_clone", Empty, User, Changes, [];
    RemoveSnapshotOp => RemoveSnapshot, "remove_snapshot", RemovedReply, User, Changes, [];
    SweepOp => Sweep, "sweep", Empty, Leader, Changes, [];
    TouchAtimesOp => TouchAtimes, "touch_atimes", Empty, Session, Changes, [reads <= BACKGROUND_BATCH_MAX];
    FinishOp => Finish, "finish", Empty, Session, Changes, [files <= BACKGROUND_BATCH_MAX];
    ReportLossesOp => ReportLosses, "report_losses", Empty, Session, Changes, [files <= BACKGROUND_BATCH_MAX];
    TendChangesOp => TendChanges, "tend_changes", Empty, Leader, Changes, [];
    NoteCheckOp => NoteCheck, "note_check", NoteCheckReply, Admin, Keeps, [];
    LeaseUpkeepOp => LeaseUpkeep, "lease_upkeep", LeaseUpkeepReply, Admin, Keeps, [];
    SetLockOp => SetLock, "set_lock", SetLockReply, Session, Keeps, [];
    CancelLockOp => CancelLock, "cancel_lock", CancelLockReply, Session, Keeps, [];
    DropLocksOp => DropLocks, "drop_locks", Empty, Session, Keeps, [owners <= LOCK_OWNERS_MAX];
    RetakeLocksOp => RetakeLocks, "retake_locks", Empty, Session, Keeps, [locks <= LOCKS_FILE_MAX];
    ReturnLocksOp => ReturnLocks, "return_locks", Empty, Session, Keeps, [];
    HoldOp => Hold, "hold", Empty, Session, Keeps, [inos <= BACKGROUND_BATCH_MAX];
    ReleaseOp => Release, "release", Empty, Session, Keeps, [inos <= BACKGROUND_BATCH_MAX];
    ReclaimOp => Reclaim, "reclaim", Empty, Leader, Changes, [inos <= OF_NODE];
    PurgeSlicesOp => PurgeSlices, "purge_slices", Empty, Session, Changes, [slice_ids <= BACKGROUND_BATCH_MAX];
    PackOp => Pack, "pack", Empty, Session, Changes, [pieces <= PACK_PIECES_MAX];
    ImportOp => Import, "import", ImportReply, User, Grows, [objects <= IMPORTS_MAX];
    SetSourceOp => SetSource, "set_source", Empty, Anyone, Changes, [];
    OpenSessionOp => OpenSession, "open_session", OpenSessionReply, Anyone, Keeps, [];
    CloseSessionOp => CloseSession, "close_session", Empty, Session, Keeps, [];
    ExpireSessionsOp => ExpireSessions, "expire_sessions", Empty, Leader, Keeps, [sessions <= OF_NODE];
    FormatVolumeOp => FormatVolume, "format_volume", VolumeReply, Anyone, Grows, [];
    ConfigVolumeOp => ConfigVolume, "config_volume", VolumeReply, Anyone, Changes, [];
    SetReplicaOp => SetReplica, "set_replica", Empty, Anyone, Changes, [];
    NoteReplicaOp => NoteReplica, "note_replica", NoteReplicaReply, Anyone, Keeps, [];
    NoteCustodyOp => NoteCustody, "note_custody", NoteCustodyReply, Anyone, Keeps, [];
    CatalogOp => Catalog, "catalog", CatalogReply, Anyone, Keeps, [];
    ReleaseSlicesOp => ReleaseSlices, "release_slices", Empty, Anyone, Keeps,
        [slice_ids <= BACKGROUND_BATCH_MAX, examined <= CATALOG_ENTRIES_MAX];
    AgeBackupsOp => AgeBackups, "age_backups", Empty, Leader, Keeps, [];
    EvictTrashOp => EvictTrash, "evict_trash", EvictTrashReply, Leader, Changes, [entries <= OF_NODE];
    RepairOp => Repair, "repair", RepairOpReply, Leader, Changes, [fixes <= OF_NODE];
    EmptyTrashOp => EmptyTrash, "empty_trash", Empty, Leader, Changes, [];
    FoundOp => Found, "found", Empty, Leader, Keeps, [nodes <= OF_NODE];
    AddNodeOp => AddNode, "add_node", Empty, Admin, Keeps, [];
    RemoveNodeOp => RemoveNode, "remove_node", Empty, Admin, Keeps, [];
    JoinNodeOp => JoinNode, "join_node", Empty, Leader, Keeps, [];
    AdmitNodeOp => AdmitNode, "admit_node", Empty, Leader, Keeps, [];
    RaiseLevelOp => RaiseLevel, "raise_level", Empty, Leader, Keeps, [];
    OwnOp => Own, "own", OwnReply, Session, Changes, [];
    AheadOp => Ahead, "ahead", AheadReply, Session, Changes,
        [steps <= STEPS_MAX, returned <= BACKGROUND_BATCH_MAX, quotas <= ACCOUNTS_MAX];
    SeizeOp => Seize, "seize", Empty, Leader, Keeps, [];
    GrantAccessOp => GrantAccess, "grant_access", Empty, Admin, Keeps, [];
    RevokeAccessOp => RevokeAccess, "revoke_access", Empty, Admin, Keeps, [];
    RevokeKeyOp => RevokeKey, "revoke_key", Empty, Admin, Keeps, [];
    ChangeMachineOp => ChangeMachine, "change_machine", Empty, Admin, Keeps, [];
    CreateTokenOp => CreateToken, "create_token", Token, Session, Grows, [];
    ChangeTokenOp => ChangeToken, "change_token", Token, Session, Changes, [];
    TendTokensOp => TendTokens, "tend_tokens", Empty, Leader, Keeps, [];
    EnforceAccessOp => EnforceAccess, "enforce_access", Empty, Admin, Keeps, [];
    RestoreVolumeOp => RestoreVolume, "restore_volume", Empty, Admin, Grows, [pairs <= OF_NODE, records <= OF_NODE];
    RemoveVolumeOp => RemoveVolume, "remove_volume", RemoveVolumeReply, Admin, Changes, [];
    NoteBackupOp => NoteBackup, "note_backup", Empty, Admin, Keeps, [];
}

table! { Ask, query, Ask, ask_name, ask_sender, ask_lists:
    LookupQuery => Lookup, "lookup", EntryReply, Session, [];
    GetattrQuery => Getattr, "getattr", EntryReply, Session, [];
    OpenQuery => Open, "open", EntryReply, Session, [];
    OrphanUseQuery => OrphanUse, "orphan_use", OrphanUseReply, Session, [];
    ReadlinkQuery => Readlink, "readlink", ReadlinkReply, Session, [];
    ReaddirQuery => Readdir, "readdir", ReaddirReply, Session, [];
    GetXattrQuery => GetXattr, "get_xattr", XattrReply, Session, [];
    ListXattrQuery => ListXattr, "list_xattr", ListXattrReply, Session, [];
    GetLockQuery => GetLock, "get_lock", GetLockReply, Session, [];
    LockWaitQuery => LockWait, "lock_wait", LockWaitReply, Session, [];
    QuotasQuery => Quotas, "quotas", QuotasReply, Session, [];
    OwnQuotasQuery => OwnQuotas, "own_quotas", QuotasReply, Session, [];
    WhoQuery => Who, "who", WhoHasReply, Session, [];
    StatfsQuery => Statfs, "statfs", StatfsReply, Session, [];
    ReadSlicesQuery => ReadSlices, "read_slices", ReadSlicesReply, Session, [];
    DeletedSlicesQuery => DeletedSlices, "deleted_slices", DeletedSlicesReply, Session, [];
    InlineQuery => Inline, "inline", InlineReply, Session, [];
    OwnedQuery => Owned, "owned", OwnedReply, Session, [];
    ScanSlicesQuery => ScanSlices, "scan_slices", ScanSlicesReply, Session, [];
    SourceQuery => Source, "source", SourceReply, Session, [];
    OccupantsQuery => Occupants, "occupants", OccupantsReply, Session, [keys <= IMPORTS_MAX];
    TotalsQuery => Totals, "totals", TotalsReply, Session, [after <= MOVE_DEPTH_MAX];
    GroupQuery => Group, "group", GroupReply, Session, [];
    ChangesQuery => Changes, "changes", ChangesReply, Session, [];
    FollowQuery => Follow, "follow", FollowReply, Session,
        [files <= BACKGROUND_BATCH_MAX, closed <= BACKGROUND_BATCH_MAX];
    DigestsQuery => Digests, "digests", DigestsReply, Session, [];
    RemovalsQuery => Removals, "removals", RemovalsReply, Session, [dirs <= STARTS_MAX];
    PrefetchQuery => Prefetch, "guess", PrefetchReply, Session,
        [starts <= LIST_MAX, known <= LIST_MAX, unwanted <= LIST_MAX];
    ListingsQuery => Listings, "listings", ListingsReply, Session, [starts <= STARTS_MAX];
    TokensQuery => Tokens, "tokens", TokensReply, Session, [];
    ProxyQuery => Proxy, "proxy", ProxyReply, Session, [];
    VolumeQuery => Volume, "volume", VolumeStatusReply, Anyone, [];
    ListVolumesQuery => ListVolumes, "list_volumes", ListVolumesReply, Anyone, [];
}
