//! DiskHealth: when a local disk of the cache or of the stage is left out. One rule serves both.
//!
//! A disk is left out while an operation on it is overdue, so nothing more waits for a disk that hangs. When that
//! operation ends, the disk stays out for twice the time that it took. So a short stall costs little, and a disk that
//! is always slow is seldom tried.

use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const REST_FACTOR: u32 = 2;
const REST_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct DiskHealth {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Operations that still run, although nobody waits for them any more.
    overdue_count: usize,
    rests_until: Option<Instant>,
}

impl DiskHealth {
    pub fn is_left_out(&self) -> bool {
        let state = self.state.lock();
        state.overdue_count > 0 || state.rests_until.is_some_and(|until| Instant::now() < until)
    }

    /// Whether an operation is overdue.
    pub fn hangs(&self) -> bool {
        self.state.lock().overdue_count > 0
    }

    /// Leaves the disk out for at least this time.
    pub fn rest(&self, time: Duration) {
        let mut state = self.state.lock();
        state.rests_until = state.rests_until.max(Some(Instant::now() + time));
    }

    /// The thread that does the work keeps the operation until it ends. The task that waits for it keeps the waiter.
    pub fn begin(self: &Arc<Self>) -> (Arc<Operation>, Waiter) {
        let operation =
            Arc::new(Operation { health: self.clone(), began: Instant::now(), is_overdue: Mutex::new(false) });
        let waiter = Waiter(Arc::downgrade(&operation));
        (operation, waiter)
    }
}

/// A read or a write that is under way.
pub struct Operation {
    health: Arc<DiskHealth>,
    began: Instant,
    is_overdue: Mutex<bool>,
}

/// Declares an operation overdue.
pub struct Waiter(Weak<Operation>);

impl Waiter {
    /// Leaves the disk out until the operation has ended. Does nothing if it has.
    pub fn give_up(&self) {
        let Some(operation) = self.0.upgrade() else { return };
        if !std::mem::replace(&mut *operation.is_overdue.lock(), true) {
            operation.health.state.lock().overdue_count += 1;
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        if *self.is_overdue.get_mut() {
            self.health.rest((self.began.elapsed() * REST_FACTOR).min(REST_MAX));
            self.health.state.lock().overdue_count -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_out_while_it_hangs_and_then_in_proportion_to_the_stall() {
        let health = Arc::new(DiskHealth::default());
        let (ended, waiter) = health.begin();
        drop(ended);
        waiter.give_up();
        assert!(!health.is_left_out());
        let (hanging, waiter) = health.begin();
        let began = hanging.began;
        waiter.give_up();
        waiter.give_up();
        assert!(health.is_left_out() && health.state.lock().rests_until.is_none());
        drop(hanging);
        let state = health.state.lock();
        assert_eq!(state.overdue_count, 0);
        assert!(state.rests_until.is_some_and(|until| until <= began + began.elapsed() * (1 + REST_FACTOR)));
    }
}
