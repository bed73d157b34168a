//! Versions of the wire protocol, and the feature levels that a build knows. Messages and fields are only added, and a
//! retired number is never reused.

use crate::{faults, pb};
use std::fmt;

/// Protocol version in `Hello` and `Welcome`. A server refuses clients with an unknown one.
pub const PROTOCOL: u32 = 2;
/// Version of this build.
pub const BUILD: &str = env!("CARGO_PKG_VERSION");

/// Feature levels at which a build can work. The cluster's level decides which rules its nodes apply, and which records
/// they write (proto/src/upgrades.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Levels {
    pub oldest: u32,
    pub newest: u32,
}

/// Levels of this build.
const LEVELS: Levels = Levels { oldest: 0, newest: 9 };
/// Levels of the release before.
const RELEASED: Levels = Levels { oldest: 0, newest: 8 };

/// The level of the release before. Nodes refuse older clients, and clients refuse a cluster that is still below it.
pub const FLOOR: u32 = RELEASED.newest;

const AGENT_PREFIX: &str = "holdfast-level/";
/// Version 0.9 is the last one that names no level in its `user-agent`.
const LEVEL_WITHOUT_AGENT: u32 = 8;

/// What each stream of this build says first.
pub fn hello() -> pb::Hello {
    pb::Hello { protocol: PROTOCOL, newest_level: levels().newest, ..Default::default() }
}

/// The `user-agent` of this build's connections. It names the newest level, also for calls that have no `Hello`.
pub fn user_agent() -> String {
    format!("{AGENT_PREFIX}{}", levels().newest)
}

/// The newest level that the sender of a `user-agent` knows. gRPC libraries append their own name after a space.
pub fn level_of_agent(user_agent: &str) -> u32 {
    let named = user_agent.split(' ').find_map(|product| product.strip_prefix(AGENT_PREFIX)?.parse().ok());
    named.unwrap_or(LEVEL_WITHOUT_AGENT)
}

/// The release that has brought a level.
pub fn release_of(level: u32) -> String {
    format!("0.{}", u64::from(level) + 1)
}

/// What a node tells a client below the floor. `version`: the client's, as far as the node can tell.
pub fn refusal_of_old_client(version: &str) -> String {
    let floor = release_of(FLOOR);
    format!("this client has version {version}, and a node of {BUILD} serves {floor} and later: upgrade the client")
}

/// The level that a node names to a client that knows the levels up to `newest`.
///
/// A mount stops working ahead when it hears of a level that it does not know, even with steps still unsent. Level 9
/// changes no result of their steps, so clients of 0.9 are told their own level and go on.
pub fn level_for_client(level: u32, newest: u32) -> u32 {
    if level <= 9 { level.min(newest) } else { level }
}

/// The level that a client may use through a proxy. The proxy encodes each request anew, and so drops the fields of
/// levels that it does not know.
pub fn level_behind_proxy(welcome: &pb::Welcome) -> u32 {
    let of_proxy = welcome.proxy_level.max(FLOOR);
    welcome.level.min(of_proxy)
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
        assert_eq!([8, 9].map(|newest| level_for_client(8, newest)), [8, 8]);
        assert_eq!([8, 9].map(|newest| level_for_client(9, newest)), [8, 9]);
    }

    #[test]
    fn a_client_uses_no_level_that_its_proxy_does_not_know() {
        let behind = |level, proxy_level| level_behind_proxy(&pb::Welcome { level, proxy_level, ..Default::default() });
        assert_eq!([behind(9, 0), behind(9, 9), behind(8, 9)], [8, 9, 8]);
    }

    #[test]
    fn a_user_agent_without_a_level_is_that_of_the_last_release_which_named_none() {
        assert_eq!(level_of_agent(&format!("{} tonic/0.14", user_agent())), levels().newest);
        assert_eq!(["", "tonic/0.14", "holdfast-level/", "holdfast-level/-1"].map(level_of_agent), [8; 4]);
    }

    #[test]
    fn levels_are_read_as_they_are_written() {
        let levels = Levels { oldest: 3, newest: 12 };
        assert_eq!(Levels::parse(&levels.to_string()), Some(levels));
        assert!(levels.contains(3) && levels.contains(12) && !levels.contains(2) && !levels.contains(13));
        assert!(["", "1", "-", "1-x", "-1-2"].iter().all(|text| Levels::parse(text).is_none()));
    }
}
