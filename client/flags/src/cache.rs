//! The flags that mounts and gateways share: their caches, and their limits of speed.

use crate::cache_dirs;
use crate::size;
use crate::values::seconds;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::units;
use holdfast_volume::layers::{DiskSetup, Setup};
use std::path::PathBuf;

/// The smallest block, bytes.
const READ_AHEAD_MIN: u64 = holdfast_proto::limits::BLOCK_BYTES_MIN as u64;
/// A smaller cache holds no block of the default size, bytes.
pub const CACHE_MIN: u64 = 4 << 20;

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
    /// Most bytes that are fetched before programs read them; 0: none. Less than 384MiB also leaves data sets
    /// unfetched [default: three quarters of the cache in memory]
    #[arg(long, value_name = "SIZE", value_parser = read_ahead)]
    pub read_ahead: Option<u64>,
    /// Share of the cache's disk that stays free [default: 0.1]
    #[arg(long, value_name = "RATIO", value_parser = ratio)]
    pub free_space_ratio: Option<f64>,
    /// Keep only small blocks and what was read in parts on disk, for a disk that is slower than the network
    #[arg(long)]
    pub cache_partial_only: bool,
    /// How long a read waits for the cache's disk, before it asks the store [default: 0.3]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub cache_timeout: Option<f64>,
    /// How long a read waits for data that another mount has staged [default: 10m]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub stage_wait: Option<f64>,
}

#[derive(Clone, Debug, Default, clap::Args)]
pub struct RateFlags {
    /// Most bytes a second to the object store; 0: no limit [default: that of the volume]
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    pub upload_limit: Option<u64>,
    /// Most bytes a second from the object store; 0: no limit [default: that of the volume]
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    pub download_limit: Option<u64>,
}

impl CacheFlags {
    /// The flags of a client of `volume` that has no mount point, with the directories that they name.
    ///
    /// # Errors
    /// Usage: a directory cannot be used, or the size cannot be meant.
    pub fn without_mount(&self, volume: &str) -> Result<CacheFlags, ClientError> {
        let cache_dir = cache_dirs::find(&self.cache_dir, None, volume)?;
        let why = match self.cache_size.unwrap_or_default() {
            bytes @ 1..CACHE_MIN => format!("--cache-size {bytes} would be bytes, and hold no block: write {bytes}MiB"),
            bytes if cache_dir.is_empty() && bytes > memory_bytes() => {
                format!("a cache of {} does not fit into memory: name a directory with --cache-dir", size::show(bytes))
            }
            _ => return Ok(CacheFlags { cache_dir, ..self.clone() }),
        };
        Err(ClientError::Usage(why))
    }

    /// # Errors
    /// Usage, if a time is negative or too large.
    pub fn apply(&self, setup: &mut Setup) -> Result<(), ClientError> {
        let mut disks = DiskSetup::new(self.cache_dir.clone());
        if self.cache_timeout.is_some() {
            disks.cache.timeout = seconds("cache-timeout", self.cache_timeout)?;
        }
        if self.stage_wait.is_some() {
            setup.data.stage_wait = seconds("stage-wait", self.stage_wait)?;
        }
        if let Some(bytes) = self.read_ahead {
            setup.data.read_ahead_max = bytes;
            // Unless --cache-size says how much memory there is.
            setup.data.cache_bytes_max = setup.data.cache_bytes_max.max(bytes.div_ceil(3).saturating_mul(4));
        }
        let size = if self.cache_dir.is_empty() { &mut setup.data.cache_bytes_max } else { &mut disks.cache.bytes_max };
        *size = self.cache_size.unwrap_or(*size);
        disks.cache.free_ratio = self.free_space_ratio.unwrap_or(disks.cache.free_ratio);
        disks.cache.only_parts = self.cache_partial_only;
        setup.disks = (!self.cache_dir.is_empty()).then_some(disks);
        Ok(())
    }
}

impl RateFlags {
    pub fn apply(&self, setup: &mut Setup) {
        (setup.upload_limit, setup.download_limit) = (self.upload_limit, self.download_limit);
    }
}

fn read_ahead(text: &str) -> Result<u64, String> {
    match size::parse(text)? {
        bytes @ 1..READ_AHEAD_MIN => Err(format!("{bytes} bytes hold no block: write 0, or a size such as 32MiB")),
        bytes if bytes > memory_bytes() / 4 * 3 => Err(format!("{} do not fit into memory", size::show(bytes))),
        bytes => Ok(bytes),
    }
}

/// The memory of this machine. If that is unknown, every size fits.
pub fn memory_bytes() -> u64 {
    nix::sys::sysinfo::sysinfo().map_or(u64::MAX, |machine| machine.ram_total())
}

pub fn ratio(text: &str) -> Result<f64, String> {
    let number = text.parse::<f64>().ok().filter(|number| (0.0..1.0).contains(number));
    number.ok_or_else(|| format!("\"{text}\" is not a share between 0 and 1, such as 0.1"))
}
