//! What the leader knows about background jobs: which ones a stream takes, when it last made progress, and which
//! volumes have jobs that nobody takes. All of it is in memory.

use crate::metrics::JOBS_WAITING_SINCE;
use holdfast_proto::op::{Impact, op_impact};
use holdfast_proto::pb::{self, TakenJobs, mutation::Op, query::Ask, request::Body};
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
    /// The client has changed something, or begun a job. A read-only mount does neither.
    seems_able: bool,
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
                Body::Mutation(pb::Mutation { op: Some(op), .. }) => {
                    self.seems_able |= op_impact(op) != Impact::Keeps;
                    match op {
                        Op::PurgeSlices(_) => self.purged = Some(now),
                        Op::Pack(_) => self.packed = Some(now),
                        _ => {}
                    }
                }
                Body::Query(pb::Query { ask: Some(Ask::DeletedSlices(_) | Ask::Inline(_)), .. }) => {
                    self.seems_able = true;
                }
                _ => {}
            }
        }
    }

    /// None: the client is older than version 0.4, and has shown nothing so far.
    pub fn takes(&self, job: Job) -> Option<bool> {
        match self.said {
            _ if job == Job::Deleting && self.is_kept_from_deleting => Some(false),
            TakenJobs::Unsaid => self.seems_able.then_some(true),
            TakenJobs::None => Some(false),
            TakenJobs::Deletions => Some(job == Job::Deleting),
            TakenJobs::All => Some(true),
        }
    }

    pub fn progressed(&self, job: Job) -> Option<Instant> {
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
