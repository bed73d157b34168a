//! The cache of a mount: its options, and the object store behind it.

use crate::cli::{show, size};
use crate::object::ObjectStore;
use crate::object::cached::CachedStore;
use crate::object::cipher::Cipher;
use crate::object::disk_cache::{DiskCache, DiskConfig};
use holdfast_proto::pb;
use std::path::PathBuf;
use std::sync::Arc;

/// Size of a cache on disk.
const DISK_BYTES: u64 = 100 << 30;
/// Share of the disk that stays free.
const FREE_RATIO: f64 = 0.1;

#[derive(Clone, Debug, Default, clap::Args)]
pub struct CacheFlags {
    /// Cache data in this directory, also across mounts; several with a colon in between
    #[arg(long, value_name = "DIR", value_delimiter = ':')]
    pub cache_dir: Vec<PathBuf>,
    /// Size of the cache: with --cache-dir on disk [default: 100GiB], else in memory [default: 512MiB]
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub cache_size: Option<u64>,
    /// Share of the cache's disk that stays free [default: 0.1]
    #[arg(long, value_name = "RATIO", value_parser = ratio)]
    pub free_space_ratio: Option<f64>,
    /// Keep only what was read in parts in the cache on disk, for a disk that is slower than the network
    #[arg(long)]
    pub cache_partial_only: bool,
}

impl CacheFlags {
    /// Size in memory, if one was chosen.
    pub fn memory(&self) -> Option<u64> {
        self.cache_size.filter(|_| self.cache_dir.is_empty())
    }

    /// The store behind a cache on disk, if there is one.
    pub fn before(
        &self,
        store: Arc<dyn ObjectStore>,
        settings: &pb::VolumeSettings,
        cipher: Option<Arc<Cipher>>,
    ) -> Arc<dyn ObjectStore> {
        if self.cache_dir.is_empty() {
            return store;
        }
        let config = DiskConfig {
            dirs: self.cache_dir.clone(),
            bytes_max: self.cache_size.unwrap_or(DISK_BYTES),
            free_ratio: self.free_space_ratio.unwrap_or(FREE_RATIO),
            only_parts: self.cache_partial_only,
        };
        // The directory of another volume cannot be taken for that of this one.
        CachedStore::new(store, DiskCache::start(&config, &show::hex(&settings.uuid)), cipher)
    }
}

fn ratio(text: &str) -> Result<f64, String> {
    let number = text.parse::<f64>().ok().filter(|number| (0.0..1.0).contains(number));
    number.ok_or_else(|| format!("\"{text}\" is not a share between 0 and 1, such as 0.1"))
}
