//! Tells the leader the results of periodic checks, and asks it for the lease of `holdfast upkeep`.

use crate::admin::call_leader;
use crate::config::MetaConfig;
use holdfast_common::error::ClientError;
use holdfast_proto::checks::TEXT_BYTES_MAX;
use holdfast_proto::pb::{self, checks_client::ChecksClient};
use tonic::{Code, Response};

/// # Errors
/// No leader answers, or the caller is no administrator.
pub async fn note(config: &MetaConfig, mut op: pb::NoteCheckOp) -> Result<(), ClientError> {
    let faults = op.probe.iter_mut().flat_map(|probe| &mut probe.faults).map(|fault| &mut fault.error);
    let of_schedule = op.schedule.iter_mut().map(|run| &mut run.error);
    for text in faults.chain(of_schedule).chain([&mut op.error, &mut op.finding]) {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    }
    let ask = async |channel| match ChecksClient::new(channel).note(op.clone()).await {
        // The volume is gone.
        Err(status) if status.code() == Code::InvalidArgument => Ok(Response::new(())),
        answer => answer.map(|reply| reply.map(drop)),
    };
    call_leader(config, ask).await
}

/// Returns the process that has the lease now.
///
/// # Errors
/// As `note`.
pub async fn lease(config: &MetaConfig, op: &pb::LeaseUpkeepOp) -> Result<String, ClientError> {
    let ask = async |channel| ChecksClient::new(channel).lease(op.clone()).await;
    Ok(call_leader(config, ask).await?.runner)
}
