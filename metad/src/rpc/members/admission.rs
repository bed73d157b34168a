//! Answers nodes that want to join the cluster. The leader decides by the node's record in the state. background/join
//! has the asking side.

use super::standing::{Ruling, Standing, rule};
use crate::raft::node::RaftNode;
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::pb::{self, JoinAnswer, JoinReply, JoinRequest, WhoReply, WhoRequest, mutation};
use holdfast_rules::store::{KvCommit, StoreError, read};
use std::sync::Arc;

#[derive(Clone)]
pub struct Admission {
    pub node: Arc<RaftNode>,
    pub standing: Arc<Standing>,
    pub proposer: Arc<Proposer>,
}

impl Admission {
    /// The leader's answer to a node that asks to join. Other nodes name the leader.
    pub async fn join(&self, request: JoinRequest) -> JoinReply {
        if !self.standing.serves() || !self.node.leadership().is_self || self.leads_for_certain().await.is_none() {
            return self.reply(JoinAnswer::AskLeader, "");
        }
        let ruling = self.node.store().view(|view| {
            let record = read::node(view, request.id)?;
            let nobody = record.is_none() && read::nodes(view)?.is_empty();
            Ok::<_, StoreError>(rule(record.as_ref(), nobody, &request))
        });
        match ruling {
            Ok(Ruling::Answer(answer, message)) => {
                if answer == JoinAnswer::Wait {
                    self.standing.newcomers.notify_one();
                }
                self.reply(answer, message)
            }
            Ok(Ruling::Record) => self.record(request).await,
            Err(error) => self.reply(JoinAnswer::AskLeader, &error.to_string()),
        }
    }

    async fn leads_for_certain(&self) -> Option<()> {
        if self.node.tenure_is_sure() { Some(()) } else { self.node.read_index().await.ok() }
    }

    /// Records the node's new store. If that fails, the node asks again.
    async fn record(&self, request: JoinRequest) -> JoinReply {
        let JoinRequest { id, store, blank, .. } = request;
        let op = mutation::Op::JoinNode(pb::JoinNodeOp { id, store, blank });
        match self.proposer.propose_local(op).await {
            Ok(_) => self.standing.newcomers.notify_one(),
            Err(failure) => tracing::debug!(id, message = failure.message, "record a node that joins"),
        }
        self.reply(JoinAnswer::Wait, "the request was recorded")
    }

    fn reply(&self, answer: JoinAnswer, message: &str) -> JoinReply {
        let leadership = self.node.leadership();
        JoinReply {
            answer: answer as i32,
            term: leadership.term,
            leader_id: leadership.leader.unwrap_or(0),
            leader: if self.standing.serves() { self.node.leader_addr() } else { String::new() },
            cluster: self.cluster(),
            message: message.to_owned(),
            level: self.node.level(),
        }
    }

    fn cluster(&self) -> String {
        self.standing.cluster.get().map(|cluster| cluster.to_string()).unwrap_or_default()
    }

    /// Tells a node that wants to found a cluster whether it may, and a leader whether this node may vote.
    pub fn who(&self, request: &WhoRequest) -> WhoReply {
        let promised = self.standing.promise(request.founder);
        let promised_to = self.standing.promised_to();
        WhoReply { promised, promised_to, cluster: self.cluster(), learns: self.standing.admission_pending() }
    }
}
