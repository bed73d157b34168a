//! Passes the stream of a client that cannot reach the leader on to the leader, and the answers back. The leader
//! decides everything, so an operation happens exactly once, whichever way it comes. This node has authenticated the
//! client and tells the leader who it is.

use super::outbox::Outbox;
use crate::raft::node::RaftNode;
use crate::raft::peers::dial::Dial;
use crate::rpc::connections::principal::Principal;
use futures::StreamExt;
use futures::stream;
use holdfast_proto::pb::{ClientFrame, Hello, ServerFrame, Welcome};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tonic::{Status, Streaming};

/// Most relayed streams at one time.
const RELAYS_MAX: usize = 256;
/// If the leader does not accept the stream in this time, this node cannot reach it either.
const OPEN_DEADLINE: Duration = Duration::from_millis(500);

pub struct Relay {
    node: Arc<RaftNode>,
    dial: Dial,
    free: Semaphore,
}

impl Relay {
    pub fn new(node: Arc<RaftNode>, dial: Dial) -> Relay {
        Relay { node, dial, free: Semaphore::new(RELAYS_MAX) }
    }

    /// Whether a stream that begins with `hello` must be passed on.
    pub(crate) fn is_due(&self, hello: &Hello) -> bool {
        hello.relay && !self.node.leadership().is_self
    }

    /// Passes a stream on until either end closes it.
    ///
    /// # Errors
    /// The leader refused the stream, or this node cannot reach the leader.
    pub async fn run(
        &self,
        mut first: ClientFrame,
        inbound: Streaming<ClientFrame>,
        principal: &Principal,
        outbox: &Outbox,
    ) -> Result<(), Status> {
        let _one = self.free.try_acquire().map_err(|_| {
            Status::resource_exhausted(format!("this node passes on {RELAYS_MAX} streams already: ask another"))
        })?;
        // `relay` is off, because a node that no longer leads must not pass the stream on again.
        first.hello.iter_mut().for_each(|hello| (hello.relay, hello.identity) = (false, principal.identity()));
        let addr = self.node.leader_addr();
        let lost = |why: String| Status::unavailable(format!("this node cannot reach the leader \"{addr}\": {why}"));
        let mut leader = self.dial.connect_as_client(&addr).map_err(|error| lost(error.to_string()))?;
        let whole = inbound.take_while(|frame| ready(frame.is_ok())).filter_map(|frame| ready(frame.ok()));
        let frames = stream::iter([first]).chain(whole);
        let opened = tokio::time::timeout(OPEN_DEADLINE, leader.attach(frames)).await;
        let opened = opened.map_err(|_| lost(format!("no answer in {OPEN_DEADLINE:?}")))?;
        let mut answers = opened.map_err(|status| lost(status.message().to_owned()))?.into_inner();
        let gauge = metrics::gauge!(crate::metrics::RELAYS);
        gauge.increment(1);
        let end = pass_back(&mut answers, outbox).await;
        gauge.decrement(1);
        end
    }
}

async fn pass_back(answers: &mut Streaming<ServerFrame>, outbox: &Outbox) -> Result<(), Status> {
    while let Some(frame) = answers.message().await? {
        if let Some(welcome) = frame.welcome {
            outbox.welcome(Welcome { relayed: true, ..welcome });
        }
        outbox.respond(frame.responses);
        frame.pushes.into_iter().for_each(|push| outbox.push(push));
        frame.promise.into_iter().for_each(|promise| outbox.promise(promise, true));
        outbox.wait_for_sending().await;
    }
    Ok(())
}
