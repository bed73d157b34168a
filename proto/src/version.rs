//! Versions of the wire protocol, and the feature levels that a build knows. Messages and fields are only added, and a
//! retired number is never reused.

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
const LEVELS: Levels = Levels { oldest: 0, newest: 8 };
/// Levels of the release before.
const RELEASED: Levels = Levels { oldest: 0, newest: 7 };

/// The level that a node names to a client that knows the levels up to `newest` (0: it does not say).
///
/// A mount stops working ahead when it hears of a level that it does not know, even with steps still unsent. Levels 2
/// to 8 change no result of their steps unless a file has flags, so older clients are told their own level and go on.
/// `TruncationVersions` applies only to the steps of a mount that knows it (`Step.level`).
/// `StrictGrants` only refuses steps outside the grant, and no mount checks that for itself.
pub fn level_for_client(level: u32, newest: u32) -> u32 {
    if level <= 8 { level.min(newest.max(1)) } else { level }
}

/// Levels of this process.
pub fn levels() -> Levels {
    if !faults::as_released() {
        return LEVELS;
    }
    let named = std::env::var(faults::AS_RELEASED).ok().and_then(|level| level.parse().ok());
    Levels { newest: named.unwrap_or(RELEASED.newest), ..RELEASED }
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
        assert_eq!([5, 6].map(|newest| level_for_client(6, newest)), [5, 6]);
        assert_eq!([6, 7].map(|newest| level_for_client(7, newest)), [6, 7]);
        assert_eq!([7, 8].map(|newest| level_for_client(8, newest)), [7, 8]);
    }

    #[test]
    fn levels_are_read_as_they_are_written() {
        let levels = Levels { oldest: 3, newest: 12 };
        assert_eq!(Levels::parse(&levels.to_string()), Some(levels));
        assert!(levels.contains(3) && levels.contains(12) && !levels.contains(2) && !levels.contains(13));
        assert!(["", "1", "-", "1-x", "-1-2"].iter().all(|text| Levels::parse(text).is_none()));
    }
}
