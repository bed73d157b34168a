//! Drive: runs the future of a callback. The first poll is on the thread that read the request. A read from the cache
//! or a write into a buffer is answered right there. Other work has sent its question by then, and goes on in a
//! runtime.

use futures::future::BoxFuture;
use std::future::Future;
use std::task::{Context, Waker};
use tokio::runtime::Handle;

/// The runtimes that finish a request which has to wait. There are two, so that no lookup queues behind work on data.
#[derive(Clone, Debug)]
pub struct Runtimes {
    /// One thread, which also runs MetaClient: an answer gets from the socket to the kernel without changing threads.
    pub meta: Handle,
    /// As many threads as cores.
    pub data: Handle,
}

/// What an operation may wait for.
#[derive(Clone, Copy, Debug)]
pub enum Needs {
    Names,
    Data,
}

impl Runtimes {
    /// Runs `work` to its end: here, or on the runtime for `needs`.
    pub fn drive(&self, needs: Needs, work: impl Future<Output = ()> + Send + 'static) {
        self.drive_boxed(needs, Box::pin(work));
    }

    fn drive_boxed(&self, needs: Needs, mut work: BoxFuture<'static, ()>) {
        let runtime = match needs {
            Needs::Names => &self.meta,
            Needs::Data => &self.data,
        };
        // The first poll may start timers and tasks, which need a runtime.
        let _inside = runtime.enter();
        // A waker that does nothing loses no wake-up, because the runtime polls again at once.
        if work.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            runtime.spawn(work);
        }
    }

    /// Wherever `work` runs, the tasks that it starts go to the runtime for data.
    pub(super) fn with_data_tasks<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        let (data, mut work) = (self.data.clone(), Box::pin(work));
        std::future::poll_fn(move |context| {
            let _inside = data.enter();
            work.as_mut().poll(context)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use tokio::runtime::{Builder, Runtime};

    fn runtime() -> (Runtime, Runtimes) {
        let runtime = Builder::new_current_thread().build().expect("a runtime");
        let handle = runtime.handle().clone();
        (runtime, Runtimes { meta: handle.clone(), data: handle })
    }

    #[test]
    fn what_is_ready_is_done_on_the_calling_thread() {
        let (_runtime, runtimes) = runtime();
        let (done, ended) = mpsc::channel();
        runtimes.drive(Needs::Names, async move { done.send(std::thread::current().id()).unwrap_or_default() });
        assert_eq!(ended.try_recv(), Ok(std::thread::current().id()));
    }

    #[test]
    fn the_uploads_of_a_commit_stay_off_the_thread_for_names() {
        let ((names, _), (data, runtimes)) = (runtime(), runtime());
        names.block_on(runtimes.with_data_tasks(async {
            tokio::task::yield_now().await;
            tokio::spawn(std::future::pending::<()>());
        }));
        assert_eq!([&names, &data].map(|runtime| runtime.metrics().num_alive_tasks()), [0, 1]);
    }

    #[test]
    fn what_waits_is_finished_by_the_runtime() {
        let (runtime, runtimes) = runtime();
        let (wake, woken) = tokio::sync::oneshot::channel();
        let (done, ended) = tokio::sync::oneshot::channel();
        runtimes.drive(Needs::Names, async move {
            let value: u32 = woken.await.unwrap_or_default();
            done.send(value).unwrap_or_default();
        });
        wake.send(7).unwrap_or_default();
        assert_eq!(runtime.block_on(ended), Ok(7));
    }
}
