//! Shows which cluster owns the objects of a volume, and ends a dispute about them.
//!
#![doc = include_str!("ownership.md")]

use crate::Operator;
use crate::time;
use crate::volume::catalog::Catalog;
use crate::volume::objects::marker::{self, Markers};
use holdfast_blocks::replica::settings_in;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::check_admin;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;
use holdfast_volume::layers::claims::Entry;
use holdfast_volume::layers::owner::{Claims, Guard, Permit};
use std::sync::Arc;

/// Looks at the bucket, and tells the operator what it says. With `takes`, this cluster becomes the owner first.
/// Returns the claims.
///
/// # Errors
/// The owner is in doubt, or the cluster or the store does not answer.
pub async fn examine(
    config: MetaConfig,
    name: &str,
    takes: bool,
    operator: &dyn Operator,
) -> Result<Vec<Entry>, ClientError> {
    let meta = Arc::new(MetaClient::connect(config.clone()).await?);
    let status = meta.volume(name).await?;
    check_admin(&config).await?;
    let settings = status.settings.unwrap_or_default();
    let guard = Guard::open(&meta, &settings)?;
    let catalog = Catalog { meta: &meta, settings: &settings };
    // Backups of a copy that are in the catalog start no further dispute.
    catalog.look_for_copies(&guard).await?;
    if takes {
        catalog.update(&|catalog, now| catalog.taken = now).await?;
    }
    let standing = if takes { guard.take().await? } else { guard.check().await? };
    let entries = Claims::find(&meta, &settings).await?.entries;
    for entry in &entries {
        let cluster = &entry.party.cluster;
        let which = if *cluster == meta.cluster_id() { " (this one)" } else { "" };
        operator.tell(&format!("generation {}: {} by cluster {cluster}{which}", entry.generation, entry.kind.name()));
    }
    let permit = standing.map_err(|doubt| ClientError::Failed(format!("nothing is deleted, because {doubt}")))?;
    marker::end_replica(&settings, operator).await?;
    if takes {
        for replica in &status.replicas {
            if let Err(error) = take_replica(&meta, &settings, replica, &permit).await {
                operator.remark(&format!("warning: cannot look for claims in replica {}: {error}", replica.name));
            }
        }
    }
    operator.tell(&format!("this cluster owns the objects of volume \"{name}\""));
    if permit.first_own_session.is_some() {
        let until = time::show(status.custody.unwrap_or_default().inherits_until);
        operator.tell(&format!("it deletes none that it has inherited before {until}, or `holdfast gc --adopt`"));
    }
    Ok(entries)
}

/// Removes the claim that a killed restore has left in a replica. A replica without its marker has become the bucket of
/// another cluster, and is left alone.
async fn take_replica(
    meta: &MetaClient,
    volume: &pb::VolumeSettings,
    replica: &pb::Replica,
    permit: &Permit,
) -> Result<(), ClientError> {
    let there = settings_in(volume, replica);
    let claims = Claims::find(meta, &there).await?;
    if Markers::find(&there).await?.keys.contains(&marker::key(volume, replica.id)) {
        claims.clear(permit).await?;
    }
    Ok(())
}

/// Claims the prefix of a new volume if that is still due, and has the cluster record the claim. After a failure, the
/// first backup or deletion does both.
pub(crate) async fn record(meta: &Arc<MetaClient>, name: &str, operator: &dyn Operator) {
    let checked = async { Guard::open(meta, &meta.settings(name).await?)?.check().await };
    match checked.await {
        Ok(Ok(permit)) if permit.first_own_session.is_some() => operator.remark(&format!(
            "note: in case another cluster still uses them, the objects that were there stay for a week, or until \
             `holdfast gc {name} --adopt`"
        )),
        Ok(Ok(_)) => {}
        Ok(Err(doubt)) => operator.remark(&format!("warning: nothing is deleted, because {doubt}")),
        Err(error) => tracing::info!(%error, "the owner of the new volume is not recorded yet"),
    }
}
