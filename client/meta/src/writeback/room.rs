//! Pure: whether there is so much room in the volume and its quotas that this mount need not ask before something
//! grows. What it has answered is never refused. So close to a limit the cluster decides, and while its last word is
//! old.

use bytes::Bytes;
use holdfast_common::lru::Lru;
use holdfast_proto::limits::QUOTAS_TOLD_MAX;
use holdfast_rules::apply::account::Growth;
use holdfast_rules::store::codec::Record;
use holdfast_rules::store::quota_record::Quota;
use holdfast_rules::store::records::Usage;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// So much must be left: more than all mounts can use until they hear of each other, and a tenth of the limit.
const BYTES_MIN: u64 = 256 << 20;
const INODES_MIN: u64 = 16_384;
const LEFT_PARTS: u64 = 10;
/// Quotas in which a mount works ahead at the same time.
const QUOTAS_MAX: usize = 8;
/// The same for users and groups.
const ACCOUNTS_MAX: usize = QUOTAS_TOLD_MAX - QUOTAS_MAX;
/// What the cluster has told is used for so long, where there are limits.
const FRESH: Duration = Duration::from_secs(1);

/// What is left of a volume or quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Left {
    /// It has no limit.
    All,
    Much,
    Little,
}

#[derive(Debug, Default)]
pub struct Room {
    /// By quota. 0 is the volume.
    left: HashMap<u64, Left>,
    /// Some user or group has a quota.
    pub has_accounts: bool,
    /// Quotas of users and groups, with what this mount has added since. None: the cluster is asked for it.
    accounts: Lru<u64, Option<Quota>, ACCOUNTS_MAX>,
    is_tight: bool,
    told: Option<Instant>,
}

fn left((used_bytes, capacity_bytes): (u64, u64), (used_inodes, inodes_max): (u64, u64)) -> Left {
    let is_little =
        |used: u64, limit: u64, least: u64| limit != 0 && limit.saturating_sub(used) < least.max(limit / LEFT_PARTS);
    match (capacity_bytes, inodes_max) {
        (0, 0) => Left::All,
        _ if is_little(used_bytes, capacity_bytes, BYTES_MIN) => Left::Little,
        _ if is_little(used_inodes, inodes_max, INODES_MIN) => Left::Little,
        _ => Left::Much,
    }
}

/// A quota as the cluster has told it, but no emptier than this mount has counted.
fn at_least(told: Quota, counted: Option<Quota>) -> Quota {
    let Quota { used_bytes, used_inodes, .. } = counted.unwrap_or_default();
    Quota { used_bytes: told.used_bytes.max(used_bytes), used_inodes: told.used_inodes.max(used_inodes), ..told }
}

/// The same for the record of a directory's quota.
pub fn quota_at_least(told: Bytes, counted: Option<Bytes>) -> Bytes {
    match (Quota::decode(&told), counted) {
        (Ok(quota), Some(counted)) => at_least(quota, Quota::decode(&counted).ok()).encode(),
        _ => told,
    }
}

/// The same for the record of the volume's usage.
pub fn usage_at_least(told: Bytes, counted: Option<Bytes>) -> Bytes {
    let Some((Ok(mut usage), Ok(counted))) = counted.map(|own| (Usage::decode(&told), Usage::decode(&own))) else {
        return told;
    };
    usage.used_bytes = usage.used_bytes.max(counted.used_bytes);
    usage.used_inodes = usage.used_inodes.max(counted.used_inodes);
    usage.encode()
}

impl Room {
    /// The cluster has told the volume's usage. Call `told_quota` for each quota that it has told as well.
    pub fn told(&mut self, is_tight: bool, usage: &[u8], now: Instant) {
        (self.is_tight, self.told) = (is_tight, Some(now));
        let usage = Usage::decode(usage).unwrap_or_default();
        let (bytes, inodes) = ((usage.used_bytes, usage.capacity_bytes), (usage.used_inodes, usage.inodes_max));
        self.left.insert(0, left(bytes, inodes));
    }

    pub fn told_quota(&mut self, number: u64, quota: &[u8]) {
        let quota = Quota::decode(quota).unwrap_or_default();
        let (bytes, inodes) = ((quota.used_bytes, quota.capacity_bytes), (quota.used_inodes, quota.inodes_max));
        self.left.insert(number, left(bytes, inodes));
    }

    /// The record is empty if the user or group has no quota. `lacks_steps`: of this mount.
    pub fn told_account(&mut self, number: u64, quota: &[u8], lacks_steps: bool) {
        let told = Quota::decode(quota).unwrap_or_default();
        if let Some(known) = self.accounts.peek_mut(&number) {
            *known = Some(at_least(told, known.filter(|_| lacks_steps)));
        }
    }

    /// Counts what an operation adds for a user or group. False: the cluster must decide.
    pub fn charge(&mut self, number: u64, growth: Growth, now: Instant) -> bool {
        let is_old = self.is_old(now);
        let Some(quota) = self.accounts.get_or_default(number) else {
            // So the cluster is asked at once.
            self.told = None;
            return false;
        };
        *quota = growth.added_to(*quota);
        let left = left((quota.used_bytes, quota.capacity_bytes), (quota.used_inodes, quota.inodes_max));
        !is_old && quota.uncounted == 0 && left != Left::Little
    }

    /// The quotas that count what this mount does.
    pub fn quotas(&self) -> Vec<u64> {
        self.left.keys().copied().filter(|quota| *quota != 0).chain(self.accounts.keys().copied()).collect()
    }

    /// The cluster tells few quotas at once. Forgets one if there are more.
    pub fn forget_one_of_many(&mut self) -> Option<u64> {
        let gone = *self.left.keys().filter(|quota| **quota != 0).min().filter(|_| self.left.len() > QUOTAS_MAX)?;
        self.left.remove(&gone);
        Some(gone)
    }

    fn has_limits(&self) -> bool {
        self.has_accounts || self.left.values().any(|left| *left != Left::All)
    }

    /// Whether the cluster should be asked again how much is left.
    pub fn is_old(&self, now: Instant) -> bool {
        let is_fresh = self.told.is_some_and(|told| now.saturating_duration_since(told) < FRESH);
        self.has_limits() && !is_fresh
    }

    /// Whether something may grow that counts in this quota.
    pub fn is_ample(&self, quota: u64, now: Instant) -> bool {
        let has_left = |number| self.left.get(&number).is_some_and(|left| *left != Left::Little);
        !self.is_tight && !self.is_old(now) && has_left(0) && has_left(quota)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(used_bytes: u64, capacity_bytes: u64) -> Bytes {
        Usage { used_bytes, capacity_bytes, ..Usage::default() }.encode()
    }

    #[test]
    fn a_mount_asks_where_a_limit_is_near_or_was_not_looked_at_lately() {
        let (mut room, now) = (Room::default(), Instant::now());
        room.told(false, &usage(5 << 30, 0), now);
        assert!(room.is_ample(0, now + 10 * FRESH), "there is no limit");
        room.told(false, &usage(5 << 30, 10 << 30), now);
        assert!(room.is_ample(0, now) && !room.is_ample(0, now + FRESH));
        for used in [(10 << 30) - BYTES_MIN, 95 << 30] {
            room.told(false, &usage(used + 1, if used > 10 << 30 { 100 << 30 } else { 10 << 30 }), now);
            assert!(!room.is_ample(0, now), "{used}");
        }
        let quota = Quota { used_inodes: 1, inodes_max: 100, ..Quota::default() }.encode();
        room.told(false, &usage(0, 0), now);
        room.told_quota(7, &quota);
        assert!(room.is_ample(0, now) && !room.is_ample(7, now) && !room.is_ample(8, now));
    }
}
