//! Queues requests in the link, and waits for their answers.

use super::link::Link;
use crate::MutationContext;
use crate::leases::{Changing, Leases, Unsent};
use crate::outcome::{Limits, Outcome, Waiter};
use crate::requests::answers;
use crate::requests::core::{Core, NotTaken, Origin, closed};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_notes::Key;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::pb;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// The way to the leader.
#[derive(Clone, Debug)]
pub struct Wire {
    pub link: Arc<Link>,
    pub leases: Option<Arc<Leases>>,
}

impl Wire {
    /// Sends a mutation of the session.
    pub async fn mutate(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: pb::mutation::Op,
        limits: Limits,
    ) -> Outcome {
        let session = cx.check_session(self.link.session.load(Ordering::Acquire))?;
        let (unsent, answer) = (Unsent::new(self.leases.as_deref(), &op), answers::key(cx.request, &op));
        answer.inspect(|_| crash_point(Point::RequestSend));
        let origin = Origin { session, answer, cancellation: cx.cancellation_of(&op).cloned() };
        let outcome = self.send(origin, creds, op, unsent, limits).await;
        answer.inspect(|_| crash_point(Point::RequestAnswered));
        outcome
    }

    /// Sends what was done ahead of the cluster in these directories, under the session in which it was done.
    /// `answer`: where the answer is noted.
    pub async fn send_steps(
        &self,
        (session, answer): (u64, Key),
        op: pb::mutation::Op,
        dirs: &[u64],
        limits: Limits,
    ) -> Outcome {
        let changing: Option<Changing> = self.leases.as_ref().map(|leases| leases.changing_dirs(dirs));
        let unsent = Unsent::of(self.leases.as_deref(), changing);
        let origin = Origin { session, answer: Some(answer), cancellation: None };
        self.send(origin, &crate::own_creds(), op, unsent, limits).await
    }

    async fn send(
        &self,
        origin: Origin,
        creds: &pb::Creds,
        op: pb::mutation::Op,
        mut unsent: Unsent<'_>,
        limits: Limits,
    ) -> Outcome {
        let mut op = Some(op);
        self.launch(limits, |core, waiter| {
            core.take_mutation(&origin, creds, (&mut op, &mut unsent.changing), waiter, limits)
        })
        .await
    }

    /// Asks the leader. `bound`: in this client's session.
    pub(crate) fn query<'a>(
        &'a self,
        bound: bool,
        creds: &'a pb::Creds,
        ask: pb::query::Ask,
        limits: Limits,
    ) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let mut ask = Some(ask);
            self.launch(limits, |core, waiter| core.take_query(bound, creds, &mut ask, waiter, limits)).await
        })
    }

    /// Queues a request, and waits for its outcome.
    pub async fn launch(
        &self,
        limits: Limits,
        mut take: impl FnMut(&mut Core, Waiter) -> Result<(), NotTaken>,
    ) -> Outcome {
        let (waiter, outcome) = oneshot::channel();
        match self.link.submit(|core| take(core, waiter)) {
            Ok(()) => outcome.await.unwrap_or_else(|_| Err(closed())),
            Err(NotTaken::Never(error)) => Err(error),
            Err(NotTaken::Full) => self.launch_when_room(limits, take).await,
        }
    }

    #[cold]
    async fn launch_when_room(
        &self,
        limits: Limits,
        mut take: impl FnMut(&mut Core, Waiter) -> Result<(), NotTaken>,
    ) -> Outcome {
        let _waiting = Waiting::new(&self.link);
        let overdue =
            || ClientError::Unavailable(format!("too many requests in flight for {} s", limits.wait.as_secs()));
        loop {
            let mut room = pin!(self.link.room.notified());
            room.as_mut().enable();
            let (waiter, outcome) = oneshot::channel();
            match self.link.submit(|core| take(core, waiter)) {
                Ok(()) => return outcome.await.unwrap_or_else(|_| Err(closed())),
                Err(NotTaken::Never(error)) => return Err(error),
                Err(NotTaken::Full) => {}
            }
            tokio::time::timeout(limits.left(), room).await.map_err(|_| overdue())?;
        }
    }
}

/// Counts a caller that waits for room, until it is dropped.
struct Waiting<'a>(&'a Link);

impl<'a> Waiting<'a> {
    fn new(link: &'a Link) -> Waiting<'a> {
        link.core.lock().waiting_count += 1;
        Waiting(link)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.core.lock().waiting_count -= 1;
    }
}
