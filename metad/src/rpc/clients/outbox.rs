//! Outbox: the answers and pushes that wait to be sent on one client's stream. Any thread can add to it, and the stream
//! sends all that waits in one frame. It is bounded: the stream reads no more requests while too much is unanswered or
//! unsent.

use super::activity::{Activity, Meter};
use super::jobs::Offer;
use super::page_bases::PageBases;
use super::top::Recalls;
use crate::cluster_clock::ClusterClock;
use futures::Stream;
use futures::task::AtomicWaker;
use holdfast_proto::limits::FRAME_BYTES_MAX;
use holdfast_proto::pb::{Promise, Push, Request, Response, ServerFrame, Welcome, response};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::Status;

/// Most unanswered requests of one stream, and most bytes of them. So one client cannot fill the queue of proposals.
const IN_FLIGHT_MAX: usize = 8_192;
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// With more bytes of unsent answers, the stream reads no more requests.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The same while the pool is full.
const WAITING_BYTES_MIN: usize = 4 << 10;
/// Most unsent pushes. A client that does not take them is disconnected, and starts over.
const PUSHES_MAX: usize = 4_096;
/// A frame is closed at this size, so that one more answer still fits into the limit.
const FRAME_FILL_BYTES: usize = FRAME_BYTES_MAX / 2;

/// Counts the bytes of unsent answers of all streams.
#[derive(Default)]
pub(crate) struct Pool {
    used: AtomicUsize,
    max: AtomicUsize,
}

impl Pool {
    pub(crate) fn set_max(&self, bytes: usize) {
        self.max.store(bytes, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct State {
    pool: Option<Arc<Pool>>,
    welcome: Option<Welcome>,
    responses: VecDeque<Response>,
    pushes: VecDeque<Push>,
    /// Goes with the next frame, after the pushes.
    promise: Option<Promise>,
    /// Nothing else has to be sent.
    sends_promise: bool,
    waiting_bytes: usize,
    in_flight: usize,
    /// Bytes of requests since the last moment without unanswered ones.
    in_flight_bytes: usize,
    /// The reason why the stream ends, once everything unsent has been sent.
    closed: Option<Status>,
    ended: bool,
}

impl State {
    fn set_waiting_bytes(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.waiting_bytes, bytes);
        if let Some(pool) = &self.pool {
            pool.used.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    fn has_too_much_unsent(&self) -> bool {
        let is_full = |pool: &Arc<Pool>| pool.used.load(Ordering::Relaxed) > pool.max.load(Ordering::Relaxed);
        let is_much = self.waiting_bytes > WAITING_BYTES_MIN && self.pool.as_ref().is_some_and(is_full);
        is_much || self.waiting_bytes > WAITING_BYTES_MAX
    }
}

#[derive(Default)]
pub struct Outbox {
    /// Names this stream among those of the process.
    number: OnceLock<u64>,
    /// Each frame says what it shows.
    clock: OnceLock<Arc<ClusterClock>>,
    state: Mutex<State>,
    meter: Option<Arc<Mutex<Meter>>>,
    waker: AtomicWaker,
    room: Notify,
    session: AtomicU64,
    volume: AtomicU32,
    quiet: AtomicBool,
    leases: AtomicBool,
    reads: AtomicBool,
    pub(crate) offer: Mutex<Offer>,
    pub(super) page_bases: PageBases,
    pub(super) recalls: Mutex<Recalls>,
    /// How often the hub had closed all streams before this one was welcomed.
    pub(super) closings_before: AtomicU64,
}

pub(crate) fn response_bytes(response: &Response) -> usize {
    32 + match &response.result {
        Some(response::Result::Reply(reply)) => reply.len(),
        Some(response::Result::Failure(failure)) => failure.message.len() + failure.leader.len(),
        _ => 0,
    }
}

static STREAMS: AtomicU64 = AtomicU64::new(1);

impl Outbox {
    pub(crate) fn watched_by(activity: Arc<Activity>) -> Outbox {
        Outbox { meter: Some(activity.watch()), ..Outbox::default() }
    }

    /// Notes requests for the page.
    pub fn note(&self, requests: &[Request]) {
        if let Some(meter) = &self.meter {
            meter.lock().asked(requests, Instant::now());
        }
    }

    pub fn number(&self) -> u64 {
        *self.number.get_or_init(|| STREAMS.fetch_add(1, Ordering::Relaxed))
    }

    pub fn set_clock(&self, clock: Arc<ClusterClock>) {
        // Called once for each stream, and the node has one clock.
        let _ = self.clock.set(clock);
    }

    pub(super) fn set_pool(&self, pool: Arc<Pool>) {
        self.state.lock().pool = Some(pool);
    }

    /// The session of this stream. 0: none.
    pub fn session(&self) -> u64 {
        self.session.load(Ordering::Relaxed)
    }

    pub(crate) fn set_session(&self, session: u64) {
        self.session.store(session, Ordering::Relaxed);
    }

    /// The volume of that session. 0: none.
    pub(crate) fn volume(&self) -> u32 {
        self.volume.load(Ordering::Relaxed)
    }

    pub(super) fn set_volume(&self, volume: u32) {
        self.volume.store(volume, Ordering::Relaxed);
    }

    /// Turns off invalidations, because the client keeps no caches.
    pub(crate) fn set_quiet(&self) {
        self.quiet.store(true, Ordering::Relaxed);
    }

    pub(crate) fn wants_changes(&self) -> bool {
        !self.quiet.load(Ordering::Relaxed)
    }

    /// The client can hold leases.
    pub(crate) fn set_leases(&self) {
        self.leases.store(true, Ordering::Relaxed);
    }

    pub(crate) fn can_lease(&self) -> bool {
        self.leases.load(Ordering::Relaxed)
    }

    /// The client asks questions that a follower may answer.
    pub(crate) fn set_reads(&self) {
        self.reads.store(true, Ordering::Relaxed);
    }

    pub(crate) fn only_reads(&self) -> bool {
        self.reads.load(Ordering::Relaxed)
    }

    /// Counts requests that came in and need an answer.
    pub(crate) fn take_in(&self, requests: usize, bytes: usize) {
        let mut state = self.state.lock();
        state.in_flight += requests;
        state.in_flight_bytes += bytes;
    }

    /// A request has come a second time, and one answer serves both.
    pub(crate) fn forget_copy(&self, bytes: usize) {
        let mut state = self.state.lock();
        state.in_flight = state.in_flight.saturating_sub(1);
        state.in_flight_bytes = state.in_flight_bytes.saturating_sub(bytes);
        if state.in_flight == 0 {
            state.in_flight_bytes = 0;
        }
        self.room.notify_waiters();
    }

    /// Whether the stream must stop reading requests.
    fn is_full(state: &State) -> bool {
        let much = state.in_flight > IN_FLIGHT_MAX || state.in_flight_bytes > IN_FLIGHT_BYTES_MAX;
        !state.ended && (much || state.has_too_much_unsent())
    }

    /// Waits until there is room for more requests, or the stream has ended.
    pub(crate) async fn wait_for_room(&self) {
        loop {
            let room = self.room.notified();
            if !Self::is_full(&self.state.lock()) {
                return;
            }
            room.await;
        }
    }

    fn has_room_to_send(&self) -> bool {
        let state = self.state.lock();
        state.ended || !state.has_too_much_unsent()
    }

    /// Waits until the unsent answers are below their limit, or the stream has ended.
    pub(crate) async fn wait_for_sending(&self) {
        loop {
            let room = self.room.notified();
            if self.has_room_to_send() {
                return;
            }
            room.await;
        }
    }

    pub(crate) fn welcome(&self, welcome: Welcome) {
        self.state.lock().welcome = Some(welcome);
        self.waker.wake();
    }

    pub(crate) fn respond(&self, responses: impl IntoIterator<Item = Response>) {
        let mut state = self.state.lock();
        if state.ended {
            return;
        }
        let mut bytes = state.waiting_bytes;
        state.responses.extend(responses.into_iter().inspect(|response| bytes += response_bytes(response)));
        state.set_waiting_bytes(bytes);
        drop(state);
        self.waker.wake();
    }

    pub fn push(&self, push: Push) {
        let mut state = self.state.lock();
        if state.ended || state.closed.is_some() {
            return;
        }
        if state.pushes.len() >= PUSHES_MAX {
            state.closed = Some(Status::resource_exhausted("this client does not read its messages"));
        } else {
            state.pushes.push_back(push);
        }
        drop(state);
        self.waker.wake();
    }

    /// Sends a promise with the next frame. `now`: even if nothing else has to be sent.
    pub fn promise(&self, promise: Promise, now: bool) {
        let mut state = self.state.lock();
        // A closed stream drops recalls, and a promise says that all earlier ones have arrived.
        if state.closed.is_some() {
            return;
        }
        state.promise = Some(promise);
        state.sends_promise |= now;
        drop(state);
        if now {
            self.waker.wake();
        }
    }

    /// Ends the stream after everything unsent has been sent. The first reason is kept.
    pub fn close(&self, status: Status) {
        let mut state = self.state.lock();
        if state.closed.is_none() {
            state.closed = Some(status);
        }
        drop(state);
        self.waker.wake();
    }

    pub(crate) fn is_closed(&self) -> bool {
        let state = self.state.lock();
        state.ended || state.closed.is_some()
    }

    fn take_frame(&self) -> Option<ServerFrame> {
        let mut state = self.state.lock();
        let is_silent = state.welcome.is_none() && state.responses.is_empty() && state.pushes.is_empty();
        if is_silent && !state.sends_promise {
            return None;
        }
        let was_full = Self::is_full(&state) || state.waiting_bytes > WAITING_BYTES_MIN;
        let mut frame = ServerFrame { welcome: state.welcome.take(), ..ServerFrame::default() };
        let mut bytes = 0;
        if state.waiting_bytes <= FRAME_FILL_BYTES {
            frame.responses = std::mem::take(&mut state.responses).into();
            bytes = state.waiting_bytes;
        }
        while bytes < FRAME_FILL_BYTES
            && let Some(response) = state.responses.pop_front()
        {
            bytes += response_bytes(&response);
            frame.responses.push(response);
        }
        let left = state.waiting_bytes - bytes;
        state.set_waiting_bytes(left);
        state.in_flight = state.in_flight.saturating_sub(frame.responses.len());
        if state.in_flight == 0 {
            state.in_flight_bytes = 0;
        }
        frame.pushes = std::mem::take(&mut state.pushes).into();
        frame.promise = state.promise.take();
        frame.time = self.clock.get().map(|clock| clock.now());
        state.sends_promise = false;
        if was_full {
            self.room.notify_waiters();
        }
        Some(frame)
    }
}

/// The sending side of a stream. Dropping it ends the outbox, because the client is gone.
pub struct Frames(pub Arc<Outbox>);

impl Stream for Frames {
    type Item = Result<ServerFrame, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.waker.register(cx.waker());
        if let Some(frame) = self.0.take_frame() {
            if let Some(meter) = &self.0.meter {
                meter.lock().answered(&frame.responses, Instant::now());
            }
            return Poll::Ready(Some(Ok(frame)));
        }
        let mut state = self.0.state.lock();
        if state.ended {
            return Poll::Ready(None);
        }
        match state.closed.clone() {
            Some(status) => {
                state.ended = true;
                drop(state);
                self.0.room.notify_waiters();
                Poll::Ready((status.code() != tonic::Code::Ok).then_some(Err(status)))
            }
            None => Poll::Pending,
        }
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.ended = true;
        state.responses.clear();
        state.set_waiting_bytes(0);
        state.pushes.clear();
        drop(state);
        self.0.room.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, StreamExt};

    fn reply(id: u64, len: usize) -> Response {
        Response { id, log_index: 1, result: Some(response::Result::Reply(vec![0; len].into())), ..Default::default() }
    }

    #[test]
    fn all_that_waits_goes_into_one_frame() {
        let outbox = Arc::new(Outbox::default());
        let mut frames = Frames(outbox.clone());
        assert!(frames.next().now_or_never().is_none());
        outbox.respond([reply(1, 10), reply(2, 10)]);
        outbox.respond([reply(3, 10)]);
        let frame = frames.next().now_or_never().flatten().expect("a frame").expect("no error");
        assert_eq!(frame.responses.iter().map(|response| response.id).collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn large_answers_are_spread_over_frames_below_the_bound() {
        let outbox = Arc::new(Outbox::default());
        let mut frames = Frames(outbox.clone());
        outbox.respond((0..20).map(|id| reply(id, 1 << 20)));
        let mut seen = 0;
        while let Some(Some(frame)) = frames.next().now_or_never() {
            let frame = frame.expect("no error");
            assert!(prost::Message::encoded_len(&frame) < FRAME_BYTES_MAX);
            seen += frame.responses.len();
        }
        assert_eq!(seen, 20);
        assert_eq!(outbox.state.lock().waiting_bytes, 0);
    }

    #[test]
    fn a_stream_with_too_much_unanswered_waits_until_answers_are_sent() {
        let outbox = Arc::new(Outbox::default());
        let mut frames = Frames(outbox.clone());
        for (requests, bytes) in [(IN_FLIGHT_MAX + 1, 1), (2, IN_FLIGHT_BYTES_MAX + 1)] {
            outbox.take_in(requests, bytes);
            assert!(outbox.wait_for_room().now_or_never().is_none());
            outbox.respond((0..requests as u64).map(|id| reply(id, 1)));
            assert!(frames.next().now_or_never().is_some());
            assert!(outbox.wait_for_room().now_or_never().is_some());
        }
    }

    #[test]
    fn a_full_pool_stops_only_the_streams_whose_clients_do_not_read() {
        let pool = Arc::new(Pool::default());
        pool.set_max(1 << 20);
        let [deaf, other] = [(); 2].map(|()| Frames(Arc::new(Outbox::default())));
        for (stream, len) in [(&deaf, 2 << 20), (&other, 100)] {
            stream.0.set_pool(pool.clone());
            stream.0.respond([reply(1, len)]);
        }
        assert_eq!([&deaf, &other].map(|stream| stream.0.wait_for_room().now_or_never()), [None, Some(())]);
        drop((deaf, other));
        assert_eq!(pool.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_closed_stream_sends_what_waits_and_then_its_reason() {
        let outbox = Arc::new(Outbox::default());
        let mut frames = Frames(outbox.clone());
        outbox.respond([reply(1, 1)]);
        outbox.close(Status::unavailable("bye"));
        assert!(frames.next().now_or_never().flatten().expect("a frame").is_ok());
        assert_eq!(frames.next().now_or_never().flatten().expect("end").expect_err("reason").message(), "bye");
        assert!(frames.next().now_or_never().expect("ready").is_none());
    }

    #[test]
    fn a_client_that_takes_no_pushes_is_dropped() {
        let outbox = Outbox::default();
        (0..=PUSHES_MAX).for_each(|_| outbox.push(Push::default()));
        assert!(outbox.is_closed());
    }
}
