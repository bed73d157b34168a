//! What only this client has: operations in its memory and blocks on its stage. It reports them to the leader while it
//! runs, and saves them at its end. An end is clean only if nothing was lost and nothing is left.

use super::Layers;
use crate::error::Unsaved;
use holdfast_blocks::staging::disk::DiskStage;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::pb;
use holdfast_vfs::Vfs;
use std::sync::Arc;
use std::time::Duration;

const REPORTS_EVERY: Duration = Duration::from_secs(1);
/// Operations usually wait a tenth of this time. They are reported only if they are late.
const LATE: Duration = Duration::from_secs(1);
/// Operations die with this process, so they get most of the 300 s for which systemd waits. The stage survives it.
const SEND_DEADLINE: Duration = Duration::from_secs(240);

/// Never returns. The report also names the fenced programs.
pub async fn report(vfs: Arc<Vfs<MetaClient>>, stage: Option<Arc<DiskStage>>) {
    loop {
        vfs.meta.tell_unsaved(pb::Unsaved { fenced: vfs.fenced_programs(), ..unsaved(&vfs.meta, stage.as_deref()) });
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
        fenced: Vec::new(),
    }
}

/// The session must live meanwhile. None: all is saved.
pub async fn save(layers: &Layers, has_lost_files: bool) -> Option<Unsaved> {
    let (meta, store) = (&layers.meta, &layers.stores.blocks);
    let mut left = Unsaved { lost_file_data: !layers.vfs.shutdown().await || has_lost_files, ..Unsaved::default() };
    let is_stuck = || store.memory_stage.as_ref().is_some_and(|stage| stage.is_stuck());
    let send = async {
        while meta.barrier().await.is_err() && meta.unsent().0 > 0 {}
        while is_stuck() {
            tokio::time::sleep(REPORTS_EVERY).await;
        }
    };
    if tokio::time::timeout(SEND_DEADLINE, send).await.is_err() {
        left.unsent_operations = meta.unsent().0 as u64;
        left.lost_file_data |= is_stuck();
    }
    // Programs hear of a loss only if they sync, or still have the file open.
    left.lost_changes = meta.losses() > 0;
    if let Some(stage) = &store.disk_stage
        && let Err(error) = stage.drain(None).await
    {
        tracing::error!(%error, "the stage is not uploaded: open the volume again with the same cache directory");
        (left.staged_bytes, left.stage) = (stage.unsaved().0, stage.dirs().to_vec());
        left.damaged_stage = left.staged_bytes == 0;
    } else if let Some(cache) = &store.disk_cache {
        cache.written().await;
    }
    meta.tell_unsaved(unsaved(meta, store.disk_stage.as_deref()));
    (left != Unsaved::default()).then_some(left)
}
