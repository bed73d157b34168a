//! Sends the responses of one log entry. A run of responses for one stream costs one lock and one wake-up.

use crate::rpc::clients::leases::Leases;
use crate::rpc::clients::outbox::Outbox;
use holdfast_proto::pb;
use std::sync::Arc;

pub struct Grouped<'a> {
    leases: &'a Leases,
    outbox: Option<Arc<Outbox>>,
    responses: Vec<pb::Response>,
}

impl<'a> Grouped<'a> {
    pub fn new(leases: &'a Leases) -> Grouped<'a> {
        Grouped { leases, outbox: None, responses: Vec::new() }
    }

    /// For a response that no client can contradict.
    pub fn add(&mut self, outbox: Arc<Outbox>, response: pb::Response) {
        if !self.outbox.as_ref().is_some_and(|current| Arc::ptr_eq(current, &outbox)) {
            self.flush();
            self.outbox = Some(outbox);
        }
        self.responses.push(response);
    }

    /// For the answer to the mutation at this place of the entry. `is_retry`: an earlier entry has made the change.
    pub(super) fn add_answer(&mut self, at: usize, is_retry: bool, outbox: Arc<Outbox>, response: pb::Response) {
        if is_retry {
            self.leases.answer(outbox.volume(), &outbox, vec![response]);
        } else if let Some(response) = self.leases.pass_mutation(at, &outbox, response) {
            self.add(outbox, response);
        }
    }

    pub fn flush(&mut self) {
        if let Some(outbox) = self.outbox.take() {
            outbox.respond(std::mem::take(&mut self.responses));
        }
    }
}
