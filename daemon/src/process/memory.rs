//! The memory that this process may use. All caches and buffers of a client shrink in proportion where that is little.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// From here on, all have their usual sizes.
const AMPLE_BYTES: u64 = 2 << 30;
/// For what does not shrink: code, threads, connections, tables.
pub const FIXED_BYTES: u64 = 96 << 20;
/// Nothing shrinks further in a smaller limit.
const LEAST_BYTES: u64 = 160 << 20;

static LIMIT: LazyLock<u64> =
    LazyLock::new(|| own_limit_files().iter().filter_map(|file| read_limit(file)).fold(machine_bytes(), u64::min));
static LOWERED: AtomicU64 = AtomicU64::new(u64::MAX);

/// A limit of memory, and how much of it is taken. The page cache does not count, because the kernel can free it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub used_bytes: u64,
    pub limit_bytes: u64,
}

fn machine_bytes() -> u64 {
    // SAFETY: takes no pointers.
    let bytes = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES).saturating_mul(libc::sysconf(libc::_SC_PAGESIZE)) };
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

fn own_limit_files() -> Vec<PathBuf> {
    limit_files(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default())
}

/// Without a limit, the file says "max", or has a huge number.
fn read_limit(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// The limit with the least room now: that of a cgroup, with all its processes, or the machine's, with this process.
pub fn usage() -> Usage {
    let machine = Usage { used_bytes: crate::process::resources::resident_bytes(), limit_bytes: machine_bytes() };
    let of_cgroup = |file: PathBuf| {
        let limit_bytes = read_limit(&file).filter(|limit| *limit < machine.limit_bytes)?;
        let stat = fs::read_to_string(file.with_file_name("memory.stat")).ok()?;
        Some(Usage { used_bytes: used_bytes(&stat), limit_bytes })
    };
    let all = own_limit_files().into_iter().filter_map(of_cgroup).chain([machine]);
    all.min_by_key(|usage| usage.limit_bytes.saturating_sub(usage.used_bytes)).unwrap_or(machine)
}

/// Anonymous and shared memory, from the `memory.stat` of a cgroup. Version 1 counts the groups below it in `total_*`.
fn used_bytes(stat: &str) -> u64 {
    let field = |name: &str| stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    let names = if field("total_rss").is_some() { ["total_rss", "total_shmem"] } else { ["anon", "shmem"] };
    names.into_iter().filter_map(field).fold(0, u64::saturating_add)
}

/// Of the process's cgroups and all above them. A container may see its own cgroup as the root, under a longer name.
fn limit_files(cgroups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for (controllers, path) in cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/")) {
        let (root, names): (_, &[_]) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => continue,
        };
        for group in Path::new(path).ancestors() {
            files.extend(names.iter().map(|name| Path::new(root).join(group).join(name)));
        }
    }
    files
}

/// That of the machine or of the smallest cgroup, at the first call.
pub fn limit() -> u64 {
    LOWERED.load(Relaxed).min(*LIMIT)
}

/// The budget for cached names and attributes: an eighth of the memory, within two bounds.
pub fn metadata_cache_bytes() -> usize {
    const BYTES_MIN: u64 = 2 << 20;
    const BYTES_MAX: u64 = 512 << 20;
    let share = limit().saturating_sub(FIXED_BYTES) / 8;
    share.clamp(BYTES_MIN, BYTES_MAX) as usize
}

/// For a further limit that only the program can judge. Call it before any cache is made.
pub fn lower_limit(bytes: u64) {
    LOWERED.fetch_min(bytes, Relaxed);
}

/// The size of a cache or buffer that has `usual` where memory is ample.
pub fn fitted(usual: usize) -> usize {
    fitted_into(limit(), usual)
}

/// The same for one that must take a block of the largest size.
pub fn fitted_for_blocks(usual: usize) -> usize {
    fitted(usual).max(holdfast_proto::limits::BLOCK_BYTES_MAX as usize + (1 << 20))
}

fn fitted_into(limit: u64, usual: usize) -> usize {
    (usual as u64 * (limit.clamp(LEAST_BYTES, AMPLE_BYTES) - FIXED_BYTES) / (AMPLE_BYTES - FIXED_BYTES)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cgroup_above_the_process_counts_in_both_versions() {
        let files = limit_files("5:cpu:/c\n4:memory:/a\n0::/b:c\nnonsense\n");
        let below: Vec<_> = files.iter().filter_map(|file| file.to_str()?.strip_prefix("/sys/fs/cgroup/")).collect();
        let first = ["memory/a/memory.limit_in_bytes", "memory/memory.limit_in_bytes"];
        assert_eq!(below, [&first[..], &["b:c/memory.max", "b:c/memory.high", "memory.max", "memory.high"]].concat());
    }

    #[test]
    fn the_page_cache_is_not_used_memory_in_either_version() {
        assert_eq!(used_bytes("cache 900\nrss 1\nshmem 2\ntotal_rss_huge 4\ntotal_rss 10\ntotal_shmem 20\n"), 30);
        assert_eq!(used_bytes("anon_thp 4\nanon 10\nfile 900\nshmem 20\n"), 30);
        assert_eq!(used_bytes("anon many\n"), 0);
    }

    #[test]
    fn sizes_follow_the_limit_between_two_bounds() {
        let sizes = [0, 256 << 20, 1 << 30, u64::MAX].map(|limit| fitted_into(limit, 512 << 20) >> 20);
        assert_eq!(sizes, [16, 41, 243, 512]);
    }
}
