//! Space: how much of a disk is free for others.

use std::io;
use std::path::Path;

/// Bytes that must go, so that this share of the disk is free. A lack of inodes counts as one byte. Some filesystems
/// say that they have no inodes at all, and never lack any.
pub fn lacking(dir: &Path, free_ratio: f64) -> io::Result<u64> {
    lacking_after(dir, free_ratio, 0)
}

/// The same once `coming` bytes are written.
pub(crate) fn lacking_after(dir: &Path, free_ratio: f64, coming: u64) -> io::Result<u64> {
    let about = nix::sys::statvfs::statvfs(dir)?;
    let short = |all: u64, free: u64, more: u64| ((all as f64 * free_ratio) as u64 + more).saturating_sub(free);
    // Some filesystems say that they have no blocks, too.
    let coming = coming.div_ceil(about.fragment_size().max(1)).min(about.blocks());
    let blocks = short(about.blocks(), about.blocks_available(), coming);
    Ok((blocks * about.fragment_size()).max(short(about.files(), about.files_available(), 0).min(1)))
}

/// The bytes that a cache can have on this disk, if it has `used` now. None: the filesystem does not tell.
pub(super) fn capacity(dir: &Path, free_ratio: f64, used: u64) -> Option<u64> {
    // Somebody may have removed the cache.
    let about = dir.ancestors().find_map(|dir| nix::sys::statvfs::statvfs(dir).ok())?;
    let [all, free] =
        [about.blocks(), about.blocks_available()].map(|count| count.saturating_mul(about.fragment_size()));
    let bytes = used.saturating_add(free).min(all).saturating_sub((all as f64 * free_ratio) as u64);
    let lacks_inodes = about.files() > 0 && about.files_available() <= (about.files() as f64 * free_ratio) as u64;
    (all > 0).then_some(if lacks_inodes { bytes.min(used) } else { bytes })
}
