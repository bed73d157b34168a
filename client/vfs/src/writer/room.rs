//! Free space. write(2) decides, because no limit refuses the commit of what it has accepted. A mount accepts a share
//! of the room that the cluster has told of. Then it commits, and asks again. So mounts that write at the same time
//! exceed a limit by their shares at most, and one alone does not.

use super::Writer;
use crate::FileHandle;
use holdfast_common::error::ClientError;
use holdfast_data::{Limit, Scope};
use holdfast_meta::own_creds;
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long an answer of the server is used.
const FRESH: Duration = Duration::from_secs(5);
const SHARES: u64 = 16;
const SHARE_BYTES_MIN: u64 = 1 << 20;
const SHARE_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, Default)]
pub(super) struct Room(Mutex<HashMap<Limit, Arc<Mutex<Ledger>>>>);

/// All numbers are places on one scale: the growth that this mount has accepted under a limit.
#[derive(Debug, Default)]
struct Ledger {
    accepted: i128,
    /// Up to here, writes have reached the buffers.
    arrived: i128,
    told: Option<Instant>,
    share_end: i128,
    room_end: i128,
}

impl Ledger {
    fn is_fresh(&self, now: Instant) -> bool {
        self.told.is_some_and(|told| now.saturating_duration_since(told) < FRESH)
    }

    fn has_share(&self, wanted: u64, now: Instant) -> bool {
        self.is_fresh(now) && self.accepted + i128::from(wanted) <= self.share_end
    }

    fn room(&self) -> u64 {
        (self.room_end - self.accepted).clamp(0, u64::MAX.into()) as u64
    }

    /// The cluster had all up to `committed` when it said how much is `free`. None: there is no limit.
    fn renew(&mut self, committed: i128, free: Option<u64>, now: Instant) {
        let share = free.map(|free| (free / SHARES).clamp(SHARE_BYTES_MIN, SHARE_BYTES_MAX).min(free));
        let end = |bytes: Option<u64>| bytes.map_or(i128::MAX, |bytes| committed + i128::from(bytes));
        (self.told, self.share_end, self.room_end) = (Some(now), end(share), end(free));
    }
}

/// The growth of a write that is on its way to the buffers, in the ledgers of its directory and of its owners.
pub(super) struct Arriving([Arc<Mutex<Ledger>>; 2], u64);

impl Arriving {
    fn has_share(&self, wanted: u64) -> [bool; 2] {
        let now = Instant::now();
        self.0.each_ref().map(|ledger| ledger.lock().has_share(wanted, now))
    }

    /// Takes as much of `wanted` as fits, if that is more than `hole`.
    fn take(&mut self, wanted: u64, hole: u64) -> Result<u64, FsErrno> {
        let [mut of_dir, mut of_owners] = self.0.each_ref().map(|ledger| ledger.lock());
        let taken = wanted.min(of_dir.room()).min(of_owners.room());
        if taken <= hole {
            return Err(if of_owners.room() < wanted { FsErrno::DQuot } else { FsErrno::NoSpc });
        }
        of_dir.accepted += i128::from(taken);
        of_owners.accepted += i128::from(taken);
        self.1 = taken;
        Ok(taken)
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        self.0.iter().for_each(|ledger| ledger.lock().arrived += i128::from(self.1));
    }
}

impl Room {
    fn ledger(&self, limit: Limit) -> Arc<Mutex<Ledger>> {
        let mut all = self.0.lock();
        if !all.contains_key(&limit) {
            let now = Instant::now();
            all.retain(|_, ledger| Arc::strong_count(ledger) > 1 || ledger.lock().is_fresh(now));
        }
        all.entry(limit).or_default().clone()
    }

    /// Limits have changed, or one was reached.
    pub fn forget(&self) {
        self.0.lock().values().for_each(|ledger| ledger.lock().told = None);
    }
}

impl Writer {
    /// The limits of the volume or its quotas have changed.
    pub(crate) fn forget_room(&self) {
        self.room.forget();
    }

    /// How many of `len` bytes at `offset` fit into the volume and the file's quotas. As on a local filesystem, a write
    /// fills them to the last byte.
    ///
    /// # Errors
    /// ENOSPC: nothing fits, or the nodes or the store are full. EDQUOT: the quota of its user or group is.
    pub(super) async fn room_for(
        &self,
        handle: &FileHandle,
        offset: u64,
        len: u64,
    ) -> Result<(u64, Option<Arriving>), ClientError> {
        if self.data.was_short() {
            self.room.forget();
            Box::pin(self.data.check_shortage(handle.ino)).await?;
        }
        let wanted = offset.saturating_add(len).saturating_sub(handle.file.size());
        if wanted == 0 || len == 0 {
            return Ok((len, None));
        }
        let limits = [Limit::Quota(handle.file.quota()), Limit::Owners(handle.owners)];
        let mut arriving = Arriving(limits.map(|limit| self.room.ledger(limit)), 0);
        if arriving.has_share(wanted) != [true; 2]
            && let Err(error) = Box::pin(self.renew_shares(handle, limits, &arriving, wanted)).await
        {
            tracing::debug!(%error, "the cluster does not say how much space is free");
            return Ok((len, None));
        }
        match arriving.take(wanted, wanted.saturating_sub(len)) {
            Ok(taken) => Ok((len - (wanted - taken), Some(arriving))),
            Err(_) if wanted < len => Ok((len - wanted, None)),
            Err(errno) => Err(errno.into()),
        }
    }

    async fn renew_shares(
        &self,
        handle: &FileHandle,
        limits: [Limit; 2],
        arriving: &Arriving,
        wanted: u64,
    ) -> Result<(), ClientError> {
        let uncommitted = self.ask_for_room(handle, limits, arriving).await?;
        // A commit that is under way counts twice, here and in the cluster. No write is refused because of that.
        for at in (0..2).filter(|at| uncommitted[*at] > 0) {
            if !arriving.has_share(wanted)[at] {
                let _ = self.data.flush_scope(Scope::Growing(limits[at])).await;
                self.ask_for_room(handle, limits, arriving).await?;
            }
        }
        Ok(())
    }

    /// Returns the growth that the answer may lack.
    async fn ask_for_room(
        &self,
        handle: &FileHandle,
        limits: [Limit; 2],
        Arriving(ledgers, _): &Arriving,
    ) -> Result<[u64; 2], ClientError> {
        let arrived = ledgers.each_ref().map(|ledger| ledger.lock().arrived);
        let uncommitted = limits.map(|limit| self.data.growth_under(limit));
        let said = self.meta.query(&own_creds(), pb::StatfsQuery { ino: handle.ino.get() }).await?.reply;
        let free = [
            (said.capacity_bytes != 0).then(|| said.capacity_bytes.saturating_sub(said.used_bytes)),
            said.size_max.map(|max| max.saturating_sub(said.size.unwrap_or_else(|| handle.file.size()))),
        ];
        for (at, ledger) in ledgers.iter().enumerate() {
            ledger.lock().renew(arrived[at] - i128::from(uncommitted[at]), free[at], Instant::now());
        }
        Ok(uncommitted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::Ino;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_share_is_a_part_of_the_room_less_what_is_not_committed() {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        assert!(!ledger.has_share(1, now), "nothing is known");
        ledger.renew(-i128::from(MIB), Some(64 * MIB), now);
        assert!(ledger.has_share(3 * MIB, now) && !ledger.has_share(3 * MIB + 1, now));
        assert_eq!((ledger.room(), ledger.has_share(1, now + FRESH)), (63 * MIB, false));
        ledger.renew(0, None, now);
        assert_eq!((ledger.room(), ledger.has_share(u64::MAX, now)), (u64::MAX, true));
    }

    #[test]
    fn each_quota_has_its_own_room_and_old_answers_are_forgotten() {
        let (room, now) = (Room::default(), Instant::now());
        let ledgers = [7, 8].map(|quota| room.ledger(Limit::Quota(Ino::new(quota))));
        ledgers[0].lock().renew(0, Some(40), now - FRESH);
        ledgers[1].lock().renew(0, Some(100), now - FRESH);
        assert_eq!(ledgers.map(|ledger| ledger.lock().room()), [40, 100]);
        room.ledger(Limit::Quota(Ino::new(9)));
        assert_eq!(room.0.lock().len(), 1);
    }

    #[test]
    fn a_volume_over_its_limit_takes_nothing() {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        ledger.renew(-10, Some(0), now);
        assert_eq!((ledger.has_share(1, now), ledger.room()), (false, 0));
    }

    #[test]
    fn room_is_taken_once_also_by_writes_that_an_answer_overtakes() {
        let room = Room::default();
        let write = || {
            let arriving = Arriving(
                [Limit::Quota(Ino::NONE), Limit::Owners(holdfast_data::Owners { uid: 1, gid: 1 })]
                    .map(|limit| room.ledger(limit)),
                0,
            );
            arriving.0[0].lock().renew(0, Some(30), Instant::now());
            arriving.0[1].lock().renew(0, None, Instant::now());
            arriving
        };
        assert_eq!(write().take(20, 0), Ok(20));
        assert_eq!(write().take(11, 10), Err(FsErrno::NoSpc), "only its hole would fit");
        assert_eq!((write().take(11, 0), write().take(1, 0)), (Ok(10), Err(FsErrno::NoSpc)));
    }
}
