//! Sends the responses of one log entry. A run of responses for one stream costs one lock and one wake-up.

use crate::rpc::clients::barriers::ANY_VOLUME;
use crate::rpc::clients::leases::Leases;
use crate::rpc::clients::outbox::Outbox;
use holdfast_proto::pb;
use std::sync::Arc;

pub struct Grouped<'a> {
    leases: &'a Leases,
    outbox: Option<Arc<Outbox>>,
    volume: u32,
    responses: Vec<pb::Response>,
}

impl<'a> Grouped<'a> {
    pub fn new(leases: &'a Leases) -> Grouped<'a> {
        Grouped { leases, outbox: None, volume: ANY_VOLUME, responses: Vec::new() }
    }

    pub fn add(&mut self, outbox: Arc<Outbox>, response: pb::Response) {
        self.add_in(ANY_VOLUME, outbox, response);
    }

    /// The same for a response that shows only one volume.
    pub fn add_in(&mut self, volume: u32, outbox: Arc<Outbox>, response: pb::Response) {
        if volume != self.volume || !self.outbox.as_ref().is_some_and(|current| Arc::ptr_eq(current, &outbox)) {
            self.flush();
            (self.outbox, self.volume) = (Some(outbox), volume);
        }
        self.responses.push(response);
    }

    pub fn flush(&mut self) {
        if let Some(outbox) = self.outbox.take() {
            self.leases.answer_in(self.volume, &outbox, std::mem::take(&mut self.responses));
        }
    }
}
