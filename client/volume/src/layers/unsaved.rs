//! What only this client has: operations in its memory and blocks on its stage. It reports them to the leader while it
//! runs, and saves them at its end. An end is clean only if nothing was lost and nothing is left.

use super::Layers;
use super::waits::WaitLog;
use crate::error::Unsaved;
use holdfast_blocks::staging::disk::DiskStage;
use holdfast_common::error::ClientError;
use holdfast_common::wait::Awaited;
use holdfast_meta::{MetaClient, WorkingAhead};
use holdfast_proto::pb;
use holdfast_vfs::Vfs;
use std::sync::Arc;
use std::time::Duration;

const REPORTS_EVERY: Duration = Duration::from_secs(1);
/// Operations usually wait a tenth of this time. They are reported only if they are late.
const LATE: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);
/// How long a library or a gateway tries to send its operations at its end. They die with the process.
pub const SEND_DEADLINE: Duration = Duration::from_secs(240);

/// Never returns. The report also names the fenced programs, and the log names the waits.
pub async fn report(vfs: Arc<Vfs>, meta: Arc<MetaClient>, stage: Option<Arc<DiskStage>>) {
    let mut log = WaitLog::default();
    loop {
        let waits = vfs.waits();
        log.note(&waits);
        let mut told = pb::Unsaved { fenced: vfs.fenced_programs(), ..unsaved(&meta, stage.as_deref()) };
        if let Some(wait) = waits.iter().find(|wait| wait.on == Awaited::Store) {
            // Each of these files has a commit that waits for its uploads.
            told.operations += vfs.data().unsaved_files().len() as u64;
            told.age_ms = told.age_ms.max(wait.time.as_millis() as u64);
        }
        meta.tell_unsaved(told);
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
pub async fn save(layers: &Layers, has_lost_files: bool, send_deadline: Duration) -> Option<Unsaved> {
    let (meta, store) = (&layers.meta, &layers.stores.blocks);
    let mut left = Unsaved { lost_file_data: !layers.vfs.shutdown().await || has_lost_files, ..Unsaved::default() };
    let is_stuck = || store.memory_stage.as_ref().is_some_and(|stage| stage.is_stuck());
    let send = async {
        while meta.barrier().await.is_err() && meta.unsent().0 > 0 {}
        while is_stuck() {
            tokio::time::sleep(REPORTS_EVERY).await;
        }
    };
    if tokio::time::timeout(send_deadline, send).await.is_err() {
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

/// The same for a mount. It also waits until a store that refuses data takes it.
pub async fn save_without_limit(layers: &Layers) -> Option<Unsaved> {
    let has_lost_files = !layers.vfs.close_files().await;
    while !layers.vfs.data().unsaved_files().is_empty() {
        tokio::time::sleep(POLL).await;
    }
    save(layers, has_lost_files, Duration::MAX).await
}

/// Gives up what is only in the memory of this process. None: nothing was left to save.
pub fn discard(layers: &Layers) -> Option<Unsaved> {
    let Layers { meta, vfs, stores, .. } = layers;
    let stage = stores.blocks.disk_stage.as_deref();
    let files = vfs.data().unsaved_files();
    let mut left = Unsaved {
        lost_file_data: vfs.data().losses().has_lost_data()
            || stores.blocks.memory_stage.iter().any(|stage| stage.is_stuck()),
        discarded_files: files.len() as u64,
        discarded_bytes: files.iter().map(|(_, bytes)| bytes).sum(),
        unsent_operations: meta.unsent().0 as u64,
        lost_changes: meta.losses() > 0,
        ..Unsaved::default()
    };
    for (ino, bytes) in files {
        tracing::error!(ino = ino.get(), bytes, "unsaved data of a file is discarded at the unmount");
    }
    vfs.data().discard_unsaved(&ClientError::Failed("the mount was ended before it could save the data".into()));
    if let Some(stage) = stage.filter(|stage| stage.unsaved().0 > 0) {
        left.staged_bytes = stage.unsaved().0;
        left.stage = stage.dirs().to_vec();
    }
    meta.tell_unsaved(unsaved(meta, stage));
    (left != Unsaved::default()).then_some(left)
}

/// Watches a client that saves its data at its end.
pub struct Saving<'a> {
    layers: &'a Layers,
    /// At the last look: bytes of files, operations, and bytes on the stage.
    backlog: [u64; 3],
}

impl Saving<'_> {
    pub fn of(layers: &Layers) -> Saving<'_> {
        Saving { layers, backlog: [0; 3] }
    }

    /// The store first. It also counts if it refuses data.
    pub fn awaited(&self) -> Option<Awaited> {
        let vfs = &self.layers.vfs;
        let waits = vfs.waits();
        if vfs.data().was_short() || waits.iter().any(|wait| wait.on == Awaited::Store) {
            return Some(Awaited::Store);
        }
        waits.first().map(|wait| wait.on)
    }

    /// Whether uploads move, or something was saved since the last call.
    pub fn has_progressed(&mut self) -> bool {
        let Layers { meta, vfs, stores, .. } = self.layers;
        let backlog = [
            vfs.data().unsaved_files().iter().map(|(_, bytes)| bytes).sum(),
            meta.unsent().0 as u64,
            stores.blocks.disk_stage.as_ref().map_or(0, |stage| stage.unsaved().0),
        ];
        let before = std::mem::replace(&mut self.backlog, backlog);
        let has_shrunk = backlog.iter().zip(before).any(|(now, before)| *now < before);
        // The attempts at a store that refuses them are uploads too.
        let is_uploading = vfs.data().is_uploading() && !vfs.data().was_short();
        has_shrunk || (is_uploading && self.awaited() != Some(Awaited::Store))
    }
}
