//! Warns before the kernel kills this node for lack of memory: if the limit is too small for `memory-mib`, and if the
//! limit is nearly reached. Reads the limit again and again, because operators can change it while the node runs.

use crate::memory::Memory;
use crate::metrics::{MEMORY_LIMIT_BYTES, MEMORY_USED_BYTES};
use holdfast_daemon::process::memory::{self, Usage};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);
/// While the limit stays nearly reached, the warning is repeated so often.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// The alert HoldfastMemoryNearlyFull has the same threshold.
const NEARLY_FULL_PERCENT: u64 = 90;

/// Runs until the process ends.
pub(crate) async fn run(setting: Memory) {
    let (memory_mib, limit_mib) = (setting.0 >> 20, memory::limit() >> 20);
    tracing::info!(memory_mib, limit_mib, "sizes its cache and buffers");
    if memory::limit() < setting.least_limit_bytes() {
        tracing::warn!(
            "the memory limit of {limit_mib} MiB is too small for memory-mib = {memory_mib}, so the kernel may kill \
             this node: raise the limit to {} MiB or more",
            setting.least_limit_bytes().div_ceil(1 << 20)
        );
    }
    let mut warned_at: Option<Instant> = None;
    loop {
        let Usage { used_bytes, limit_bytes, .. } = memory::usage();
        metrics::gauge!(MEMORY_USED_BYTES).set(used_bytes as f64);
        metrics::gauge!(MEMORY_LIMIT_BYTES).set(limit_bytes as f64);
        let is_nearly_full = used_bytes > limit_bytes / 100 * NEARLY_FULL_PERCENT;
        if is_nearly_full && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            warned_at = Some(Instant::now());
            tracing::warn!(
                used_mib = used_bytes >> 20,
                limit_mib = limit_bytes >> 20,
                "the memory limit is nearly reached, so the kernel may kill this node: raise the limit"
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
