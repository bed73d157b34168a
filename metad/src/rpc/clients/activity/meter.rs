//! Meter: counts and times the requests of one stream.

use super::timeline::Answers;
use super::{Activity, ENDED_MAX, PERIOD_S, Report, SLOW, SLOW_MAX, Slow};
use holdfast_proto::op::{ask_name, op_name};
use holdfast_proto::pb::{self, request};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// The stream's outbox bounds the number of requests that wait.
pub struct Meter {
    activity: Arc<Activity>,
    session: u64,
    pub(super) waiting: BTreeMap<u64, (&'static str, Instant)>,
    began: Instant,
    period: u64,
    counts: [BTreeMap<&'static str, u64>; 2],
}

impl Meter {
    pub(super) fn new(activity: Arc<Activity>) -> Meter {
        let (waiting, counts) = Default::default();
        Meter { activity, session: 0, waiting, began: Instant::now(), period: 0, counts }
    }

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
        let mut answers = Answers::default();
        for response in responses {
            let Some((op, since)) = self.waiting.remove(&response.id) else { continue };
            answers.add(Answers::of_one(now - since));
            if let Some(slow) = self.if_slow((op, since), now) {
                let mut all = self.activity.slow.lock();
                all.push_front((now, slow));
                all.truncate(SLOW_MAX);
            }
        }
        if answers.requests > 0 {
            self.activity.timeline.lock().add(answers, now);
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

    pub(super) fn report(&mut self, now: Instant) -> Report {
        self.age(now);
        let mut counts = BTreeMap::new();
        self.counts.iter().flatten().for_each(|(op, count)| *counts.entry((*op).to_owned()).or_default() += count);
        let slow = self.waiting.values().filter_map(|asked| self.if_slow(*asked, now)).take(SLOW_MAX).collect();
        Report { requests: [(self.session, counts)].into(), slow }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.waiting.clear();
        let now = Instant::now();
        let (report, mut ended) = (self.report(now), self.activity.ended.lock());
        ended.push_front((now, report));
        ended.truncate(ENDED_MAX);
    }
}
