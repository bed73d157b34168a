//! Decides when a notification about pages is sent. The kernel makes its thread wait for the fills of those pages.
//!
//! Invariant: notifications that wait for the store leave threads for those that do not.

use super::PageCache;
use crate::KernelCache;
use holdfast_common::Ino;
use holdfast_daemon::process::task;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A fill counts as slow if it is open at two looks in a row.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// One look without a slow fill may only have met the change from one slow fill to the next.
const FAST_LOOKS_MIN: u32 = 2;

impl PageCache {
    /// Calls `send` when the kernel can spare a thread, or when no slow fill has pages of the range.
    pub(super) fn notify(
        self: &Arc<Self>,
        ino: Ino,
        range: Range<u64>,
        send: impl FnOnce(&dyn KernelCache) + Send + 'static,
    ) {
        let Some(kernel) = self.kernel.get() else { return };
        let fills = self.running_fills(ino, &range);
        if fills.is_empty() || kernel.can_spare_thread() {
            return send(kernel.as_ref());
        }
        let cache = self.clone();
        task::spawn(async move {
            let Some(kernel) = cache.kernel.get() else { return };
            cache.wait_for_slow_fills(kernel.as_ref(), ino, &range, fills).await;
            send(kernel.as_ref());
        });
    }

    async fn wait_for_slow_fills(
        &self,
        kernel: &dyn KernelCache,
        ino: Ino,
        range: &Range<u64>,
        mut earlier: Vec<Range<u64>>,
    ) {
        let mut fast_count = 0;
        while fast_count < FAST_LOOKS_MIN {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let fills = self.running_fills(ino, range);
            if fills.is_empty() || kernel.can_spare_thread() {
                return;
            }
            let has_slow_fill = fills.iter().any(|fill| earlier.contains(fill));
            fast_count = if has_slow_fill { 0 } else { fast_count + 1 };
            earlier = fills;
        }
    }

    fn running_fills(&self, ino: Ino, range: &Range<u64>) -> Vec<Range<u64>> {
        self.table.lock().open.get(&ino).map(|pages| pages.running_fills(range)).unwrap_or_default()
    }
}
