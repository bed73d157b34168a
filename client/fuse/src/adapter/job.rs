//! A request from its callback to its reply.

use super::call::Asked;
use super::drive::Needs;
use super::view::View;
use super::{Adapter, Refuse, refuse, repeats};
use fuser::Errno;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_vfs::abandoned::{Footprint, Kind};
use holdfast_vfs::interrupt::Waiter;
use holdfast_vfs::{Ended, Killable, RequestState, Undelivered, Vfs};
use parking_lot::Mutex;
use std::sync::Arc;
use tracing::Instrument;

/// The kernel sends no FUSE_INTERRUPT for direct IO, and not always for the close of an exiting process.
const WITHOUT_INTERRUPT: [&str; 3] = ["read", "write", "flush"];

/// How a request runs whose work gives a `T`.
pub(super) struct Job<T> {
    needs: Needs,
    footprint: Footprint,
    undelivered: fn(&T) -> Undelivered,
}

impl<T> Job<T> {
    pub fn new(needs: Needs, footprint: Footprint) -> Job<T> {
        Job { needs, footprint, undelivered: |_| Undelivered::Nothing }
    }

    /// Says what the reply gives to the kernel.
    pub fn giving(self, undelivered: fn(&T) -> Undelivered) -> Job<T> {
        Job { undelivered, ..self }
    }
}

impl<T> From<Needs> for Job<T> {
    fn from(needs: Needs) -> Job<T> {
        Job::new(needs, Footprint::default())
    }
}

impl<T> From<Footprint> for Job<T> {
    fn from(footprint: Footprint) -> Job<T> {
        Job::new(Needs::Names, footprint)
    }
}

/// The reply to a directory listing, which the work fills. It is empty once the reply is sent.
pub(super) struct Listing<R>(Arc<Mutex<Option<R>>>);

impl<R> Listing<R> {
    /// The reply, and a second reference for the work.
    pub fn pair(reply: R) -> (Listing<R>, Listing<R>) {
        let shared = Arc::new(Mutex::new(Some(reply)));
        (Listing(shared.clone()), Listing(shared))
    }

    /// True when the reply takes no more entries.
    pub fn add(&self, add: impl FnOnce(&mut R) -> bool) -> bool {
        self.0.lock().as_mut().is_none_or(add)
    }

    pub fn send(self, send: impl FnOnce(R)) {
        if let Some(reply) = self.0.lock().take() {
            send(reply);
        }
    }
}

impl<R: Refuse> Refuse for Listing<R> {
    fn refuse(self, errno: Errno) {
        self.send(|reply| reply.refuse(errno));
    }
}

impl Adapter {
    /// Runs `work`, then replies: with `done` on success, else with the errno.
    pub(super) fn run<T, R, F>(
        &self,
        job: impl Into<Job<T>>,
        asked: Asked<'_>,
        reply: R,
        work: impl FnOnce(Arc<Vfs>, Arc<RequestState>) -> F,
        done: impl FnOnce(View, R, T) + Send + 'static,
    ) where
        T: Send + 'static,
        R: Refuse,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let call = self.begin(asked);
        if self.failed_lookups.refuses(asked) {
            return refuse(&call, reply, &FsErrno::Access.into());
        }
        let Job { needs, footprint, undelivered } = job.into();
        let kind = footprint.kind;
        let Asked { request, ino, .. } = asked;
        let id = repeats::id_of(request);
        let state = Arc::new(RequestState::new(self.repeats.identity(request)));
        let killable =
            Killable::begin(self.vfs.clone(), id, state.clone(), Footprint { ino, thread: request.pid(), ..footprint });
        // An operation's future has up to several KiB. Each layer around it would copy them.
        let work = Box::pin(work(self.vfs.clone(), state.clone()).instrument(call.span.clone()));
        let view = self.view;
        let repeats = self.repeats.clone();
        let answer = async move {
            match killable.run(work, undelivered).await {
                Ended::Done(Ok(value)) => {
                    call.end(None);
                    done(view, reply, value);
                }
                Ended::Done(Err(error)) => refuse(&call, reply, &error),
                Ended::Abandoned(rest) => {
                    repeats.answered(id);
                    call.end(Some(Errno::EINTR));
                    reply.refuse(errno_for_killed(call.op));
                    rest.await;
                }
            }
        };
        self.drive(needs, kind, asked, state, Box::pin(answer));
    }

    /// The same for work that starts uploads at most, and then waits for the cluster.
    pub(super) fn run_commit<
        T: Send + 'static,
        R: Refuse,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    >(
        &self,
        footprint: Footprint,
        asked: Asked<'_>,
        reply: R,
        work: impl FnOnce(Arc<Vfs>, Arc<RequestState>) -> F,
        done: impl FnOnce(View, R, T) + Send + 'static,
    ) {
        self.run(footprint, asked, reply, |vfs, state| self.runtimes.with_data_tasks(work(vfs, state)), done);
    }

    fn drive(
        &self,
        needs: Needs,
        kind: Kind,
        asked: Asked<'_>,
        state: Arc<RequestState>,
        answer: BoxFuture<'static, ()>,
    ) {
        let Asked { request, op, .. } = asked;
        let needs_polling = WITHOUT_INTERRUPT.contains(&op) || repeats::is_passed_on();
        // The kernel may name the thread that has caused these, but they are done for all.
        let thread = if matches!(kind, Kind::Releases | Kind::WritesBack) { 0 } else { request.pid() };
        let waiter = Waiter { thread, needs_polling };
        let work = |state| self.interrupts.register(repeats::id_of(request), state, waiter).run(answer);
        self.repeats.drive(&self.runtimes, needs, asked, state, work);
    }
}

/// No program sees it. Older kernels unmount all below a name after EIO to a lookup, or EINTR to a rename.
fn errno_for_killed(op: &str) -> Errno {
    if op == "lookup" { Errno::EINTR } else { Errno::EIO }
}
