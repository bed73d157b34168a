//! Space: how much of a disk is free for others.

use std::io;
use std::path::Path;

/// Bytes that must go, so that this share of the disk is free. A lack of inodes counts as one byte. Some filesystems
/// say that they have no inodes at all, and never lack any.
pub fn lacking(dir: &Path, free_ratio: f64) -> io::Result<u64> {
    let about = nix::sys::statvfs::statvfs(dir)?;
    let short = |all: u64, free: u64| ((all as f64 * free_ratio) as u64).saturating_sub(free);
    let bytes = short(about.blocks(), about.blocks_available()) * about.fragment_size();
    Ok(bytes.max(short(about.files(), about.files_available()).min(1)))
}
