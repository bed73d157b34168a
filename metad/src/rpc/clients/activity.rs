//! What the clients of this node ask for, and which requests were slow, for the page. It keeps no names of files.

mod meter;
pub(crate) mod timeline;

pub(crate) use meter::Meter;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// A request is slow from this time on, counted from its arrival to its answer.
pub(crate) const SLOW: Duration = Duration::from_millis(250);
pub(crate) const SLOW_MAX: usize = 20;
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
    pub(crate) fn merge(&mut self, other: Report) {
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
    streams: Mutex<Vec<Weak<Mutex<Meter>>>>,
    /// The counts of streams that have ended stay for a period, because clients reconnect.
    ended: Mutex<VecDeque<(Instant, Report)>>,
    /// With the time of the answer. The newest is first.
    slow: Mutex<VecDeque<(Instant, Slow)>>,
    timeline: Mutex<timeline::Timeline>,
}

impl Activity {
    pub(crate) fn last_hour(&self) -> Vec<timeline::Answers> {
        self.timeline.lock().last_hour(Instant::now())
    }

    pub fn watch(self: Arc<Self>) -> Arc<Mutex<Meter>> {
        let (meter, mut streams) = (Arc::new(Mutex::new(Meter::new(self.clone()))), self.streams.lock());
        // Ended streams are removed seldom, so that a new one does not cost a pass over all.
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
            let live = streams.len();
            streams.shrink_to(2 * live);
            streams.reserve_exact(live);
        }
        streams.push(Arc::downgrade(&meter));
        meter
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

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::Ask;
    use holdfast_proto::pb::{self, request};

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
        let (meter, now) = (activity.clone().watch(), Instant::now());
        let query = pb::Query { session: 7, ask: Some(pb::GetattrQuery::default().into_wire()), ..Default::default() };
        let mut meter = meter.lock();
        for id in 0..50 {
            meter.asked(&[pb::Request { id, body: Some(request::Body::Query(query.clone())) }], now);
            assert_eq!((meter.report(now).slow.len(), meter.report(now + SLOW).slow.len()), (0, 1));
            meter.answered(&[pb::Response { id, ..Default::default() }], now + SLOW);
        }
        assert_eq!((activity.slow.lock().len(), meter.waiting.len()), (SLOW_MAX, 0));
        assert_eq!(meter.report(now + Duration::from_secs(PERIOD_S)).requests[&7]["getattr"], 50);
        assert!(meter.report(now + Duration::from_secs(2 * PERIOD_S)).requests[&7].is_empty());
        drop(meter);
        activity.clone().watch().lock().asked(&[pb::Request { id: 0, body: Some(request::Body::Query(query)) }], now);
        assert_eq!(activity.report().requests[&7]["getattr"], 1, "of a stream that has ended");
    }
}
