//! Scheduled snapshots of claims: what `holdfast snapshot` does on a mount, for each claim and without one.
//!
//! A claim's `.snapshots` has a quota of its own, so snapshots take no room from the claim.

use super::claims::{CLAIMS, VOLUMES};
use super::dirs::{self, capacity};
use super::jobs::{is_our_claim, is_our_volume};
use super::kube::{Kube, Refusal};
use super::volumes::{Volumes, status};
use holdfast_admin::time::now;
use holdfast_admin::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_common::schedule::{self, DIRECTORY, HIDDEN, Label, MODE};
use holdfast_meta::own_creds;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, Attr};
use std::collections::HashSet;

/// Which claims get a snapshot, and how many each keeps.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// A label selector of Kubernetes. Empty: all claims of this driver.
    pub selector: String,
    pub label: Label,
    pub keep: u32,
}

/// A claim that fails does not stop the others.
pub async fn run(kube: &Kube, volumes: &Volumes, schedule: &Schedule) -> Result<(), ClientError> {
    let failure = |error: Refusal| ClientError::Failed(error.to_string());
    let (claims, _) = kube.list(CLAIMS, &schedule.selector, is_our_claim).await.map_err(failure)?;
    let staying = claims.iter().filter(|(_, claim)| !claim.metadata.is_being_deleted());
    let wanted: HashSet<&String> = staying.map(|(uid, _)| uid).collect();
    let (mut count, mut failed) = (0, 0);
    for volume in kube.list(VOLUMES, "", is_our_volume).await.map_err(failure)?.0.values() {
        let (claim, id) = (&volume.spec.claim_ref, &volume.spec.csi.volume_handle);
        if !wanted.contains(&claim.uid) {
            continue;
        }
        let claim = format!("{}/{}", claim.namespace, claim.name);
        let taken = async {
            let (tree, ino) = volumes.find_source(id).await?;
            take(&tree, ino, schedule).await.map_err(status)
        };
        count += 1;
        match taken.await {
            Ok(name) => tracing::info!(claim, name, "took a snapshot"),
            Err(status) => {
                tracing::error!(claim, why = status.message(), "cannot take a snapshot");
                failed += 1;
            }
        }
    }
    if failed == 0 { Ok(()) } else { Err(ClientError::Failed(format!("{failed} of {count} claims have failed"))) }
}

/// What a pod has put in the place of the snapshots gets another name. No pod can give a directory a quota.
async fn move_stranger_aside(tree: &Tree, parent: u64) -> Result<(), ClientError> {
    let creds = own_creds();
    let found = match tree.meta.query(&creds, pb::LookupQuery { parent, name: DIRECTORY.into() }).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => return Ok(()),
        found => found?.reply.attr.unwrap_or_default(),
    };
    let is_dir = found.kind() == pb::FileKind::Directory && !found.read_only;
    if is_dir && (tree.has_quota(found.ino).await? || dirs::list(tree, found.ino).await?.is_empty()) {
        return Ok(());
    }
    let (name, new_name) = (DIRECTORY.into(), schedule::aside_name(holdfast_common::random::number()).into());
    tree.meta
        .mutate(&creds, pb::RenameOp { parent, name, new_parent: parent, new_name, flags: 0, condition: None })
        .await
        .map(drop)
}

/// Returns the name of the new snapshot.
async fn take(tree: &Tree, ino: u64, schedule: &Schedule) -> Result<String, ClientError> {
    move_stranger_aside(tree, ino).await?;
    let dir = dirs::make(tree, (ino, DIRECTORY), MODE).await?;
    let entries = dirs::list(tree, dir).await?;
    if entries.is_empty() {
        let hide = pb::SetXattrOp { ino: dir, name: HIDDEN.into(), value: "1".into(), flags: 0 };
        tree.meta.mutate(&own_creds(), hide).await?;
    }
    let is_own = |(name, attr): &(String, Attr)| attr.read_only && schedule.label.own(name.as_bytes()).is_some();
    let earlier = entries.into_iter().filter(is_own).map(|(name, _)| name).collect();
    let (limit, used) = dirs::room(tree, ino).await?;
    let name = schedule.label.name_at(now());
    // The new one has room, also after `keep` was lowered. Afterwards a pod that writes there meets the usual limit.
    let usual = limit.saturating_mul(u64::from(schedule.keep) + 1);
    tree.set_limits(dir, capacity(usual)).await?;
    let needed = dirs::room(tree, dir).await?.1.saturating_add(limit.max(used));
    tree.set_limits(dir, capacity(if limit == 0 { 0 } else { usual.max(needed) })).await?;
    let taken = dirs::clone(tree, ino, (dir, &name), true).await;
    tree.set_limits(dir, capacity(usual)).await?;
    taken?;
    for name in schedule::expired(earlier, schedule.keep) {
        dirs::remove_snapshot(tree, (dir, &name)).await?;
    }
    Ok(name)
}
