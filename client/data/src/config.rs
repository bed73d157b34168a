//! The settings of the data path, with their defaults.

use holdfast_blocks::codec::cipher::{Cipher, Kept};
use holdfast_blocks::codec::formats;
use holdfast_common::memory;
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Duration;

/// Bounds of the data path.
#[derive(Clone, Debug)]
pub struct DataConfig {
    /// The volume's block size, bytes.
    pub block_bytes: u32,
    /// Bound for written data that is not uploaded yet, bytes.
    pub buffer_bytes_max: usize,
    /// Bound for the block cache, bytes.
    pub cache_bytes_max: u64,
    /// Bound for bytes that are fetched before a program reads them. 0: none are. They borrow at most three quarters
    /// of the block cache.
    pub read_ahead_max: u64,
    /// Uploaded blocks stay in that cache.
    pub caches_uploads: bool,
    /// Parallel uploads.
    pub uploads_max: usize,
    /// A flush of up to so many bytes is committed inline, without an object. 0: none.
    pub inline_max: u32,
    /// New objects have a header (client/blocks/src/codec/frames.rs).
    pub has_frames: bool,
    /// Encrypts inline data.
    pub cipher: Option<Arc<Cipher>>,
    /// How long a read waits for a block that may be on the stage of another mount.
    pub stage_wait: Duration,
    /// No timer fails a call or discards data, as a mount needs it.
    pub waits: bool,
    /// For tests: packs and compacts after each commit, and as much as possible.
    pub pack_eagerly: bool,
    pub tuning: Tuning,
}

impl DataConfig {
    /// These bounds, with what the volume decides.
    pub fn for_volume(self, settings: &pb::VolumeSettings, cipher: Option<Arc<Cipher>>) -> DataConfig {
        let has_frames = settings.storage.as_ref().is_some_and(formats::has_frames);
        DataConfig { block_bytes: settings.block_size, inline_max: settings.inline_max, has_frames, cipher, ..self }
    }

    /// Memory for bytes that are fetched before a program reads them.
    pub(crate) fn read_ahead_budget(&self) -> u64 {
        self.read_ahead_max.min(self.cache_bytes_max / 4 * 3)
    }

    /// Inline data as the cluster has it, or the other way round.
    pub(crate) fn crypt_inline<'a>(&self, slices: impl IntoIterator<Item = &'a mut pb::Piece>) {
        let Some(cipher) = &self.cipher else { return };
        for slice in slices.into_iter().filter(|slice| slice.is_inline()) {
            slice.data = cipher.crypt(Kept::Inline, slice.slice_id, 0, slice.slice_offset.into(), &slice.data);
        }
    }
}

impl Default for DataConfig {
    fn default() -> Self {
        DataConfig {
            block_bytes: holdfast_proto::limits::BLOCK_BYTES_DEFAULT,
            buffer_bytes_max: memory::fitted(256 << 20),
            cache_bytes_max: memory::fitted(512 << 20) as u64,
            read_ahead_max: u64::MAX,
            caches_uploads: true,
            uploads_max: 32,
            inline_max: 0,
            has_frames: false,
            cipher: None,
            stage_wait: Duration::from_secs(600),
            waits: false,
            pack_eagerly: false,
            tuning: Tuning::default(),
        }
    }
}

/// Bounds that users do not set.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// Uncommitted slices of one inode. A write beyond it flushes first. Background commits begin at a quarter of it.
    pub slices_max: usize,
    /// How long a write waits for memory while the store accepts nothing, without `DataConfig::waits`.
    pub memory_wait_max: Duration,
    /// Age at which dirty data is flushed in the background.
    pub dirty_max: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Tuning { slices_max: 1024, memory_wait_max: Duration::from_secs(60), dirty_max: Duration::from_secs(5) }
    }
}
