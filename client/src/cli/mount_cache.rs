//! The cache of a mount: its options, and the object store behind it.

use crate::cli::{mount_daemon, show, size};
use crate::error::ClientError;
use crate::fuse::options::MountOptions;
use crate::object::ObjectStore;
use crate::object::cached::CachedStore;
use crate::object::cipher::Cipher;
use crate::object::disk_cache::{DiskCache, DiskConfig};
use holdfast_proto::pb;
use std::ffi::{OsStr, OsString};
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
    /// The options with a value, by name.
    pub fn own(&self) -> [(&'static str, Option<OsString>); 3] {
        let dirs: Vec<OsString> = self.cache_dir.iter().map(|dir| mount_daemon::absolute(dir)).collect();
        [
            ("cache-dir", (!dirs.is_empty()).then(|| dirs.join(OsStr::new(":")))),
            ("cache-size", self.cache_size.map(|size| size.to_string().into())),
            ("free-space-ratio", self.free_space_ratio.map(|ratio| ratio.to_string().into())),
        ]
    }

    /// Takes what fstab passes with `-o`. Flags of the command line win.
    pub fn fill(&mut self, options: &MountOptions) -> Result<(), ClientError> {
        let mut dirs = Some(std::mem::take(&mut self.cache_dir)).filter(|dirs| !dirs.is_empty());
        options.fill(&mut dirs, "cache-dir", |text| Ok(text.split(':').map(PathBuf::from).collect()))?;
        self.cache_dir = dirs.unwrap_or_default();
        options.fill(&mut self.cache_size, "cache-size", size::parse)?;
        options.fill(&mut self.free_space_ratio, "free-space-ratio", ratio)?;
        self.cache_partial_only |= options.cache_partial_only;
        Ok(())
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fstab_gives_what_the_command_line_leaves_out() {
        let given = "cache-dir=/a:/b,cache-size=7GiB,free-space-ratio=0.2,cache-partial-only";
        let options = MountOptions::parse(&[given.to_owned()]).expect("parses");
        let mut flags = CacheFlags { cache_size: Some(5), ..CacheFlags::default() };
        flags.fill(&options).expect("fits");
        let own = flags.own().map(|(_, value)| value.expect("is set"));
        assert_eq!(
            (own, flags.cache_partial_only, flags.memory()),
            (["/a:/b", "5", "0.2"].map(Into::into), true, None)
        );
        let wrong = MountOptions::parse(&["free-space-ratio=10".to_owned()]).expect("parses");
        let error = CacheFlags::default().fill(&wrong).expect_err("no share").to_string();
        assert!(error.contains("free-space-ratio") && error.contains("0.1"), "{error}");
    }
}
