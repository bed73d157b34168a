//! Versions of the wire protocol, the feature levels that a build knows, and what each level brings. Messages and
//! fields are only added, a retired number is never reused, and a released feature keeps its level.

use crate::faults;
use std::fmt;

/// Protocol version in `Hello` and `Welcome`. A server refuses clients with an unknown one.
pub const PROTOCOL: u32 = 2;
/// Version of this build.
pub const BUILD: &str = env!("CARGO_PKG_VERSION");

/// Feature levels at which a build can work. The cluster's level decides which rules its nodes apply, and which records
/// they write (docs/internals/upgrades.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Levels {
    pub oldest: u32,
    pub newest: u32,
}

/// Levels of this build.
const LEVELS: Levels = Levels { oldest: 0, newest: 5 };
/// Levels of the release before.
const RELEASED: Levels = Levels { oldest: 0, newest: 4 };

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
    /// No node lets a mount delete objects that a loaded volume does not own.
    ObjectOwnership,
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
}

impl Feature {
    /// The level that brings the feature. Version 0.1 has level 0, 0.2 has level 1, and 0.3 has level 2.
    pub const fn level(self) -> u32 {
        use Feature::*;
        match self {
            Owners | Clones | AccountQuotas | UnlinkMany | DistinctVersions => 1,
            MovedAppends | WriteTimes | MovedBuckets | RestoreKeepsBackups => 1,
            TrashNotes | TrashKeepsQuotas | UnchargedSnapshots | ObjectOwnership => 2,
            SnapshotsSkipSnapshots | CompressedCheckpoints | Imports | OwnersWait | Totals | HalfNames => 2,
        }
    }

    /// Whether a cluster of this level has the feature.
    pub const fn is_at(self, level: u32) -> bool {
        level >= self.level()
    }
}

/// The same from level 3 on. Programs may match `Feature` exhaustively, so that type cannot grow.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LaterFeature {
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
    /// Clients read metadata ahead, and give leases back.
    Guesses,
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
}

impl LaterFeature {
    /// The level that brings the feature. Version 0.4 has level 3, 0.5 has level 4, and 0.6 has level 5.
    pub const fn level(self) -> u32 {
        match self {
            LaterFeature::CopiedSessions | LaterFeature::HiddenTrash => 3,
            LaterFeature::UnloggedAnswers | LaterFeature::RelativeAtimes => 3,
            LaterFeature::MovedSources | LaterFeature::Whiteouts | LaterFeature::SnapshotTimes => 3,
            LaterFeature::FileFlags | LaterFeature::Tmpfiles | LaterFeature::Changes => 3,
            LaterFeature::Revocations | LaterFeature::Guesses => 4,
            LaterFeature::RestoredAccess | LaterFeature::PlacedBackups | LaterFeature::Replicas => 4,
            LaterFeature::Checks | LaterFeature::AcceptedWrites | LaterFeature::LapsedLocks => 4,
            LaterFeature::TrashEviction => 5,
            LaterFeature::StrictGrants | LaterFeature::Custody => 5,
            LaterFeature::RoleKeys => 5,
            LaterFeature::LapsedDelegations => 5,
        }
    }

    /// Whether a cluster of this level has the feature.
    pub const fn is_at(self, level: u32) -> bool {
        level >= self.level()
    }
}

/// The level that a node names to a client that knows the levels up to `newest` (0: it does not say).
///
/// A mount stops working ahead when it hears of a level that it does not know, even with steps still unsent. Levels 2
/// to 5 change no result of a step unless a file has flags, so older clients are told their own level and go on.
/// `StrictGrants` only refuses steps outside the grant, and no mount checks that for itself.
pub fn level_for_client(level: u32, newest: u32) -> u32 {
    if level <= 5 { level.min(newest.max(1)) } else { level }
}

/// Levels of this process.
pub fn levels() -> Levels {
    if faults::as_released() { RELEASED } else { LEVELS }
}

impl Levels {
    /// Of version 0.1, which does not say its levels.
    pub const UNSAID: Levels = Levels { oldest: 0, newest: 0 };

    pub fn contains(self, level: u32) -> bool {
        (self.oldest..=self.newest).contains(&level)
    }

    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<Levels> {
        let (oldest, newest) = text.split_once('-')?;
        Some(Levels { oldest: oldest.parse().ok()?, newest: newest.parse().ok()? })
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.oldest, self.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_know_a_level_hear_of_it() {
        assert_eq!([0, 1, 2, 3].map(|level| level_for_client(level, 0)), [0, 1, 1, 1]);
        assert_eq!([0, 1, 2, 3].map(|level| level_for_client(level, 2)), [0, 1, 2, 2]);
        assert_eq!([0, 1, 2, 3, 4].map(|level| level_for_client(level, 3)), [0, 1, 2, 3, 3]);
        assert_eq!([3, 4, 5].map(|level| level_for_client(level, 4)), [3, 4, 4]);
    }

    #[test]
    fn levels_are_read_as_they_are_written() {
        let levels = Levels { oldest: 3, newest: 12 };
        assert_eq!(Levels::parse(&levels.to_string()), Some(levels));
        assert!(levels.contains(3) && levels.contains(12) && !levels.contains(2) && !levels.contains(13));
        assert!(["", "1", "-", "1-x", "-1-2"].iter().all(|text| Levels::parse(text).is_none()));
    }
}
