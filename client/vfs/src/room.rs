//! Free space, so that write(2) fails with ENOSPC before the commit does. The server decides exactly, at the commit.
//! This mount remembers its last answer for each quota for a while, and subtracts what was written since.

use crate::{FileHandle, Vfs};
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How long an answer of the server is used.
const FRESH: Duration = Duration::from_secs(5);

/// By quota (`Attr.quota`). 0 is the volume.
#[derive(Debug, Default)]
pub struct Room(Mutex<HashMap<u64, Known>>);

/// The server's last answer, less what was written since.
#[derive(Clone, Copy, Debug)]
struct Known {
    at: Instant,
    /// None: no limit.
    free_bytes: Option<u64>,
}

impl Known {
    fn is_fresh(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < FRESH
    }
}

/// None: no limit.
fn free(said: &pb::StatfsReply, uncommitted: u64) -> Option<u64> {
    let used = said.used_bytes.saturating_add(uncommitted);
    (said.capacity_bytes != 0).then(|| said.capacity_bytes.saturating_sub(used))
}

impl Room {
    /// Takes `wanted` free bytes. None: ask the server first.
    fn take(&self, quota: u64, wanted: u64, now: Instant) -> Option<()> {
        let mut known = self.0.lock();
        let known = known.get_mut(&quota).filter(|known| known.is_fresh(now))?;
        match &mut known.free_bytes {
            Some(free) if *free < wanted => None,
            Some(free) => {
                *free -= wanted;
                Some(())
            }
            None => Some(()),
        }
    }

    /// The server has answered. It does not know of the `uncommitted` bytes that were written here.
    fn renew(&self, quota: u64, said: &pb::StatfsReply, uncommitted: u64, now: Instant) {
        self.set(quota, free(said, uncommitted), now);
    }

    fn set(&self, quota: u64, free_bytes: Option<u64>, now: Instant) {
        let mut known = self.0.lock();
        known.retain(|_, known| known.is_fresh(now));
        known.insert(quota, Known { at: now, free_bytes });
    }

    /// Takes up to `wanted` free bytes, and returns how many.
    fn take_some(&self, quota: u64, wanted: u64) -> u64 {
        let mut known = self.0.lock();
        match known.get_mut(&quota).and_then(|known| known.free_bytes.as_mut()) {
            Some(free) => {
                let taken = wanted.min(*free);
                *free -= taken;
                taken
            }
            None => wanted,
        }
    }
}

impl<M: MetaApi> Vfs<M> {
    /// How many of `len` bytes at `offset` fit into the volume and the file's quota. As on a local filesystem, a write
    /// fills it to the last byte.
    ///
    /// # Errors
    /// ENOSPC: nothing fits. EDQUOT: nothing fits into the quota of its user or group.
    pub(crate) async fn room_for(&self, handle: &FileHandle, offset: u64, len: u64) -> Result<u64, ClientError> {
        let size = self.data.size(&handle.file);
        let wanted = offset.saturating_add(len).saturating_sub(size);
        let quota = self.data.quota(&handle.file);
        let (owners, now) = (u64::from(handle.owners.0) << 32 | u64::from(handle.owners.1), Instant::now());
        if wanted == 0 || self.room.take(quota, wanted, now).and(self.owners_room.take(owners, wanted, now)).is_some() {
            return Ok(len);
        }
        let mut usage = self.usage(handle.ino, quota).await;
        // A commit that is under way counts twice, here and in the cluster. No write is refused because of that.
        if usage.as_ref().is_ok_and(|(said, more)| *more > 0 && free(said, *more).is_some_and(|free| free < wanted)) {
            self.data.commit_growth(quota).await;
            usage = self.usage(handle.ino, quota).await;
        }
        let (said, uncommitted) = match usage {
            Ok(usage) => usage,
            // The data is buffered, and its commit will tell.
            Err(error) => {
                tracing::debug!(%error, "the cluster does not say how much space is free");
                return Ok(len);
            }
        };
        self.room.renew(quota, &said, uncommitted, Instant::now());
        self.owners_room.set(owners, said.size_max.map(|max| max.saturating_sub(size)), Instant::now());
        let allowed = self.owners_room.take_some(owners, wanted);
        let missing = wanted - self.room.take_some(quota, allowed);
        match len.checked_sub(missing) {
            Some(fits) if fits > 0 => Ok(fits),
            _ if allowed < wanted => Err(FsErrno::DQuot.into()),
            _ => Err(FsErrno::NoSpc.into()),
        }
    }

    /// The cluster's answer, and the bytes of this mount that it may lack. A commit can end while it is on its way.
    async fn usage(&self, ino: u64, quota: u64) -> Result<(pb::StatfsReply, u64), ClientError> {
        let before = self.data.uncommitted_growth(quota);
        let answer = self.meta.query(&own_creds(), pb::StatfsQuery { ino }).await?;
        Ok((answer.reply, before.max(self.data.uncommitted_growth(quota))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(capacity_bytes: u64, used_bytes: u64) -> pb::StatfsReply {
        pb::StatfsReply { capacity_bytes, used_bytes, ..pb::StatfsReply::default() }
    }

    #[test]
    fn what_is_free_is_taken_once() {
        let (room, now) = (Room::default(), Instant::now());
        assert_eq!(room.take(0, 1, now), None, "nothing is known");
        room.renew(0, &said(100, 60), 10, now);
        assert_eq!(room.take(0, 20, now), Some(()));
        assert_eq!(room.take(0, 11, now), None);
        assert_eq!(room.take_some(0, 11), 10);
        assert_eq!(room.take_some(0, 1), 0);
        room.renew(0, &said(100, 60), 10, now);
        assert_eq!(room.take(0, 1, now + FRESH), None, "the answer is too old");
    }

    #[test]
    fn each_quota_has_its_own_room_and_old_answers_are_forgotten() {
        let (room, now) = (Room::default(), Instant::now());
        room.renew(7, &said(100, 60), 0, now);
        room.renew(8, &said(100, 0), 0, now);
        assert_eq!((room.take(7, 41, now), room.take(8, 41, now)), (None, Some(())));
        room.renew(8, &said(100, 0), 0, now + FRESH);
        assert_eq!(room.0.lock().len(), 1);
    }

    #[test]
    fn a_volume_without_a_limit_takes_all_and_one_over_its_limit_nothing() {
        let (room, now) = (Room::default(), Instant::now());
        room.renew(0, &said(0, 60), 10, now);
        assert_eq!((room.take(0, u64::MAX, now), room.take_some(0, 7)), (Some(()), 7));
        room.renew(0, &said(50, 60), 0, now);
        assert_eq!((room.take(0, 1, now), room.take_some(0, 1)), (None, 0));
    }
}
