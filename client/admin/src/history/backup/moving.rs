//! Takes the backups of a volume along when it moves to another bucket. Their data lies below the volume's prefix,
//! which the operator has copied. The old bucket is only read, and may be gone.

use super::store::BACKUPS_PREFIX;
use crate::Operator;
use crate::volume::catalog::{Catalog, backups_of, is_absent};
use crate::volume::objects::listing::with_short_deadline;
use crate::volume::objects::marker::Markers;
use holdfast_backups::store::FOLLOWED;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use std::collections::BTreeMap;

/// Copies the backups that the new bucket lacks, with their pins, and names the history that stays behind.
///
/// # Errors
/// A store fails during the copy.
pub(crate) async fn bring_along(
    meta: &MetaClient,
    status: &pb::VolumeStatusReply,
    new: &pb::VolumeSettings,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let old = status.settings.clone().unwrap_or_default();
    let place = format!("{BACKUPS_PREFIX}{}/", new.name);
    let markers = Markers::find(new).await?;
    // The move to a current replica is refused.
    if markers.among(new, &status.replicas).is_some() {
        return Ok(());
    }
    if !markers.keys.is_empty() {
        enter_replica(Catalog { meta, settings: new }).await?;
        operator.remark(&format!("note: the volume goes on with the history that the replica has in {place}"));
        return Ok(());
    }
    let listed = async { backups_of(&with_short_deadline(&old))?.survey().await };
    let survey = match listed.await {
        Ok(survey) => survey,
        Err(error) if status.backed_up.is_none() && is_absent(&error) => return Ok(()),
        Err(error) => {
            operator.remark(&format!(
                "warning: the old bucket's history cannot be read. Unless the new bucket has {place} already, copy it \
                 there before the next backup ({error})"
            ));
            return Ok(());
        }
    };
    let source = backups_of(&old)?;
    let target = backups_of(new)?;
    target.prepare(new).await?;
    let there = target.stored().await?;
    let mut count = 0;
    for stored in survey.stored.iter().filter(|stored| stored.backup.uuid == hex::encode(&old.uuid)) {
        let backup = &stored.backup;
        let directory = survey.directory(backup);
        let is_taken = there.iter().any(|it| it.backup.name() == backup.name() && it.backup.parts != backup.parts);
        let copied = match stored.missing_part.as_ref().and(stored.damage()) {
            Some(damage) => Err(ClientError::Damaged(damage)),
            None if is_taken => Err(ClientError::Damaged("the new bucket has another one of that time".to_owned())),
            None => source.copy_to(&target, stored, directory).await,
        };
        if let Err(ClientError::Damaged(why)) = &copied {
            operator.remark(&format!("warning: the backup of {} stays in the old bucket: {why}", backup.made()));
            continue;
        }
        copied?;
        if directory.has(FOLLOWED) {
            target.mark_followed(backup).await?;
        }
        if directory.is_pinned() || status.custody.as_ref().is_some_and(|it| it.pins.contains(&backup.made)) {
            target.pin(backup).await?;
        }
        count += 1;
    }
    if count > 0 {
        operator.remark(&format!(
            "note: the new bucket has {} in {place}; `holdfast fsck` checks their data",
            counted(count, "backup", "backups")
        ));
    }
    Ok(())
}

/// The backups of a former replica are of other moments, and may name slices that the cluster has forgotten. So they
/// count as those of another cluster, whose objects `gc` spares.
async fn enter_replica(catalog: Catalog<'_>) -> Result<(), ClientError> {
    let records = catalog.read_replica(&backups_of(catalog.settings)?).await?.records;
    // Copies of pinned backups have no settings, and the cluster has kept their slices.
    let own = records.iter().filter(|record| record.stored.settings.is_some());
    let enter = |catalog: &mut pb::Catalog, _| {
        let mut entries: BTreeMap<i64, pb::CatalogEntry> = catalog.backups.iter().map(|it| (it.made, *it)).collect();
        for record in own.clone() {
            let entry = entries.entry(record.made()).or_insert(record.entry);
            entry.is_of_copy = true;
            entry.log_index = 0;
        }
        catalog.backups = entries.into_values().collect();
    };
    catalog.update(&enter).await.map(drop)
}
