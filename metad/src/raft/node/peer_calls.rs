//! Answers what peers ask of Raft itself: appends, votes, snapshots and leader transfers. Messages are bytes
//! (raft/convert). rpc/members/raft_service has checked before that the caller may ask.

use super::RaftNode;
use super::intake::Intake;
use crate::error::MetadError;
use crate::raft::convert::{self, DecodeError};
use crate::raft::peers::heartbeat::HEARTBEAT_HEADER;
use crate::raft::state::snapshot::Snapshot;
use crate::raft::state::snapshot_inbox::SnapshotInbox;
use crate::raft::types::{AppendRequest, AppendResult, Vote};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt, Stream, StreamExt};
use holdfast_daemon::process::task;
use holdfast_proto::pb::RaftFrame;
use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use tonic::{Request, Status, Streaming};

/// An election adds one to the term. A term this far ahead is a mistake or an attack, and would use up all later terms.
const TERM_LEAP_MAX: u64 = 1 << 32;

pub type Frames = Pin<Box<dyn Stream<Item = Result<RaftFrame, Status>> + Send>>;

pub struct PeerCalls {
    node: Arc<RaftNode>,
    /// Locked until a received checkpoint is installed, because the next transfer may remove its file.
    inbox: Arc<Mutex<SnapshotInbox>>,
    intake: Arc<Intake>,
}

fn malformed(error: DecodeError) -> Status {
    Status::invalid_argument(format!("malformed raft message: {error}"))
}

fn fatal(error: impl Display) -> Status {
    Status::internal(error.to_string())
}

fn frame(data: Bytes) -> RaftFrame {
    RaftFrame { data }
}

fn check_term(node: &RaftNode, vote: &Vote) -> Result<(), Status> {
    let (term, own) = (vote.leader_id.term, node.leadership().term);
    match term > own.saturating_add(TERM_LEAP_MAX) {
        true => Err(Status::invalid_argument(format!("term {term} cannot be, after {own}"))),
        false => Ok(()),
    }
}

fn decode_append(node: &RaftNode, frame: Result<RaftFrame, Status>) -> Result<AppendRequest, Status> {
    let append = convert::decode_append(frame?.data).map_err(malformed)?;
    check_term(node, &append.vote).map(|()| append)
}

fn encode_result<E: Display>(result: Result<AppendResult, E>) -> Result<RaftFrame, Status> {
    result.map(|result| frame(convert::encode_append_result(&result))).map_err(fatal)
}

impl PeerCalls {
    pub fn new(node: Arc<RaftNode>) -> PeerCalls {
        let inbox = SnapshotInbox::new(node.store().checkpoints().path()).stopping(node.fatal.clone());
        PeerCalls { node, inbox: Arc::new(Mutex::new(inbox)), intake: Arc::default() }
    }

    fn inbox(&self) -> Result<OwnedMutexGuard<SnapshotInbox>, Status> {
        let busy = |_| Status::unavailable("another checkpoint is being received or installed");
        self.inbox.clone().try_lock_owned().map_err(busy)
    }

    /// Raft goes on installing if the leader hangs up, so a task keeps the inbox locked and the node unready.
    async fn install(
        &self,
        inbox: OwnedMutexGuard<SnapshotInbox>,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<Vote, Status> {
        let node = self.node.clone();
        let rebuilding = node.rebuilding();
        let installation = task::spawn(async move {
            let _held = (inbox, rebuilding);
            node.take_snapshot(vote, snapshot).await
        });
        installation.await.map_err(fatal)?
    }

    /// Answers each append or heartbeat of a stream. A frame that cannot be decoded ends the stream, after the answers
    /// to the frames before it.
    pub fn append(&self, request: Request<Streaming<RaftFrame>>) -> Frames {
        let is_heartbeats = request.metadata().contains_key(HEARTBEAT_HEADER);
        let node = self.node.clone();
        let decoded = request.into_inner().map(move |frame| decode_append(&node, frame));
        let requests = decoded.take_while(|append| {
            if let Err(status) = append {
                tracing::debug!(%status, "append stream ended");
            }
            futures::future::ready(append.is_ok())
        });
        let node = self.node.clone();
        let requests = requests.filter_map(move |append| {
            node.hear_peer();
            if let Some(committed) = append.as_ref().ok().and_then(|append| append.leader_commit) {
                node.hear_committed(committed.index);
            }
            futures::future::ready(append.ok())
        });
        if !is_heartbeats {
            return self.take_appends(requests);
        }
        let node = self.node.clone();
        Box::pin(requests.then(move |heartbeat| {
            let node = node.clone();
            async move { encode_result(node.take_heartbeat(heartbeat).await) }
        }))
    }

    fn take_appends(&self, appends: impl Stream<Item = AppendRequest> + Send + 'static) -> Frames {
        let (node, intake) = (self.node.clone(), self.intake.clone());
        let admitted = appends.then(move |append| {
            let (node, intake) = (node.clone(), intake.clone());
            async move {
                if !append.entries.is_empty() {
                    intake.wait_for_room(&node).await;
                }
                append
            }
        });
        // A task of openraft reads the appends. It would wait on for room, with all frames, after the leader has left.
        let (listening, left) = oneshot::channel::<()>();
        Box::pin(self.node.raft.stream_append(admitted.take_until(left)).map(move |result| {
            let _ends_with_the_answers = &listening;
            encode_result(result.map(|answer| answer.map_err(Into::into)))
        }))
    }

    /// # Errors
    /// The request is malformed, or Raft has stopped.
    pub async fn vote(&self, request: RaftFrame) -> Result<RaftFrame, Status> {
        let vote = convert::decode_vote_request(request.data).map_err(malformed)?;
        check_term(&self.node, &vote.vote)?;
        let answer = self.node.vote(vote).await.map_err(fatal)?;
        Ok(frame(convert::encode_vote_response(&answer)))
    }

    /// Says how this node would vote, without a promise.
    ///
    /// # Errors
    /// The request is malformed.
    pub(crate) fn pre_vote(&self, request: RaftFrame) -> Result<RaftFrame, Status> {
        let vote = convert::decode_vote_request(request.data).map_err(malformed)?;
        Ok(frame(convert::encode_vote_response(&self.node.would_vote(&vote))))
    }

    /// Says how much of a snapshot is here already, from a transfer that broke off.
    ///
    /// # Errors
    /// The request is malformed, another snapshot is arriving, or the disk failed.
    pub(crate) async fn offer_snapshot(&self, request: RaftFrame) -> Result<RaftFrame, Status> {
        let (_, meta, body_bytes) = convert::decode_snapshot_head(request.data).map_err(malformed)?;
        let offset = self.inbox()?.offered(&meta, body_bytes).await?;
        Ok(frame(convert::encode_offset(offset)))
    }

    /// Receives a snapshot and installs it.
    ///
    /// # Errors
    /// The transfer broke off or is malformed, the disk failed, or Raft has stopped.
    pub async fn snapshot(&self, mut frames: Streaming<RaftFrame>) -> Result<RaftFrame, Status> {
        let head = frames.message().await?.ok_or_else(|| Status::invalid_argument("snapshot without a head"))?;
        let (vote, meta, body_bytes) = convert::decode_snapshot_head(head.data).map_err(malformed)?;
        check_term(&self.node, &vote)?;
        // This node is not ready until the snapshot is installed.
        let _rebuilding = self.node.rebuilding();
        let inbox = self.inbox()?;
        let snapshot = inbox.receive(&meta, body_bytes, &mut frames).await?;
        let vote = self.install(inbox, vote, Snapshot { meta, snapshot }).await?;
        let mut data = BytesMut::new();
        convert::put_vote(&mut data, &vote);
        Ok(frame(data.freeze()))
    }

    /// # Errors
    /// The request is malformed, or Raft has stopped.
    pub async fn transfer_leader(&self, request: RaftFrame) -> Result<RaftFrame, Status> {
        let transfer = convert::decode_transfer_request(request.data).map_err(malformed)?;
        let answer = self.node.raft.handle_transfer_leader(transfer).await.map_err(fatal)?;
        Ok(frame(convert::encode_transfer_response(&answer)))
    }
}

impl RaftNode {
    /// Installs a snapshot, and returns this node's vote when all that the snapshot covers is on the disk.
    async fn take_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Result<Vote, Status> {
        let answer = self.raft.install_full_snapshot(vote, snapshot).await.map_err(fatal)?;
        // openraft ignores a snapshot of entries that it has. They must be synced before the answer.
        self.log.flush().await.map_err(fatal)?;
        Ok(answer.vote)
    }

    /// Answers a leader's heartbeat as soon as Raft has noted it, without a statement about this node's log. openraft's
    /// own answer waits until earlier appends are on the disk. A leader that waits so long loses its tenure, and can no
    /// longer serve reads.
    async fn take_heartbeat(&self, heartbeat: AppendRequest) -> Result<AppendResult, MetadError> {
        let stopped = |error: &dyn Display| MetadError::Raft(format!("take a heartbeat: {error}"));

        let mut answer = Box::pin(self.raft.append_entries(heartbeat));
        // The core handles messages in order, and answers a refusal at once. So when it answers the second message, it
        // has either refused the heartbeat or noted it.
        let refused = tokio::select! {
            biased;
            answer = &mut answer => Some(answer),
            noted = self.raft.with_raft_state(|_| ()) => {
                noted.map_err(|error| stopped(&error))?;
                answer.now_or_never()
            }
        };
        match refused {
            Some(answer) => Ok(answer.map_err(|error| stopped(&error))?.map_err(Into::into)),
            None => Ok(Ok(None)),
        }
    }
}

#[cfg(test)]
#[path = "peer_calls_test.rs"]
mod tests;
