//! The disks of a mount: the options of its cache and its stage, and the object store behind them.

use crate::cli::mount_plan::seconds;
use crate::cli::{show, size};
use crate::data::DataConfig;
use crate::data::stage::Stage;
use crate::error::ClientError;
use crate::meta::ahead::uploads::Uploads;
use crate::object::ObjectStore;
use crate::object::cached::CachedStore;
use crate::object::disk_cache::{DiskCache, DiskConfig};
use crate::object::disk_stage::{DiskStage, StageConfig};
use holdfast_daemon::units;
use holdfast_proto::pb;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Size of a cache on disk.
const DISK_BYTES: u64 = 100 << 30;
/// Share of the disk that stays free.
const FREE_RATIO: f64 = 0.1;
/// The store would have answered by then.
const TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Clone, Debug, Default, clap::Args)]
pub struct CacheFlags {
    /// Cache data in this directory, also across mounts; several with a colon in between, or with * in a name;
    /// `memory` for none
    #[arg(long, value_name = "DIR", value_delimiter = ':')]
    pub cache_dir: Vec<PathBuf>,
    /// Size of the cache: with --cache-dir on disk [default: 100GiB], else in memory [default: 512MiB]. A small
    /// number without a unit is MiB on disk, as in JuiceFS
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub cache_size: Option<u64>,
    /// Share of the cache's disk that stays free [default: 0.1]
    #[arg(long, value_name = "RATIO", value_parser = ratio)]
    pub free_space_ratio: Option<f64>,
    /// Keep only small blocks and what was read in parts on disk, for a disk that is slower than the network
    #[arg(long)]
    pub cache_partial_only: bool,
    /// How long a read waits for the cache's disk, before it asks the store [default: 0.3]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub cache_timeout: Option<f64>,
    /// With --writeback: so much new data may wait in --cache-dir for its upload. Until then only this disk has it
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub stage_size: Option<u64>,
    /// How long a read waits for data that another mount has staged [default: 10m]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub stage_wait: Option<f64>,
}

/// What a mount keeps on local disks.
#[derive(Default)]
pub struct Disks {
    cache: Option<Arc<DiskCache>>,
    pub stage: Option<Arc<DiskStage>>,
}

impl Disks {
    /// The store as the data path sees it: cache on disk, stage in memory, stage on disk, store.
    pub fn before(
        &self,
        mut store: Arc<dyn ObjectStore>,
        uploads: Option<Uploads>,
        config: &DataConfig,
    ) -> Arc<dyn ObjectStore> {
        if let Some(stage) = &self.stage {
            store = stage.clone();
        }
        if let Some(uploads) = uploads {
            store = Stage::new(store, uploads, config.uploads_max);
        }
        match &self.cache {
            Some(cache) => CachedStore::new(store, cache.clone(), config.cipher.clone()),
            None => store,
        }
    }

    /// Finishes their work at the unmount. False: the store lacks staged blocks.
    pub async fn finish(&self) -> bool {
        if let Some(stage) = &self.stage
            && let Err(error) = stage.drain(None).await
        {
            tracing::error!(%error, "the stage is not uploaded: mount the volume again with the same --cache-dir");
            return false;
        }
        if let Some(cache) = &self.cache {
            cache.written().await;
        }
        true
    }
}

impl CacheFlags {
    /// Size in memory, if one was chosen.
    pub fn memory(&self) -> Option<u64> {
        self.cache_size.filter(|_| self.cache_dir.is_empty())
    }

    /// # Errors
    /// Usage, if it is negative or too large.
    pub fn timeout(&self) -> Result<Duration, ClientError> {
        self.cache_timeout.map_or(Ok(TIMEOUT), |given| seconds("cache-timeout", Some(given)))
    }

    /// Also a mount without a stage uploads what earlier mounts have staged, unless it is read-only.
    ///
    /// # Errors
    /// Those of `timeout`.
    pub async fn start(
        &self,
        store: &Arc<dyn ObjectStore>,
        settings: &pb::VolumeSettings,
        data: &DataConfig,
        read_only: bool,
    ) -> Result<Disks, ClientError> {
        if self.cache_dir.is_empty() {
            return Ok(Disks::default());
        }
        let config = DiskConfig {
            dirs: self.cache_dir.clone(),
            bytes_max: self.cache_size.unwrap_or(DISK_BYTES),
            free_ratio: self.free_space_ratio.unwrap_or(FREE_RATIO),
            only_parts: self.cache_partial_only,
            timeout: self.timeout()?,
        };
        // The directory of another volume cannot be taken for that of this one.
        let volume = show::hex(&settings.uuid);
        let (cache, bytes_max) = (DiskCache::start(&config, &volume), self.stage_size.unwrap_or_default());
        let dirs = self.cache_dir.iter().map(|dir| dir.join(format!("{volume}.stage")));
        let stage = StageConfig {
            dirs: dirs.filter(|dir| !read_only && (bytes_max > 0 || dir.exists())).collect(),
            bytes_max,
            // Less than the cache leaves, so the cache makes room for the stage.
            free_ratio: config.free_ratio / 2.0,
            uploads_max: data.uploads_max,
            cipher: data.cipher.clone(),
            cache: cache.clone(),
        };
        let stage = if stage.dirs.is_empty() { None } else { Some(DiskStage::start(store.clone(), stage).await) };
        Ok(Disks { cache: Some(cache), stage })
    }
}

fn ratio(text: &str) -> Result<f64, String> {
    let number = text.parse::<f64>().ok().filter(|number| (0.0..1.0).contains(number));
    number.ok_or_else(|| format!("\"{text}\" is not a share between 0 and 1, such as 0.1"))
}
