//! What the clients of this node ask for, and which requests were slow, for the page. It keeps no names of files.

use holdfast_proto::op::{ask_name, op_name};
use holdfast_proto::pb::{self, request};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// A request is slow from this time on, counted from its arrival to its answer.
pub const SLOW: Duration = Duration::from_millis(250);
pub const SLOW_MAX: usize = 20;
/// Requests are counted for the current period and the one before.
const PERIOD_S: u64 = 30;
const ENDED_MAX: usize = 256;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Slow {
    pub session: u64,
    pub op: String,
    pub took_ms: u64,
    /// Since the answer. None: the request still waits.
    pub ago_s: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Counts of each session, by operation.
    pub requests: BTreeMap<u64, BTreeMap<String, u64>>,
    pub slow: Vec<Slow>,
}

impl Report {
    /// Adds another report. Of slow requests, those that wait and the newest ones stay.
    pub fn merge(&mut self, other: Report) {
        for (session, counts) in other.requests {
            let own = self.requests.entry(session).or_default();
            counts.into_iter().for_each(|(op, count)| *own.entry(op).or_default() += count);
        }
        self.slow.extend(other.slow);
        self.slow.sort_by_key(|slow| (slow.ago_s, std::cmp::Reverse(slow.took_ms)));
        self.slow.truncate(SLOW_MAX);
    }
}

#[derive(Default)]
pub struct Activity {
    streams: Mutex<Vec<Weak<Mutex<Watch>>>>,
    /// The counts of streams that have ended stay for a period, because clients reconnect.
    ended: Mutex<VecDeque<(Instant, Report)>>,
    /// With the time of the answer. The newest is first.
    slow: Mutex<VecDeque<(Instant, Slow)>>,
}

/// The requests of one stream. Its outbox bounds the number of those that wait.
pub struct Watch {
    activity: Arc<Activity>,
    session: u64,
    waiting: BTreeMap<u64, (&'static str, Instant)>,
    began: Instant,
    period: u64,
    counts: [BTreeMap<&'static str, u64>; 2],
}

impl Activity {
    pub fn watch(self: Arc<Self>) -> Arc<Mutex<Watch>> {
        let (waiting, counts) = Default::default();
        let watch = Watch { activity: self.clone(), session: 0, waiting, began: Instant::now(), period: 0, counts };
        let (watch, mut streams) = (Arc::new(Mutex::new(watch)), self.streams.lock());
        // Ended streams are removed seldom, so that a new one does not cost a pass over all.
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
            let live = streams.len();
            streams.shrink_to(2 * live);
            streams.reserve_exact(live);
        }
        streams.push(Arc::downgrade(&watch));
        watch
    }

    pub fn report(&self) -> Report {
        let aged = |(at, slow): &(Instant, Slow)| Slow { ago_s: Some(at.elapsed().as_secs()), ..slow.clone() };
        let mut report = Report { slow: self.slow.lock().iter().map(aged).collect(), ..Report::default() };
        let streams: Vec<_> = self.streams.lock().iter().filter_map(Weak::upgrade).collect();
        streams.iter().for_each(|stream| report.merge(stream.lock().report(Instant::now())));
        for (_, ended) in self.ended.lock().iter().filter(|(at, _)| at.elapsed().as_secs() < PERIOD_S) {
            report.merge(ended.clone());
        }
        report
    }
}

impl Watch {
    pub fn asked(&mut self, requests: &[pb::Request], now: Instant) {
        self.age(now);
        for request in requests {
            let (session, op) = match &request.body {
                Some(request::Body::Mutation(mutation)) => (mutation.session, mutation.op.as_ref().map(op_name)),
                Some(request::Body::Query(query)) => (query.session, query.ask.as_ref().map(ask_name)),
                None => (0, None),
            };
            let Some(op) = op else { continue };
            // The ids of sessions ascend.
            self.session = self.session.max(session);
            self.waiting.insert(request.id, (op, now));
            *self.counts[0].entry(op).or_default() += 1;
        }
    }

    pub fn answered(&mut self, responses: &[pb::Response], now: Instant) {
        for response in responses {
            if let Some(slow) = self.waiting.remove(&response.id).and_then(|asked| self.if_slow(asked, now)) {
                let mut all = self.activity.slow.lock();
                all.push_front((now, slow));
                all.truncate(SLOW_MAX);
            }
        }
    }

    fn if_slow(&self, (op, since): (&str, Instant), now: Instant) -> Option<Slow> {
        let took = Some(now - since).filter(|took| *took >= SLOW)?;
        Some(Slow { session: self.session, op: op.to_owned(), took_ms: took.as_millis() as u64, ago_s: None })
    }

    fn age(&mut self, now: Instant) {
        let period = ((now - self.began).as_secs() / PERIOD_S).max(self.period);
        for _ in 0..(period - self.period).min(2) {
            self.counts[1] = std::mem::take(&mut self.counts[0]);
        }
        self.period = period;
    }

    fn report(&mut self, now: Instant) -> Report {
        self.age(now);
        let mut counts = BTreeMap::new();
        self.counts.iter().flatten().for_each(|(op, count)| *counts.entry((*op).to_owned()).or_default() += count);
        let slow = self.waiting.values().filter_map(|asked| self.if_slow(*asked, now)).take(SLOW_MAX).collect();
        Report { requests: [(self.session, counts)].into(), slow }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.waiting.clear();
        let now = Instant::now();
        let (report, mut ended) = (self.report(now), self.activity.ended.lock());
        ended.push_front((now, report));
        ended.truncate(ENDED_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::Ask;

    #[test]
    fn ended_streams_do_not_pile_up() {
        let activity = Arc::new(Activity::default());
        let live: Vec<_> = (0..100).map(|_| activity.clone().watch()).collect();
        for _ in 0..1000 {
            drop(activity.clone().watch());
            assert!(activity.streams.lock().len() <= 2 * live.len());
        }
    }

    #[test]
    fn counts_fade_and_only_the_last_slow_requests_are_kept() {
        let activity = Arc::new(Activity::default());
        let (watch, now) = (activity.clone().watch(), Instant::now());
        let query = pb::Query { session: 7, ask: Some(pb::GetattrQuery::default().into_wire()), ..Default::default() };
        let mut watch = watch.lock();
        for id in 0..50 {
            watch.asked(&[pb::Request { id, body: Some(request::Body::Query(query.clone())) }], now);
            assert_eq!((watch.report(now).slow.len(), watch.report(now + SLOW).slow.len()), (0, 1));
            watch.answered(&[pb::Response { id, ..Default::default() }], now + SLOW);
        }
        assert_eq!((activity.slow.lock().len(), watch.waiting.len()), (SLOW_MAX, 0));
        assert_eq!(watch.report(now + Duration::from_secs(PERIOD_S)).requests[&7]["getattr"], 50);
        assert!(watch.report(now + Duration::from_secs(2 * PERIOD_S)).requests[&7].is_empty());
        drop(watch);
        activity.clone().watch().lock().asked(&[pb::Request { id: 0, body: Some(request::Body::Query(query)) }], now);
        assert_eq!(activity.report().requests[&7]["getattr"], 1, "of a stream that has ended");
    }
}
