//! What only this mount has: operations in its memory and blocks on its stage. The mount reports them to the leader
//! while it runs, and saves them at its end. An end is clean only if nothing was lost and nothing is left.

use crate::cli::mount_cache::Disks;
use crate::error::ClientError;
use crate::meta::{MetaApi, MetaClient};
use crate::object::disk_stage::DiskStage;
use crate::vfs::Vfs;
use holdfast_daemon::units::show_size;
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Duration;

const REPORTS_EVERY: Duration = Duration::from_secs(1);
/// Operations usually wait a tenth of this time. They are reported only if they are late.
const LATE: Duration = Duration::from_secs(1);
/// Operations die with this process, so they get most of the 300 s for which systemd waits. The stage survives it.
const SEND_DEADLINE: Duration = Duration::from_secs(240);

/// Never returns.
pub async fn report(meta: Arc<MetaClient>, stage: Option<Arc<DiskStage>>) {
    loop {
        meta.tell_unsaved(unsaved(&meta, stage.as_deref()));
        tokio::time::sleep(REPORTS_EVERY).await;
    }
}

fn unsaved(meta: &MetaClient, stage: Option<&DiskStage>) -> pb::Unsaved {
    let (operations, waited) =
        Some(meta.unsent()).filter(|(count, age)| *count > 0 && *age >= LATE).unwrap_or_default();
    let (staged_bytes, age) = stage.map(DiskStage::unsaved).unwrap_or_default();
    pb::Unsaved {
        staged_bytes,
        operations: operations as u64,
        age_ms: age.max(waited).as_millis() as u64,
        stage: stage.into_iter().flat_map(DiskStage::dirs).map(|dir| dir.to_string_lossy().into_owned()).collect(),
    }
}

/// Saves all after the unmount. The session must live meanwhile.
///
/// # Errors
/// What is lost, or still staged.
pub async fn save(vfs: &Vfs<MetaClient>, meta: &MetaClient, disks: &Disks) -> Result<(), ClientError> {
    let mut problems = Vec::new();
    if !vfs.shutdown().await {
        problems.push("data of open files is lost".to_owned());
    }
    let send = async { while meta.barrier().await.is_err() && meta.unsent().0 > 0 {} };
    if tokio::time::timeout(SEND_DEADLINE, send).await.is_err() {
        let count = meta.unsent().0;
        problems
            .push(format!("{count} operations are lost, because the cluster or the object store did not take them"));
    }
    // Programs hear of a loss only if they sync, or still have the file open.
    if meta.losses() > 0 {
        problems.push("changes that this mount had acknowledged are lost".to_owned());
    }
    let is_uploaded = disks.finish().await;
    let left = unsaved(meta, disks.stage.as_deref());
    if left.staged_bytes > 0 && !is_uploaded {
        let (size, dirs) = (show_size(left.staged_bytes), left.stage.join(", "));
        problems.push(format!("{size} are still staged in {dirs}: mount the volume again with the same --cache-dir"));
    } else if !is_uploaded {
        problems.push("staged data was damaged on the disk".to_owned());
    }
    meta.tell_unsaved(left);
    match problems.is_empty() {
        true => Ok(()),
        false => Err(ClientError::Failed(format!("{}; see the mount's log", problems.join("; ")))),
    }
}
