//! Starts the cache and the stage of a volume on local disks.

use super::DiskSetup;
use holdfast_blocks::BlockStore;
use holdfast_blocks::cache::disk::DiskCache;
use holdfast_blocks::staging::disk::{DiskStage, StageConfig};
use holdfast_data::DataConfig;
use holdfast_proto::pb;
use std::fs::File;
use std::path::PathBuf;

/// Also a client without a stage uploads what earlier ones have staged, unless it is read-only. `locked`: as
/// `DiskStage::resume`.
pub async fn start(
    store: &mut BlockStore,
    setup: &DiskSetup,
    locked: Vec<(PathBuf, File)>,
    settings: &pb::VolumeSettings,
    data: &DataConfig,
    read_only: bool,
) {
    // The directory of another volume cannot be taken for that of this one.
    let volume = hex::encode(&settings.uuid);
    let cache = DiskCache::start(&setup.cache, &volume);
    let dirs = setup.cache.dirs.iter().map(|dir| dir.join(format!("{volume}.stage")));
    let stage = StageConfig {
        dirs: dirs.filter(|dir| !read_only && (setup.stage_bytes > 0 || dir.exists())).collect(),
        bytes_max: setup.stage_bytes,
        // Less than the cache leaves, so the cache makes room for the stage.
        free_ratio: setup.cache.free_ratio / 2.0,
        uploads_max: data.uploads_max,
        cipher: data.cipher.clone(),
        cache: cache.clone(),
    };
    store.disk_cache = Some(cache);
    if !stage.dirs.is_empty() {
        store.disk_stage = Some(DiskStage::resume(store.bucket.clone(), stage, locked).await);
    }
}
