//! Refuses what the cluster cannot do yet. Its nodes would ignore a setting that they do not know.

use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::features::Feature;

/// # Errors
/// The cluster lacks the feature.
pub(crate) fn require(meta: &MetaClient, feature: Feature, what: &str) -> Result<(), ClientError> {
    if feature.is_at(meta.level()) {
        return Ok(());
    }
    let level = feature.level();
    Err(ClientError::Failed(format!("{what} needs feature level {level}: upgrade all nodes (docs/operate/upgrade.md)")))
}
