//! One append stream to one follower. Polling the answers drives both directions, so dropping the pump also drops
//! openraft's request stream, which holds the replication lock while it is polled.
//!
//! A request without entries only carries the commit index. The pump holds it back for a moment and merges it into the
//! next append, whose answer counts for both. `Pace` gathers more.

use super::answer_timeout::{AnswerTimeout, SHORTEST};
use super::pace::{Batch, Pace};
use crate::raft::convert;
use crate::raft::types::{LogId, TypeConfig};
use futures::channel::mpsc;
use futures::{Stream, StreamExt};
use holdfast_proto::pb::RaftFrame;
use openraft::AnyError;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// How long a request without entries may wait for an append.
const HOLD_MAX: Duration = Duration::from_millis(5);

type Append = AppendEntriesRequest<TypeConfig>;
type RpcError = RPCError<TypeConfig>;
type Answer = Result<StreamAppendResult<TypeConfig>, RpcError>;

pub fn unreachable(message: impl ToString) -> RpcError {
    RPCError::Unreachable(Unreachable::from_string(message))
}

pub(crate) fn network_error(message: impl ToString) -> RpcError {
    RPCError::Network(NetworkError::new(&AnyError::error(message.to_string())))
}

/// A request that was sent.
struct Sent {
    /// Set if a held request was merged into this one: the log id that answers the held request.
    merged: Option<Option<LogId>>,
    batch: Option<Batch>,
    at: Instant,
}

pub struct Pump<S, I = tonic::Streaming<RaftFrame>> {
    peer: u64,
    requests: Option<S>,
    outgoing: Option<mpsc::Sender<RaftFrame>>,
    incoming: I,
    /// Encoded requests that wait for room in `outgoing`.
    staged: VecDeque<RaftFrame>,
    sent: VecDeque<Sent>,
    held: Option<Append>,
    hold_timer: Pin<Box<Sleep>>,
    /// The stream ends if requests wait, and none is answered in time.
    answer_timer: Pin<Box<Sleep>>,
    timeout: Arc<Mutex<AnswerTimeout>>,
    pace: Pace,
    rest_timer: Pin<Box<Sleep>>,
    /// The second answer, where one answer counts for two requests.
    ready: Option<StreamAppendResult<TypeConfig>>,
    ended: bool,
}

impl<S, I> Pump<S, I>
where
    S: Stream<Item = Append> + Unpin,
    I: Stream<Item = Result<RaftFrame, tonic::Status>> + Unpin,
{
    pub fn new(peer: u64, requests: S, outgoing: mpsc::Sender<RaftFrame>, incoming: I) -> Pump<S, I> {
        Pump {
            peer,
            requests: Some(requests),
            outgoing: Some(outgoing),
            incoming,
            staged: VecDeque::new(),
            sent: VecDeque::new(),
            held: None,
            hold_timer: Box::pin(tokio::time::sleep(HOLD_MAX)),
            answer_timer: Box::pin(tokio::time::sleep(SHORTEST)),
            timeout: Arc::default(),
            pace: Pace::default(),
            rest_timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            ready: None,
            ended: false,
        }
    }

    pub(super) fn at(self, pace: Pace) -> Pump<S, I> {
        Pump { pace, ..self }
    }

    pub(super) fn within(self, timeout: Arc<Mutex<AnswerTimeout>>) -> Pump<S, I> {
        Pump { timeout, ..self }
    }

    fn stage(&mut self, request: &Append, merged: Option<Option<LogId>>) {
        let now = Instant::now();
        if self.sent.is_empty() {
            self.answer_timer.as_mut().reset(now + self.timeout.lock().current());
        }
        let data = convert::encode_append(request);
        self.sent.push_back(Sent { merged, batch: Batch::of(request, data.len()), at: now });
        self.staged.push_back(RaftFrame { data });
    }

    fn release_held(&mut self) {
        if let Some(held) = self.held.take() {
            self.stage(&held, None);
        }
    }

    fn take_request(&mut self, mut request: Append) {
        self.pace.trim(&mut request, Instant::now());
        if request.entries.is_empty() && self.held.is_none() {
            self.hold_timer.as_mut().reset(Instant::now() + HOLD_MAX);
            self.held = Some(request);
            return;
        }
        match self.held.take() {
            // The newer request comes from the same leader and starts at the same entry, so its answer fits both.
            Some(held) if held.vote == request.vote && held.prev_log_id == request.prev_log_id => {
                self.stage(&request, Some(held.prev_log_id));
            }
            Some(held) => {
                self.stage(&held, None);
                self.stage(&request, None);
            }
            None => self.stage(&request, None),
        }
    }

    /// Sends requests until one side has to wait.
    fn poll_requests(&mut self, cx: &mut Context<'_>) -> Result<(), RpcError> {
        loop {
            self.poll_staged(cx)?;
            if !self.staged.is_empty() || self.poll_rest(cx).is_pending() {
                return Ok(());
            }
            let Some(requests) = self.requests.as_mut() else {
                self.outgoing = None;
                return Ok(());
            };
            match requests.poll_next_unpin(cx) {
                Poll::Ready(Some(request)) => self.take_request(request),
                Poll::Ready(None) => {
                    self.requests = None;
                    self.release_held();
                }
                Poll::Pending if self.held.is_some() && self.hold_timer.as_mut().poll(cx).is_ready() => {
                    self.release_held();
                }
                Poll::Pending => return Ok(()),
            }
        }
    }

    /// openraft puts all entries that have come meanwhile into its next request.
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(until) = self.pace.rest(Instant::now()) else { return Poll::Ready(()) };
        self.rest_timer.as_mut().reset(until);
        self.rest_timer.as_mut().poll(cx)
    }

    fn poll_staged(&mut self, cx: &mut Context<'_>) -> Result<(), RpcError> {
        let Some(outgoing) = self.outgoing.as_mut() else { return Ok(()) };
        while !self.staged.is_empty() {
            match outgoing.poll_ready(cx) {
                Poll::Ready(Ok(())) => {
                    if let Some(frame) = self.staged.pop_front() {
                        outgoing.start_send(frame).map_err(|_| network_error("append stream is closed"))?;
                    }
                }
                Poll::Ready(Err(_)) => return Err(network_error("append stream is closed")),
                Poll::Pending => break,
            }
        }
        Ok(())
    }

    fn poll_answers(&mut self, cx: &mut Context<'_>) -> Poll<Option<Answer>> {
        match self.incoming.poll_next_unpin(cx) {
            Poll::Ready(Some(Ok(frame))) => Poll::Ready(Some(self.take_answer(frame))),
            Poll::Ready(Some(Err(status))) => {
                Poll::Ready(Some(Err(unreachable(format!("peer {}: {}", self.peer, status.message())))))
            }
            Poll::Ready(None) if self.sent.is_empty() => Poll::Ready(None),
            Poll::Ready(None) => Poll::Ready(Some(Err(network_error("append stream ended before its answers")))),
            // openraft polls a stream that it has stopped until its end, and the peer may be frozen.
            Poll::Pending if self.outgoing.is_none() && self.sent.is_empty() => Poll::Ready(None),
            Poll::Pending => self.poll_deadline(cx),
        }
    }

    fn take_answer(&mut self, frame: RaftFrame) -> Answer {
        let Some(sent) = self.sent.pop_front() else {
            return Err(network_error(format!("peer {} sent an answer without a request", self.peer)));
        };
        let now = Instant::now();
        self.timeout.lock().answered(now - sent.at, now);
        if !self.sent.is_empty() {
            self.answer_timer.as_mut().reset(now + self.timeout.lock().current());
        }
        let result = convert::decode_append_result(frame.data).map_err(network_error)?;
        if let Some(batch) = sent.batch.filter(|_| result.is_ok()) {
            self.pace.answered(batch, now);
        }
        Ok(match (sent.merged, &result) {
            (Some(merged), Ok(_)) => {
                self.ready = Some(result);
                Ok(merged)
            }
            _ => result,
        })
    }

    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<Option<Answer>> {
        if self.sent.is_empty() || self.answer_timer.as_mut().poll(cx).is_pending() {
            return Poll::Pending;
        }
        self.timeout.lock().expired(Instant::now());
        Poll::Ready(Some(Err(network_error(format!("peer {}: no answer in time", self.peer)))))
    }
}

impl<S, I> Stream for Pump<S, I>
where
    S: Stream<Item = Append> + Unpin,
    I: Stream<Item = Result<RaftFrame, tonic::Status>> + Unpin,
{
    type Item = Answer;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Answer>> {
        let this = &mut *self;
        if let Some(result) = this.ready.take() {
            return Poll::Ready(Some(Ok(result)));
        }
        if this.ended {
            return Poll::Ready(None);
        }
        let next = match this.poll_requests(cx) {
            Ok(()) => this.poll_answers(cx),
            Err(error) => Poll::Ready(Some(Err(error))),
        };
        this.ended = matches!(next, Poll::Ready(None | Some(Err(_))));
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::peers::pace::Demand;
    use crate::raft::types::{Entry, Payload, Vote};
    use futures::stream;

    #[tokio::test(start_paused = true)]
    async fn a_stream_without_requests_ends_although_its_peer_is_silent() {
        let (outgoing, _body) = mpsc::channel(1);
        let mut pump = Pump::new(2, stream::empty(), outgoing, stream::pending());
        assert!(tokio::time::timeout(SHORTEST, pump.next()).await.is_ok_and(|end| end.is_none()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_lasts_as_long_as_answers_come() {
        let vote = Vote::new_committed(1, 1);
        let entries = vec![Entry { log_id: LogId { leader_id: vote.leader_id, index: 0 }, payload: Payload::Blank }];
        let requests = stream::repeat(Append { vote, prev_log_id: None, entries, leader_commit: None }).take(6);
        let slow = stream::iter(0..5).then(async |_| {
            tokio::time::sleep(SHORTEST * 2 / 3).await;
            Ok(RaftFrame { data: convert::encode_append_result(&Ok(None)) })
        });
        let (outgoing, _sent) = mpsc::channel(8);
        let pump = Pump::new(2, requests, outgoing, Box::pin(slow.chain(stream::pending())));
        assert_eq!(pump.map(|answer| answer.is_ok()).collect::<Vec<_>>().await, [true, true, true, true, true, false]);
    }

    /// One stream, with the test as openraft and as the follower.
    struct Ends {
        pump: Pump<mpsc::UnboundedReceiver<Append>, mpsc::UnboundedReceiver<Result<RaftFrame, tonic::Status>>>,
        requests: mpsc::UnboundedSender<Append>,
        wire: mpsc::Receiver<RaftFrame>,
        answers: mpsc::UnboundedSender<Result<RaftFrame, tonic::Status>>,
    }

    impl Ends {
        fn new(demand: &Arc<Demand>) -> Ends {
            let ((requests, asked), (answers, incoming)) = (mpsc::unbounded(), mpsc::unbounded());
            let (outgoing, wire) = mpsc::channel(8);
            Ends {
                pump: Pump::new(2, asked, outgoing, incoming).at(Pace::new(demand.clone())),
                requests,
                wire,
                answers,
            }
        }

        /// All entries before these are committed.
        fn ask(&mut self, indexes: std::ops::Range<u64>) -> &mut Ends {
            let vote = Vote::new_committed(1, 1);
            let id = |index| LogId { leader_id: vote.leader_id, index };
            let before = Some(id(indexes.start - 1));
            let entries = indexes.map(|index| Entry { log_id: id(index), payload: Payload::Blank }).collect();
            let request = Append { vote, prev_log_id: before, entries, leader_commit: before };
            self.requests.unbounded_send(request).expect("is open");
            self
        }

        async fn answer(&mut self) {
            let answer = RaftFrame { data: convert::encode_append_result(&Ok(None)) };
            self.answers.unbounded_send(Ok(answer)).expect("is open");
            assert!(self.pump.next().await.is_some_and(|answer| answer.is_ok()));
        }

        /// After how many milliseconds the follower gets a request, and its commit index.
        async fn arrival(&mut self) -> (u128, Option<u64>) {
            let began = Instant::now();
            let frame = tokio::select! {
                frame = self.wire.next() => frame.expect("is open"),
                _ = self.pump.by_ref().count() => panic!("nothing is sent"),
            };
            let request = convert::decode_append(frame.data).expect("decodes");
            (began.elapsed().as_millis(), request.leader_commit.map(|id| id.index))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn entries_and_commits_are_gathered_only_while_no_client_waits_for_them() {
        for has_readers in [false, true] {
            let demand = Arc::<Demand>::default();
            let (mut first, mut second) = (Ends::new(&demand), Ends::new(&demand));
            if has_readers {
                demand.note_read(Instant::now());
            }
            assert_eq!([first.ask(1..2).arrival().await, second.ask(1..2).arrival().await], [(0, Some(0)); 2]);
            first.answer().await;
            assert_eq!(first.ask(2..3).arrival().await, (0, has_readers.then_some(1)));
            second.answer().await;
            assert_eq!(second.ask(2..3).arrival().await, (if has_readers { 0 } else { 10 }, Some(1)));
            // The first one stalls, so the second takes its place.
            second.answer().await;
            assert_eq!(second.ask(3..4).arrival().await.0, 0);
            second.answer().await;
            assert_eq!(second.ask(4..4).arrival().await, (5, Some(3)), "the last commit is told");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_append_that_a_commit_needs_ends_a_rest() {
        let mut follower = Ends::new(&Arc::default());
        follower.ask(1..2).arrival().await;
        follower.ask(2..1002).arrival().await;
        follower.answer().await;
        follower.answer().await;
        assert_eq!(follower.ask(1002..1003).arrival().await.0, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_catches_up_does_not_rest() {
        let demand = Arc::default();
        Ends::new(&demand).ask(9000..9001).arrival().await;
        let mut behind = Ends::new(&demand);
        for from in [1, 1001] {
            assert_eq!(behind.ask(from..from + 1000).arrival().await.0, 0);
            behind.answer().await;
        }
    }
}
