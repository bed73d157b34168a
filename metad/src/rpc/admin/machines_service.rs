//! The gRPC service for the keys of invited machines. A caller who is no administrator reaches only its own key.

use super::trust_service::TrustServer;
use crate::rpc::connections::principal::Principal;
use crate::rpc::connections::revocable::caller_of;
use holdfast_daemon::credentials::certificate::{Identity, Role};
use holdfast_proto::features::Feature;
use holdfast_proto::pb::machines_server::Machines;
use holdfast_proto::pb::{self, MachineChange, mutation::Op};
use holdfast_rules::store::{KvCommit, keys, machine_record, read};
use tonic::{Request, Response, Status};

/// So many machines fit into a reply, even if all their keys wait for a renewal.
const RENEWALS_MAX: usize = 24;

impl TrustServer {
    fn machine(&self, identity: &str) -> Result<pb::Machine, Status> {
        let found = self.0.node.store().view(|view| machine_record::of(view, identity));
        found.map_err(|error| Status::internal(error.to_string()))
    }

    /// The name of a client that has grants, and will have no key after this change.
    fn departing_client(&self, op: &pb::ChangeMachineOp) -> Result<Option<String>, Status> {
        let Some(Identity { role: Role::Client, name }) = Identity::parse(&op.identity) else { return Ok(None) };
        let is_last = match op.change() {
            MachineChange::Revoke => true,
            MachineChange::Leave => matches!(&self.machine(&op.identity)?.keys[..], [key] if key.key_id == op.key_id),
            _ => false,
        };
        let grants = self.0.node.store().view(|view| read::grants(view, &keys::grants_of(&name)));
        let grants = grants.map_err(|error| Status::internal(error.to_string()))?;
        Ok((is_last && !grants.is_empty()).then_some(name))
    }

    async fn check_no_member(&self, identity: &str, key_id: &str) -> Result<(), Status> {
        self.check_members(&pb::Revocation { key_id: key_id.to_owned(), identity: identity.to_owned() }).await
    }
}

#[tonic::async_trait]
impl Machines for TrustServer {
    async fn get_machine(&self, request: Request<pb::GetMachineRequest>) -> Result<Response<pb::Machine>, Status> {
        let identity = &request.get_ref().identity;
        if *identity != Principal::of(&request).identity() {
            self.0.admit(&request)?;
        }
        self.0.lead()?;
        self.machine(identity).map(Response::new)
    }

    async fn change_machine(
        &self,
        request: Request<pb::ChangeMachineOp>,
    ) -> Result<Response<pb::ChangeAccessReply>, Status> {
        let refuse = |why| Err(Status::failed_precondition(why));
        self.0.lead()?;
        let Some(sender_key_id) = caller_of(&request).map(|caller| caller.key_id.clone()) else {
            return refuse("without TLS no caller can be identified: set up certificates first");
        };
        if !Feature::Machines.is_at(self.0.node.level()) {
            return refuse("this needs feature level 7: upgrade all nodes, and see `holdfast cluster status`");
        }
        let who = Principal::of(&request).identity();
        let mut op = pb::ChangeMachineOp { sender_key_id, ..request.get_ref().clone() };
        if matches!(op.change(), MachineChange::Confirm | MachineChange::RequestRenewal | MachineChange::Leave) {
            op.identity.clone_from(&who);
            op.key_id.clone_from(&op.sender_key_id);
        } else {
            self.0.admit(&request)?;
        }
        match op.change() {
            MachineChange::Revoke if op.identity == who => {
                return refuse("this command uses a certificate of that name: run it on another machine");
            }
            MachineChange::Revoke => {
                for key in self.machine(&op.identity)?.keys {
                    self.check_no_member(&op.identity, &key.key_id).await?;
                }
            }
            MachineChange::Leave => self.check_no_member(&op.identity, &op.key_id).await?,
            _ => {}
        }
        // Before the key, because a revoked machine could not repeat the call.
        if let Some(client) = self.departing_client(&op)? {
            self.change(&who, Op::RevokeAccess(pb::RevokeAccessOp { client, volume: None })).await?;
        }
        self.change(&who, Op::ChangeMachine(op)).await
    }

    async fn list_renewals(
        &self,
        request: Request<pb::ListRenewalsRequest>,
    ) -> Result<Response<pb::ListRenewalsReply>, Status> {
        self.0.admit(&request)?;
        self.0.lead()?;
        let all = self.0.node.store().view(machine_record::all);
        let mut machines = all.map_err(|error| Status::internal(error.to_string()))?;
        for machine in &mut machines {
            machine.keys.retain(|key| !key.certificate.is_empty() && !key.is_renewed);
        }
        machines.retain(|machine| !machine.keys.is_empty());
        machines.truncate(RENEWALS_MAX);
        Ok(Response::new(pb::ListRenewalsReply { machines }))
    }
}
