//! LeaderIndex: a follower's question to the leader, how new its state must be before it may answer queries. One
//! question serves all queries that wait.

use crate::raft::node::{RaftNode, ReadError};
use crate::raft::peers::dial::{Dial, PeerChannel};
use crate::rpc::members::standing::Standing;
use holdfast_proto::pb::ReadIndexRequest;
use holdfast_proto::pb::raft_client::RaftClient;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// If the leader has not answered by then, clients ask it themselves.
const ANSWER_DEADLINE: Duration = Duration::from_millis(200);

pub struct LeaderIndex {
    node: Arc<RaftNode>,
    standing: Arc<Standing>,
    dial: Dial,
    /// The connection to the last leader, and its address.
    leader: Mutex<Option<(String, RaftClient<PeerChannel>)>>,
}

impl LeaderIndex {
    pub fn new(node: Arc<RaftNode>, standing: Arc<Standing>, dial: Dial) -> LeaderIndex {
        LeaderIndex { node, standing, dial, leader: Mutex::default() }
    }

    /// Asks the leader, and waits until this node's state is as new as its answer.
    ///
    /// # Errors
    /// No leader is known, it did not answer, or this node lags behind.
    pub async fn reach(&self) -> Result<u64, ReadError> {
        let mut leader = self.leader().ok_or(ReadError::NoQuorum)?;
        let question = self.standing.caller().request(ReadIndexRequest {});
        let answer = tokio::time::timeout(ANSWER_DEADLINE, leader.read_index(question)).await;
        let answer = answer.map_err(|_| ReadError::NoQuorum)?.map_err(|status| {
            tracing::debug!(%status, "ask the leader for its log index");
            ReadError::NoQuorum
        })?;
        let index = answer.into_inner().index;
        self.node.catch_up(index, ANSWER_DEADLINE).await?;
        Ok(index)
    }

    fn leader(&self) -> Option<RaftClient<PeerChannel>> {
        let addr = self.node.leader_addr();
        let mut known = self.leader.lock();
        match &*known {
            Some((known, client)) if *known == addr => Some(client.clone()),
            _ if addr.is_empty() => None,
            _ => {
                let client = self.dial.connect(&addr).ok()?;
                *known = Some((addr, client.clone()));
                Some(client)
            }
        }
    }
}
