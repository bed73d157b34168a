//! The memory that this process may use. All caches and buffers of a client shrink in proportion where that is little.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// From here on, all have their usual sizes.
const AMPLE_BYTES: u64 = 2 << 30;
/// For what does not shrink: code, threads, connections, tables.
pub const FIXED_BYTES: u64 = 96 << 20;
/// Nothing shrinks further in a smaller limit.
const LEAST_BYTES: u64 = 160 << 20;

static LIMIT: LazyLock<u64> = LazyLock::new(|| {
    // SAFETY: takes no pointers.
    let machine = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES).saturating_mul(libc::sysconf(libc::_SC_PAGESIZE)) };
    let files = limit_files(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default());
    // Without a limit, a file says "max".
    let limits = files.iter().filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok());
    limits.fold(u64::try_from(machine).unwrap_or(u64::MAX), u64::min)
});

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
    *LIMIT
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
    fn sizes_follow_the_limit_between_two_bounds() {
        let sizes = [0, 256 << 20, 1 << 30, u64::MAX].map(|limit| fitted_into(limit, 512 << 20) >> 20);
        assert_eq!(sizes, [16, 41, 243, 512]);
    }
}
