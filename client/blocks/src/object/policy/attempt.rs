//! Attempt: one try of an operation of a store, as its HTTP requests see it. It has their progress, and says whether
//! they need new connections.
//!
//! It is a task-local, because crate object_store lies between the retries and the connections. That crate passes no
//! `Extensions` on for deletions, for parts of uploads, for WebDAV and for requests of credentials. So a request must
//! be made in the task that retries it.

use super::addresses::Lanes;
use super::progress::Progress;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

tokio::task_local! {
    static CURRENT: Arc<Attempt>;
}

#[derive(Default)]
pub struct Attempt {
    pub progress: Arc<Progress>,
    /// Its requests get new connections.
    is_repeat: bool,
    /// The lane of its last request.
    lane: Mutex<Option<(Arc<Lanes>, usize)>>,
}

impl Attempt {
    /// Within a repeated attempt, even a first one counts as repeated.
    pub(crate) fn new(is_first: bool) -> Arc<Attempt> {
        let is_repeat = !is_first || CURRENT.try_with(|outer| outer.is_repeat).unwrap_or_default();
        Arc::new(Attempt { is_repeat, ..Attempt::default() })
    }

    /// A second request beside one that is slow.
    pub(crate) fn hedge(progress: Arc<Progress>) -> Arc<Attempt> {
        Arc::new(Attempt { progress, is_repeat: true, lane: Mutex::default() })
    }

    /// That of this task. Outside of one, nobody watches the result.
    pub fn current() -> Arc<Attempt> {
        CURRENT.try_with(Arc::clone).unwrap_or_default()
    }

    pub(crate) fn scope<F: Future>(self: Arc<Self>, requests: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, requests)
    }

    /// Runs its requests, as `Progress::watch` does.
    pub(crate) async fn watch<T>(
        self: &Arc<Self>,
        idle_max: Duration,
        last_max: Duration,
        requests: impl Future<Output = T>,
    ) -> Option<T> {
        self.progress.watch(idle_max, last_max, self.clone().scope(requests)).await
    }

    pub(crate) fn is_repeat(&self) -> bool {
        self.is_repeat
    }

    /// Chooses the lane of its next request.
    pub(crate) fn choose_lane(&self, lanes: &Arc<Lanes>) -> usize {
        let lane = lanes.choose(self.is_repeat);
        *self.lane.lock() = Some((lanes.clone(), lane));
        lane
    }

    /// Tells the pool whether the address has answered. Only the first report about a request counts.
    pub(crate) fn report(&self, is_sound: bool) {
        if let Some((lanes, lane)) = self.lane.lock().take() {
            lanes.report(lane, is_sound);
        }
    }
}
