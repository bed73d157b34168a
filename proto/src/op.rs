//! The table of all operations and questions: message, name, reply, and who may send it. `apply`, `query` and `rpc`
//! read it, so that an operation is classified here and nowhere else. A new one does not compile before it has its
//! line.

use crate::pb::{self, mutation, query};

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

macro_rules! table {
    ($trait:ident, $module:ident, $wire:ident, $name_of:ident, $sender_of:ident:
     $($message:ident => $variant:ident, $name:literal, $reply:ident, $sender:ident;)*) => {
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
    ($($message:ident => $variant:ident, $name:literal, $reply:ident, $sender:ident, $impact:ident;)*) => {
        table! { Op, mutation, Op, op_name, op_sender:
            $($message => $variant, $name, $reply, $sender;)*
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
    CreateOp => Create, "create", EntryReply, User, Grows;
    TmpfileOp => Tmpfile, "tmpfile", EntryReply, User, Grows;
    MkdirOp => Mkdir, "mkdir", EntryReply, User, Grows;
    MknodOp => Mknod, "mknod", EntryReply, User, Grows;
    SymlinkOp => Symlink, "symlink", EntryReply, User, Grows;
    LinkOp => Link, "link", EntryReply, User, Grows;
    UnlinkOp => Unlink, "unlink", RemovedReply, User, Changes;
    RelinkOp => Relink, "relink", EntryReply, User, Grows;
    UnlinkManyOp => UnlinkMany, "unlink_many", UnlinkManyReply, User, Changes;
    RmdirOp => Rmdir, "rmdir", RemovedReply, User, Changes;
    RenameOp => Rename, "rename", RemovedReply, User, Changes;
    SetattrOp => Setattr, "setattr", EntryReply, User, Changes;
    CommitWriteOp => CommitWrite, "commit_write", EntryReply, User, Grows;
    FallocateOp => Fallocate, "fallocate", RangeReply, User, Grows;
    CopyFileRangeOp => CopyFileRange, "copy_file_range", RangeReply, User, Grows;
    SetXattrOp => SetXattr, "set_xattr", EntryReply, User, Grows;
    RemoveXattrOp => RemoveXattr, "remove_xattr", EntryReply, User, Changes;
    SetQuotaOp => SetQuota, "set_quota", Empty, User, Changes;
    JoinQuotaOp => JoinQuota, "join_quota", Empty, User, Changes;
    CountQuotasOp => CountQuotas, "count_quotas", Empty, Leader, Changes;
    CountTotalsOp => CountTotals, "count_totals", Empty, Leader, Changes;
    BeginCloneOp => BeginClone, "begin_clone", CloneReply, User, Grows;
    ContinueCloneOp => ContinueClone, "continue_clone", CloneReply, User, Grows;
    FinishCloneOp => FinishClone, "finish_clone", EntryReply, User, Changes;
    CancelCloneOp => CancelClone, "cancel_clone", Empty, User, Changes;
    RemoveSnapshotOp => RemoveSnapshot, "remove_snapshot", RemovedReply, User, Changes;
    SweepOp => Sweep, "sweep", Empty, Leader, Changes;
    TouchAtimesOp => TouchAtimes, "touch_atimes", Empty, Session, Changes;
    FinishOp => Finish, "finish", Empty, Session, Changes;
    ReportLossesOp => ReportLosses, "report_losses", Empty, Session, Changes;
    TendChangesOp => TendChanges, "tend_changes", Empty, Leader, Changes;
    NoteCheckOp => NoteCheck, "note_check", NoteCheckReply, Admin, Keeps;
    LeaseUpkeepOp => LeaseUpkeep, "lease_upkeep", LeaseUpkeepReply, Admin, Keeps;
    SetLockOp => SetLock, "set_lock", SetLockReply, Session, Keeps;
    CancelLockOp => CancelLock, "cancel_lock", CancelLockReply, Session, Keeps;
    DropLocksOp => DropLocks, "drop_locks", Empty, Session, Keeps;
    RetakeLocksOp => RetakeLocks, "retake_locks", Empty, Session, Keeps;
    ReturnLocksOp => ReturnLocks, "return_locks", Empty, Session, Keeps;
    HoldOp => Hold, "hold", Empty, Session, Keeps;
    ReleaseOp => Release, "release", Empty, Session, Keeps;
    ReclaimOp => Reclaim, "reclaim", Empty, Leader, Changes;
    PurgeSlicesOp => PurgeSlices, "purge_slices", Empty, Session, Changes;
    PackOp => Pack, "pack", Empty, Session, Changes;
    ImportOp => Import, "import", ImportReply, User, Grows;
    SetSourceOp => SetSource, "set_source", Empty, Anyone, Changes;
    OpenSessionOp => OpenSession, "open_session", OpenSessionReply, Anyone, Keeps;
    CloseSessionOp => CloseSession, "close_session", Empty, Session, Keeps;
    ExpireSessionsOp => ExpireSessions, "expire_sessions", Empty, Leader, Keeps;
    FormatVolumeOp => FormatVolume, "format_volume", VolumeReply, Anyone, Grows;
    ConfigVolumeOp => ConfigVolume, "config_volume", VolumeReply, Anyone, Changes;
    SetReplicaOp => SetReplica, "set_replica", Empty, Anyone, Changes;
    NoteReplicaOp => NoteReplica, "note_replica", NoteReplicaReply, Anyone, Keeps;
    NoteCustodyOp => NoteCustody, "note_custody", NoteCustodyReply, Anyone, Keeps;
    CatalogOp => Catalog, "catalog", CatalogReply, Anyone, Keeps;
    ReleaseSlicesOp => ReleaseSlices, "release_slices", Empty, Anyone, Keeps;
    AgeBackupsOp => AgeBackups, "age_backups", Empty, Leader, Keeps;
    EvictTrashOp => EvictTrash, "evict_trash", EvictTrashReply, Leader, Changes;
    RepairOp => Repair, "repair", RepairOpReply, Leader, Changes;
    EmptyTrashOp => EmptyTrash, "empty_trash", Empty, Leader, Changes;
    FoundOp => Found, "found", Empty, Leader, Keeps;
    AddNodeOp => AddNode, "add_node", Empty, Admin, Keeps;
    RemoveNodeOp => RemoveNode, "remove_node", Empty, Admin, Keeps;
    JoinNodeOp => JoinNode, "join_node", Empty, Leader, Keeps;
    AdmitNodeOp => AdmitNode, "admit_node", Empty, Leader, Keeps;
    RaiseLevelOp => RaiseLevel, "raise_level", Empty, Leader, Keeps;
    OwnOp => Own, "own", OwnReply, Session, Changes;
    AheadOp => Ahead, "ahead", AheadReply, Session, Changes;
    SeizeOp => Seize, "seize", Empty, Leader, Keeps;
    GrantAccessOp => GrantAccess, "grant_access", Empty, Admin, Keeps;
    RevokeAccessOp => RevokeAccess, "revoke_access", Empty, Admin, Keeps;
    RevokeKeyOp => RevokeKey, "revoke_key", Empty, Admin, Keeps;
    ChangeMachineOp => ChangeMachine, "change_machine", Empty, Admin, Keeps;
    CreateTokenOp => CreateToken, "create_token", Token, Session, Grows;
    ChangeTokenOp => ChangeToken, "change_token", Token, Session, Changes;
    TendTokensOp => TendTokens, "tend_tokens", Empty, Leader, Keeps;
    EnforceAccessOp => EnforceAccess, "enforce_access", Empty, Admin, Keeps;
    RestoreVolumeOp => RestoreVolume, "restore_volume", Empty, Admin, Grows;
    RemoveVolumeOp => RemoveVolume, "remove_volume", RemoveVolumeReply, Admin, Changes;
    NoteBackupOp => NoteBackup, "note_backup", Empty, Admin, Keeps;
}

table! { Ask, query, Ask, ask_name, ask_sender:
    LookupQuery => Lookup, "lookup", EntryReply, Session;
    GetattrQuery => Getattr, "getattr", EntryReply, Session;
    OpenQuery => Open, "open", EntryReply, Session;
    ReadlinkQuery => Readlink, "readlink", ReadlinkReply, Session;
    ReaddirQuery => Readdir, "readdir", ReaddirReply, Session;
    GetXattrQuery => GetXattr, "get_xattr", XattrReply, Session;
    ListXattrQuery => ListXattr, "list_xattr", ListXattrReply, Session;
    GetLockQuery => GetLock, "get_lock", GetLockReply, Session;
    LockWaitQuery => LockWait, "lock_wait", LockWaitReply, Session;
    QuotasQuery => Quotas, "quotas", QuotasReply, Session;
    StatfsQuery => Statfs, "statfs", StatfsReply, Session;
    ReadSlicesQuery => ReadSlices, "read_slices", ReadSlicesReply, Session;
    LseekQuery => Lseek, "lseek", LseekReply, Session;
    DeletedSlicesQuery => DeletedSlices, "deleted_slices", DeletedSlicesReply, Session;
    InlineQuery => Inline, "inline", InlineReply, Session;
    OwnedQuery => Owned, "owned", OwnedReply, Session;
    ScanSlicesQuery => ScanSlices, "scan_slices", ScanSlicesReply, Session;
    SourceQuery => Source, "source", SourceReply, Session;
    OccupantsQuery => Occupants, "occupants", OccupantsReply, Session;
    TotalsQuery => Totals, "totals", TotalsReply, Session;
    GroupQuery => Group, "group", GroupReply, Session;
    ChangesQuery => Changes, "changes", ChangesReply, Session;
    FollowQuery => Follow, "follow", FollowReply, Session;
    DigestsQuery => Digests, "digests", DigestsReply, Session;
    GuessQuery => Guess, "guess", GuessReply, Session;
    TokensQuery => Tokens, "tokens", TokensReply, Session;
    ProxyQuery => Proxy, "proxy", ProxyReply, Session;
    VolumeQuery => Volume, "volume", VolumeStatusReply, Anyone;
    ListVolumesQuery => ListVolumes, "list_volumes", ListVolumesReply, Anyone;
}
