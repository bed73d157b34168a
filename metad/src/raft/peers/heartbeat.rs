//! Sends all heartbeats to a peer over one long-lived call. With a call for each, a peer that was late for a second
//! saw so many resets that HTTP/2 closed the connection.

use super::channel::Caller;
use super::line::Line;
use super::pump::{network_error, unreachable};
use crate::raft::convert;
use crate::raft::types::{AppendRequest, AppendResult, TypeConfig};
use futures::channel::mpsc;
use holdfast_daemon::process::task;
use holdfast_proto::pb::RaftFrame;
use openraft::errors::RPCError;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc as inbox, oneshot};
use tonic::Status;

/// Marks a call of `Append` that carries only heartbeats. An older peer ignores it, and may answer later.
pub(crate) const HEARTBEAT_HEADER: &str = "holdfast-heartbeat";

/// With this many unanswered heartbeats, about 1.5 seconds' worth, the call is opened again.
const UNANSWERED_MAX: usize = 20;
/// A heartbeat is given up after so many intervals.
const INTERVALS_MAX: u32 = 5;
/// Pause between two calls, because a peer that is down refuses them at once.
const BACKOFF: Duration = Duration::from_millis(100);

type Answer = Result<AppendResult, RPCError<TypeConfig>>;

struct Beat {
    frame: RaftFrame,
    answer: oneshot::Sender<Answer>,
}

/// The sending side. Dropping it ends the call.
pub struct Heartbeats(inbox::Sender<Beat>);

impl Heartbeats {
    pub fn new(caller: Caller, line: Arc<Line>) -> Heartbeats {
        let (beats, waiting) = inbox::channel(1);
        task::spawn(carry(caller, line, waiting));
        Heartbeats(beats)
    }

    /// Sends one heartbeat and waits for its answer. The future may be dropped at any time.
    ///
    /// # Errors
    /// The peer cannot be reached, or does not answer.
    pub async fn send(&self, request: &AppendRequest) -> Answer {
        let (answer, answered) = oneshot::channel();
        let beat = Beat { frame: RaftFrame { data: convert::encode_append(request) }, answer };
        self.0.send(beat).await.map_err(|_| unreachable("heartbeats have ended"))?;
        answered.await.map_err(|_| unreachable("the peer does not answer"))?
    }

    /// A round trip may take longer than the interval. openraft sends no further heartbeat until this one has ended, so
    /// it is repeated meanwhile. The leader's tenure counts from the first sending.
    pub(super) async fn send_until_answered(&self, request: AppendRequest, interval: Duration) -> Answer {
        let mut answer = std::pin::pin!(self.send(&request));
        for _ in 0..INTERVALS_MAX {
            if let Ok(answer) = tokio::time::timeout(interval, &mut answer).await {
                return answer;
            }
            let frame = RaftFrame { data: convert::encode_append(&request) };
            // If the queue is full, a heartbeat waits there already.
            let _ = self.0.try_send(Beat { frame, answer: oneshot::channel().0 });
        }
        Err(network_error("a heartbeat is late"))
    }
}

/// Runs until the sending side is dropped.
async fn carry(caller: Caller, line: Arc<Line>, mut beats: inbox::Receiver<Beat>) {
    while let Some(first) = beats.recv().await {
        if let Err(status) = call(&caller, &line, first, &mut beats).await {
            line.failed();
            tracing::debug!(peer = line.peer, "heartbeats are interrupted: {}", status.message());
        }
        tokio::time::sleep(BACKOFF).await;
    }
}

/// Runs one call, starting with the heartbeat `first`.
async fn call(caller: &Caller, line: &Line, first: Beat, beats: &mut inbox::Receiver<Beat>) -> Result<(), Status> {
    let lost = |_| Status::unavailable("the call has ended");
    let mut client = line.client().ok_or_else(|| Status::unavailable("no usable address"))?;
    let (mut outgoing, body) = mpsc::channel(UNANSWERED_MAX);
    outgoing.try_send(first.frame).map_err(lost)?;
    let mut unanswered = VecDeque::from([first.answer]);
    let mut request = caller.request(body);
    request.metadata_mut().insert(HEARTBEAT_HEADER, 1.into());
    let mut answers = client.append(request).await?.into_inner();
    loop {
        tokio::select! {
            frame = answers.message() => {
                let Some(frame) = frame? else { return Ok(()) };
                let Some(answer) = unanswered.pop_front() else {
                    return Err(Status::internal("an answer that nobody asked for"));
                };
                // Its sender may have given up.
                let _ = answer.send(convert::decode_append_result(frame.data).map_err(network_error));
            }
            beat = beats.recv() => {
                let Some(beat) = beat else { return Ok(()) };
                if unanswered.len() >= UNANSWERED_MAX {
                    return Err(Status::deadline_exceeded("no heartbeat is answered"));
                }
                outgoing.try_send(beat.frame).map_err(lost)?;
                unanswered.push_back(beat.answer);
            }
        }
    }
}
