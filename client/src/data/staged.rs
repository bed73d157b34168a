//! Staged: which blocks may wait on a local disk (object/disk_stage.rs), and who waits for their uploads.
//!
//! Invariant: staged data only makes a file longer. So the loss of that disk hides no bytes that the store has.

use super::chunk_writer::UploadJob;
use super::inode::Inode;
use super::{Data, OpenFile};
use crate::error::ClientError;
use crate::meta::MetaApi;
use crate::object::Body;
use crate::object::disk_stage::{DiskStage, Staged};
use crate::object::keys::BlockName;
use std::sync::Arc;

impl<M: MetaApi> Data<M> {
    /// The stage on disk, if it takes new blocks.
    pub(super) fn open_stage(&self) -> Option<&Arc<DiskStage>> {
        self.config.stage.as_ref().filter(|stage| stage.takes_blocks())
    }

    /// The stage on disk, if blocks wait there or were lost there.
    pub fn busy_stage(&self) -> Option<&DiskStage> {
        self.config.stage.as_deref().filter(|stage| !stage.is_empty())
    }

    /// Puts a block on the stage. False: upload it.
    pub(super) async fn stage(&self, inode: &Inode, job: &UploadJob, body: &Body) -> bool {
        let Some(stage) = self.open_stage() else { return false };
        {
            let mut state = inode.state.lock();
            if state.dirty.start_of(job).is_none_or(|start| start < state.size) {
                return false;
            }
            state.has_staged = true;
        }
        let name = BlockName { slice_id: job.id.slice_id, index: job.id.index, len: job.bytes.len() as u32 };
        let is_staged = stage.take(Staged { ino: inode.ino, name }, body.clone()).await;
        if is_staged {
            tracing::debug!(ino = inode.ino, "staged a block");
        }
        is_staged
    }

    /// Waits until the cluster has the commits of a file's staged blocks. From then on, they survive a crash.
    pub async fn secure_staged(&self, file: &OpenFile) -> Result<(), ClientError> {
        let has_staged = file.inode.state.lock().has_staged;
        if has_staged { self.meta.barrier().await } else { Ok(()) }
    }

    /// As `DiskStage::has_blocks_of`.
    pub fn has_staged(&self, ino: u64) -> bool {
        self.busy_stage().is_some_and(|stage| stage.has_blocks_of(ino))
    }

    /// As `DiskStage::drain`.
    pub async fn drain_stage(&self, ino: Option<u64>) -> Result<(), ClientError> {
        let Some(stage) = &self.config.stage else { return Ok(()) };
        stage.drain(ino).await.map_err(|error| ClientError::Object(error.to_string()))
    }
}
