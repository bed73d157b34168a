//! On the leader: asks clients to delete the objects of deleted slices, and to pack inline data. One client has a job
//! of a volume for as long as it makes progress, because two would do the same. Two at once damage nothing.

use crate::cluster_clock::ClusterClock;
use crate::raft::node::RaftNode;
use crate::rpc::clients::jobs::{Job, Offer};
use crate::rpc::clients::push::Hub;
use holdfast_proto::pb::{self, push::Event};
use holdfast_rules::apply::sessions::key_role;
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, KvRead, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Pause between two looks at the state.
const INTERVAL: Duration = Duration::from_millis(500);
/// Least time between two requests for the same job.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// A job moves on to the next client after this time without progress.
const PATIENCE: Duration = Duration::from_secs(5);
/// A volume is looked through for objects of which little is left once in this time.
const REPACK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The sessions that may do the jobs of a volume, in ascending order.
type Offers = [(u64, Offer)];

/// Who has one job of one volume.
#[derive(Default)]
struct Turn {
    /// Among the clients that take the job. 0: none so far.
    worker: u64,
    /// When the turn began, or the job last made progress. None: the job is not pending.
    since: Option<Instant>,
    asked: Option<Instant>,
}

impl Turn {
    /// Returns the session to ask now.
    fn next(&mut self, job: Job, offers: &Offers, now: Instant) -> Option<u64> {
        let workers = || offers.iter().filter(|(_, offer)| offer.takes(job));
        let progress = workers().filter_map(|(session, offer)| Some((offer.progressed(job)?, *session))).max();
        let mut since = *self.since.get_or_insert(now);
        if let Some(progress) = progress.filter(|(at, _)| *at > since) {
            (since, self.worker) = progress;
        }
        let is_stuck = now.saturating_duration_since(since) >= PATIENCE;
        if is_stuck || workers().all(|(session, _)| *session != self.worker) {
            (since, self.worker) = (now, following(self.worker, offers, job));
        }
        self.since = Some(since);
        if !is_stuck && self.asked.is_some_and(|at| now.saturating_duration_since(at) < ASK_EVERY) {
            return None;
        }
        self.asked = Some(now);
        (self.worker != 0).then_some(self.worker)
    }
}

/// The next session after `last`, in a circle, of those that take the job. 0: there is none.
fn following(last: u64, offers: &Offers, job: Job) -> u64 {
    let sessions = || offers.iter().filter(|(_, offer)| offer.takes(job)).map(|(session, _)| *session);
    sessions().find(|session| *session > last).or_else(|| sessions().next()).unwrap_or(0)
}

/// The jobs of one volume.
struct Work {
    deleting: Turn,
    packing: Turn,
    repacked: Instant,
    /// Since when some job has no client that takes it.
    waits_since: Option<pb::TimeSpec>,
}

impl Work {
    fn new(now: Instant) -> Work {
        Work { deleting: Turn::default(), packing: Turn::default(), repacked: now, waits_since: None }
    }

    fn is_repack_due(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.repacked) >= REPACK_INTERVAL
    }

    /// Returns what to push to whom.
    fn hand_out(&mut self, pending: &[Event], offers: &Offers, now: Instant) -> Vec<(u64, Event)> {
        let mut pushes = Vec::new();
        let deleting = (Job::Deleting, &mut self.deleting, Event::Reclaim(pb::ReclaimWork {}));
        for (job, turn, event) in [deleting, (Job::Packing, &mut self.packing, Event::Pack(pb::PackWork {}))] {
            if pending.contains(&event) {
                pushes.extend(turn.next(job, offers, now).map(|session| (session, event)));
            } else {
                turn.since = None;
            }
        }
        if self.is_repack_due(now) {
            let session = following(self.packing.worker, offers, Job::Packing);
            if session != 0 {
                (self.repacked, self.packing.worker) = (now, session);
                pushes.push((session, Event::Repack(pb::RepackWork {})));
            }
        }
        pushes
    }

    /// Call it after `hand_out`.
    fn waiting(&mut self, now: pb::TimeSpec) -> Option<pb::WaitingJobs> {
        let [deleting, packing] = [&self.deleting, &self.packing].map(|turn| turn.since.is_some() && turn.worker == 0);
        self.waits_since = (deleting || packing).then(|| self.waits_since.unwrap_or(now));
        self.waits_since.map(|since| pb::WaitingJobs { since: Some(since), deleting, packing })
    }
}

/// Runs until the process ends.
pub async fn run(node: Arc<RaftNode>, hub: Arc<Hub>, clock: Arc<ClusterClock>) {
    let mut work = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !node.leadership().is_self {
            work.values_mut().for_each(|work: &mut Work| work.waits_since = None);
            hub.fleet.waiting_jobs.replace(BTreeMap::new());
        } else if let Err(error) = round(&node, &hub, clock.now(), &mut work) {
            tracing::warn!(%error, "look for background jobs");
        }
    }
}

fn round(node: &RaftNode, hub: &Hub, time: pb::TimeSpec, all: &mut BTreeMap<u32, Work>) -> Result<(), StoreError> {
    let (now, mut before) = (Instant::now(), std::mem::take(all));
    let (mut offers, mut waiting) = (None, BTreeMap::new());
    for volume in node.store().view(background::volumes)?.into_iter().map(|settings| settings.id) {
        let work = all.entry(volume).or_insert(before.remove(&volume).unwrap_or_else(|| Work::new(now)));
        let pending = node.store().view(|view| background::pending_work(view, volume))?;
        // One pass over the sessions serves all volumes, and a cluster without jobs needs none.
        let is_due = !pending.is_empty() || work.is_repack_due(now);
        let own = if is_due { offers.get_or_insert_with(|| hub.offers()).remove(&volume) } else { None };
        let mut own = own.unwrap_or_default();
        node.store().view(|view| reserve_deletions(view, volume, &mut own))?;
        for (session, event) in work.hand_out(&pending, &own, now) {
            hub.push_to(session, event);
        }
        waiting.extend(work.waiting(time).map(|jobs| (volume, jobs)));
    }
    hub.fleet.waiting_jobs.replace(waiting);
    Ok(())
}

/// If the keys of writers cannot delete, only `upkeep` is asked to: an administrator that takes no other job. So the
/// sessions of mounts cost no read here.
fn reserve_deletions(view: &dyn KvRead, volume: u32, offers: &mut Offers) -> Result<(), StoreError> {
    if offers.is_empty() || !key_role::reserves_deletions(view, volume)? {
        return Ok(());
    }
    for (session, offer) in offers {
        if !offer.is_only_for_deletions() || !key_role::is_of_admin(view, *session)? {
            offer.keep_from_deleting();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::Op;
    use holdfast_proto::pb::TakenJobs::{self, All, Deletions, Unsaid};

    const DELETE: Event = Event::Reclaim(pb::ReclaimWork {});
    const PACK: Event = Event::Pack(pb::PackWork {});

    /// Sessions from 1 on.
    fn offers(said: &[TakenJobs]) -> Vec<(u64, Offer)> {
        let mut offers: Vec<_> = (1..).zip(vec![Offer::default(); said.len()]).collect();
        offers.iter_mut().zip(said).for_each(|((_, offer), jobs)| offer.say(*jobs));
        offers
    }

    fn sends(offer: &mut Offer, op: impl Op, now: Instant) {
        let mutation = pb::Mutation { op: Some(op.into_wire()), ..Default::default() };
        offer.note(&[pb::Request { id: 1, body: Some(pb::request::Body::Mutation(mutation)) }], now);
    }

    #[test]
    fn a_job_stays_while_it_makes_progress_and_then_moves_to_the_next_client_that_takes_it() {
        let (mut offers, mut turn) = (offers(&[TakenJobs::None, All, Unsaid, All]), Turn::default());
        let mut now = Instant::now();
        for _ in 0..20 {
            assert_eq!(turn.next(Job::Deleting, &offers, now), Some(2));
            assert_eq!(turn.next(Job::Deleting, &offers, now), None, "it was just asked");
            now += PATIENCE;
            sends(&mut offers[1].1, pb::PurgeSlicesOp::default(), now - INTERVAL);
        }
        assert_eq!(turn.next(Job::Deleting, &offers, now + PATIENCE), Some(4));
        assert_eq!(turn.next(Job::Deleting, &offers, now + 2 * PATIENCE), Some(2));
        assert_eq!(turn.next(Job::Deleting, &offers[2..], now + 2 * PATIENCE + ASK_EVERY), Some(4), "2 has left");
    }

    #[test]
    fn jobs_wait_for_a_client_that_takes_them_and_so_does_the_daily_repack() {
        let (began, time) = (Instant::now(), |sec| pb::TimeSpec { sec, nsec: 0 });
        let (mut work, now) = (Work::new(began), began + REPACK_INTERVAL);
        assert_eq!(work.hand_out(&[DELETE, PACK], &offers(&[TakenJobs::None, Deletions]), now), [(2, DELETE)]);
        let waiting = Some(pb::WaitingJobs { since: Some(time(7)), deleting: false, packing: true });
        assert_eq!([7, 8].map(|sec| work.waiting(time(sec))), [waiting; 2]);
        let pushes = work.hand_out(&[PACK], &offers(&[All]), now + ASK_EVERY);
        assert_eq!(pushes, [(1, PACK), (1, Event::Repack(pb::RepackWork {}))]);
        assert_eq!(work.waiting(time(9)), None);
        assert_eq!(work.hand_out(&[], &offers(&[All]), now + PATIENCE), []);
    }
}
