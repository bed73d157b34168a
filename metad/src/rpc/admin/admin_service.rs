//! The gRPC service for operators: status, verification, members, leadership and sessions.

use crate::cluster_clock::ClusterClock;
use crate::disk_room::DiskRoom;
use crate::fitness::Fitness;
use crate::raft::node::RaftNode;
use crate::raft::node::members::MemberView;
use crate::raft::peers::channel::{ClusterCell, connect_lazy};
use crate::raft::peers::dial::Dial;
use crate::rpc::admin::verify::{Progress, Verifier};
use crate::rpc::audit;
use crate::rpc::clients::push::Hub;
use crate::rpc::connections::principal::Principal;
use crate::rpc::members::standing::Standing;
use crate::rpc::requests::propose::Proposer;
use holdfast_daemon::credentials::certificate::{Identity, Role};
use holdfast_daemon::net::resolver;
use holdfast_daemon::net::tls::ENDS_SOON_S;
use holdfast_daemon::status::nodes::MEMBER_HEADER;
use holdfast_daemon::status::nodes::time_for_syncs;
use holdfast_daemon::status::sickness::Sickness;
use holdfast_proto::limits::NODES_MAX;
use holdfast_proto::pb::admin_client::AdminClient;
use holdfast_proto::pb::admin_server::Admin;
use holdfast_proto::pb::mutation::Op;
use holdfast_proto::pb::{
    AddNodeOp, AddNodeReply, AddNodeRequest, ChangeAccessReply, CheckpointReply, CheckpointRequest, EnforceAccessOp,
    EvictReply, EvictRequest, ExpireSessionsOp, Grant, GrantAccessOp, ListAccessReply, ListAccessRequest, Member,
    NodeAddr, NodeStatus, NodeStatusQuery, RemoveNodeOp, RemoveNodeReply, RemoveNodeRequest, RevokeAccessOp,
    TransferLeaderReply, TransferLeaderRequest, VerifyReply, VerifyRequest, VerifyStep,
};
use holdfast_rules::apply::sessions::access;
use holdfast_rules::query::background;
use holdfast_rules::store::node_record::NodeRecord;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, keys, machine_record, read};
use rustls::pki_types::UnixTime;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::{Request, Response, Status, Streaming};

const TRANSFER_DEADLINE: Duration = Duration::from_secs(5);
/// For the status of another member. Shorter than the time that a client waits.
const MEMBER_DEADLINE: Duration = Duration::from_millis(1_500);
/// Most sessions that one answer names.
const FOREIGN_MAX: usize = 100;
/// Most certificates that a status warns of.
const ENDING_MAX: usize = 10;

pub struct AdminService {
    pub node: Arc<RaftNode>,
    pub cluster: ClusterCell,
    pub hub: Arc<Hub>,
    pub addr: String,
    pub dial: Dial,
    pub room: Arc<DiskRoom>,
    pub clock: Arc<ClusterClock>,
    pub fitness: Arc<Fitness>,
    pub verifier: Arc<Verifier>,
    pub proposer: Arc<Proposer>,
    pub standing: Arc<Standing>,
}

#[derive(Clone)]
pub struct AdminServer(pub Arc<AdminService>);

impl AdminService {
    pub fn status(&self) -> NodeStatus {
        let facts = self.node.facts();
        let mut status = NodeStatus {
            id: self.node.id,
            role: facts.role.to_owned(),
            leader: facts.leader.unwrap_or(0),
            term: facts.term,
            last_log: facts.last_log,
            committed: facts.committed,
            applied: facts.applied,
            ..NodeStatus::default()
        };
        status.addr = self.addr.clone();
        status.cluster = self.cluster.get().map(|cluster| cluster.to_string()).unwrap_or_default();
        status.version = holdfast_proto::version::BUILD.to_owned();
        status.level = self.node.level();
        status.image = self.node.image_index();
        status.members = self.members();
        if let Some(newest) = self.node.newest_checkpoint() {
            (status.checkpoint, status.checkpoint_bytes) = (newest.index, newest.bytes);
        }
        status.check_read = self.verifier.read_count();
        status.checkpoint_written = self.node.store().checkpoints().written.load(Ordering::Relaxed);
        status.free_bytes = self.room.free_bytes();
        status.tight = self.room.is_tight();
        status.log_bytes = self.node.log_disk_bytes();
        status.purged = self.node.log().purged_index();
        status.synced = Some(self.node.log().synced_index());
        status.sessions = self.hub.attached().len() as u64;
        status.unready = self.node.unready().unwrap_or_default();
        status.ready = status.unready.is_empty();
        status.dispute = self.node.dispute().unwrap_or_default();
        status.unfit = self.fitness.unfit().unwrap_or_default();
        status.sync_ms = self.node.vitals().sync_ms();
        status.quorum_sync_ms = self.node.quorum_sync_ms();
        status.clock_ahead_ms = self.clock.wall_ahead_ns() / 1_000_000;
        if let Some(certificates) = &self.dial.certificates {
            (status.certificate_ends, status.key_id) = (certificates.ends(), certificates.key_id());
            status.ending = certificates.callers.used(UnixTime::now().as_secs() + ENDS_SOON_S, ENDING_MAX);
        }
        status.enforced = self.node.store().view(access::is_open).is_ok_and(|is_open| !is_open);
        status
    }

    /// Members of Raft and recorded nodes. They differ while a change of members is under way.
    fn members(&self) -> Vec<Member> {
        let records = self.node.store().view(read::nodes).unwrap_or_default();
        let view = self.node.member_view().unwrap_or_default();
        let mut members: BTreeMap<u64, Member> = BTreeMap::new();
        for (id, addr, _) in self.node.members() {
            // Committed memberships only: an operator who stops a node relies on the voters shown here.
            let voter = self.node.surely_votes(id);
            let state = state_of(records.get(&id), records.is_empty(), Some(voter)).to_owned();
            members.insert(id, Member { id, addr, voter, state, ..Member::default() });
        }
        for (id, record) in records.iter().filter(|(id, _)| !members.contains_key(id)).collect::<Vec<_>>() {
            let state = state_of(Some(record), false, None).to_owned();
            members.insert(*id, Member { id: *id, addr: record.addr.clone(), state, ..Member::default() });
        }
        let seen = |mut member: Member| {
            member.matched = view.matched.get(&member.id).copied().unwrap_or(0);
            member.answers = view.answering.contains(&member.id);
            member.sickness = self.node.sickness_of(member.id).map(Sickness::code).unwrap_or_default().to_owned();
            member.unreached = self.node.health.peers.lock().unreached.contains(&member.id);
            if member.id != self.node.id && self.dial.carrier.is_none() {
                member.dns_failure = resolver::failure(&member.addr).unwrap_or_default();
            }
            member
        };
        members.into_values().map(seen).collect()
    }

    /// Asks another member, for a client that reaches the nodes only through a load balancer.
    async fn status_of(&self, id: u64) -> Result<NodeStatus, Status> {
        let member = self.node.members().into_iter().find(|(member, ..)| *member == id);
        let (_, addr, _) = member.ok_or_else(|| Status::not_found(format!("there is no node {id}")))?;
        let channel = connect_lazy(&addr, self.dial.certificates.clone(), false);
        let mut member = AdminClient::new(channel.map_err(|error| Status::internal(error.to_string()))?);
        match tokio::time::timeout(MEMBER_DEADLINE, member.status(NodeStatusQuery {})).await {
            Ok(Ok(status)) => Ok(status.into_inner()),
            Ok(Err(_)) | Err(_) => Err(Status::unavailable(format!("does not answer node {}", self.node.id))),
        }
    }

    /// The members as the leader sees them. Fails on other nodes.
    pub(super) fn lead(&self) -> Result<MemberView, Status> {
        let view = self.node.member_view().filter(|_| self.node.has_applied_own_term() && self.node.is_founded());
        view.ok_or_else(|| Status::unavailable("this node does not lead, or not yet"))
    }

    /// Checks that the caller is an administrator, and returns the caller's identity.
    pub(super) fn admit<T>(&self, request: &Request<T>) -> Result<String, Status> {
        self.node.store().view(|view| Principal::of(request).check_admin(view))
    }

    async fn evict(&self, session: u64) -> Result<(), Status> {
        self.lead()?;
        match self.node.store().view(|view| read::session(view, session)) {
            Ok(Some(_)) => {
                self.propose(Op::ExpireSessions(ExpireSessionsOp { sessions: vec![session], timed_out: false })).await
            }
            // Its machine will never upload the stage that the session has left.
            Ok(None) if self.hub.unsaved.forget(session) => Ok(()),
            Ok(None) => Err(Status::failed_precondition(format!("there is no session {session}"))),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    fn access(&self) -> Result<ListAccessReply, Status> {
        self.node.store().view(list_access).map_err(|error| Status::internal(error.to_string()))
    }

    /// Refuses a grant for a directory that is not there.
    fn check_grant(&self, grant: &Grant) -> Result<(), Status> {
        self.lead()?;
        let missing = self.node.store().view(|view| access::misses_directory(view, grant));
        match missing.map_err(|error| Status::internal(error.to_string()))? {
            Some(why) => Err(Status::failed_precondition(format!("{why}: make it first, or correct the name"))),
            None => Ok(()),
        }
    }

    pub(super) async fn change_access(&self, who: &str, op: Op) -> Result<Response<ChangeAccessReply>, Status> {
        self.lead()?;
        let did = format!("{op:?}");
        let is_of_grants = !matches!(op, Op::RevokeKey(_) | Op::ChangeMachine(_));
        let changed = self.propose(op).await;
        self.hub.fleet.grants_changed.fetch_or(is_of_grants && changed.is_ok(), Ordering::AcqRel);
        audit::note(who, did, &changed);
        changed.map(|()| Response::new(ChangeAccessReply {}))
    }

    async fn propose(&self, op: Op) -> Result<(), Status> {
        let outcome = self.proposer.propose_local(op).await;
        let outcome = outcome.map_err(|failure| Status::unavailable(failure.message))?;
        self.standing.newcomers.notify_one();
        match outcome.verdict {
            holdfast_rules::apply::Verdict::Reply(_) => Ok(()),
            holdfast_rules::apply::Verdict::Refused(errno) => Err(Status::failed_precondition(errno.to_string())),
            holdfast_rules::apply::Verdict::Failed(code) => Err(Status::failed_precondition(code.as_str_name())),
        }
    }

    async fn add(&self, id: u64, addr: String) -> Result<(), Status> {
        self.lead()?;
        let records = self.node.store().view(read::nodes).map_err(|error| Status::internal(error.to_string()))?;
        check_add(&records, id, &addr).map_err(Status::failed_precondition)?;
        self.dial.resolve(&addr).await.map_err(|error| {
            let own = self.node.id;
            let what_to_do = "correct it, or make it known to all nodes (DNS, /etc/hosts) first";
            Status::failed_precondition(format!("node {own} cannot resolve {addr} ({error}): {what_to_do}"))
        })?;
        self.propose(Op::AddNode(AddNodeOp { node: Some(NodeAddr { id, addr }) })).await
    }

    async fn remove(&self, id: u64) -> Result<(), Status> {
        let view = self.lead()?;
        let records = self.node.store().view(read::nodes).map_err(|error| Status::internal(error.to_string()))?;
        check_remove(&records, &view, id).map_err(Status::failed_precondition)?;
        self.propose(Op::RemoveNode(RemoveNodeOp { id })).await
    }
}

fn list_access(view: &dyn KvRead) -> Result<ListAccessReply, StoreError> {
    let grants = read::grants(view, &keys::grants())?;
    let mut lost = Vec::new();
    for grant in &grants {
        if access::misses_directory(view, grant)?.is_some() {
            lost.push(grant.clone());
        }
    }
    let granted: BTreeSet<&str> = grants.iter().map(|grant| grant.client.as_str()).collect();
    let invited = machine_record::all(view)?.into_iter().filter(|machine| !machine.keys.is_empty());
    let invited_without_grant = invited
        .filter_map(|machine| Identity::parse(&machine.identity))
        .filter(|owner| owner.role == Role::Client && !granted.contains(owner.name.as_str()))
        .map(|owner| owner.name)
        .collect();
    let mut foreign = background::ungranted_sessions(view)?;
    let foreign_count = foreign.len() as u64;
    foreign.truncate(FOREIGN_MAX);
    Ok(ListAccessReply {
        enforced: !access::is_open(view)?,
        grants,
        lost,
        foreign_count,
        foreign,
        invited_without_grant,
    })
}

/// `voter`: whether the node votes in Raft's membership. None: it is not in there.
fn state_of(record: Option<&NodeRecord>, unrecorded: bool, voter: Option<bool>) -> &'static str {
    match (record, voter) {
        (None, _) if !unrecorded => "leaving",
        (Some(record), Some(_)) if record.newcomer.is_some() => "returning",
        (_, Some(true)) => "voter",
        (_, Some(false)) => "learner",
        (_, None) => "joining",
    }
}

/// Err: why the node may not be added.
fn check_add(records: &BTreeMap<u64, NodeRecord>, id: u64, addr: &str) -> Result<(), String> {
    let port_ok = addr.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if id == 0 || !port_ok {
        return Err(format!("{id}={addr} is not of the form ID=HOST:PORT, with ids from 1"));
    }
    match records.get(&id) {
        Some(known) if known.addr == addr => return Ok(()),
        Some(known) => {
            let at = &known.addr;
            return Err(format!("node {id} is a member already, at {at}: remove it first, or choose another id"));
        }
        None => {}
    }
    if let Some((other, _)) = records.iter().find(|(_, known)| known.addr == addr) {
        return Err(format!("{addr} is the address of node {other}"));
    }
    if records.len() >= NODES_MAX {
        Err(format!("there are {NODES_MAX} members, the most there may be"))
    } else {
        Ok(())
    }
}

/// Err: why the node may not be removed.
fn check_remove(records: &BTreeMap<u64, NodeRecord>, view: &MemberView, id: u64) -> Result<(), String> {
    if !records.contains_key(&id) && !view.has(id) {
        return Err(format!("there is no node {id}"));
    }
    if !view.voters.contains(&id) {
        return Ok(());
    }
    let others: BTreeSet<u64> = view.voters.iter().copied().filter(|voter| *voter != id).collect();
    if others.is_empty() {
        return Err(format!("node {id} is the only one that votes: add another first"));
    }
    if view.is_quorum(&others) {
        return Ok(());
    }
    let silent: Vec<String> = others.difference(&view.answering).map(u64::to_string).collect();
    Err(format!(
        "without node {id} there would be no quorum: of the other {} voters, {} do not answer ({}); start them first",
        others.len(),
        silent.len(),
        silent.join(", ")
    ))
}

#[tonic::async_trait]
impl Admin for AdminServer {
    async fn status(&self, request: Request<NodeStatusQuery>) -> Result<Response<NodeStatus>, Status> {
        Principal::of(&request).check_named()?;
        let member = request.metadata().get(MEMBER_HEADER).and_then(|id| id.to_str().ok()?.parse().ok());
        let mut status = match member.filter(|id| *id != self.0.node.id) {
            Some(id) => self.0.status_of(id).await?,
            None => self.0.status(),
        };
        if !status.ending.is_empty() && self.0.admit(&request).is_err() {
            // Other clients' names and addresses are for administrators.
            status.ending.retain(|used| used.identity == Principal::of(&request).identity());
        }
        Ok(Response::new(status))
    }

    async fn verify(&self, request: Request<VerifyRequest>) -> Result<Response<VerifyReply>, Status> {
        self.0.admit(&request)?;
        self.0.verifier.verify(request.into_inner().at).await.map(Response::new)
    }

    type VerifyInTurnStream = Progress;

    async fn verify_in_turn(&self, request: Request<Streaming<VerifyStep>>) -> Result<Response<Progress>, Status> {
        self.0.admit(&request)?;
        let principal = Principal::of(&request);
        let progress = self.0.verifier.clone().verify_in_turn(request.into_inner())?;
        Ok(Response::new(super::while_admin::pass(&self.0.node, principal, progress)))
    }

    async fn checkpoint(&self, request: Request<CheckpointRequest>) -> Result<Response<CheckpointReply>, Status> {
        self.0.admit(&request)?;
        let made = self.0.node.checkpoint().await.map_err(|error| Status::internal(error.one_line()))?;
        let (id, took_ms) = (self.0.node.id, made.took.as_millis().min(u128::from(u32::MAX)) as u32);
        Ok(Response::new(CheckpointReply { id, index: made.index, bytes: made.bytes, took_ms }))
    }

    async fn add_node(&self, request: Request<AddNodeRequest>) -> Result<Response<AddNodeReply>, Status> {
        let who = self.0.admit(&request)?;
        let AddNodeRequest { id, addr } = request.into_inner();
        let added = self.0.add(id, addr.clone()).await;
        audit::note(&who, format_args!("add node {id} at {addr}"), &added);
        added.map(|()| Response::new(AddNodeReply {}))
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Result<Response<RemoveNodeReply>, Status> {
        let who = self.0.admit(&request)?;
        let id = request.into_inner().id;
        let removed = self.0.remove(id).await;
        audit::note(&who, format_args!("remove node {id}"), &removed);
        removed.map(|()| Response::new(RemoveNodeReply {}))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderReply>, Status> {
        let who = self.0.admit(&request)?;
        let to = Some(request.into_inner().to).filter(|to| *to != 0);
        let deadline = TRANSFER_DEADLINE + time_for_syncs(self.0.node.quorum_sync_ms());
        let leader = self.0.node.transfer_leader(to, deadline).await;
        audit::note(&who, "hand over leadership", &leader);
        let leader = leader.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(TransferLeaderReply { leader }))
    }

    async fn evict(&self, request: Request<EvictRequest>) -> Result<Response<EvictReply>, Status> {
        let who = self.0.admit(&request)?;
        let session = request.into_inner().session;
        let ended = self.0.evict(session).await;
        audit::note(&who, format_args!("end session {session}"), &ended);
        ended.map(|()| Response::new(EvictReply {}))
    }

    async fn list_access(&self, request: Request<ListAccessRequest>) -> Result<Response<ListAccessReply>, Status> {
        self.0.admit(&request)?;
        self.0.lead()?;
        self.0.access().map(Response::new)
    }

    async fn grant_access(&self, request: Request<GrantAccessOp>) -> Result<Response<ChangeAccessReply>, Status> {
        let (who, op) = (self.0.admit(&request)?, request.into_inner());
        self.0.check_grant(&op.grant.clone().unwrap_or_default())?;
        self.0.change_access(&who, Op::GrantAccess(op)).await
    }

    async fn revoke_access(&self, request: Request<RevokeAccessOp>) -> Result<Response<ChangeAccessReply>, Status> {
        let who = self.0.admit(&request)?;
        self.0.change_access(&who, Op::RevokeAccess(request.into_inner())).await
    }

    async fn enforce_access(&self, request: Request<EnforceAccessOp>) -> Result<Response<ChangeAccessReply>, Status> {
        let who = self.0.admit(&request)?;
        if who.is_empty() {
            return Err(Status::failed_precondition(
                "without TLS no caller can be identified: set up certificates first",
            ));
        }
        self.0.change_access(&who, Op::EnforceAccess(request.into_inner())).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(ids: &[u64]) -> BTreeMap<u64, NodeRecord> {
        ids.iter().map(|id| (*id, NodeRecord::new(&format!("n{id}:1")))).collect()
    }

    fn view(voters: &[u64], answering: &[u64]) -> MemberView {
        let (voters, answering) = (voters.iter().copied().collect(), answering.iter().copied().collect());
        MemberView { voters, answering, ..MemberView::default() }
    }

    #[test]
    fn what_is_added_has_an_id_and_an_address_of_its_own() {
        let known = records(&[1, 2]);
        assert_eq!((check_add(&known, 3, "n3:1"), check_add(&known, 2, "n2:1")), (Ok(()), Ok(())));
        for (id, addr, part) in
            [(2, "x:1", "already, at n2:1"), (3, "n1:1", "address of node 1"), (0, "x:1", "form"), (3, "x", "form")]
        {
            let why = check_add(&known, id, addr).expect_err(part);
            assert!(why.contains(part), "{why}");
        }
        let full: Vec<u64> = (1..=NODES_MAX as u64).collect();
        assert!(check_add(&records(&full), 99, "x:1").is_err());
    }

    #[test]
    fn what_would_lose_the_quorum_is_not_removed() {
        let known = records(&[1, 2, 3, 4]);
        assert_eq!(check_remove(&known, &view(&[1, 2, 3], &[1, 2, 3]), 3), Ok(()));
        assert_eq!(check_remove(&known, &view(&[1, 2, 3], &[1, 2]), 3), Ok(()));
        assert_eq!(check_remove(&known, &view(&[1, 2, 3], &[1, 2]), 4), Ok(()));
        let why = check_remove(&known, &view(&[1, 2, 3], &[1, 2]), 2).expect_err("refused");
        assert!(why.contains("no quorum") && why.contains("(3)"), "{why}");
        assert!(check_remove(&known, &view(&[1], &[1]), 1).is_err());
        assert!(check_remove(&known, &view(&[1], &[1]), 9).expect_err("refused").contains("no node 9"));
    }
}
