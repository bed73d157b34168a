//! Pure: the kinds of findings. Scripts depend on their codes, so a released code never changes.

macro_rules! kinds {
    ($($name:ident = $code:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($name,)*
        }

        impl Kind {
            pub fn code(self) -> &'static str {
                match self {
                    $(Kind::$name => $code,)*
                }
            }
        }
    };
}

kinds! {
    // The cluster.
    NoLeader = "no-leader",
    NoRoom = "no-room",
    FewVoters = "few-voters",
    VersionsDiffer = "versions-differ",
    GrantsNotEnforced = "grants-not-enforced",
    OneAuthority = "one-authority",
    ClientCertificate = "client-certificate",
    // One node.
    NodeDown = "node-down",
    NodeOfOtherCluster = "node-of-other-cluster",
    NodeNoMember = "node-no-member",
    NodeSick = "node-sick",
    NodeDiskFull = "node-disk-full",
    NodeDiskSlow = "node-disk-slow",
    NodeLearner = "node-learner",
    NodeNotReady = "node-not-ready",
    NodeBehind = "node-behind",
    NodeUnfit = "node-unfit",
    NodeCertificate = "node-certificate",
    LinkCut = "link-cut",
    DnsFails = "dns-fails",
    // One volume.
    CapacityUsed = "capacity-used",
    InodesUsed = "inodes-used",
    UnsavedData = "unsaved-data",
    LostData = "lost-data",
    NoBackup = "no-backup",
    BackupOld = "backup-old",
    BackupStopped = "backup-stopped",
    OwnerInDoubt = "owner-in-doubt",
    CheckFails = "check-fails",
    CheckOverdue = "check-overdue",
    ReplicaBehind = "replica-behind",
    ReplicaDropped = "replica-dropped",
    ReplicaPromoted = "replica-promoted",
    SnapshotsDropped = "snapshots-dropped",
    SnapshotsStopped = "snapshots-stopped",
    MuchRemovedData = "much-removed-data",
    PlainBackups = "plain-backups",
    BucketOpen = "bucket-open",
    OneCopy = "one-copy",
    NoUpkeep = "no-upkeep",
    NoTrash = "no-trash",
    WrongRights = "wrong-rights",
    OneBackupKey = "one-backup-key",
    NoProxy = "no-proxy",
    // The probe of a volume.
    BucketUnreachable = "bucket-unreachable",
    BucketUnwritable = "bucket-unwritable",
    BackupUnreadable = "backup-unreadable",
    BlocksUnreadable = "blocks-unreadable",
    // The machine of `holdfast doctor`.
    NotConfigured = "not-configured",
    TlsFiles = "tls-files",
    OwnCertificate = "own-certificate",
    VolumesUnavailable = "volumes-unavailable",
    Clock = "clock",
    NoFuse = "no-fuse",
    KernelTimeLimit = "kernel-time-limit",
    DeadMount = "dead-mount",
    MountWaits = "mount-waits",
    MountRefused = "mount-refused",
    ProxyRefused = "proxy-refused",
    UnitMissing = "unit-missing",
    UnitDisabled = "unit-disabled",
    UnitStopped = "unit-stopped",
    UnitFails = "unit-fails",
    UnitOptions = "unit-options",
}
