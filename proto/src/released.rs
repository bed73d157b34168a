//! The enums of version 0.3. Programs may match them exhaustively, so they cannot grow. Each leads to the complete type
//! that the product uses.
#![allow(deprecated)]

use crate::{bugs, features};

/// Defines an enum with some variants of the enum of the same name in a module.
macro_rules! subset {
    ($module:ident::$name:ident: $($variant:ident)*) => {
        #[deprecated(since = "0.6.0", note = "it has only the variants of version 0.3")]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($variant),*
        }

        impl $name {
            const fn complete(self) -> $module::$name {
                match self {
                    $($name::$variant => $module::$name::$variant),*
                }
            }
        }
    };
}

subset! { features::Feature:
    Owners Clones AccountQuotas UnlinkMany DistinctVersions MovedAppends WriteTimes MovedBuckets RestoreKeepsBackups
    TrashNotes TrashKeepsQuotas UnchargedSnapshots ObjectOwnership SnapshotsSkipSnapshots CompressedCheckpoints Imports
    OwnersWait Totals HalfNames
}

impl Feature {
    /// The level that brings the feature.
    pub const fn level(self) -> u32 {
        self.complete().level()
    }

    /// Whether a cluster of this level has the feature.
    pub const fn is_at(self, level: u32) -> bool {
        self.complete().is_at(level)
    }
}

subset! { bugs::Bug:
    NoFsync StaleReads NoDedup NoFencing EarlyAck TwoStepRename OrphanFreed LateUpload StaleTail OwnClock BlindPack
    SharedFreed SilentRecall KeptLock LongLease HollowSync SwappedSteps EarlyReturn BackFromDead ReusedIds DroppedSteps
    ForgottenAnswers DroppedLocks SilentDeath EmptyParcel
}

impl Bug {
    pub const ALL: [(&'static str, Bug); 25] = [
        Bug::NoFsync.with_name(),
        Bug::StaleReads.with_name(),
        Bug::NoDedup.with_name(),
        Bug::NoFencing.with_name(),
        Bug::EarlyAck.with_name(),
        Bug::TwoStepRename.with_name(),
        Bug::OrphanFreed.with_name(),
        Bug::LateUpload.with_name(),
        Bug::StaleTail.with_name(),
        Bug::OwnClock.with_name(),
        Bug::BlindPack.with_name(),
        Bug::SharedFreed.with_name(),
        Bug::SilentRecall.with_name(),
        Bug::KeptLock.with_name(),
        Bug::LongLease.with_name(),
        Bug::HollowSync.with_name(),
        Bug::SwappedSteps.with_name(),
        Bug::EarlyReturn.with_name(),
        Bug::BackFromDead.with_name(),
        Bug::ReusedIds.with_name(),
        Bug::DroppedSteps.with_name(),
        Bug::ForgottenAnswers.with_name(),
        Bug::DroppedLocks.with_name(),
        Bug::SilentDeath.with_name(),
        Bug::EmptyParcel.with_name(),
    ];

    const fn with_name(self) -> (&'static str, Bug) {
        (bugs::Bug::ALL[self.complete() as usize].0, self)
    }

    pub fn name(self) -> &'static str {
        self.complete().name()
    }

    pub fn named(name: &str) -> Option<Bug> {
        Bug::ALL.iter().find(|(known, _)| *known == name).map(|(_, bug)| *bug)
    }
}

/// Whether this process has the bug.
#[cfg(not(feature = "faults"))]
pub const fn planted(_bug: Bug) -> bool {
    false
}

/// Whether this process has the bug.
#[cfg(feature = "faults")]
pub fn planted(bug: Bug) -> bool {
    bugs::planted(bug.complete())
}

#[cfg(test)]
mod tests {
    use crate::faults::{Bug, LaterBug};
    use crate::version::{Feature, LaterFeature};

    #[test]
    fn the_released_paths_give_the_released_names_and_levels() {
        assert!(Bug::ALL.iter().all(|(name, bug)| bug.name() == *name && Bug::named(name) == Some(*bug)));
        assert_eq!([Bug::EmptyParcel.name(), LaterBug::NarrowBarrier.name()], ["empty-parcel", "narrow-barrier"]);
        assert_eq!([Feature::Owners.level(), Feature::HalfNames.level(), LaterFeature::Replicas.level()], [1, 2, 4]);
    }
}
