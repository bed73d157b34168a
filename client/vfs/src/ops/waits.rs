//! What the calls of a client wait for during an outage.

use crate::{Outages, Vfs};
use holdfast_common::wait::{Awaited, Wait};
use std::time::Duration;

/// A wait without progress counts as an outage after this time. A change of the leader takes less.
pub const STALL_MAX: Duration = Duration::from_secs(2);

impl Vfs {
    /// Empty unless there is an outage.
    pub fn waits(&self) -> Vec<Wait> {
        let time = self.meta.longest_wait();
        let cluster = (time >= STALL_MAX).then(|| Wait { on: Awaited::Cluster, time, why: self.meta.trouble() });
        let store = self.data.upload_stall().filter(|wait| wait.time >= STALL_MAX);
        cluster.into_iter().chain(store).collect()
    }

    /// For timers that must not count an outage.
    pub fn outages(&self) -> Outages {
        Outages::new(self.meta.clone(), self.data.clone())
    }
}
