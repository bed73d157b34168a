//! Chooses between a replica and the volume's own bucket for each read. A read fails only if both have failed.

use super::Bucket;
use crate::error::BlockError;
use crate::keys::BlockName;
use crate::object::ObjectError;
use bytes::Bytes;
use futures::future::Either;
use holdfast_common::metrics::{REPLICA_HITS, REPLICA_MISSES};
use holdfast_proto::slice_id;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::pin::pin;
use std::time::Duration;
use tokio::time::Instant;

/// After so many misses in a row among the slices of one writer, its later slices count as not copied yet.
const MISSES_MAX: u32 = 4;
/// For this long, which is about the lag of a copier.
const MISS_PAUSE: Duration = Duration::from_secs(2);
const WRITERS_MAX: usize = 4096;
/// When the replica has answered no request for this long, a small one tells a busy line from a dead store.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Home is asked too, if that one has no answer in this time.
const PROBE_MAX: Duration = Duration::from_secs(5);
/// Home is asked first for this long after a failure of the replica.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

type Read = Result<Bytes, BlockError>;

#[derive(Debug)]
pub(super) struct Nearer {
    pub bucket: Bucket,
    seen: Mutex<Seen>,
    probing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Seen {
    answered: Option<Instant>,
    failed: Option<Instant>,
    /// By session.
    misses: HashMap<u64, Misses>,
}

#[derive(Debug)]
struct Misses {
    count: u32,
    lowest_slice: u64,
    last: Instant,
}

impl Seen {
    fn is_promising(&self, slice: u64) -> bool {
        let is_new = |misses: &Misses| {
            misses.count >= MISSES_MAX && slice >= misses.lowest_slice && misses.last.elapsed() < MISS_PAUSE
        };
        !self.is_down() && !self.misses.get(&slice_id::session(slice)).is_some_and(is_new)
    }

    fn is_down(&self) -> bool {
        self.failed.is_some_and(|failed| failed.elapsed() < FAILURE_PAUSE)
    }

    fn is_doubtful(&self) -> bool {
        !self.is_down() && self.answered.is_none_or(|answered| answered.elapsed() >= SILENCE_MAX)
    }

    fn fail(&mut self, why: &str) {
        if !self.is_down() {
            tracing::warn!("the replica fails, so reads go to the volume's own bucket for a while: {why}");
            self.failed = Some(Instant::now());
        }
    }

    fn take(&mut self, slice: u64, read: &Read) {
        let (writer, now) = (slice_id::session(slice), Instant::now());
        if self.misses.len() >= WRITERS_MAX {
            self.misses.clear();
        }
        self.answered = Some(now);
        match read {
            Ok(_) if self.misses.get(&writer).is_some_and(|misses| slice < misses.lowest_slice) => self.failed = None,
            Ok(_) => (self.failed, _) = (None, self.misses.remove(&writer)),
            Err(BlockError::Store(ObjectError::Unavailable(why))) => self.fail(&why.to_string()),
            Err(error) => {
                let misses = self.misses.entry(writer).or_insert(Misses { count: 0, lowest_slice: slice, last: now });
                *misses = Misses { count: misses.count + 1, lowest_slice: misses.lowest_slice.min(slice), last: now };
                // One refusal may be about one object: a range behind the end of a cut one.
                if misses.count >= MISSES_MAX && matches!(error, BlockError::Store(_)) {
                    self.fail(&error.to_string());
                }
            }
        }
    }
}

impl Nearer {
    pub fn new(bucket: Bucket) -> Nearer {
        Nearer { bucket, seen: Mutex::default(), probing: ().into() }
    }

    /// `near` and `home` are the same read of both buckets. The error is that of home.
    pub async fn read(
        &self,
        name: BlockName,
        prefers_home: bool,
        near: impl Future<Output = Read>,
        home: impl Future<Output = Read>,
    ) -> Read {
        let mut near = pin!(async {
            let read = near.await;
            self.seen.lock().take(name.slice_id, &read);
            read.inspect(|_| metrics::counter!(REPLICA_HITS).increment(1))
        });
        let mut home = pin!(async {
            metrics::counter!(REPLICA_MISSES).increment(1);
            home.await
        });
        let is_first = !prefers_home && self.seen.lock().is_promising(name.slice_id);
        let ended = if is_first {
            let late = async {
                self.until_down(name).await;
                home.as_mut().await
            };
            tokio::select! {
                read = &mut near => Either::Left(read),
                read = late => Either::Right(read),
            }
        } else {
            Either::Right(home.as_mut().await)
        };
        match ended {
            Either::Left(Ok(bytes)) | Either::Right(Ok(bytes)) => Ok(bytes),
            Either::Left(Err(_)) => home.await,
            Either::Right(Err(error)) => near.await.or(Err(error)),
        }
    }

    async fn until_down(&self, name: BlockName) {
        while !self.seen.lock().is_down() {
            tokio::time::sleep(SILENCE_MAX).await;
            let _turn = self.probing.lock().await;
            if !self.seen.lock().is_doubtful() {
                continue;
            }
            let (began, probe) = (Instant::now(), tokio::time::timeout(PROBE_MAX, self.bucket.size(name)).await);
            let mut seen = self.seen.lock();
            match probe {
                Ok(Ok(_) | Err(BlockError::Flawed(..))) => seen.answered = Some(Instant::now()),
                _ if seen.answered > Some(began) => {}
                _ => seen.fail("no answer in time"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Flaw;
    use crate::object::refusing;
    use std::cell::Cell;

    /// Who has answered a read, and whether the replica was asked. `near`: whether it has the block; None: it hangs.
    async fn read(nearer: &Nearer, counter: u64, near: Option<bool>, home: bool) -> (Bytes, bool) {
        let (name, asked) = (BlockName { slice_id: slice_id::new(7, counter), index: 0, len: 1 }, Cell::new(false));
        let answer =
            |has: bool, who: &'static str| has.then(|| who.into()).ok_or(BlockError::Flawed(name, Flaw::Missing));
        let near = async {
            asked.set(true);
            if let Some(has) = near { answer(has, "near") } else { std::future::pending().await }
        };
        (nearer.read(name, false, near, async { answer(home, "home") }).await.unwrap_or_default(), asked.get())
    }

    #[tokio::test(start_paused = true)]
    async fn new_data_and_a_silent_replica_cost_few_requests_and_fail_no_read() {
        let nearer = &Nearer::new(refusing(String::new()).into());
        for missed in 0..9 {
            assert_eq!(read(nearer, 10 + missed, Some(false), true).await, ("home".into(), missed < MISSES_MAX.into()));
        }
        assert_eq!(read(nearer, 9, Some(true), true).await, ("near".into(), true));
        tokio::time::advance(MISS_PAUSE).await;
        assert_eq!(read(nearer, 20, Some(true), true).await, ("near".into(), true));
        assert_eq!(read(nearer, 1, None, true).await, ("home".into(), true));
        assert_eq!(read(nearer, 1, None, true).await, ("home".into(), false));
        assert_eq!(read(nearer, 1, Some(true), false).await, ("near".into(), true));
    }
}
