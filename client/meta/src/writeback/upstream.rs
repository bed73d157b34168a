//! What writeback needs of the connection to the leader. A client has its `Wire`, and the models of the kernel have a
//! simulated connection.

use crate::MutationContext;
use crate::connection::wire::Wire;
use crate::outcome::{Limits, Outcome};
use futures::future::BoxFuture;
use holdfast_notes::Key;
use holdfast_proto::pb::{self, mutation::Op, query::Ask};
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Requests go to the leader, in the client's session. No cache answers them.
pub trait Upstream: Send + Sync {
    fn mutate<'a>(
        &'a self,
        cx: MutationContext<'a>,
        creds: &'a pb::Creds,
        op: Op,
        limits: Limits,
    ) -> BoxFuture<'a, Outcome>;

    /// Sends steps that have changed `dirs`. `origin`: the session in which they were done, and the key under which the
    /// answer is noted.
    fn send_steps<'a>(&'a self, origin: (u64, Key), op: Op, dirs: &'a [u64], limits: Limits) -> BoxFuture<'a, Outcome>;

    fn query<'a>(&'a self, creds: &'a pb::Creds, ask: Ask, limits: Limits) -> BoxFuture<'a, Outcome>;

    /// Sends a frame soon. Its answer leads to a call of `Writeback::heard`.
    fn renew_promise(&self);

    /// Calls `Writeback::forgotten` when the kernel's cache has no entry for these directories.
    fn clear_owned(&self, dirs: Vec<u64>);

    /// What the cluster's clock showed at a moment.
    fn time_at(&self, moment: Instant) -> pb::TimeSpec;

    /// The cluster's feature level.
    fn level(&self) -> u32;

    /// Ends when the client has stopped for good.
    fn stopped(&self) -> BoxFuture<'_, ()>;
}

impl Upstream for Wire {
    fn mutate<'a>(
        &'a self,
        cx: MutationContext<'a>,
        creds: &'a pb::Creds,
        op: Op,
        limits: Limits,
    ) -> BoxFuture<'a, Outcome> {
        Box::pin(Wire::mutate(self, cx, creds, op, limits))
    }

    fn send_steps<'a>(&'a self, origin: (u64, Key), op: Op, dirs: &'a [u64], limits: Limits) -> BoxFuture<'a, Outcome> {
        Box::pin(Wire::send_steps(self, origin, op, dirs, limits))
    }

    fn query<'a>(&'a self, creds: &'a pb::Creds, ask: Ask, limits: Limits) -> BoxFuture<'a, Outcome> {
        Wire::query(self, true, creds, ask, limits)
    }

    fn renew_promise(&self) {
        self.link.renew_promise();
    }

    fn clear_owned(&self, dirs: Vec<u64>) {
        self.link.clear_owned(dirs);
    }

    fn time_at(&self, moment: Instant) -> pb::TimeSpec {
        self.link.core.lock().clock.at(moment)
    }

    fn level(&self) -> u32 {
        self.link.level.load(Ordering::Acquire)
    }

    fn stopped(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.link.stop.cancelled())
    }
}
