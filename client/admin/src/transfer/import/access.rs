//! Reads the credentials of a volume's sources, and tries others.

use super::probe::Probe;
use super::query;
use crate::transfer::watched::Watched;
use crate::volume::tree::Tree;
use holdfast_blocks::imports::open_source;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;
use std::sync::Arc;

/// The sources whose credentials the cluster has, each with them. It opens a session only if there are some.
///
/// # Errors
/// The caller's grant is not for the whole volume, or the cluster does not answer.
pub async fn with_credentials(
    config: &MetaConfig,
    status: &pb::VolumeStatusReply,
) -> Result<Vec<pb::SourceReply>, ClientError> {
    let has_some =
        |source: &&pb::Source| source.needs_credentials && !status.sources_without_credentials.contains(&source.id);
    let sources: Vec<_> = status.sources.iter().filter(has_some).collect();
    let Some(settings) = status.settings.as_ref().filter(|_| !sources.is_empty()) else { return Ok(Vec::new()) };
    let tree = Tree::open(config.clone(), &settings.name, "keys").await?;
    let ask = |source: &&pb::Source| query(&tree, pb::SourceQuery { source: source.id, ..Default::default() });
    let told = futures::future::try_join_all(sources.iter().map(ask)).await;
    tree.close().await;
    told
}

/// Lists a source, and reads some of its first objects. Returns the first failure, if none of them can be read.
///
/// # Errors
/// The source cannot be listed.
pub(crate) async fn try_reads(told: &pb::SourceReply) -> Result<Option<String>, ClientError> {
    let watched = Watched::new(open_source(told, Arc::default())?);
    let mut page = watched.source.list().page().await?.unwrap_or_default();
    let mut probe = Probe::default();
    probe.page(&watched, &mut page).await?;
    Ok(probe.verdict(&watched).err().and(probe.failures.into_iter().next()))
}
