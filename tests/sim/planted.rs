//! Bugs that can be planted in a simulated run, to show that the simulation finds them.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Planted {
    #[default]
    Nothing,
    /// The disk reports flushes as done, but loses their data when power goes.
    LyingFsync,
    /// Nodes grant every vote.
    ForgottenVotes,
    /// Any node answers queries, without checking that it leads.
    StaleReads,
    /// A retried mutation gets a new sequence number, so it may be applied twice.
    NoDedup,
    /// Data written by a killed process counts as durable at the next start, without a sync.
    #[cfg_attr(not(feature = "faults"), allow(dead_code, reason = "only the searches plant it"))]
    UnsyncedStart,
    /// A checkpoint lacks the sessions' last results, so retries after it are applied again.
    ForgottenAnswers,
    /// A node that has lost its log goes on with its old identity.
    ForgottenDisk,
    /// A leader repairs at once, without waiting for the owners.
    HastyRepair,
    /// A backup that follows a volume keeps the records that were removed.
    ForgottenRemovals,
    /// A client gives prefetched leases back, and goes on to answer from them.
    KeptPrefetch,
    /// A client confirms the recall of an inode, and goes on to answer with it.
    KeptInode,
}
