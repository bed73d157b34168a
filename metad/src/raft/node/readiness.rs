//! Whether this node can serve, and why not. Operators stop the next node as soon as this one is ready. So a node is
//! ready only if it has what the cluster has committed, and could take another node's place.
//!
//! A leader is ready while a quorum answers it, once it has applied the entries of earlier leaders. A follower is ready
//! while it votes, hears its leader, and has caught up. After a start, it asks the leader for the commit index, and
//! must reach that. A heartbeat would not do, because it may be older than the start. From then on the follower may lag
//! a little, as every follower of a busy cluster does. The leader that a restarted node remembers from its last vote
//! proves nothing, and is ignored.

use super::{READY_SILENCE_MAX, RaftNode};
use crate::error::Fatal;
use crate::identity::ClusterId;
use holdfast_rules::store::{KvCommit, StoreError, keys, read};
use openraft::network::RaftNetworkFactory;
use openraft::{BasicNode, ServerState};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// A follower of a busy cluster always lags a little. It may lack so many entries, of at most this age.
const LAG_ENTRIES_MAX: u64 = 1000;
const LAG_MAX: Duration = Duration::from_secs(5);

/// Compares what a follower has applied with what leaders have reported as committed.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Includes all that was committed before this node started. None: no leader has answered yet.
    committed_at_start: Option<u64>,
    committed: u64,
    /// The oldest report that the node has not reached yet, and when it came.
    goal: Option<(u64, Instant)>,
    /// The node has all that was reported at this moment. None: it has not caught up since its start.
    current_at: Option<Instant>,
}

impl Progress {
    fn hear(&mut self, committed: u64, applied: u64, now: Instant) {
        self.advance(applied);
        self.committed = self.committed.max(committed);
        self.goal.get_or_insert((self.committed, now));
    }

    fn advance(&mut self, applied: u64) {
        if let Some((_, heard)) = self.goal.take_if(|(index, _)| *index <= applied) {
            self.current_at = Some(heard);
        }
    }

    /// Why the node is not up to date.
    fn lag(&mut self, applied: u64, now: Instant) -> Option<String> {
        self.advance(applied);
        let Some(at_start) = self.committed_at_start else {
            return Some("the leader has not answered it yet: can it connect to the leader?".to_owned());
        };
        let is_recent = self.current_at.is_some_and(|at| now.saturating_duration_since(at) < LAG_MAX);
        let committed = self.committed.max(at_start);
        (applied < at_start || !is_recent || committed.saturating_sub(applied) > LAG_ENTRIES_MAX)
            .then(|| format!("it is catching up: it has applied {applied} of {committed} log entries"))
    }
}

impl RaftNode {
    /// Notes the commit index in a leader's append or heartbeat.
    pub(super) fn hear_committed(&self, index: u64) {
        let applied = self.applied();
        self.progress.lock().hear(index, applied, Instant::now());
    }

    /// The cluster's commit index, if this node leads. A new leader knows it only after an entry of its own.
    pub(crate) fn committed_as_leader(&self) -> Option<u64> {
        self.metrics(|metrics| {
            let knows = self.leads(metrics) && self.has_applied_own(metrics);
            metrics.local_committed.filter(|_| knows).map(|id| id.index)
        })
    }

    /// Asks until a leader has told its commit index. A heartbeat is not enough, because it may have waited for this
    /// node to start.
    pub(super) async fn learn_committed_at_start(&self) {
        while !self.fatal.raised() {
            if let Some(index) = self.ask_leader_for_committed().await {
                self.progress.lock().committed_at_start = Some(index);
                return;
            }
            tokio::time::sleep(self.voting.heartbeat_interval).await;
        }
    }

    async fn ask_leader_for_committed(&self) -> Option<u64> {
        let leader = self.leadership().leader?;
        if leader == self.id {
            return self.committed_as_leader();
        }
        if !self.hears_leader() {
            return None;
        }
        let (_, addr, _) = self.members().into_iter().find(|(id, ..)| *id == leader)?;
        let peer = self.replication.clone().new_client(leader, &BasicNode::new(addr)).await;
        peer.ask_committed().await.ok()?
    }

    fn applied(&self) -> u64 {
        self.metrics(|metrics| metrics.last_applied.map_or(0, |id| id.index))
    }

    pub(crate) fn fatal(&self) -> &Fatal {
        &self.fatal
    }

    /// The failure for which this node is stopping.
    pub(crate) fn failure(&self) -> Option<String> {
        self.fatal.why().map(|why| format!("it stops after a failure: {why}"))
    }

    /// Notes that a node of another cluster has called this one as its peer.
    pub(crate) fn note_foreign_caller(&self, cluster: ClusterId) {
        *self.foreign_caller.lock() = Some(cluster);
    }

    /// Why this node's cluster must not be used: it has one node and no volume, and another cluster counts that node as
    /// a member. Then the node has lost its disk, and has created a second cluster because it knew no peers. The text
    /// continues a sentence that begins with the node's name.
    pub(crate) fn dispute(&self) -> Option<String> {
        let other = (*self.foreign_caller.lock())?;
        let is_unused = self.store.view(|view| {
            Ok::<_, StoreError>(read::nodes(view)?.len() <= 1 && !read::any(view, &keys::volume_names())?)
        });
        is_unused.ok()?.then(|| {
            format!(
                "has created a second, empty cluster, but is a member of cluster {other}: stop it, add the other \
                 nodes to its peers, empty its data directory, and start it"
            )
        })
    }

    /// Why this node cannot serve now. A leader can serve if a quorum answered it lately, a follower if it heard its
    /// leader lately and has caught up. A leader that is only remembered from before a restart does not count.
    pub(crate) fn unready(&self) -> Option<String> {
        if let Some(sickness) = self.vitals().sickness {
            return Some(sickness.explanation().to_owned());
        }
        if let Some(reason) = self.failure().or_else(|| self.dispute().map(|dispute| format!("it {dispute}"))) {
            return Some(reason);
        }
        let (leads, reason) = self.metrics(|metrics| {
            let leads = metrics.state == ServerState::Leader;
            let votes = metrics.membership_config.membership().voter_ids().any(|id| id == self.id);
            let knows_no_voter = metrics.membership_config.membership().voter_ids().next().is_none();
            let reasons = [
                (metrics.running_state.is_err(), "raft has stopped: see the log"),
                (
                    self.rebuilds.load(Ordering::SeqCst) != 0,
                    "its state is being rebuilt from a checkpoint of the leader",
                ),
                (
                    metrics.current_leader.is_none() && knows_no_voter,
                    "it is in no cluster yet: start the other nodes; a new cluster needs --init on exactly one",
                ),
                (metrics.current_leader.is_none(), "no node leads: is there a majority?"),
                (leads && !self.has_quorum(metrics, READY_SILENCE_MAX), "it leads, but no majority answers"),
                (leads && !self.reachable.load(Ordering::SeqCst), "it leads, but the others cannot connect to it"),
                (leads && !self.has_applied_own(metrics), "it leads, but has not applied the whole log yet"),
                (!leads && !self.hears_leader(), "it does not hear the leader"),
                (!votes, "it is not a voter yet"),
            ];
            (leads, reasons.into_iter().find_map(|(is_true, reason)| is_true.then(|| reason.to_owned())))
        });
        let applied = self.applied();
        let lag = || if leads { None } else { self.progress.lock().lag(applied, Instant::now()) };
        let founding = || (!self.is_founded()).then(|| "the cluster is not founded yet: are all nodes up?".to_owned());
        let reason = reason.or_else(lag).or_else(founding)?;
        // Often the cause.
        Some(match self.strangers().lately(Instant::now()) {
            Some(refused) => format!("{reason}; {refused}"),
            None => reason,
        })
    }

    pub fn is_ready(&self) -> bool {
        self.unready().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn started_with_the_cluster() -> Progress {
        Progress { committed_at_start: Some(0), ..Progress::default() }
    }

    #[test]
    fn a_heartbeat_from_before_the_start_does_not_make_a_node_ready() {
        let (mut progress, now) = (Progress::default(), Instant::now());
        progress.hear(30, 16, now);
        assert!(progress.lag(30, now).is_some_and(|why| why.contains("has not answered")));
        progress.committed_at_start = Some(40);
        assert!(progress.lag(39, now).is_some_and(|why| why.contains("39 of 40")));
        assert_eq!(progress.lag(40, now), None);
    }

    #[test]
    fn after_a_start_a_node_needs_all_that_was_committed_before() {
        let (mut progress, now) = (started_with_the_cluster(), Instant::now());
        assert!(progress.lag(16, now).is_some(), "no leader has reported anything");
        progress.hear(40, 16, now);
        assert!(progress.lag(39, now).is_some_and(|why| why.contains("39 of 40")));
        assert_eq!(progress.lag(40, now), None);
    }

    #[test]
    fn a_follower_that_keeps_pace_is_ready_although_it_never_has_the_newest_entry() {
        let (mut progress, start) = (started_with_the_cluster(), Instant::now());
        progress.hear(0, 0, start);
        for step in 1..100u32 {
            let (now, applied) = (start + step * SECOND, u64::from(step - 1) * 100);
            progress.hear(applied + 100, applied, now);
            assert_eq!(progress.lag(applied, now), None);
        }
    }

    #[test]
    fn a_follower_that_falls_behind_by_time_or_by_entries_is_not_ready() {
        let (mut progress, start) = (started_with_the_cluster(), Instant::now());
        progress.hear(10, 10, start);
        progress.hear(11, 10, start + SECOND);
        assert_eq!(progress.lag(10, start + SECOND), None);
        progress.hear(11, 10, start + LAG_MAX);
        assert!(progress.lag(10, start + LAG_MAX).is_some());
        progress.hear(12 + LAG_ENTRIES_MAX, 11, start + LAG_MAX);
        // A leader that was deposed reports less.
        progress.hear(5, 11, start + LAG_MAX);
        assert!(progress.lag(11, start + LAG_MAX).is_some());
        assert_eq!(progress.lag(12, start + LAG_MAX), None);
    }
}
