//! Timers that do not count an outage of the cluster or the store.
//!
//! Invariant: such a timer ends only after both have worked for its whole time.

use holdfast_data::Data;
use holdfast_meta::Meta;
use std::sync::Arc;
use std::time::Duration;

/// If the cluster or the store has been silent for so long, anything in the mount may be waiting for it.
const SILENCE_MIN: Duration = Duration::from_millis(500);

/// Knows for how long this client has waited for the cluster or the store.
#[derive(Clone)]
pub struct Outages(Arc<dyn Fn() -> Duration + Send + Sync>);

impl Outages {
    pub(crate) fn new(meta: Meta, data: Arc<Data>) -> Outages {
        Outages(Arc::new(move || {
            let store = data.upload_stall().map(|wait| wait.time).unwrap_or_default();
            meta.longest_wait().max(store)
        }))
    }

    /// Returns in an outage, but not before `SILENCE_MIN`.
    pub(crate) async fn wait_for_one(&self) {
        loop {
            Box::pin(tokio::time::sleep(SILENCE_MIN)).await;
            if self.0() >= SILENCE_MIN {
                return;
            }
        }
    }

    /// Returns when the cluster and the store have worked for `time` without a break.
    pub(crate) async fn sleep(&self, time: Duration) {
        while tokio::time::timeout(time, self.wait_for_one()).await.is_ok() {}
    }

    /// None: `work` has not ended, although the cluster and the store have worked for `time` without a break.
    pub async fn timeout<F: Future>(&self, time: Duration, work: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            output = work => Some(output),
            () = self.sleep(time) => None,
        }
    }
}
