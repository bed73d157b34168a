//! Planted bugs: jepsen/ or a model test must catch each of them. Without the feature `faults` they do
//! nothing, and the compiler removes them.

/// A bug that real filesystems have had. New ones go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// metad: the log is not synced before it is acknowledged.
    NoFsync,
    /// metad: every node answers queries from its own state, without asking for the leader's commit index.
    StaleReads,
    /// metad: a retried operation is applied again.
    NoDedup,
    /// metad: operations of an expired session are still applied, although its locks were given to others.
    NoFencing,
    /// metad: operations without a result are acknowledged before they are committed.
    EarlyAck,
    /// Mount: a rename is a link and an unlink.
    TwoStepRename,
    /// metad: the data of an unlinked file is freed while a client has it open.
    OrphanFreed,
    /// Mount: a slice is committed before its objects are uploaded.
    LateUpload,
    /// metad: data beyond the end of a truncated file comes back when the file grows.
    StaleTail,
    /// metad: a leader stamps files with its own clock.
    OwnClock,
    /// metad: packed data replaces what was written in its place meanwhile.
    BlindPack,
    /// metad: an object that several files share is deleted with the first of them.
    SharedFreed,
    /// metad: a directory changes without a recall from those who hold its lease.
    SilentRecall,
    /// Mount: a lock that it granted by itself is not handed over to the cluster.
    KeptLock,
    /// Mount: it goes on to answer from a lease when the leader's promise has run out.
    LongLease,
    /// Mount with --writeback: fsync does not wait for what the cluster has not done yet.
    HollowSync,
    /// Mount with --writeback: two operations are sent in the wrong order.
    SwappedSteps,
    /// Mount with --writeback: it returns a directory before it has sent what it did there.
    EarlyReturn,
    /// metad: an owner goes on in directories that were taken from it.
    BackFromDead,
    /// Mount: a process that takes over uses the slice ids of the last one again.
    ReusedIds,
    /// Mount with --writeback: a process that takes over drops the steps that were not sent, and says nothing.
    DroppedSteps,
    /// Mount: a process that takes over does the requests in flight again.
    ForgottenAnswers,
    /// Mount: a process that takes over releases all locks.
    DroppedLocks,
    /// Mount: a process that takes over does not report the data that has died.
    SilentDeath,
    /// Mount: a remount does not pass dirty data on.
    EmptyParcel,
    /// metad: a client that has only looked a file up is not asked before the file is freed.
    UnaskedReader,
    /// Mount: it does not tell a new leader which files it has seen before.
    ForgottenInterest,
    /// metad: only the writer waits for a recall. Others see the change at once.
    NarrowBarrier,
    /// metad: it does not record the leases that come with a prefetch, so it never recalls them.
    UnrecordedPrefetch,
    /// Mount: it offers a larger size only in replies, which the kernel may ignore.
    UnpushedSize,
    /// Mount: a reply shows a larger size while the kernel has the old last page.
    SizeBeforePages,
    /// Mount: an open leaves pages and size to the lookup before it.
    OpenWithoutRefresh,
    /// Mount: a lock leaves the kernel its pages and its size.
    LockWithoutRefresh,
    /// Mount: a page that was read again during a write keeps its old bytes.
    RefilledPageStays,
    /// Mount: a direct write leaves the pages that were read during it.
    DirectWriteKeepsPages,
    /// Mount: it answers a read behind a new end, although the kernel may keep its old size.
    HastyShortRead,
    /// Mount: the first read of a file makes its pages count as old.
    VersionSetBack,
    /// Mount: it takes its own commit for another client's if attributes overtake the answer.
    OwnCommitIsForeign,
    /// Mount: the late release of an open file ends the locks of a new one at the same address.
    LateReleaseUnlocks,
    /// Mount: that new open file keeps the ranges of the old one.
    InheritedRange,
    /// Mount: a write lock becomes a read lock without a commit.
    UnsavedDowngrade,
    /// Mount: a program that has lost a lock goes on changing other files.
    UnfencedProgram,
    /// metad: it does not record that a client caches a recalled inode again.
    UnrecordedInode,
    /// metad: a file with names in several directories changes without a recall.
    UnrecalledLink,
    /// Mount: a cached name outlives the recalls of its directory and of its inode.
    KeptName,
    /// Mount: a cached extended attribute outlives the mount's own change of it.
    KeptXattr,
    /// Mount: a killed process does not wait for its changes, although the store makes progress.
    HastyDeath,
    /// Mount: a lock is released before the data of a killed process is saved.
    EarlyRelease,
    /// Mount: an exiting process releases its locks before its other files are saved.
    UnsavedExit,
    /// Mount: a killed process ends before its change has an answer.
    LateMutation,
    /// Mount: the data of a killed process is committed over later writes.
    LateCommit,
    /// Mount: a process that takes over forgets the work of killed processes.
    ForgottenWork,
    /// Mount: it drops the pages of each write that another thread has read, although the kernel has kept them.
    NeedlessDrop,
    /// Mount: it lowers the kernel's size while a program may write into the pages.
    UnlockedLowering,
    /// Mount: the reply to a lookup or a getattr may change the kernel's size of an open file.
    UnvoidedReply,
    /// Command: `untrash` brings back all that was ever removed from a tree, as in version 0.8.
    OldRemovals,
    /// Mount: `undo` gets a file that its user could list, but not read.
    ReadablePast,
    /// Mount: a mapped page is committed whole, over what others have changed in it.
    UnmergedPage,
}

impl Bug {
    /// In the order of the variants.
    pub const ALL: &[(&str, Bug)] = &[
        ("no-fsync", Bug::NoFsync),
        ("stale-reads", Bug::StaleReads),
        ("no-dedup", Bug::NoDedup),
        ("no-fencing", Bug::NoFencing),
        ("early-ack", Bug::EarlyAck),
        ("two-step-rename", Bug::TwoStepRename),
        ("orphan-freed", Bug::OrphanFreed),
        ("late-upload", Bug::LateUpload),
        ("stale-tail", Bug::StaleTail),
        ("own-clock", Bug::OwnClock),
        ("blind-pack", Bug::BlindPack),
        ("shared-freed", Bug::SharedFreed),
        ("silent-recall", Bug::SilentRecall),
        ("kept-lock", Bug::KeptLock),
        ("long-lease", Bug::LongLease),
        ("hollow-sync", Bug::HollowSync),
        ("swapped-steps", Bug::SwappedSteps),
        ("early-return", Bug::EarlyReturn),
        ("back-from-dead", Bug::BackFromDead),
        ("reused-ids", Bug::ReusedIds),
        ("dropped-steps", Bug::DroppedSteps),
        ("forgotten-answers", Bug::ForgottenAnswers),
        ("dropped-locks", Bug::DroppedLocks),
        ("silent-death", Bug::SilentDeath),
        ("empty-parcel", Bug::EmptyParcel),
        ("unasked-reader", Bug::UnaskedReader),
        ("forgotten-interest", Bug::ForgottenInterest),
        ("narrow-barrier", Bug::NarrowBarrier),
        ("unrecorded-prefetch", Bug::UnrecordedPrefetch),
        ("unpushed-size", Bug::UnpushedSize),
        ("size-before-pages", Bug::SizeBeforePages),
        ("open-without-refresh", Bug::OpenWithoutRefresh),
        ("lock-without-refresh", Bug::LockWithoutRefresh),
        ("refilled-page-stays", Bug::RefilledPageStays),
        ("direct-write-keeps-pages", Bug::DirectWriteKeepsPages),
        ("hasty-short-read", Bug::HastyShortRead),
        ("version-set-back", Bug::VersionSetBack),
        ("own-commit-is-foreign", Bug::OwnCommitIsForeign),
        ("late-release-unlocks", Bug::LateReleaseUnlocks),
        ("inherited-range", Bug::InheritedRange),
        ("unsaved-downgrade", Bug::UnsavedDowngrade),
        ("unfenced-program", Bug::UnfencedProgram),
        ("unrecorded-inode", Bug::UnrecordedInode),
        ("unrecalled-link", Bug::UnrecalledLink),
        ("kept-name", Bug::KeptName),
        ("kept-xattr", Bug::KeptXattr),
        ("hasty-death", Bug::HastyDeath),
        ("early-release", Bug::EarlyRelease),
        ("unsaved-exit", Bug::UnsavedExit),
        ("late-mutation", Bug::LateMutation),
        ("late-commit", Bug::LateCommit),
        ("forgotten-work", Bug::ForgottenWork),
        ("needless-drop", Bug::NeedlessDrop),
        ("unlocked-lowering", Bug::UnlockedLowering),
        ("unvoided-reply", Bug::UnvoidedReply),
        ("old-removals", Bug::OldRemovals),
        ("readable-past", Bug::ReadablePast),
        ("unmerged-page", Bug::UnmergedPage),
    ];

    pub fn name(self) -> &'static str {
        Bug::ALL.iter().find(|(_, bug)| *bug == self).map_or("", |(name, _)| name)
    }

    pub fn named(name: &str) -> Option<Bug> {
        Bug::ALL.iter().find(|(known, _)| *known == name).map(|(_, bug)| *bug)
    }
}

/// Whether this process has the bug.
#[cfg(not(feature = "faults"))]
#[inline(always)]
pub const fn planted(_bug: Bug) -> bool {
    false
}

/// Whether this process has the bug.
///
/// # Panics
/// The environment names an unknown bug: a test with it would prove nothing.
#[cfg(feature = "faults")]
pub fn planted(bug: Bug) -> bool {
    use crate::faults::PLANTED;
    static BUG: std::sync::OnceLock<Option<Bug>> = std::sync::OnceLock::new();
    let named = |name: String| Bug::named(&name).unwrap_or_else(|| panic!("{PLANTED}={name}: there is no such bug"));
    *BUG.get_or_init(|| std::env::var(PLANTED).ok().map(named)) == Some(bug)
}
