//! What the leader knows about background jobs: which ones a stream takes, when it last made progress, and which
//! volumes have jobs that nobody takes. All of it is in memory.

use crate::metrics::JOBS_WAITING_SINCE;
use holdfast_proto::pb::{self, TakenJobs, mutation::Op, request::Body};
use holdfast_rules::query::background;
use holdfast_rules::store::{KvRead, StoreError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    Deleting,
    /// Also the daily repack.
    Packing,
}

/// What one stream has said and shown.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offer {
    said: TakenJobs,
    /// The volume leaves its deletions to `upkeep`, and this is another client.
    is_kept_from_deleting: bool,
    purged: Option<Instant>,
    packed: Option<Instant>,
}

impl Offer {
    pub fn say(&mut self, jobs: TakenJobs) {
        self.said = jobs;
    }

    pub(crate) fn is_only_for_deletions(&self) -> bool {
        self.said == TakenJobs::Deletions
    }

    pub(crate) fn keep_from_deleting(&mut self) {
        self.is_kept_from_deleting = true;
    }

    pub fn note(&mut self, requests: &[pb::Request], now: Instant) {
        for body in requests.iter().filter_map(|request| request.body.as_ref()) {
            match body {
                Body::Mutation(pb::Mutation { op: Some(Op::PurgeSlices(_)), .. }) => self.purged = Some(now),
                Body::Mutation(pb::Mutation { op: Some(Op::Pack(_)), .. }) => self.packed = Some(now),
                _ => {}
            }
        }
    }

    pub(crate) fn takes(&self, job: Job) -> bool {
        match self.said {
            _ if job == Job::Deleting && self.is_kept_from_deleting => false,
            TakenJobs::Unsaid | TakenJobs::None => false,
            TakenJobs::Deletions => job == Job::Deleting,
            TakenJobs::All => true,
        }
    }

    pub(crate) fn progressed(&self, job: Job) -> Option<Instant> {
        match job {
            Job::Deleting => self.purged,
            Job::Packing => self.packed,
        }
    }
}

/// By volume.
#[derive(Default)]
pub struct Waiting(Mutex<BTreeMap<u32, pb::WaitingJobs>>);

impl Waiting {
    pub fn replace(&self, all: BTreeMap<u32, pb::WaitingJobs>) {
        *self.0.lock() = all;
    }

    pub fn of(&self, volume: u32) -> Option<pb::WaitingJobs> {
        self.0.lock().get(&volume).copied()
    }

    /// Lines for Prometheus. They bypass the recorder, which would keep a series after the wait has ended.
    pub fn metrics(&self, view: &dyn KvRead) -> Result<String, StoreError> {
        if self.0.lock().is_empty() {
            return Ok(String::new());
        }
        let (name, help) = JOBS_WAITING_SINCE;
        let mut text = format!("# HELP {name} {help}\n# TYPE {name} gauge\n");
        for volume in background::volumes(view)? {
            if let Some(since) = self.of(volume.id).and_then(|jobs| jobs.since) {
                text += &format!("{name}{{volume=\"{}\"}} {}\n", volume.name, since.sec);
            }
        }
        Ok(text)
    }
}
