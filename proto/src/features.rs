//! The table of features, and the level that brings each. A released feature keeps its level.
//!
#![doc = include_str!("upgrades.md")]

/// A rule, record or operation that a cluster has only from some level on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Sessions own directories, and their mounts work ahead of the cluster.
    Owners,
    /// Clones and snapshots.
    Clones,
    /// Quotas of users and groups.
    AccountQuotas,
    /// One operation unlinks several names.
    UnlinkMany,
    /// Each change of a file's data within one log entry has a version of its own.
    DistinctVersions,
    /// A commit moves appended data to the end of the file.
    MovedAppends,
    /// A commit carries the time of the write.
    WriteTimes,
    /// A volume can move to another bucket.
    MovedBuckets,
    /// The last step of a restore also protects the objects of older backups.
    RestoreKeepsBackups,
    /// The trash records every removed name in full, and which directories lost something that it could not keep.
    TrashNotes,
    /// A directory keeps its quota in the trash.
    TrashKeepsQuotas,
    /// Snapshots that root makes count in no quota of a user or group.
    UnchargedSnapshots,
    /// A snapshot leaves out the snapshots that lie in its source.
    SnapshotsSkipSnapshots,
    /// Nodes send each other compressed checkpoints.
    CompressedCheckpoints,
    /// Files show objects of other buckets.
    Imports,
    /// A session gets a directory only after its owner has returned it.
    OwnersWait,
    /// Each directory has the totals of its entries.
    Totals,
    /// A load sends the two halves of a name apart.
    HalfNames,
    /// A mutation or an open of another process with a copy of the session is not taken for a retry.
    CopiedSessions,
    /// A file in the trash takes no link, and a directory there stays within the grants that it was in.
    HiddenTrash,
    /// A session that uses none of the orphans in a question answers without a log entry.
    UnloggedAnswers,
    /// Of the reads that many mounts report with `relatime`, only the first moves the access time.
    RelativeAtimes,
    /// A source of imports can get another URL.
    MovedSources,
    /// Everybody may make a whiteout, as since Linux 5.8.
    Whiteouts,
    /// What is in a snapshot keeps its times of change and of birth, and knows the inode that it shows.
    SnapshotTimes,
    /// Files that are immutable or append-only.
    FileFlags,
    /// Files that are made without a name.
    Tmpfiles,
    /// Change logs, followed files, and the digests of a directory.
    Changes,
    /// The key of a certificate can be revoked.
    Revocations,
    /// A restore brings grants back.
    RestoredAccess,
    /// The record of a volume's backups knows of moves and recoveries.
    PlacedBackups,
    /// The results of periodic checks, and the lease of `holdfast upkeep`.
    Checks,
    /// No limit refuses the commit of data that write(2) has accepted.
    AcceptedWrites,
    /// A client gets the locks of a session that has timed out back, if nobody has taken them.
    LapsedLocks,
    /// Volumes have replicas in other buckets.
    Replicas,
    /// The lapsed locks of a delegation survive locks that do not conflict with them, and a retake can be repeated.
    LapsedDelegations,
    /// The room that the trash takes counts as free, and its oldest files are evicted when a volume needs the room.
    TrashEviction,
    /// A grant for a directory also limits steps, packs, slice ids, clones under way, and the quotas of an allowance.
    StrictGrants,
    /// The cluster withholds deletions while it does not own a volume's objects. Volumes have a retention of backups.
    Custody,
    /// Readers and writers have their own credentials for the store.
    RoleKeys,
    /// The cluster has a catalog of each volume's backups. Pins never expire, and outages do not age backups.
    Catalog,
    /// Each run of a node skips a random range of session numbers.
    SessionGaps,
    /// The trash of a full volume still takes removals, and evicts first from the user who has the most there.
    FairTrash,
    /// A clone notes only keys that its source may contain. The sweep of notes continues where it has stopped.
    FewerCloneNotes,
    /// The cluster knows the keys of invited machines. It revokes them by name, and when their invitations expire.
    Machines,
    /// The cluster records the last probe of each volume.
    Probes,
    /// A rename or an unlink can require that a name still has a certain version of a file.
    ConditionalNames,
    /// A restore keeps the data versions of files.
    RestoredVersions,
    /// A snapshot takes a tree of any depth, and users leave one clone slot to root.
    DeepSnapshots,
    /// Files with the flag `s` of chattr(1), and unwritten scratch files, bypass the trash.
    TrashExemptions,
    /// A load takes slice ids of JuiceFS from 2^32 on.
    WideJuicefsIds,
    /// A commit without slices can move the mtime of a file whose data is still in its writer's buffers.
    AnnouncedWrites,
    /// A secret opens one directory for a limited time, through a proxy.
    Tokens,
    /// The walks of a request, and the steps of a batch, have a budget in each log entry.
    RequestBudgets,
    /// A token is limited by rates and refunded for removals. It ends with its directory, reaches no file that was
    /// removed before its creation, and sets no security attribute.
    TokenRates,
    /// A commit says whether a program has seen the time of its write. If none has, the ctime is that of the commit.
    CommitCtimes,
    /// A pack joins pieces across small holes.
    PackedHoles,
    /// A directory can have locks of flock(2).
    DirectoryLocks,
    /// A truncation to the same size raises the data version too.
    TruncationVersions,
    /// A conditional commit that appends is not superseded by other appends.
    LateAppends,
    /// A session that has timed out or was evicted keeps the replies of its slots.
    LapsedSlots,
    /// The cluster records the losses of data that clients had accepted.
    Losses,
    /// The trash records who has removed each name, and one operation brings many back.
    Removals,
    /// Only files and directories have the flag `s` of chattr(1). All else follows the flag of its directory.
    FlaglessLinks,
    /// The cluster records which machines offer to run the upkeep, and which keys they have.
    UpkeepMachines,
    /// The cluster keeps the key of an encrypted volume's backups.
    DerivedKeys,
    /// The cluster records how far the newest backup was verified, and which replicas a restore has dropped.
    BackupFindings,
    /// The leader says whether other sessions may be using an orphan.
    OrphanUse,
    /// A session may grant as many locks of a file by itself as the cluster would.
    WideDelegations,
    /// One query lists several directories.
    Listings,
    /// The trash has a size limit of its own.
    TrashLimit,
    /// Schedules of snapshots are settings of a volume.
    SnapshotSchedules,
    /// The cluster keeps the last report on the usage of each volume.
    UsageReports,
    /// A user can ask who has a file, and for their own quotas.
    UserQueries,
    /// The cluster records which ranges of a file have changed, so a commit can give way to just those bytes.
    WriteHistory,
    /// A client's next session may commit the slices of one that has timed out, and `gc` spares them meanwhile.
    SliceTakeover,
    /// The record of a removal has the name of the program.
    ProgramNames,
    /// A truncation or a copy can depend on the data version of its file.
    ExpectedVersions,
}

impl Feature {
    /// The level that brings the feature. Version 0.1 has level 0, and each later minor version has one more.
    pub const fn level(self) -> u32 {
        use Feature::*;
        match self {
            Owners | Clones | AccountQuotas | UnlinkMany | DistinctVersions => 1,
            MovedAppends | WriteTimes | MovedBuckets | RestoreKeepsBackups => 1,
            TrashNotes | TrashKeepsQuotas | UnchargedSnapshots => 2,
            SnapshotsSkipSnapshots | CompressedCheckpoints | Imports | OwnersWait | Totals | HalfNames => 2,
            CopiedSessions | HiddenTrash => 3,
            UnloggedAnswers | RelativeAtimes => 3,
            MovedSources | Whiteouts | SnapshotTimes => 3,
            FileFlags | Tmpfiles | Changes => 3,
            Revocations => 4,
            RestoredAccess | PlacedBackups | Replicas => 4,
            Checks | AcceptedWrites | LapsedLocks => 4,
            TrashEviction | StrictGrants | Custody | RoleKeys | LapsedDelegations => 5,
            Catalog | SessionGaps | FairTrash | FewerCloneNotes => 6,
            Machines | Probes | Tokens => 7,
            DeepSnapshots | TrashExemptions | WideJuicefsIds | AnnouncedWrites => 7,
            RequestBudgets | TokenRates => 8,
            Removals | FlaglessLinks => 8,
            ConditionalNames | RestoredVersions => 8,
            CommitCtimes | PackedHoles | DirectoryLocks | UpkeepMachines => 8,
            TruncationVersions | LateAppends | LapsedSlots | Losses => 8,
            OrphanUse | WideDelegations | Listings => 8,
            DerivedKeys | BackupFindings => 8,
            TrashLimit | SnapshotSchedules | UsageReports | UserQueries => 8,
            WriteHistory | SliceTakeover | ProgramNames | ExpectedVersions => 9,
        }
    }

    /// Whether a cluster of this level has the feature.
    pub const fn is_at(self, level: u32) -> bool {
        level >= self.level()
    }
}
