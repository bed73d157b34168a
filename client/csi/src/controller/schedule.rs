//! Scheduled snapshots of claims: what `holdfast snapshot` does on a mount, for each claim and without one.
//!
//! A claim's `.snapshots` has a quota of its own, so snapshots take no room from the claim.

use super::claims::{CLAIMS, VOLUMES};
use super::dirs::{self, capacity, unless};
use super::jobs::{is_our_claim, is_our_volume};
use super::kube::{Kube, Refusal};
use super::volumes::{Volumes, status};
use holdfast_admin::series::Series;
use holdfast_admin::time::now;
use holdfast_admin::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_common::schedule::{self, DIRECTORY, Label};
use holdfast_proto::{FsErrno, pb};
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

/// What a pod has put in the place of the snapshots gets another name. Pods may be root, but none can give a directory
/// a quota. An empty directory without one may be left from an interrupted run.
async fn move_stranger_aside(tree: &Tree, parent: u64) -> Result<(), ClientError> {
    let place = (parent, DIRECTORY);
    let Some(found) = dirs::lookup(tree, place).await? else { return Ok(()) };
    let is_dir = found.kind() == pb::FileKind::Directory && !found.read_only;
    if is_dir && tree.has_quota(found.ino).await? {
        return Ok(());
    }
    if is_dir && unless(FsErrno::NotEmpty, dirs::remove_empty(tree, place).await)?.is_some() {
        return Ok(());
    }
    let aside = schedule::aside_name(holdfast_common::random::number());
    dirs::rename(tree, place, (parent, &aside)).await
}

/// Returns the name of the new snapshot.
async fn take(tree: &Tree, ino: u64, schedule: &Schedule) -> Result<String, ClientError> {
    move_stranger_aside(tree, ino).await?;
    let series = Series::open(tree, ino, &schedule.label).await?;
    let dir = series.dir();
    let (limit, used) = dirs::room(tree, ino).await?;
    // The new one has room, also after `keep` was lowered. Afterwards a pod that writes there meets the usual limit.
    let usual = limit.saturating_mul(u64::from(schedule.keep) + 1);
    tree.set_limits(dir, capacity(usual)).await?;
    let needed = dirs::room(tree, dir).await?.1.saturating_add(limit.max(used));
    tree.set_limits(dir, capacity(if limit == 0 { 0 } else { usual.max(needed) })).await?;
    let taken = series.add(now()).await;
    tree.set_limits(dir, capacity(usual)).await?;
    let name = taken?;
    series.prune(schedule.keep).await?;
    Ok(name)
}
