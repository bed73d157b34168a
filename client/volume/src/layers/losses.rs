//! Reports lost data to the cluster, which records it for `holdfast doctor`. A report is repeated until the cluster has
//! answered it, under whichever session.

use futures::future::join_all;
use holdfast_blocks::staging::disk::DiskStage;
use holdfast_common::error::ClientError;
use holdfast_common::loss_queue::LossQueue;
use holdfast_meta::{Meta, own_creds};
use holdfast_vfs::Vfs;
use std::sync::Arc;
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// An unmount does not wait for a cluster that is away.
const LAST_ATTEMPT_MAX: Duration = Duration::from_secs(2);

fn queues<'a>(vfs: &'a Vfs, stage: Option<&'a DiskStage>) -> Vec<&'a LossQueue> {
    let mut queues = vec![vfs.data().losses().loss_queue()];
    queues.extend(stage.map(|stage| &stage.loss_queue));
    queues
}

/// Never returns.
pub async fn report(vfs: Arc<Vfs>, stage: Option<Arc<DiskStage>>) {
    let mut followers = Vec::new();
    for queue in queues(&vfs, stage.as_deref()) {
        followers.push(follow(vfs.meta(), queue));
    }
    join_all(followers).await;
}

/// Call it when the task of `report` has ended, before the session does.
pub async fn report_last(vfs: &Vfs, stage: Option<&DiskStage>) {
    vfs.hear_losses();
    for queue in queues(vfs, stage) {
        if tokio::time::timeout(LAST_ATTEMPT_MAX, send(vfs.meta(), queue)).await != Ok(true) {
            tracing::warn!("cannot report lost data to the cluster: `holdfast doctor` will not name it");
            return;
        }
    }
}

async fn follow(meta: &Meta, queue: &LossQueue) {
    loop {
        while !send(meta, queue).await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        queue.pushed().await;
    }
}

/// Empties the queue. False: some losses are left for another attempt.
async fn send(meta: &Meta, queue: &LossQueue) -> bool {
    while let Some(report) = queue.next_report(|moment| meta.time_at(moment)) {
        match meta.mutate(&own_creds(), report.clone()).await {
            Ok(_) => {}
            // A read-only mount may find the damaged stage of another one.
            Err(ClientError::Refused(errno)) => tracing::warn!(%errno, "the cluster refuses the report of lost data"),
            Err(_) => return false,
        }
        queue.confirm(&report);
    }
    true
}
