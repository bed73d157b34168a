//! Offers: the limits that members of cache groups have for a cache directory. Everybody who shares the directory keeps
//! to the most generous ones, so that no mount evicts what a member holds for its group.
//!
//! `VOLUME.offers/GROUP` has the size (u64 LE) and the free share (f64 LE). An offer outlives its process, because a
//! mount may start before the member, or run through its restart.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Unless its member writes it again.
const LASTS: Duration = Duration::from_secs(7 * 86_400);

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bounds {
    pub bytes_max: u64,
    /// Share of the disk that stays free for others.
    pub free_ratio: f64,
}

impl Bounds {
    pub fn or_wider(self, other: Bounds) -> Bounds {
        Bounds { bytes_max: self.bytes_max.max(other.bytes_max), free_ratio: self.free_ratio.min(other.free_ratio) }
    }
}

fn beside(cache: &Path) -> PathBuf {
    cache.with_added_extension("offers")
}

pub fn write(cache: &Path, group: &str, bounds: Bounds) -> io::Result<()> {
    // It usually exists. Not its parents: their disk may not be mounted.
    let _ = fs::create_dir(beside(cache));
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(beside(cache).join(group))?;
    file.write_all_at(&[bounds.bytes_max.to_le_bytes(), bounds.free_ratio.to_le_bytes()].concat(), 0)
}

/// None: no member uses this cache.
pub fn widest(cache: &Path) -> Option<Bounds> {
    fs::read_dir(beside(cache)).ok()?.filter_map(|entry| read(&entry.ok()?.path())).reduce(Bounds::or_wider)
}

fn read(path: &Path) -> Option<Bounds> {
    let (file, mut fields) = (File::open(path).ok()?, [[0; 8]; 2]);
    file.read_exact_at(fields.as_flattened_mut(), 0).ok()?;
    let age = file.metadata().ok()?.modified().ok()?.elapsed().unwrap_or_default();
    let (bytes_max, free_ratio) = (u64::from_le_bytes(fields[0]), f64::from_le_bytes(fields[1]));
    (age < LASTS && bytes_max > 0 && (0.0..=1.0).contains(&free_ratio)).then_some(Bounds { bytes_max, free_ratio })
}
