//! On the leader, ends sessions whose timeout has expired, and sessions that the current grants would no longer allow.
//! A new leader has seen no renewals, so it first gives every session a full timeout.

use crate::raft::node::RaftNode;
use crate::rpc::clients::push::Hub;
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::pb::{self, mutation};
use holdfast_rules::apply::sessions::access;
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, keys, read};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);
/// After a pause this long, this process was not running, so clients could not renew their timeouts.
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// Each session may wait for a lock beside a thousand others, and its end then rewrites them all.
const ENDS_AN_ENTRY: usize = 32;

/// What is remembered from one tick to the next.
#[derive(Default)]
struct Reign {
    term: Option<u64>,
    ticked: Option<Instant>,
    /// The rules by which the sessions were last checked.
    rules: Option<Rules>,
}

/// Whether grants are enforced, and all grants.
type Rules = (bool, Vec<pb::Grant>);

impl Reign {
    /// Whether the timeouts known here are still valid: the same term as at the last tick, and no long pause since.
    fn continues(&mut self, term: u64, now: Instant) -> bool {
        let same = self.term.replace(term) == Some(term);
        let ticked = self.ticked.replace(now);
        same && ticked.is_some_and(|ticked| now.duration_since(ticked) < PAUSE_MAX)
    }
}

/// Runs until the process ends.
pub async fn run(node: Arc<RaftNode>, hub: Arc<Hub>, proposer: Arc<Proposer>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut reign = Reign::default();
    loop {
        ticks.tick().await;
        let leadership = node.leadership();
        if !leadership.is_self {
            reign = Reign::default();
            continue;
        }
        let is_new = !reign.continues(leadership.term, Instant::now());
        match expired(&node, &hub, is_new) {
            Ok(sessions) => {
                // If this fails, the next tick tries again.
                let _ = expire(&proposer, sessions, "did not renew their lease in time").await;
            }
            Err(error) => tracing::warn!(%error, "list sessions"),
        }
        // A grant that came and went since the last tick leaves the rules as they were, but may have left a session.
        if hub.fleet.grants_changed.swap(false, Ordering::AcqRel) {
            reign.rules = None;
        }
        match node.store().view(|view| judge(view, &mut reign.rules)) {
            Ok(foreign) => {
                if !expire(&proposer, foreign, "had other rights than the grants give now").await {
                    reign.rules = None;
                }
            }
            Err(error) => tracing::warn!(%error, "check sessions against the grants"),
        }
    }
}

/// Reads all sessions only when a reign begins, and then the new ones.
fn expired(node: &RaftNode, hub: &Hub, is_new_reign: bool) -> Result<Vec<u64>, StoreError> {
    if is_new_reign {
        hub.renew_all();
        hub.reconcile(&node.store().view(background::sessions)?);
    }
    hub.learn_sessions(node.store())?;
    let mut expired = Vec::new();
    for session in hub.expired() {
        match node.store().view(|view| read::session(view, session))? {
            Some(_) => expired.push(session),
            None => hub.forget(session),
        }
    }
    Ok(expired)
}

/// After a change of the grants: the sessions whose rights differ from what the grants give now.
fn judge(view: &dyn KvRead, last: &mut Option<Rules>) -> Result<Vec<u64>, StoreError> {
    let rules = (!access::is_open(view)?, read::grants(view, &keys::grants())?);
    if last.as_ref() == Some(&rules) {
        return Ok(Vec::new());
    }
    let foreign = background::foreign_sessions(view)?;
    *last = Some(rules);
    Ok(foreign)
}

/// Ends the sessions. False: some could not be ended.
async fn expire(proposer: &Arc<Proposer>, ended: Vec<u64>, why: &str) -> bool {
    let mut all = true;
    for sessions in ended.chunks(ENDS_AN_ENTRY) {
        let op = mutation::Op::ExpireSessions(pb::ExpireSessionsOp { sessions: sessions.to_vec(), timed_out: true });
        match proposer.propose_local(op).await {
            Ok(_) => {
                metrics::counter!(crate::metrics::SESSIONS_EXPIRED).increment(sessions.len() as u64);
                tracing::info!(?sessions, "ended sessions that {why}");
            }
            // The next tick tries again, if this node still leads.
            Err(failure) => {
                all = false;
                tracing::debug!(message = failure.message, "end sessions");
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_mean_nothing_after_a_new_term_or_a_long_pause() {
        let mut reign = Reign::default();
        let start = Instant::now();
        assert!(!reign.continues(3, start));
        assert!(reign.continues(3, start + INTERVAL));
        assert!(!reign.continues(4, start + 2 * INTERVAL));
        assert!(reign.continues(4, start + 3 * INTERVAL));
        assert!(!reign.continues(4, start + 3 * INTERVAL + PAUSE_MAX));
    }
}
