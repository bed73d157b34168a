//! Sends openraft's messages to peers, with our own deadlines. Appends, heartbeats and snapshots use separate
//! connections, so that none delays another.

use super::addresses::Addresses;
use super::answer_timeout::AnswerTimeout;
use super::channel::Caller;
use super::dial::{Dial, PeerChannel, refusal};
use super::heartbeat::Heartbeats;
use super::line::Line;
use super::pace::{Demand, Pace};
use super::peer_levels::{PeerLevels, levels_in};
use super::pump::{Pump, network_error, unreachable};
use super::strangers::Strangers;
use super::vote_lines::VoteLines;
use crate::blocking;
use crate::raft::convert;
use crate::raft::node::timing::VOTE_DEADLINE;
use crate::raft::state::snapshot::SnapshotFile;
use crate::raft::state::state_machine::NodeStore;
use crate::raft::types::{self, TypeConfig, Vote, VoteAnswer, VoteQuestion};
use bytes::Bytes;
use futures::channel::mpsc;
use futures::{SinkExt, Stream, StreamExt};
use holdfast_daemon::process::task;
use holdfast_proto::pb::raft_client::RaftClient;
use holdfast_proto::pb::{ProbeReply, ProbeRequest, RaftFrame};
use holdfast_rules::store::{KvCommit, read};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
};
use openraft::{AnyError, BasicNode, OptionalSend};
use parking_lot::Mutex;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

type RpcError = RPCError<TypeConfig>;

/// Opening an append stream takes one round trip.
const OPEN_DEADLINE: Duration = Duration::from_millis(1_000);
/// Nobody waits for a vote: it counts whenever it comes. This only frees the calls to a voter whose disk hangs.
const HUNG_VOTER: Duration = Duration::from_secs(120);
/// The peer first reads what it has of the snapshot.
const OFFER_DEADLINE: Duration = Duration::from_secs(120);
/// Size of one frame of a snapshot.
pub const SNAPSHOT_FRAME_BYTES: usize = 1 << 20;
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(3_600);
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(1);
const APPENDS_STAGED_MAX: usize = 32;
const BACKOFF: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct PeerNetwork {
    pub caller: Caller,
    pub state: Arc<NodeStore>,
    pub addresses: Arc<Addresses>,
    pub dial: Dial,
    pub snapshot_frame_bytes: usize,
    pub levels: Arc<PeerLevels>,
    /// Shared by all connections, because each election makes new ones.
    pub strangers: Arc<Strangers>,
}

impl PeerNetwork {
    pub(crate) fn caller_to(&self, target: u64) -> Caller {
        Caller { target: Some((target, self.state.clone())), ..self.caller.clone() }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> PeerConnection {
        let line = Arc::new(Line::new(target, &node.addr, self.addresses.clone(), self.dial.clone()));
        PeerConnection {
            target,
            caller: self.caller_to(target),
            line,
            vote_lines: Arc::default(),
            state: self.state.clone(),
            levels: self.levels.clone(),
            open_from: Instant::now(),
            strangers: self.strangers.clone(),
            frame_bytes: self.snapshot_frame_bytes,
            heartbeats: None,
            demand: Arc::default(),
            answer_timeout: Arc::default(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> PeerConnection {
        let mut connection = self.new_client(target, node).await;
        connection.heartbeats = Some(Heartbeats::new(connection.caller.clone(), connection.line.clone()));
        connection
    }
}

/// The network for Raft's core and for elections. Its append streams know of each other.
#[derive(Clone)]
pub(in crate::raft) struct Replication {
    pub network: PeerNetwork,
    pub demand: Arc<Demand>,
    pub vote_lines: Arc<VoteLines>,
}

impl RaftNetworkFactory<TypeConfig> for Replication {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> PeerConnection {
        let connection = self.network.new_client(target, node).await;
        PeerConnection { demand: self.demand.clone(), vote_lines: self.vote_lines.clone(), ..connection }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> PeerConnection {
        self.network.new_heartbeat_client(target, node).await
    }
}

pub struct PeerConnection {
    target: u64,
    caller: Caller,
    line: Arc<Line>,
    vote_lines: Arc<VoteLines>,
    state: Arc<NodeStore>,
    levels: Arc<PeerLevels>,
    /// The next append stream is not opened before this moment. A peer that is down fails at once, and openraft would
    /// retry at once: its own backoff counts requests taken from a stream, and a stream that never opened takes none.
    open_from: Instant,
    strangers: Arc<Strangers>,
    frame_bytes: usize,
    /// Set on connections that carry only heartbeats.
    heartbeats: Option<Heartbeats>,
    demand: Arc<Demand>,
    answer_timeout: Arc<Mutex<AnswerTimeout>>,
}

impl PeerConnection {
    /// The same peer, by the line that stays open for votes.
    fn on_vote_line(&self) -> PeerConnection {
        PeerConnection {
            caller: self.caller.clone(),
            line: self.vote_lines.like(&self.line),
            vote_lines: self.vote_lines.clone(),
            state: self.state.clone(),
            levels: self.levels.clone(),
            strangers: self.strangers.clone(),
            heartbeats: None,
            demand: self.demand.clone(),
            answer_timeout: self.answer_timeout.clone(),
            ..*self
        }
    }

    /// Opens the line for votes, or checks that it still works.
    pub(in crate::raft) async fn prepare_votes(&self) -> Result<(), RpcError> {
        self.on_vote_line().check_levels().await
    }

    /// Asks the peer for the cluster's commit index. None: only a leader knows it.
    pub(in crate::raft) async fn ask_committed(&self) -> Result<Option<u64>, RpcError> {
        Ok(self.on_vote_line().probe().await?.committed.filter(|index| *index != 0))
    }

    async fn probe(&self) -> Result<ProbeReply, RpcError> {
        let mut client = self.client()?;
        self.within(OPEN_DEADLINE, client.probe(self.caller.request(ProbeRequest {}))).await
    }

    fn client(&self) -> Result<RaftClient<PeerChannel>, RpcError> {
        self.line.client().ok_or_else(|| unreachable(format!("peer {} has no usable address", self.target)))
    }

    async fn within<T>(
        &self,
        deadline: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, RpcError> {
        let why = match tokio::time::timeout(deadline, call).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => {
                self.warn_of_strangers(&status);
                format!("peer {}: {}", self.target, status.message())
            }
            Err(_) => format!("peer {}: no answer in {deadline:?}", self.target),
        };
        self.line.failed();
        Err(unreachable(why))
    }

    /// Asks the peer for its levels, and refuses it if they do not contain the cluster's level.
    async fn check_levels(&self) -> Result<(), RpcError> {
        let levels = levels_in(&self.probe().await?);
        self.levels.note(self.target, levels);
        // A state that cannot be read stops the node elsewhere.
        let level = self.state.view(read::level).unwrap_or_default();
        if levels.contains(level) {
            return Ok(());
        }
        let why = format!("node {} runs a version that does not know feature level {level}: upgrade it", self.target);
        tracing::error!("{why}");
        Err(unreachable(why))
    }

    /// Notes refusals that an operator must fix, such as a wrong certificate or a peer of another cluster.
    fn warn_of_strangers(&self, status: &tonic::Status) {
        let Some(refusal) = refusal(status) else { return };
        if status.code() == tonic::Code::FailedPrecondition {
            self.line.refused();
        }
        tracing::error!("node {} {refusal}", self.target);
        self.strangers.note(self.target, refusal, Instant::now());
    }

    /// How many bytes of a snapshot the peer already has.
    async fn offer_snapshot(&self, head: Bytes) -> Result<u64, RpcError> {
        let mut client = self.client()?;
        let offer = self.caller.request(RaftFrame { data: head });
        let answer = self.within(OFFER_DEADLINE, client.offer_snapshot(offer)).await?;
        convert::decode_offset(answer.data).map_err(network_error)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, SnapshotFile>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let lost = |error: RpcError| StreamingError::Unreachable(Unreachable::from_string(error.to_string()));
        let mut client = self.client().map_err(lost)?;
        // The log was cut beyond this checkpoint, or the file is damaged (`get_current_snapshot`). A new one takes long
        // to make, so it is made only for a peer that answers.
        if snapshot.snapshot.meta().ok().as_ref() != Some(&snapshot.meta) {
            self.check_levels().await.map_err(lost)?;
            self.state.checkpoints().is_wanted.store(true, Ordering::Relaxed);
            return Err(lost(unreachable(format!("peer {} waits for a new checkpoint", self.target))));
        }
        let data = convert::encode_snapshot_head(&vote, &snapshot.meta, snapshot.snapshot.bytes);
        let from = self.offer_snapshot(data.clone()).await.map_err(lost)?;
        tracing::info!(peer = self.target, bytes = snapshot.snapshot.bytes, from, "sends a checkpoint");
        let (frames, body) = mpsc::channel(4);
        let reader = task::spawn(send_file(RaftFrame { data }, snapshot.snapshot.file, from, frames, self.frame_bytes));
        let answer = self.within(SNAPSHOT_DEADLINE, client.snapshot(self.caller.request(body))).await;
        if let Ok(Err(error)) = reader.await {
            tracing::warn!(peer = self.target, %error, "sending a checkpoint ended early");
        }
        let mut data = answer.map_err(lost)?.data;
        match convert::get_vote(&mut data) {
            Ok(vote) => Ok(SnapshotResponse::new(vote)),
            Err(error) => Err(StreamingError::Network(NetworkError::new(&AnyError::error(error.to_string())))),
        }
    }

    /// `pre`: the peer only says how it would vote.
    pub(in crate::raft) async fn ask_vote(&self, request: &VoteQuestion, pre: bool) -> Result<VoteAnswer, RpcError> {
        let peer = self.on_vote_line();
        if self.levels.of(self.target).is_none() {
            peer.check_levels().await?;
        }
        let mut client = peer.client()?;
        let frame = self.caller.request(RaftFrame { data: convert::encode_vote_request(request) });
        let answer = match pre {
            true => peer.within(VOTE_DEADLINE, client.pre_vote(frame)).await?,
            false => peer.within(HUNG_VOTER, client.vote(frame)).await?,
        };
        convert::decode_vote_response(answer.data).map_err(network_error)
    }
}

impl NetStreamAppend<TypeConfig> for PeerConnection {
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if let Some(heartbeats) = &self.heartbeats {
                let interval = option.hard_ttl();
                let answers = requests.then(move |request| heartbeats.send_until_answered(request, interval));
                return Ok(Box::pin(answers.map(without_hint)) as BoxStream<'s, _>);
            }
            tokio::time::sleep_until(self.open_from).await;
            let mut client = self.client()?;
            let (outgoing, body) = mpsc::channel(APPENDS_STAGED_MAX);
            let opened = match self.check_levels().await {
                Ok(()) => self.within(OPEN_DEADLINE, client.append(self.caller.request(body))).await,
                Err(error) => Err(error),
            };
            if opened.is_err() {
                self.open_from = Instant::now() + BACKOFF;
            }
            let pump = Pump::new(self.target, requests, outgoing, opened?).at(Pace::new(self.demand.clone()));
            let pump = pump.within(self.answer_timeout.clone());
            Ok(Box::pin(pump.map(without_hint)) as BoxStream<'s, _>)
        })
    }
}

/// The wire has no hint of where the logs part, so openraft searches for that place.
fn without_hint(answer: Result<types::AppendResult, RpcError>) -> Result<AppendResult<TypeConfig>, RpcError> {
    Ok(answer?.map_err(Into::into))
}

impl NetVote<TypeConfig> for PeerConnection {
    async fn vote(&mut self, request: VoteQuestion, _: RPCOption) -> Result<VoteAnswer, RpcError> {
        self.ask_vote(&request, false).await
    }

    async fn pre_vote(&mut self, request: VoteQuestion, _: RPCOption) -> Result<VoteAnswer, RpcError> {
        self.ask_vote(&request, true).await
    }
}

impl NetTransferLeader<TypeConfig> for PeerConnection {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let peer = self.on_vote_line();
        let mut client = peer.client()?;
        let frame = self.caller.request(RaftFrame { data: convert::encode_transfer_request(&request) });
        let answer = peer.within(VOTE_DEADLINE, client.transfer_leader(frame)).await?;
        convert::decode_transfer_response(answer.data).map_err(network_error)
    }
}

/// Sends a file from an offset on, frame by frame, as fast as the peer takes them.
async fn send_file(
    head: RaftFrame,
    mut file: File,
    from: u64,
    mut frames: mpsc::Sender<RaftFrame>,
    frame_bytes: usize,
) -> io::Result<()> {
    let gone = |_| io::Error::other("the peer takes no more");
    frames.send(head).await.map_err(gone)?;
    file.seek(SeekFrom::Start(from))?;
    loop {
        let read = blocking::spawn(move || {
            let mut chunk = Vec::with_capacity(frame_bytes);
            (&file).take(frame_bytes as u64).read_to_end(&mut chunk).map(|_| (file, chunk))
        });
        let chunk;
        (file, chunk) = read.await.map_err(io::Error::other)??;
        if chunk.is_empty() {
            return Ok(());
        }
        frames.send(RaftFrame { data: chunk.into() }).await.map_err(gone)?;
    }
}

impl NetSnapshot<TypeConfig> for PeerConnection {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sent = tokio::select! {
            sent = self.send_snapshot(vote, snapshot) => sent,
            closed = cancel => return Err(StreamingError::Closed(closed)),
        };
        if sent.is_err() {
            // Each attempt makes the peer read all that it has, so the next one must not follow at once.
            tokio::time::sleep(SNAPSHOT_PAUSE).await;
        }
        sent
    }
}

impl NetBackoff<TypeConfig> for PeerConnection {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}
