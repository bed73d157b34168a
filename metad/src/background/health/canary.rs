//! Finds out whether the threads of a runtime are blocked, by giving them a small task. Threads that are only busy go
//! on finishing other tasks, and do not count as blocked.

use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

pub struct Canary {
    runtime: Handle,
    task: Option<JoinHandle<()>>,
    /// The working time of all threads at the last check. A thread adds to it only between two tasks.
    worked: Duration,
    /// How long the task has waited.
    pub waited: Duration,
    /// How long it has waited without any progress of other tasks.
    pub blocked_for: Duration,
}

impl Canary {
    pub fn new(runtime: Handle) -> Canary {
        Canary { runtime, task: None, worked: Duration::ZERO, waited: Duration::ZERO, blocked_for: Duration::ZERO }
    }

    /// Starts `work` as the next task if the last one has ended. `interval`: the planned time since the last call.
    pub fn check(&mut self, interval: Duration, work: impl FnOnce() + Send + 'static) {
        let metrics = self.runtime.metrics();
        let worked = (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum();
        let has_progressed = worked != self.worked;
        self.worked = worked;
        if self.task.as_ref().is_none_or(JoinHandle::is_finished) {
            self.task = Some(self.runtime.spawn(async move { work() }));
            self.waited = Duration::ZERO;
            self.blocked_for = Duration::ZERO;
        } else {
            self.waited += interval;
            self.blocked_for = if has_progressed { Duration::ZERO } else { self.blocked_for + interval };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    const SECOND: Duration = Duration::from_secs(1);

    fn runtime(threads_count: usize) -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_multi_thread().worker_threads(threads_count).build().expect("a runtime")
    }

    /// Starts a task of the canary that blocks its thread until the sender is dropped.
    fn block(canary: &mut Canary) -> mpsc::Sender<()> {
        let (release, released) = mpsc::channel::<()>();
        let (begin, begun) = mpsc::channel();
        canary.check(SECOND, move || {
            begin.send(()).expect("the test waits");
            released.recv().expect_err("nothing is sent");
        });
        begun.recv().expect("the task runs");
        release
    }

    #[test]
    fn a_runtime_is_blocked_while_no_task_ends() {
        let runtime = runtime(1);
        let mut canary = Canary::new(runtime.handle().clone());
        let _release = block(&mut canary);
        (0..4).for_each(|_| canary.check(SECOND, || ()));
        assert_eq!(canary.waited, 4 * SECOND);
        assert!(canary.blocked_for >= 3 * SECOND);
    }

    #[test]
    fn a_runtime_that_finishes_other_tasks_is_only_slow() {
        let runtime = runtime(2);
        let mut canary = Canary::new(runtime.handle().clone());
        let _release = block(&mut canary);
        for _ in 0..4 {
            // A busy thread publishes its working time after some dozen tasks.
            let busy = async {
                for _ in 0..1000 {
                    tokio::task::yield_now().await;
                }
            };
            runtime.block_on(runtime.spawn(busy)).expect("ends");
            canary.check(SECOND, || ());
        }
        assert_eq!(canary.waited, 4 * SECOND);
        assert_eq!(canary.blocked_for, Duration::ZERO);
    }
}
