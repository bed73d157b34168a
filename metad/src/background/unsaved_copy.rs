//! Followers copy the leader's table of data that only clients have (rpc/clients/unsaved.rs). So the next leader still
//! knows the stage of a dead machine, which cannot report it again.

use crate::parts::Parts;
use crate::raft::peers::channel::connect_lazy;
use crate::rpc::admin::admin_http;
use axum::Router;
use axum::routing::get;
use holdfast_rules::store::{KvCommit, read};
use std::time::Duration;
use tonic::codegen::StdError;
use tonic::transport::Channel;

const PATH: &str = "/unsaved.json";
const COPIES_EVERY: Duration = Duration::from_secs(1);
const DEADLINE: Duration = Duration::from_secs(2);

/// The route for other nodes.
pub(crate) fn route(parts: &Parts) -> Router {
    let hub = parts.hub.clone();
    Router::new().route(PATH, get(move || async move { serde_json::json!(hub.unsaved.all()).to_string() }))
}

/// Runs until the node stops.
pub async fn run(parts: Parts) {
    let mut leader = None;
    loop {
        if parts.node.leadership().is_self {
            note_ends(&parts);
        } else if let Err(error) = copy(&parts, &mut leader).await {
            // A leader of an older version has no table.
            tracing::debug!(%error, "copy the leader's table of unsaved data");
        }
        tokio::time::sleep(COPIES_EVERY).await;
    }
}

/// `leader`: the address that was asked last, and the connection to it.
async fn copy(parts: &Parts, leader: &mut Option<(String, Channel)>) -> Result<(), StdError> {
    let addr = parts.node.leader_addr();
    let channel = match leader.take().filter(|(known, _)| *known == addr) {
        Some((_, channel)) => channel,
        None if addr.is_empty() => return Ok(()),
        None => connect_lazy(&addr, parts.admin.0.dial.certificates.clone(), false)?,
    };
    *leader = Some((addr, channel.clone()));
    let entries = tokio::time::timeout(DEADLINE, admin_http::fetch(channel, PATH)).await??;
    if !parts.node.leadership().is_self {
        parts.hub.unsaved.replace(entries);
    }
    Ok(())
}

/// Sessions may have ended between the last copy and this node's election.
fn note_ends(parts: &Parts) {
    for session in parts.hub.unsaved.live_sessions() {
        if parts.node.tenure_is_sure()
            && matches!(parts.node.store().view(|view| read::session(view, session)), Ok(None))
        {
            parts.hub.unsaved.ended(session);
        }
    }
}
