//! The gRPC service that lists and revokes certificates. It refuses to shut out its caller, or a member.

use super::admin_service::AdminService;
use crate::raft::peers::channel::connect_lazy;
use crate::rpc::connections::revocable::caller_of;
use futures::future::join_all;
use holdfast_daemon::credentials::certificate::{Identity, Role};
use holdfast_proto::features::Feature;
use holdfast_proto::pb::admin_client::AdminClient;
use holdfast_proto::pb::trust_server::Trust;
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_rules::store::{KvCommit, revocation_record};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// So many fit into a reply.
const USED_MAX: usize = 12_000;
const MEMBER_DEADLINE: Duration = Duration::from_secs(2);

pub struct TrustServer(pub Arc<AdminService>);

impl TrustServer {
    /// The leader applies the change to its connections before it answers.
    pub(super) async fn change(&self, who: &str, op: Op) -> Result<Response<pb::ChangeAccessReply>, Status> {
        let changed = self.0.change_access(who, op).await;
        self.0.dial.certificates.iter().for_each(|own| self.0.node.store().view(|view| own.callers.follow(view)));
        changed
    }

    /// None: the node does not answer.
    async fn key_id_of(&self, id: u64, addr: &str) -> Option<String> {
        let certificates = self.0.dial.certificates.clone()?;
        if id == self.0.node.id {
            return Some(certificates.key_id());
        }
        let mut node = AdminClient::new(connect_lazy(addr, Some(certificates), false).ok()?);
        let status = tokio::time::timeout(MEMBER_DEADLINE, node.status(pb::NodeStatusQuery {})).await;
        Some(status.ok()?.ok()?.into_inner().key_id)
    }

    /// A silent member is recognised by its name, if at all. So those that have another key must be a majority.
    pub(super) async fn check_members(&self, revocation: &pb::Revocation) -> Result<(), Status> {
        let (voters, members) = (self.0.lead()?.voters, self.0.node.members());
        let host = Identity::parse(&revocation.identity).filter(|owner| owner.role == Role::Node);
        let is_named = |addr: &str| host.as_ref().is_some_and(|host| addr.starts_with(&format!("{}:", host.name)));
        let key_ids = join_all(members.iter().map(|(id, addr, _)| self.key_id_of(*id, addr))).await;
        let mut others = BTreeSet::new();
        for ((id, addr, _), key_id) in members.iter().zip(key_ids) {
            if key_id.as_ref().map_or_else(|| is_named(addr), |key_id| *key_id == revocation.key_id) {
                return Err(Status::failed_precondition(format!(
                    "that is the certificate of node {id}: first give the node a new key, or remove it"
                )));
            }
            others.extend(key_id.map(|_| *id));
        }
        match 2 * voters.intersection(&others).count() > voters.len() {
            true => Ok(()),
            false => Err(Status::unavailable("most nodes do not say which certificate they use")),
        }
    }
}

#[tonic::async_trait]
impl Trust for TrustServer {
    async fn list_certificates(
        &self,
        request: Request<pb::ListCertificatesRequest>,
    ) -> Result<Response<pb::ListCertificatesReply>, Status> {
        self.0.admit(&request)?;
        self.0.lead()?;
        let used = self.0.dial.certificates.iter().flat_map(|own| own.callers.used(u64::MAX, USED_MAX)).collect();
        let revoked = self.0.node.store().view(revocation_record::all);
        let revoked = revoked.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(pb::ListCertificatesReply { used, revoked }))
    }

    async fn revoke_key(&self, request: Request<pb::RevokeKeyOp>) -> Result<Response<pb::ChangeAccessReply>, Status> {
        let (who, refuse) = (self.0.admit(&request)?, |why| Err(Status::failed_precondition(why)));
        self.0.lead()?;
        let Some(sender_key_id) = caller_of(&request).map(|caller| caller.key_id.clone()) else {
            return refuse("without TLS no caller can be identified: set up certificates first");
        };
        if !Feature::Revocations.is_at(self.0.node.level()) {
            return refuse("revocation needs feature level 4: upgrade all nodes, and see `holdfast cluster status`");
        }
        let op = pb::RevokeKeyOp { sender_key_id, ..request.into_inner() };
        if let Some(revocation) = op.revocation.as_ref().filter(|_| !op.undo) {
            if revocation.key_id == op.sender_key_id {
                return refuse("this command uses that certificate: run it with that of another administrator");
            }
            self.check_members(revocation).await?;
        }
        self.change(&who, Op::RevokeKey(op)).await
    }
}
