//! Calls for which the leader reads its whole state. Its status says how far it is, and the operator sees that.

use crate::Operator;
use holdfast_common::error::ClientError;
use holdfast_meta::admin::{cluster_status, leader_of};
use holdfast_meta::upkeep::Upkeep;
use holdfast_proto::pb;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Waits for calls that scan the state, and shows the records that the leader has read.
pub async fn scan<T>(upkeep: &Upkeep, operator: &dyn Operator, what: &'static str, work: impl Future<Output = T>) -> T {
    let (stage, mut last) = (operator.stage(what, None), 0);
    let show = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let now = leader_of(&cluster_status(&upkeep.config).await).map_or(0, |leader| leader.check_read);
            stage.advance(now.saturating_sub(std::mem::replace(&mut last, now)));
        }
    };
    tokio::select! {
        done = work => done,
        never = show => never,
    }
}

/// `Upkeep::check`.
pub async fn check(upkeep: &Upkeep, operator: &dyn Operator) -> Result<pb::CheckReply, ClientError> {
    scan(upkeep, operator, "checking metadata", upkeep.check()).await
}
