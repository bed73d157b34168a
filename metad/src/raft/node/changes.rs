//! Lets tasks wait for changes of Raft's state and of the leader.

use crate::raft::types::TypeConfig;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use tokio::sync::watch;

/// Who leads, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    pub leader: Option<u64>,
    pub is_self: bool,
}

pub(super) type Metrics = openraft::alias::WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// Wakes on every change of Raft's state: with each log entry, and many times a second without any.
pub struct Changes(pub(super) Metrics);

impl Changes {
    /// False: Raft has stopped.
    pub async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

/// Wakes when the leader or its term changes. On an idle node such a task sleeps.
pub struct LeaderChanges(pub(super) watch::Receiver<Leadership>);

impl LeaderChanges {
    /// False: Raft has stopped.
    pub async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}
