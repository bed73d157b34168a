//! The gRPC service for peers. It checks who calls, and leaves Raft's own messages to raft/node/peer_calls. It runs on
//! Raft's runtime, so that clients cannot delay it.

use super::admission::Admission;
use crate::cluster_clock::ClusterClock;
use crate::disk_room::DiskRoom;
use crate::fitness::Fitness;
use crate::identity::ClusterId;
use crate::raft::node::RaftNode;
use crate::raft::node::changes::Leadership;
use crate::raft::node::peer_calls::{Frames, PeerCalls};
use crate::raft::peers::channel::{
    CLUSTER_HEADER, LEVELS_HEADER, NODE_HEADER, SICKNESS_HEADER, STORE_HEADER, TARGET_HEADER,
};
use crate::raft::peers::reach::Reach;
use crate::rpc::requests::read_gate::ReadGate;
use holdfast_daemon::status::sickness::Sickness;
use holdfast_proto::pb::raft_server::Raft;
use holdfast_proto::pb::{
    JoinReply, JoinRequest, PrepareReply, PrepareRequest, ProbeReply, ProbeRequest, RaftFrame, ReachReply,
    ReachRequest, ReadIndexReply, ReadIndexRequest, WhoReply, WhoRequest,
};
use holdfast_proto::version::{Levels, levels};
use holdfast_rules::store::node_record::StoreId;
use holdfast_rules::store::{KvCommit, read};
use std::sync::Arc;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

pub struct RaftService {
    pub node: Arc<RaftNode>,
    pub admission: Admission,
    pub calls: PeerCalls,
    pub clock: Arc<ClusterClock>,
    pub fitness: Arc<Fitness>,
    pub room: Arc<DiskRoom>,
    pub reach: Reach,
    pub gate: Arc<ReadGate>,
}

#[derive(Clone)]
pub struct PeerServer(pub Arc<RaftService>);

fn text<'a>(metadata: &'a MetadataMap, name: &str) -> &'a str {
    metadata.get(name).and_then(|value| value.to_str().ok()).unwrap_or("")
}

impl RaftService {
    /// Refuses peers of another cluster. `None`: the caller belongs to no cluster yet, and may only ask to join.
    fn check_cluster(&self, metadata: &MetadataMap) -> Result<Option<ClusterId>, Status> {
        let theirs = ClusterId::parse(text(metadata, CLUSTER_HEADER));
        match (self.admission.standing.cluster.get(), theirs) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                self.node.note_foreign_caller(theirs);
                let peer = text(metadata, NODE_HEADER);
                tracing::warn!(peer, %theirs, %ours, "refused a peer of another cluster: check --peers of both");
                Err(Status::failed_precondition(format!("this node belongs to cluster {ours}, not {theirs}")))
            }
            _ => Ok(theirs),
        }
    }

    /// Checks before each call that needs a member at both ends.
    fn admit(&self, metadata: &MetadataMap) -> Result<(), Status> {
        if self.check_cluster(metadata)?.is_none() {
            return Err(Status::failed_precondition("caller belongs to no cluster yet"));
        }
        if !self.admission.standing.serves() {
            return Err(Status::unavailable("this node knows nothing yet, and waits until the leader admits it"));
        }
        self.check_levels(metadata)?;
        self.check_caller(metadata)?;
        self.check_target(metadata)
    }

    /// Refuses a caller whose version does not know the cluster's feature level.
    fn check_levels(&self, metadata: &MetadataMap) -> Result<(), Status> {
        let Some(levels) = Levels::parse(text(metadata, LEVELS_HEADER)) else {
            return Err(Status::failed_precondition("the caller names no feature levels: upgrade that node"));
        };
        let level = self.node.level();
        if levels.contains(level) {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "the cluster works at feature level {level}, and the caller's version knows {levels}: upgrade that node"
        )))
    }

    /// Refuses a caller whose store was replaced by a newer one: the cluster no longer counts on the old store's votes
    /// and log.
    fn check_caller(&self, metadata: &MetadataMap) -> Result<(), Status> {
        let id = text(metadata, NODE_HEADER).parse().ok();
        let (Some(id), Some(store)) = (id, StoreId::parse(text(metadata, STORE_HEADER))) else { return Ok(()) };
        match self.is_former(id, store)? {
            true => Err(Status::failed_precondition("a newer data directory has replaced the caller's")),
            false => Ok(()),
        }
    }

    /// Refuses a caller that means a newer store of this node: then this one is an old disk that was put back, without
    /// the entries that the leader expects. A caller that means an older store only lags behind, and is served.
    fn check_target(&self, metadata: &MetadataMap) -> Result<(), Status> {
        let standing = &self.admission.standing;
        let meant = StoreId::parse(text(metadata, TARGET_HEADER)).filter(|meant| *meant != standing.store);
        match meant {
            // With the admission pending, this node's state does not list its former stores yet.
            Some(meant) if !standing.admission_pending() && !self.is_former(standing.id, meant)? => {
                Err(Status::failed_precondition("a newer data directory has replaced this node's"))
            }
            _ => Ok(()),
        }
    }

    fn is_former(&self, id: u64, store: StoreId) -> Result<bool, Status> {
        let known = self.node.store().view(|view| read::node(view, id));
        let known = known.map_err(|error| Status::internal(error.to_string()))?;
        Ok(known.is_some_and(|known| known.former.contains(&store)))
    }

    /// A sick node tells the others by itself, because it may be unable to answer them.
    fn note_callers_sickness(&self, metadata: &MetadataMap) {
        if metadata.contains_key(SICKNESS_HEADER)
            && let Ok(id) = text(metadata, NODE_HEADER).parse()
        {
            self.node.note_sickness(id, Sickness::of_code(text(metadata, SICKNESS_HEADER)));
        }
    }

    /// A node whose state does not show its own admission must neither vote nor lead (rpc/members/standing).
    fn check_admitted(&self) -> Result<(), Status> {
        match self.admission.standing.admission_pending() {
            true => Err(Status::unavailable("this node's state does not show its own admission yet")),
            false => Ok(()),
        }
    }

    /// A voter may have granted a lease before it restarted. It votes again when that lease is over.
    fn check_may_vote(&self) -> Result<(), Status> {
        self.check_admitted()?;
        if self.node.may_vote() { Ok(()) } else { Err(Status::unavailable("restarted too recently to vote")) }
    }
}

#[tonic::async_trait]
impl Raft for PeerServer {
    type AppendStream = Frames;

    async fn append(&self, request: Request<Streaming<RaftFrame>>) -> Result<Response<Frames>, Status> {
        self.0.admit(request.metadata())?;
        Ok(Response::new(self.0.calls.append(request)))
    }

    async fn vote(&self, request: Request<RaftFrame>) -> Result<Response<RaftFrame>, Status> {
        self.0.admit(request.metadata())?;
        self.0.check_may_vote()?;
        self.0.calls.vote(request.into_inner()).await.map(Response::new)
    }

    async fn pre_vote(&self, request: Request<RaftFrame>) -> Result<Response<RaftFrame>, Status> {
        self.0.admit(request.metadata())?;
        self.0.check_may_vote()?;
        self.0.calls.pre_vote(request.into_inner()).map(Response::new)
    }

    async fn offer_snapshot(&self, request: Request<RaftFrame>) -> Result<Response<RaftFrame>, Status> {
        self.0.admit(request.metadata())?;
        self.0.calls.offer_snapshot(request.into_inner()).await.map(Response::new)
    }

    async fn snapshot(&self, request: Request<Streaming<RaftFrame>>) -> Result<Response<RaftFrame>, Status> {
        self.0.admit(request.metadata())?;
        self.0.calls.snapshot(request.into_inner()).await.map(Response::new)
    }

    async fn transfer_leader(&self, request: Request<RaftFrame>) -> Result<Response<RaftFrame>, Status> {
        self.0.admit(request.metadata())?;
        // `may_vote` does not matter here: the leader itself gives up its lease.
        self.0.check_admitted()?;
        self.0.calls.transfer_leader(request.into_inner()).await.map(Response::new)
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        self.0.check_cluster(request.metadata())?;
        self.0.check_levels(request.metadata())?;
        Ok(Response::new(self.0.admission.join(request.into_inner()).await))
    }

    async fn who(&self, request: Request<WhoRequest>) -> Result<Response<WhoReply>, Status> {
        Ok(Response::new(self.0.admission.who(&request.into_inner())))
    }

    async fn probe(&self, request: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        self.0.admit(request.metadata())?;
        self.0.note_callers_sickness(request.metadata());
        let vitals = self.0.node.vitals();
        let sick = vitals.sickness.map(|sickness| sickness.explanation().to_owned());
        Ok(Response::new(ProbeReply {
            time: Some(self.0.clock.wall()),
            unfit: sick.or_else(|| self.0.fitness.unfit()).unwrap_or_default(),
            tight: self.0.room.is_tight(),
            oldest_level: levels().oldest,
            newest_level: levels().newest,
            sickness: vitals.sickness.map(Sickness::code).unwrap_or_default().to_owned(),
            slow: vitals.is_slow(),
            ready: self.0.node.is_ready(),
            term: self.0.node.leadership().term,
            condition: Some(self.0.node.condition()),
            committed: Some(self.0.node.committed_as_leader().unwrap_or(0)),
        }))
    }

    async fn prepare(&self, request: Request<PrepareRequest>) -> Result<Response<PrepareReply>, Status> {
        self.0.admit(request.metadata())?;
        let raised = self.0.admission.standing.raise_level_or_stop(request.into_inner().level, &self.0.node).await;
        raised.map(|()| Response::new(PrepareReply {})).map_err(Status::internal)
    }

    async fn reach(&self, request: Request<ReachRequest>) -> Result<Response<ReachReply>, Status> {
        self.0.admit(request.metadata())?;
        let asked = request.into_inner().ids;
        let members = self.0.node.members().into_iter().filter(|(id, ..)| *id != self.0.node.id && asked.contains(id));
        let unreached = self.0.reach.unreached(members.map(|(id, addr, _)| (id, addr)).collect()).await;
        let Leadership { term, leader, .. } = self.0.node.leadership();
        Ok(Response::new(ReachReply { unreached, term, leader: leader.unwrap_or(0) }))
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexReply>, Status> {
        self.0.admit(request.metadata())?;
        self.0.node.hurry_followers();
        let index = self.0.gate.undisputed().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(ReadIndexReply { index }))
    }
}
