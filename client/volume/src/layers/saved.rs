//! Waits until the backups have a time of the last seconds. Changes take a moment to reach the bucket, and a job
//! reports idle time only with its heartbeats. A reader that did not wait would take both for a gap in the backups.

use holdfast_backups::{Operator, time};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use std::time::{Duration, Instant};

/// A job that follows a volume is never further behind, unless it has stopped or defers changes.
pub(super) const FOLLOWER_SILENCE_S: i64 = 30;
/// Two heartbeats of the job, and the write between them.
const WAIT_MAX: Duration = Duration::from_secs(25);
const POLL: Duration = Duration::from_millis(250);

/// Returns the volume's status once its backup job has followed the log beyond the second `at`, or is not going to.
///
/// # Errors
/// The cluster does not answer.
pub async fn wait_until_saved(
    meta: &MetaClient,
    mut status: pb::VolumeStatusReply,
    at: Option<i64>,
    operator: &dyn Operator,
) -> Result<pb::VolumeStatusReply, ClientError> {
    let Some(at) = at.filter(|at| is_coming(&status, *at)) else { return Ok(status) };
    let _stage = operator.stage("waiting until the backups have that time", None);
    let began = Instant::now();
    let settings = status.settings.clone().unwrap_or_default();
    while time::now() == at {
        tokio::time::sleep(POLL).await;
    }
    // This entry changes nothing, and shows the job that the second is over. If it is refused, a heartbeat does that.
    let _ = meta.mutate_unbound(pb::NoteCustodyOp { volume: settings.id, ..Default::default() }).await;
    while is_coming(&status, at) && began.elapsed() < WAIT_MAX {
        tokio::time::sleep(POLL).await;
        let ask = pb::VolumeQuery { name: settings.name.clone(), without_sessions: true };
        status = meta.query_unbound(ask).await?.reply;
    }
    Ok(status)
}

/// Whether a job follows the volume, and has not yet reported all of the second `at`.
fn is_coming(status: &pb::VolumeStatusReply, at: i64) -> bool {
    let followed = status.custody.as_ref().map_or(0, |custody| custody.followed);
    let now = time::now();
    (followed..=now).contains(&at) && now - followed < FOLLOWER_SILENCE_S
}
