//! Keeps the steps of a restore or a load in their order. A client has several under way, and one call may overtake
//! another. This only saves time: `apply` refuses a step that comes too early, and the client repeats it.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tokio::sync::watch;

/// The step before may never come, because an earlier leader has got it.
const PATIENCE: Duration = Duration::from_millis(100);
const VOLUMES_MAX: usize = 64;

#[derive(Default)]
pub struct StepOrder {
    /// The hash of a volume's name, and the step that was queued last. The newest comes first.
    last: watch::Sender<VecDeque<(u64, u64)>>,
    hasher: RandomState,
}

impl StepOrder {
    /// Calls `queue` when the step before has been queued.
    pub(crate) async fn in_turn(&self, volume: &str, step: u64, queue: impl FnOnce()) {
        let (volume, mut last) = (self.hasher.hash_one(volume), self.last.subscribe());
        let turn = last.wait_for(|last| step == 0 || last.iter().any(|last| last.0 == volume && last.1 >= step - 1));
        drop(tokio::time::timeout(PATIENCE, turn).await);
        queue();
        self.last.send_modify(|last| {
            last.retain(|(other, _)| *other != volume);
            last.push_front((volume, step));
            last.truncate(VOLUMES_MAX);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    async fn queued(order: &StepOrder, steps: &[(&'static str, u64)]) -> String {
        let text = &RefCell::new(String::new());
        let call = |&(name, step)| order.in_turn(name, step, move || *text.borrow_mut() += &format!("{name}{step}"));
        futures::future::join_all(steps.iter().map(call)).await;
        text.take()
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_waits_for_the_one_before_of_its_volume_but_not_for_ever() {
        let order = StepOrder::default();
        assert_eq!(queued(&order, &[("b", 1), ("a", 3), ("a", 2), ("a", 0), ("a", 1)]).await, "a0a1a2a3b1");
        assert_eq!(queued(&order, &[("a", 1), ("a", 3), ("a", 2)]).await, "a1a2a3", "when they are repeated");
    }
}
