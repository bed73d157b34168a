//! What a transfer does between its attempts. Invariant: a transfer that waits for a failing object holds no memory
//! that the transfers of other objects need.
//!
//! Both settings are task-locals, because they concern each loop of retries below a caller: that of the bucket, of a
//! replica or of an import's source, and the wait for the end of an outage.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

tokio::task_local! {
    static RETRIES: Retries;
    static RESERVATION: Arc<Reservation>;
}

/// Who repeats a request that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retries {
    /// The store's own loop, for one round.
    ByStore,
    /// The caller gets the first failure. A request without any answer is still repeated, because only its next
    /// attempt gets the time for a slow line.
    ByCaller,
}

impl Retries {
    /// The setting of this task.
    pub(crate) fn current() -> Retries {
        RETRIES.try_with(|retries| *retries).unwrap_or(Retries::ByStore)
    }

    /// Runs transfers with this setting.
    pub fn scope<F: Future>(self, transfers: F) -> impl Future<Output = F::Output> {
        RETRIES.scope(self, transfers)
    }
}

/// A transfer's share of a memory budget.
struct Reservation {
    budget: Arc<Semaphore>,
    bytes: u32,
    /// None during a pause.
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Reservation {
    async fn acquire(&self) {
        let permit = self.budget.clone().acquire_many_owned(self.bytes).await.ok();
        *self.permit.lock() = permit;
    }
}

/// Runs a transfer that has `bytes` of a budget, except during its pauses.
pub(crate) async fn with_memory<F: Future>(budget: Arc<Semaphore>, bytes: u32, transfer: F) -> F::Output {
    let reservation = Arc::new(Reservation { budget, bytes, permit: Mutex::default() });
    reservation.acquire().await;
    RESERVATION.scope(reservation, transfer).await
}

/// Sleeps between two attempts. Other transfers can use this one's memory meanwhile.
pub(crate) async fn pause(time: Duration) {
    let reservation = RESERVATION.try_with(Arc::clone).ok();
    // The reads of a replica and of the bucket may pause at the same time, and only one has the permit.
    let released = reservation.filter(|reservation| reservation.permit.lock().take().is_some());
    tokio::time::sleep(time).await;
    if let Some(reservation) = released {
        reservation.acquire().await;
    }
}
