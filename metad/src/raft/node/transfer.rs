//! Hands leadership to another voter. Once a transfer has begun, the old leader no longer trusts its tenure.

use super::RaftNode;
use super::changes::Leadership;
use crate::error::MetadError;
use std::sync::atomic::Ordering;
use std::time::Duration;

const TRANSFER_POLL: Duration = Duration::from_millis(10);

impl RaftNode {
    /// The other voter with the longest log, unless it is sick.
    fn best_successor(&self) -> Option<u64> {
        self.metrics(|metrics| {
            let voters: Vec<u64> = metrics.membership_config.membership().voter_ids().collect();
            let replication = metrics.replication.as_ref()?;
            let others = replication.iter().filter(|(id, _)| **id != self.id && voters.contains(id));
            let others = others.filter(|(id, _)| self.sickness_of(**id).is_none());
            others.max_by_key(|(_, matched)| matched.map(|id| id.index)).map(|(id, _)| *id)
        })
    }

    /// Hands leadership to `to`, or to the best successor. Returns the id of the node that leads then.
    ///
    /// # Errors
    /// This node does not lead, no other voter can, or the transfer took longer than `deadline`.
    pub async fn transfer_leader(&self, to: Option<u64>, deadline: Duration) -> Result<u64, MetadError> {
        let before = self.leadership();
        if !before.is_self {
            return Err(MetadError::Raft("this node does not lead".to_owned()));
        }
        if to == Some(self.id) {
            return Ok(self.id);
        }
        let to = to.or_else(|| self.best_successor());
        let to = to.filter(|to| self.votes(*to)).ok_or_else(|| MetadError::Raft("no such voter".to_owned()))?;
        if let Some(sickness) = self.sickness_of(to) {
            return Err(MetadError::Raft(format!("node {to} is sick: {}", sickness.explanation())));
        }
        self.tenure.transferred_term.fetch_max(before.term, Ordering::SeqCst);
        let promised_until = *self.tenure.promised_until.lock();
        tokio::time::sleep_until(promised_until).await;
        self.raft.trigger().transfer_leader(to).await.map_err(|error| MetadError::Raft(error.to_string()))?;
        let moved = async {
            loop {
                match self.leadership() {
                    Leadership { leader: Some(leader), .. } if leader != self.id => return leader,
                    _ => tokio::time::sleep(TRANSFER_POLL).await,
                }
            }
        };
        tokio::time::timeout(deadline, moved)
            .await
            .map_err(|_| MetadError::Raft(format!("node {to} did not take over in {deadline:?}")))
    }
}
