//! Fits a mount into `ulimit -v` and `ulimit -d`. Beyond those an allocation fails, which ends the process.

use super::flags::Args;
use crate::cli::flags::cache_dirs;
use crate::cli::size;
use holdfast_common::error::ClientError;
use holdfast_common::memory;

/// Address space for the hand-over state, the code, the stacks of threads, and the buffers for the kernel's requests.
const ADDRESSES_RESERVED: u64 = 2 << 30;
/// The last two of those also count as data.
const DATA_RESERVED: u64 = 384 << 20;
/// The least memory for a mount.
const MEMORY_MIN: u64 = 256 << 20;
/// Freed memory keeps its addresses.
const ADDRESSES_PER_BYTE: u64 = 2;

struct Limit {
    command: &'static str,
    bytes: u64,
    reserved: u64,
}

impl Limit {
    fn memory(&self) -> u64 {
        self.bytes.saturating_sub(self.reserved) / ADDRESSES_PER_BYTE
    }
}

fn tightest() -> Option<Limit> {
    let read = |resource, command, reserved| {
        let mut limit = libc::rlimit { rlim_cur: libc::RLIM_INFINITY, rlim_max: 0 };
        // SAFETY: the structure lives as long as the call.
        unsafe { libc::getrlimit(resource, &raw mut limit) };
        (limit.rlim_cur != libc::RLIM_INFINITY).then_some(Limit { command, bytes: limit.rlim_cur, reserved })
    };
    let limits =
        [read(libc::RLIMIT_AS, "ulimit -v", ADDRESSES_RESERVED), read(libc::RLIMIT_DATA, "ulimit -d", DATA_RESERVED)];
    limits.into_iter().flatten().min_by_key(Limit::memory)
}

/// Shrinks the default caches and buffers. Call it before threads start.
pub fn fit() {
    let Some(limit) = tightest() else { return };
    memory::lower_limit(limit.memory().max(MEMORY_MIN));
    // glibc reserves 64 MiB for each arena, and makes up to eight for each core. This allows one for each 512 MiB.
    #[cfg(target_env = "gnu")]
    // SAFETY: takes no pointers.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, (limit.memory() >> 29).clamp(1, 64) as libc::c_int);
    }
}

/// # Errors
/// Failed: a limit is too low for a mount with these options.
pub fn check(args: &Args) -> Result<(), ClientError> {
    let cache = args.cache.cache_size.filter(|_| cache_dirs::is_none(&args.cache.cache_dir));
    let memory =
        [cache, args.cache.read_ahead, args.buffer_size].into_iter().flatten().fold(MEMORY_MIN, u64::saturating_add);
    let Some(limit) = tightest().filter(|limit| limit.memory() < memory) else { return Ok(()) };
    let needed = memory.saturating_mul(ADDRESSES_PER_BYTE).saturating_add(limit.reserved);
    Err(ClientError::Failed(format!(
        "`{}` allows {} of address space, and this mount needs {}: raise it, or limit the memory by a cgroup instead",
        limit.command,
        size::show(limit.bytes),
        size::show(needed)
    )))
}
