//! What administrators ask of the leader.

use super::leader::call_leader;
use super::nodes::Admin;
use crate::config::MetaConfig;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use holdfast_proto::pb::admin_client::AdminClient;
use holdfast_proto::pb::top_client::TopClient;
use holdfast_proto::pb::trust_client::TrustClient;
use tonic::{Response, Status};

/// Changes that only administrators may make. Repeating one is harmless.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    AddNode {
        id: u64,
        addr: String,
    },
    RemoveNode {
        id: u64,
    },
    /// End a session.
    Evict {
        session: u64,
    },
    Grant(pb::Grant),
    /// Without a volume: all grants of the client.
    Revoke {
        client: String,
        volume: Option<String>,
    },
    /// Whether grants are enforced.
    Enforce(bool),
}

/// Asks the leader for a change. Retries while there is no leader. The leader's status shows the progress of a change
/// of the members.
///
/// # Errors
/// Failed, if the leader refuses; Unavailable, if no leader answers.
pub async fn change(config: &MetaConfig, change: Change) -> Result<(), ClientError> {
    let ask = async |mut admin: Admin| match change.clone() {
        Change::AddNode { id, addr } => admin.add_node(pb::AddNodeRequest { id, addr }).await.map(drop),
        Change::RemoveNode { id } => admin.remove_node(pb::RemoveNodeRequest { id }).await.map(drop),
        Change::Evict { session } => admin.evict(pb::EvictRequest { session }).await.map(drop),
        Change::Grant(grant) => admin.grant_access(pb::GrantAccessOp { grant: Some(grant) }).await.map(drop),
        Change::Revoke { client, volume } => admin.revoke_access(pb::RevokeAccessOp { client, volume }).await.map(drop),
        Change::Enforce(enforced) => admin.enforce_access(pb::EnforceAccessOp { enforced }).await.map(drop),
    };
    ask_leader(config, async |admin| ask(admin).await.map(Response::new)).await
}

/// Refuses a caller that is no administrator, before a command does anything else.
///
/// # Errors
/// Failed, if it is none; Unavailable, if no leader answers.
pub async fn check_admin(config: &MetaConfig) -> Result<(), ClientError> {
    ask_leader(config, async |mut admin| admin.list_access(pb::ListAccessRequest {}).await).await.map(drop)
}

/// Asks the leader. Retries while there is none.
///
/// # Errors
/// Failed, if the leader refuses; Unavailable, if no leader answers.
pub async fn ask_leader<T>(
    config: &MetaConfig,
    ask: impl AsyncFn(Admin) -> Result<Response<T>, Status>,
) -> Result<T, ClientError> {
    call_leader(config, async |channel| ask(AdminClient::new(channel)).await).await
}

/// The leader's list of its clients.
///
/// # Errors
/// As `ask_leader`.
pub async fn top(config: &MetaConfig, request: pb::TopRequest) -> Result<pb::TopReply, ClientError> {
    call_leader(config, async |channel| TopClient::new(channel).top(request.clone()).await).await
}

/// The certificates of the leader's clients, and the revoked ones.
///
/// # Errors
/// As `ask_leader`.
pub async fn certificates(config: &MetaConfig) -> Result<pb::ListCertificatesReply, ClientError> {
    let request = pb::ListCertificatesRequest {};
    call_leader(config, async |channel| TrustClient::new(channel).list_certificates(request).await).await
}

/// # Errors
/// As `ask_leader`.
pub async fn revoke_key(config: &MetaConfig, revocation: pb::Revocation, undo: bool) -> Result<(), ClientError> {
    let op = pb::RevokeKeyOp { revocation: Some(revocation), undo, ..Default::default() };
    call_leader(config, async |channel| TrustClient::new(channel).revoke_key(op.clone()).await).await.map(drop)
}
