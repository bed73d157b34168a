//! Decides whose backups a restore reads. A bucket may have those of several volumes of one name, and those of several
//! clusters for one volume. The choice between them is never silent.
//!
//! `restore --as` of a volume that the cluster has prefers that cluster's backups. Next come those of the cluster that
//! the volume was restored or recovered from, until it has a backup of its own. Those of other owners come last, the
//! latest owner first. With `--bucket`, the command reads only the bucket, as for a lost volume, and so prefers the
//! latest owner.

use super::Request;
use crate::volume::objects::marker::{self, Markers};
use crate::{Operator, time};
use holdfast_backups::store::{Backups, Stored};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use holdfast_volume::layers::claims::Kind;
use holdfast_volume::layers::owner::Claims;
use std::collections::BTreeMap;

/// What a restore knows about the bucket.
pub struct Lineage<'a> {
    pub meta: &'a MetaClient,
    pub storage: &'a pb::Storage,
    /// What this cluster has recorded about the volume's backups. None: it does not have the volume.
    pub custody: Option<&'a pb::Custody>,
    pub request: &'a Request,
    pub operator: &'a dyn Operator,
}

/// The clusters whose backups are wanted.
pub struct Preference {
    /// The best one comes first.
    clusters: Vec<String>,
    /// An operator has decided for the first one, or it has the volume.
    is_settled: bool,
}

impl Lineage<'_> {
    /// Leaves the backups of one volume. `all` begins with the oldest.
    pub(crate) async fn keep_one_volume(&self, all: &mut Vec<Stored>) -> Result<(), ClientError> {
        if let Some(uuid) = &self.request.uuid {
            let uuid = uuid.replace('-', "").to_ascii_lowercase();
            all.retain(|stored| stored.backup.uuid.starts_with(&uuid));
            if all.is_empty() {
                return Err(ClientError::Failed(format!("the bucket has no backup of a volume with the UUID {uuid}")));
            }
        }
        let newest: BTreeMap<&str, &Stored> = all.iter().map(|stored| (&*stored.backup.uuid, stored)).collect();
        if newest.len() <= 1 {
            return Ok(());
        }
        let mut existing = Vec::new();
        for stored in newest.values() {
            if self.may_exist(stored).await {
                existing.push(stored.backup.uuid.clone());
            }
        }
        if let [uuid] = &existing[..] {
            self.operator.remark(&format!("note: volume {uuid} is restored; others of its name were destroyed"));
            all.retain(|stored| stored.backup.uuid == *uuid);
            return Ok(());
        }
        let describe = |stored: &&Stored| {
            let backup = &stored.backup;
            let created = time::show(backup.created);
            format!("--uuid {} (created {created}, last state of {})", backup.uuid, time::show(backup.until()))
        };
        let choices: Vec<String> = newest.values().map(describe).collect();
        Err(ClientError::Failed(format!(
            "nothing was restored: the bucket has backups of several volumes of this name; choose {}",
            choices.join(" or ")
        )))
    }

    /// False if the volume had claimed its prefix, and the bucket has neither that claim nor a replica's marker now.
    async fn may_exist(&self, newest: &Stored) -> bool {
        let settings = newest.backup.settings(self.storage.clone());
        let has_claim = |claims: Claims| claims.entries.iter().any(|entry| entry.party.uuid == newest.backup.uuid);
        let has_marker = |found: Markers| found.keys.iter().any(|key| key.starts_with(&marker::of_volume(&settings)));
        newest.history.cluster.is_empty()
            || Claims::find(self.meta, &settings).await.ok().is_none_or(has_claim)
            || Markers::find(&settings).await.ok().is_none_or(has_marker)
    }

    /// `all`: the backups of one volume.
    pub(crate) async fn preference(&self, all: &[Stored]) -> Result<Preference, ClientError> {
        if let Some(wanted) = &self.request.cluster {
            let clusters = all.iter().map(|stored| &stored.history.cluster);
            let Some(cluster) = clusters.rev().find(|cluster| cluster.starts_with(wanted)) else {
                return Err(ClientError::Failed(format!("the bucket has no backup that cluster {wanted} has made")));
            };
            return Ok(Preference { clusters: vec![cluster.clone()], is_settled: true });
        }
        let mut preference = Preference { clusters: Vec::new(), is_settled: self.custody.is_some() };
        if let Some(custody) = self.custody {
            preference.clusters.push(self.meta.cluster_id());
            // After a recovery or a restore, the volume's last backup has another cluster id.
            if !custody.backup_cluster.is_empty() {
                preference.clusters.push(custody.backup_cluster.clone());
            }
        }
        // With one history there is nothing to choose.
        let Some(other) = all.iter().find(|stored| stored.history.cluster != all[0].history.cluster) else {
            return Ok(preference);
        };
        let mut claims = Claims::find(self.meta, &other.backup.settings(self.storage.clone())).await?.entries;
        claims.retain(|entry| entry.is_claim());
        preference.is_settled |= claims.first().is_some_and(|last| last.kind == Kind::Taken);
        preference.clusters.extend(claims.into_iter().map(|entry| entry.party.cluster));
        Ok(preference)
    }

    /// Says if another cluster has saved a later state than the chosen one. Only a second volume, which harms nothing,
    /// is then restored without the operator's decision.
    pub(crate) fn name_rival(
        &self,
        all: &[Stored],
        preference: &Preference,
        at: i64,
        is_beside: bool,
    ) -> Result<(), ClientError> {
        let chosen = preference.narrow(all, at);
        let state_of = |stored: &Stored| (stored.backup.made <= at).then(|| stored.complete_until().min(at));
        let Some(own) = chosen.iter().max_by_key(|stored| state_of(stored)) else { return Ok(()) };
        let others = all.iter().filter(|stored| chosen.iter().all(|own| own.history.cluster != stored.history.cluster));
        let Some(rival) = others.filter(|other| state_of(other) > state_of(own)).max_by_key(|other| state_of(other))
        else {
            return Ok(());
        };
        let describe = |stored: &Stored| {
            let state = time::show(state_of(stored).unwrap_or_default());
            format!("--of-cluster {} (state of {state})", stored.history.cluster)
        };
        let own = describe(own);
        let rival = describe(rival);
        if is_beside || preference.is_settled {
            self.operator.remark(&format!("warning: two clusters have backed it up; this is {own}, and not {rival}"));
            return Ok(());
        }
        Err(ClientError::Failed(format!(
            "nothing was restored: two clusters have backed this volume up; choose the later owner with {own}, or the \
             newer state with {rival}"
        )))
    }

    /// Says if a volume of this cluster is restored from the backup of `cluster`, which the operator has not asked for.
    pub(crate) fn name_foreign_backup(&self, cluster: &str) {
        let is_foreign = !cluster.is_empty() && cluster != self.meta.cluster_id();
        if is_foreign && self.custody.is_some() && self.request.cluster.is_none() {
            self.operator.remark(&format!(
                "note: this cluster has not made that backup, or only before a recovery; it is of cluster {cluster}"
            ));
        }
    }
}

/// Records whose backup the volume `name` was restored from. Until the volume has a backup of its own, later restores
/// prefer that cluster's.
pub(crate) async fn record_source(meta: &MetaClient, name: &str, cluster: String) -> Result<(), ClientError> {
    let volume = meta.settings(name).await?.id;
    meta.mutate_unbound(pb::NoteCustodyOp { volume, backup_cluster: Some(cluster), ..Default::default() }).await?;
    Ok(())
}

impl Preference {
    /// The backups of the best cluster that has one until `at`, or else all. Those of an unknown cluster always stay.
    pub(crate) fn narrow(&self, all: &[Stored], at: i64) -> Vec<Stored> {
        let has_one = |cluster: &&String| all.iter().any(|it| it.history.cluster == **cluster && it.backup.made <= at);
        let Some(best) = self.clusters.iter().find(has_one) else { return all.to_vec() };
        all.iter()
            .filter(|stored| stored.history.cluster == *best || stored.history.cluster.is_empty())
            .cloned()
            .collect()
    }
}

/// Version 0.5 names the cluster of a backup only in its settings.
pub(crate) async fn read_clusters(backups: &Backups, all: &mut [Stored]) {
    for stored in all.iter_mut().filter(|stored| stored.history.cluster.is_empty()) {
        if let Some(object) = &stored.settings
            && let Ok(settings) = backups.settings(object).await
        {
            stored.history.cluster = settings.cluster;
        }
    }
}

/// Leaves out the backups of a replica that lack blocks, if a complete one is old enough.
pub(crate) fn prefer_complete(all: &mut Vec<Stored>, at: i64, operator: &dyn Operator) {
    let old_enough = || all.iter().filter(|stored| stored.backup.made <= at);
    if let Some(newest) = old_enough().next_back().filter(|newest| newest.lacks_blocks)
        && old_enough().any(|stored| !stored.lacks_blocks)
    {
        operator.remark(&format!(
            "warning: the backup of {} lacks blocks, so the last complete one is restored; --incomplete takes the \
             newer one",
            newest.backup.made()
        ));
        all.retain(|stored| !stored.lacks_blocks);
    }
}
