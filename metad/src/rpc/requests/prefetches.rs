//! Answers prefetches (client/meta/src/leases/prefetch.md). They take turns, and together get a bounded share of one
//! core. No other request waits for a prefetch, and a prefetch waits for no client.

use crate::raft::state::state_machine::{NodeStore, applied_index};
use crate::rpc::clients::leases::Leases;
use crate::rpc::clients::outbox::Outbox;
use crate::rpc::clients::push::Hub;
use holdfast_proto::prefetch::UNDER_WAY_MAX;
use holdfast_rules::query::prefetch::Walk;
use holdfast_rules::store::{KvCommit, StoreError};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Prefetches of all clients that are under way. Each may gather 2 MiB. A further one gets an empty answer.
const ALL_UNDER_WAY_MAX: usize = 32;
const TURN: Duration = Duration::from_micros(500);
/// Prefetches get one part in so many of the time.
const SHARE: u32 = 4;
/// They may use their share of this time in advance.
const BURST: Duration = Duration::from_secs(1);
/// Then a prefetch is answered with what it has. A client suspects its leader after twice this time.
const ANSWER_WITHIN: Duration = Duration::from_millis(250);

pub(super) struct Prefetches {
    /// The stream of each prefetch under way.
    streams: Mutex<Vec<u64>>,
    /// The work so far has used the share up to this moment. Its holder has the turn, and waiters get it in order.
    used_until: tokio::sync::Mutex<Instant>,
}

/// Where a prefetch reads, and for whom.
pub(super) struct Asker<'a> {
    pub store: &'a NodeStore,
    pub hub: &'a Hub,
    pub leases: &'a Leases,
    pub outbox: &'a Outbox,
    pub session: u64,
    pub volume: u32,
}

impl Prefetches {
    pub fn new() -> Prefetches {
        Prefetches { streams: Mutex::default(), used_until: Instant::now().into() }
    }

    /// Walks as far as the time allows. Returns the log index of the last step; 0: there was none.
    pub async fn walk(&self, walk: &mut Walk, asker: Asker<'_>) -> Result<u64, StoreError> {
        let Asker { store, hub, leases, outbox, session, volume } = asker;
        let mut index = 0;
        let step = || {
            store.view(|view| {
                index = applied_index(view)?;
                let now = std::time::Instant::now();
                let mut lease = |inode| leases.grant_prefetch(outbox, volume, inode, index, now);
                let shown = walk.step(view, index, &mut lease)?;
                // An ended session is shown nothing, and must not get a new set.
                if !shown.is_empty() {
                    hub.interests.add(session, shown);
                }
                Ok(!walk.is_over())
            })
        };
        self.in_turns(outbox.number(), step).await?;
        Ok(index)
    }

    /// Calls `step` until it returns false, or the time is over.
    async fn in_turns<E>(&self, stream: u64, mut step: impl FnMut() -> Result<bool, E>) -> Result<(), E> {
        let Some(_place) = self.admit(stream) else { return Ok(()) };
        let (deadline, mut goes_on) = (Instant::now() + ANSWER_WITHIN, true);
        while goes_on && Instant::now() < deadline {
            let mut used_until = self.used_until.lock().await;
            match used_until.checked_duration_since(Instant::now() + BURST) {
                Some(rest) => tokio::time::sleep(rest).await,
                None => tokio::task::yield_now().await,
            }
            let began = Instant::now();
            goes_on = step()?;
            while goes_on && began.elapsed() < TURN {
                goes_on = step()?;
            }
            // A process that was stopped has not worked meanwhile.
            *used_until = (*used_until).max(began) + (began.elapsed() * SHARE).min(ANSWER_WITHIN);
        }
        Ok(())
    }

    /// The second half of the places is for streams that have none.
    fn admit(&self, stream: u64) -> Option<Place<'_>> {
        let mut streams = self.streams.lock();
        let own_max = if streams.len() < ALL_UNDER_WAY_MAX / 2 { UNDER_WAY_MAX } else { 1 };
        if streams.len() >= ALL_UNDER_WAY_MAX || streams.iter().filter(|other| **other == stream).count() >= own_max {
            return None;
        }
        streams.push(stream);
        Some(Place { prefetches: self, stream })
    }
}

struct Place<'a> {
    prefetches: &'a Prefetches,
    stream: u64,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut streams = self.prefetches.streams.lock();
        if let Some(at) = streams.iter().position(|stream| *stream == self.stream) {
            streams.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn endless_prefetches_share_a_quarter_of_the_time_equally() {
        let (prefetches, began) = (Prefetches::new(), Instant::now());
        let client = async |stream| {
            let mut worked = Duration::ZERO;
            while began.elapsed() < 20 * BURST {
                let step = || {
                    // The first poll moves the clock.
                    tokio::time::advance(TURN).now_or_never();
                    worked += TURN;
                    Ok::<_, ()>(true)
                };
                prefetches.in_turns(stream, step).await.expect("works");
            }
            worked.as_millis()
        };
        let worked = futures::future::join_all((0..10).map(client)).await;
        assert!(worked.iter().all(|ms| (500..550).contains(ms)), "{worked:?}");
    }

    #[tokio::test]
    async fn greedy_streams_leave_places_to_others() {
        let prefetches = Prefetches::new();
        let places: Vec<_> = (0..1_000).filter_map(|ask| prefetches.admit(ask / 10)).collect();
        assert_eq!((places.len(), places.last().map(|place| place.stream)), (ALL_UNDER_WAY_MAX, Some(21)));
        drop(places);
        assert!(prefetches.streams.lock().is_empty());
    }
}
