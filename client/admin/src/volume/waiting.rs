//! Calls for which the leader reads its whole state. Its status says how far it is, and the operator sees that.

use crate::Operator;
use holdfast_common::error::ClientError;
use holdfast_meta::admin::{cluster_status, leader_of};
use holdfast_meta::upkeep::Upkeep;
use holdfast_proto::pb;
use std::time::Duration;
use tonic::Streaming;

const INTERVAL: Duration = Duration::from_secs(1);

/// Waits for `work`, and shows a count from the leader's status. Nodes of version 0.2 count nothing.
async fn showing<T>(
    (upkeep, operator): (&Upkeep, &dyn Operator),
    (what, count): (&'static str, fn(&pb::NodeStatus) -> u64),
    work: impl Future<Output = T>,
) -> T {
    let (stage, mut last) = (operator.stage(what, None), 0);
    let show = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let now = leader_of(&cluster_status(&upkeep.config).await).map_or(0, count);
            stage.advance(now.saturating_sub(std::mem::replace(&mut last, now)));
        }
    };
    tokio::select! {
        done = work => done,
        never = show => never,
    }
}

/// Waits for calls that scan the state, and shows the records that the leader has read.
pub async fn scan<T>(upkeep: &Upkeep, operator: &dyn Operator, what: &'static str, work: impl Future<Output = T>) -> T {
    showing((upkeep, operator), (what, |leader| leader.check_read), work).await
}

/// `Upkeep::check`.
pub async fn check(upkeep: &Upkeep, operator: &dyn Operator) -> Result<pb::CheckReply, ClientError> {
    scan(upkeep, operator, "checking metadata", upkeep.check()).await
}

/// `Upkeep::dump`. A node of version 0.2 writes a checkpoint for it.
pub async fn dump(
    upkeep: &Upkeep,
    operator: &dyn Operator,
    request: pb::DumpRequest,
) -> Result<Streaming<pb::DumpFrame>, ClientError> {
    let what = "the leader writes a checkpoint, bytes:";
    showing((upkeep, operator), (what, |leader| leader.checkpoint_written), upkeep.dump(request)).await
}
