//! What this node knows about its own health and that of the other members, and how a sick node abstains from leading.
//! background/health makes the checks. Nothing here waits for the disk or for Raft's core, because both may hang.

use super::RaftNode;
use crate::raft::types::TypeConfig;
use holdfast_daemon::status::sickness::Sickness;
use holdfast_proto::pb::probe_reply::Condition;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// A disk operation that takes longer counts as hung, however slow the disk was before.
pub(crate) const SYNC_TIME_MAX: Duration = Duration::from_secs(30);
/// A node is slow if it has waited this long for its disk or its threads.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The latest results of this node's checks of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Vitals {
    pub sickness: Option<Sickness>,
    /// Age of the oldest unfinished disk operation.
    pub disk_wait: Duration,
    /// The longest recent disk operation, finished or not.
    pub sync_time: Duration,
    /// How long a task has waited for the threads that serve clients, be they blocked or only busy.
    pub rpc_wait: Duration,
}

impl Vitals {
    pub(crate) fn is_slow(&self) -> bool {
        self.sync_time >= SLOW_AFTER || self.is_rpc_slow()
    }

    pub fn sync_ms(&self) -> u32 {
        self.sync_time.as_millis().try_into().unwrap_or(u32::MAX)
    }

    pub(crate) fn is_rpc_slow(&self) -> bool {
        self.rpc_wait >= SLOW_AFTER
    }

    pub(crate) fn has_sick_disk(&self) -> bool {
        self.sickness.is_some_and(Sickness::is_of_disk)
    }
}

/// The results of the last round of requests to the other members.
#[derive(Default)]
pub(crate) struct PeerVitals {
    /// Members whose service for clients did not answer.
    pub unreached: BTreeSet<u64>,
    /// The longest one to a voter that answered.
    pub round_trip: Duration,
    /// Of each other voter. `Duration::MAX`: it did not answer.
    pub sync_times: Vec<Duration>,
}

#[derive(Default)]
pub(crate) struct Health {
    pub vitals: watch::Sender<Vitals>,
    /// This node neither leads nor stands for election, whatever Raft's core believes.
    abstains: AtomicBool,
    /// The last report of each other member that was sick. It outlasts the member's process.
    sick_members: Mutex<BTreeMap<u64, Sickness>>,
    pub peers: Mutex<PeerVitals>,
}

impl RaftNode {
    pub(crate) fn vitals(&self) -> Vitals {
        *self.health.vitals.borrow()
    }

    /// How long the fastest majority needs for a sync. 0 also if no majority can sync.
    pub(crate) fn quorum_sync_ms(&self) -> u32 {
        let mut times = self.health.peers.lock().sync_times.clone();
        times.push(self.vitals().sync_time);
        times.sort_unstable();
        let of_quorum = times[times.len() / 2];
        if of_quorum < SYNC_TIME_MAX { of_quorum.as_millis() as u32 } else { 0 }
    }

    /// What this node tells the health checks of the others.
    pub(crate) fn condition(&self) -> Condition {
        let vitals = self.vitals();
        let leadership = self.leadership();
        Condition {
            sync_ms: vitals.sync_ms(),
            overloaded: vitals.is_rpc_slow(),
            leader: leadership.leader.filter(|_| leadership.is_self || self.hears_leader()).unwrap_or(0),
            unreached: self.health.peers.lock().unreached.iter().copied().collect(),
        }
    }

    /// The sickness of this node, or the one that another member has last reported.
    pub(crate) fn sickness_of(&self, id: u64) -> Option<Sickness> {
        if id == self.id { self.vitals().sickness } else { self.health.sick_members.lock().get(&id).copied() }
    }

    /// Records what another member says about itself. Forgets former members.
    pub(crate) fn note_sickness(&self, id: u64, sickness: Option<Sickness>) {
        let members: BTreeSet<u64> = self.members().into_iter().map(|(id, ..)| id).collect();
        let mut sick_members = self.health.sick_members.lock();
        match sickness {
            Some(sickness) => sick_members.insert(id, sickness),
            None => sick_members.remove(&id),
        };
        sick_members.retain(|id, _| members.contains(id));
    }

    pub(crate) fn abstains(&self) -> bool {
        self.health.abstains.load(Ordering::SeqCst)
    }

    /// A leader that abstains sends no heartbeats, so the others elect a new one as if it had died. This is always
    /// safe, and needs no help from a thread that may hang.
    pub(crate) fn set_abstains(&self, abstains: bool) {
        if self.health.abstains.swap(abstains, Ordering::SeqCst) != abstains {
            self.publish_leadership();
        }
    }

    /// Whether this node acts as the leader. A core that waits for the disk may go on believing that it leads.
    pub(super) fn leads(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        metrics.state == ServerState::Leader && self.leader_in(metrics) == Some(self.id)
    }

    pub(super) fn leader_in(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
        metrics.current_leader.filter(|leader| *leader != self.id || !self.has_stepped_down())
    }

    /// A leader's core waits for the disk only to record that it was deposed, and tells nobody before that is done.
    pub(super) fn has_stepped_down(&self) -> bool {
        self.abstains() || self.log.has_held_up_core(Duration::ZERO)
    }

    /// Wakes the tasks that wait for a change of the leader.
    pub(crate) fn publish_leadership(&self) {
        // Read under the channel's lock, so that an older value cannot overwrite a newer one.
        self.leader.send_if_modified(|known| {
            let now = self.leadership();
            std::mem::replace(known, now) != now
        });
    }
}
