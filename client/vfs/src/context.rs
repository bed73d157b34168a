//! The context of a request: who it is for the next process of the mount, which signals its caller has got, and whether
//! its changes are cancelled. It is an argument of each step that depends on it, so that no new task can lose it.

use crate::process::{self, Status};
use holdfast_common::error::ClientError;
use holdfast_data::SessionId;
use holdfast_meta::MutationContext;
use holdfast_meta::cancellation::Cancellation;
use holdfast_notes::Request;
use holdfast_proto::FsErrno;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::Notify;

/// A shorter wait is not interrupted. So a program with a fast timer gets a free lock, and costs few commits.
const WAIT_MIN: Duration = Duration::from_millis(100);
/// After a signal, the cluster has this long to grant a lock or to cancel the wait for it.
const CANCEL_TIMEOUT: Duration = Duration::from_millis(400);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One request of the kernel. Its drop removes its notes, so it must live until the reply is sent.
#[derive(Debug, Default)]
pub struct RequestState {
    /// None: no kernel has sent it.
    identity: Option<Request>,
    cancellation: Cancellation,
    has_signal: AtomicBool,
    is_killed: AtomicBool,
    signalled: Notify,
}

/// What the work of a request knows of it.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    state: Option<&'a RequestState>,
    identity: Option<&'a Request>,
}

/// The signals that end a wait.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EndedBy {
    FatalSignal,
    AnySignal { thread: u32 },
}

impl RequestState {
    pub fn new(identity: Request) -> RequestState {
        RequestState { identity: Some(identity), ..RequestState::default() }
    }

    pub fn context(&self) -> RequestContext<'_> {
        RequestContext { state: Some(self), identity: self.identity.as_ref() }
    }

    /// The caller has some signal to take.
    pub(crate) fn interrupt(&self) {
        self.raise(&self.has_signal);
    }

    /// The caller will never see the reply.
    pub(crate) fn kill(&self) {
        self.raise(&self.is_killed);
    }

    pub(crate) fn has_signal(&self) -> bool {
        self.has_signal.load(SeqCst)
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.is_killed.load(SeqCst)
    }

    /// As `Cancellation::cancel`.
    pub(crate) fn cancel(&self) -> bool {
        self.cancellation.cancel()
    }

    fn raise(&self, flag: &AtomicBool) {
        flag.store(true, SeqCst);
        self.signalled.notify_waiters();
    }

    async fn wait_for(&self, flag: &AtomicBool) {
        loop {
            let signalled = self.signalled.notified();
            if flag.load(SeqCst) {
                return;
            }
            signalled.await;
        }
    }
}

impl<'a> RequestContext<'a> {
    /// For a program without a kernel. Its calls do not come again, and nothing cancels them.
    pub const NONE: Self = RequestContext { state: None, identity: None };

    pub fn identity(self) -> Option<&'a Request> {
        self.identity
    }

    /// As `Request::id`.
    pub fn id(self) -> Option<u64> {
        self.identity?.id()
    }

    /// Whether an earlier process of the mount has begun this request.
    pub fn is_repeated(self) -> bool {
        self.identity.is_some_and(Request::is_repeated)
    }

    /// For work that the caller waits for, but that the next process must not take for this request.
    pub(crate) fn anonymous(self) -> Self {
        RequestContext { identity: None, ..self }
    }

    /// `session`: the one in which the fence has allowed the change.
    pub(crate) fn mutation(self, session: Option<SessionId>) -> MutationContext<'a> {
        let session = session.map(SessionId::get);
        MutationContext { request: self.identity, session, cancellation: self.state.map(|state| &state.cancellation) }
    }

    /// Returns when the caller was killed.
    pub(crate) async fn killed(self) {
        let Some(state) = self.state else { return pending().await };
        state.wait_for(&state.is_killed).await;
    }

    /// Returns when the thread that has sent the request has a signal to take.
    pub(crate) async fn interrupted(self, thread: u32) {
        tokio::time::sleep(WAIT_MIN).await;
        let Some(state) = self.state else { return signal_in_proc(thread).await };
        tokio::select! {
            () = state.wait_for(&state.has_signal) => {}
            // An earlier process of the mount may have read the interrupt. Linux before 6.9 does not send it again.
            () = signal_in_proc(thread), if self.is_repeated() => {}
        }
    }

    /// For a check before a change. A killed caller's request ends here, so that it holds no memory in an outage.
    ///
    /// # Errors
    /// Those of `check`. EIO: the caller was killed.
    pub(crate) async fn unless_killed<T>(
        self,
        check: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        tokio::select! {
            biased;
            checked = check => checked,
            () = self.killed() => Err(FsErrno::Io.into()),
        }
    }

    /// Runs `work`. None: a signal has come, and `work` was dropped or its result is of no use.
    pub(crate) async fn unless_ended<T>(self, by: EndedBy, work: impl Future<Output = T>) -> Option<T> {
        let Some(state) = self.state else { return Some(work.await) };
        let timed_out = async {
            let EndedBy::AnySignal { thread } = by else { return pending().await };
            self.interrupted(thread).await;
            tokio::time::sleep(CANCEL_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            result = work => (!state.is_killed()).then_some(result),
            () = self.killed() => None,
            () = timed_out => None,
        }
    }
}

/// Never returns for a hidden thread.
async fn signal_in_proc(thread: u32) {
    while process::has_own_proc()
        && let Ok(status) = Status::read(thread)
    {
        if status.has_signal() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_notes::Notes;
    use std::sync::Arc;

    #[tokio::test]
    async fn work_in_another_task_keeps_its_identity_its_cancellation_and_its_signals() {
        let state = Arc::new(RequestState::new(Notes::create().expect("memory").request(5, false)));
        let shared = state.clone();
        let work = tokio::spawn(async move {
            let cx = shared.context();
            cx.anonymous().killed().await;
            let mutation = cx.mutation(Some(SessionId::new(1)));
            (cx.id(), cx.anonymous().id(), mutation.check_cancelled().is_ok(), mutation.check_session(2).is_ok())
        });
        assert!(state.cancel());
        state.kill();
        assert_eq!(work.await.expect("ends"), (Some(5), None, false, false));
    }
}
