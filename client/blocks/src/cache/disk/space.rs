//! Space: how much of a disk is free for others.

use std::io;
use std::path::Path;

/// Bytes that must go, so that this share of the disk is free. A lack of inodes counts as one byte. Some filesystems
/// say that they have no inodes at all, and never lack any.
pub fn lacking(dir: &Path, free_ratio: f64) -> io::Result<u64> {
    lacking_after(dir, free_ratio, 0)
}

/// The same once `coming` bytes are written.
pub fn lacking_after(dir: &Path, free_ratio: f64, coming: u64) -> io::Result<u64> {
    let about = nix::sys::statvfs::statvfs(dir)?;
    let short = |all: u64, free: u64, more: u64| ((all as f64 * free_ratio) as u64 + more).saturating_sub(free);
    // Some filesystems say that they have no blocks, too.
    let coming = coming.div_ceil(about.fragment_size().max(1)).min(about.blocks());
    let blocks = short(about.blocks(), about.blocks_available(), coming);
    Ok((blocks * about.fragment_size()).max(short(about.files(), about.files_available(), 0).min(1)))
}
