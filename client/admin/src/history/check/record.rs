//! What the cluster remembers of a check. One that an operator runs by hand counts like one of `holdfast upkeep`.

use crate::operator::Operator;
use crate::volume::inspection::Inspection;
use holdfast_blocks::object::{HARMFUL_RULES, KEEPS_VERSIONS};
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::verify::{Agreement, Verified};
use holdfast_proto::pb::{self, Check};
use std::time::Duration;

/// What is wrong, and what to do. None: all is sound.
pub type Finding = Option<String>;

/// The lifecycle rule that the replies of the store have shown so far.
pub(crate) fn of_bucket(volume: &Inspection<'_>) -> Finding {
    volume.bucket.objects().warnings().into_iter().find(|warning| HARMFUL_RULES.contains(&warning.as_str()))
}

/// Prints those rules. Versioning costs money and loses nothing, so it is printed too, but is no finding.
pub(crate) fn warn_of_bucket(volume: &Inspection<'_>, operator: &dyn Operator) {
    let matters = |warning: &String| warning == KEEPS_VERSIONS || HARMFUL_RULES.contains(&warning.as_str());
    for warning in volume.bucket.objects().warnings().into_iter().filter(matters) {
        operator.remark(&format!("warning: {}: {warning}", volume.settings.name));
    }
}

/// # Errors
/// Not all nodes were checked.
pub(crate) fn of_nodes(nodes: &[Verified], agreement: &Agreement) -> Result<Finding, ClientError> {
    let has_problems = nodes.iter().any(|node| node.answer.as_ref().is_ok_and(|reply| reply.problem_count > 0));
    if has_problems || matches!(agreement, Agreement::Differ { .. }) {
        return Ok(Some("the nodes differ, or have problems: run `holdfast cluster verify`".to_owned()));
    }
    match nodes.iter().find_map(|node| Some((&node.addr, node.answer.as_ref().err()?))) {
        Some((addr, why)) => Err(ClientError::Failed(format!("the node at {addr} was not checked: {why}"))),
        None if *agreement == Agreement::Unknown => Err(ClientError::Failed("the nodes could not be compared".into())),
        None => Ok(None),
    }
}

/// Records `holdfast cluster verify`.
pub async fn verified(config: &MetaConfig, nodes: &[Verified], agreement: &Agreement) {
    if let Ok(finding) = of_nodes(nodes, agreement) {
        try_to_note(config, 0, Check::Verify, finding).await;
    }
}

/// Records a whole check of a volume.
pub async fn checked(volume: &Inspection<'_>, check: Check, finding: Finding) {
    try_to_note(&volume.upkeep.config, volume.settings.id, check, finding).await;
}

/// One attempt: the operator has the result anyway, and a lost note only leaves the check due.
async fn try_to_note(config: &MetaConfig, volume: u32, check: Check, finding: Finding) {
    let mut config = config.clone();
    config.call_deadline = Duration::ZERO;
    let finding = finding.unwrap_or_default();
    let note = pb::NoteCheckOp { volume, check: check.into(), finding, ..Default::default() };
    if let Err(error) = holdfast_meta::checks::note(&config, note).await {
        tracing::info!(%error, "the cluster has not recorded this check");
    }
}
