//! `Bug::EarlyAck`, planted for the checkers of jepsen: changes are acknowledged before they are committed.

use super::propose::{Proposer, ReplyTo};
use super::status;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_rules::apply::{Outcome, Verdict};
use holdfast_rules::store::KvCommit;
use tokio::sync::oneshot;

impl Proposer {
    /// Who waits for the outcome of a mutation that is about to be proposed. With the bug, it is answered now, with the
    /// result that it would have.
    pub(super) fn still_waits(&self, reply_to: ReplyTo, mutation: &pb::Mutation) -> ReplyTo {
        if !bugs::planted(Bug::EarlyAck) {
            return reply_to;
        }
        let (ReplyTo::Stream { outbox, request, .. }, Some(Op::SetXattr(_) | Op::RemoveXattr(_) | Op::Rename(_))) =
            (&reply_to, &mutation.op)
        else {
            return reply_to;
        };
        let index = self.node.facts().applied + 1;
        let (time, mutations) = (Some(self.clock().now()), vec![mutation.clone()]);
        let entry = pb::LogEntry { time, mutations, ..Default::default() };
        let would_be = self.node.store().view(|view| holdfast_rules::apply::apply_entry(view, index, &entry));
        match would_be.map(|mut applied| applied.outcomes.pop()) {
            Ok(Some(Outcome { verdict: verdict @ Verdict::Reply(_), .. })) => {
                outbox.respond([status::response(*request, index, status::of_verdict(verdict))]);
                ReplyTo::Local(oneshot::channel().0)
            }
            _ => reply_to,
        }
    }
}
