//! Core: the queue of encoded requests, the requests in flight, and the session. Callers, the outbound stream and
//! the driver share it under one lock, which is held only for microseconds. So there is no await and no I/O in this
//! file.
//! A caller queues its request and wakes the outbound stream. The driver hands each answer to its caller.
//!
//! Long, because it is one state machine: an answer can end the session, and the end of a session fails requests.

use super::answers;
use super::clock::ClusterClock;
use super::flight::{Flight, Flights, Kind};
use super::interest::Shown;
use super::retry::{self, Decision, Progress, SlotFate, Trouble};
use super::session::{Live, Opener, Session, State};
use super::slots::{Slots, Ticket};
use super::slow_disks::SlowDisks;
use crate::cancellation::{self, Cancellation};
use crate::config::{MetaConfig, NO_DEADLINE, ReadFrom};
use crate::leases::{Changing, Leases};
use crate::outcome::{Answered, Limits, Outcome, Waiter};
use crate::transport::codec::{check_size, encode};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_notes::{Found, Key, Notes, kinds};
use holdfast_proto::{FsErrno, pb};
use holdfast_rules::query::shown::Shows;
use pb::push::Event;
use pb::request::Body;
use pb::response::Result as Wire;
use prost::Message;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tracing::{debug, error, info, warn};

/// Maximum time between two ticks while requests are in flight. After a longer gap, this process itself was stopped.
const TICK_GAP_MAX: Duration = Duration::from_secs(2);
/// Requests may be on their way for as long as a link of this speed needs for all of them.
const BYTES_PER_S_MIN: u64 = 4 << 10;
/// Pause before the next request for a session, after access was refused.
const BARRED_PAUSE: Duration = Duration::from_secs(2);

/// What writeback must hear of the session and of the leader. No method may take the lock of `Core`, because the caller
/// may hold it.
pub trait OwnedDirs: Debug + Send + Sync {
    /// The new session owns nothing yet.
    fn session_began(&self, session: u64);
    /// What the session had not sent is lost.
    fn session_ended(&self);
    /// The leader has answered a frame that was sent at this moment.
    fn heard(&self, sent: Instant);
    /// Others ask for directories. Returns which: call `forgotten` when the kernel has no names of them.
    fn recalled(&self, dirs: &[u64]) -> Vec<u64>;
    fn forgotten(&self, dirs: &[u64]);
}

/// What ties a mutation to the work that has asked for it.
#[derive(Debug, Default)]
pub struct Origin {
    /// The session when the work began. Under another one, the mutation must not take effect.
    pub session: u64,
    /// Where its answer is noted.
    pub answer: Option<Key>,
    pub cancellation: Option<Cancellation>,
}

/// Why a request was not queued.
#[derive(Debug)]
pub enum NotTaken {
    /// All slots or places are in use. Wait for room, and try again.
    Full,
    /// Final.
    Never(ClientError),
}

/// What is left to do outside the lock, after a frame or a tick.
#[derive(Debug, Default)]
pub struct Effects {
    pub done: Vec<(Waiter, Outcome)>,
    pub pushes: Vec<pb::Push>,
    /// There is room, and a caller waits for it.
    pub room: bool,
    /// The outbound stream has something to send.
    pub waker: Option<Waker>,
    /// This node does not lead any more. The new leader, if known.
    pub redirect: Option<Option<String>>,
    /// The leases and inodes of each recall. Call `Core::recall_done` for each when no cache has entries for them.
    pub recalls: Vec<Vec<u64>>,
    /// The same for directories that this client owns. `Link::clear_owned` returns them.
    pub owned_recalls: Vec<Vec<u64>>,
    /// The earliest end of a backoff.
    pub due: Option<Instant>,
    /// A request had no answer for longer than `suspicion`.
    pub suspicious: bool,
}

/// All state under the lock.
#[derive(Debug)]
pub struct Core {
    pub outbox: VecDeque<Bytes>,
    pub flights: Flights,
    pub session: Session,
    /// Session to name in the next frame. 0: none.
    pub keep_alive: u64,
    /// The outbound stream that may take requests from the outbox.
    pub active_stream: Option<u64>,
    pub waker: Option<Waker>,
    /// Number of callers that wait for room.
    pub waiting_count: u32,
    /// Number of requests so far. The driver sees by it whether there is any activity.
    pub taken_count: u64,
    /// The driver sleeps until `Link::submit` wakes it.
    pub driver_idle: bool,
    /// The driver has ended, so new requests are refused.
    pub stopped: bool,
    pub clock: ClusterClock,
    /// None: this client holds none.
    pub leases: Option<Arc<Leases>>,
    /// None: this client has no writeback.
    pub owned_dirs: Option<Arc<dyn OwnedDirs>>,
    /// Log index up to which all recalls are confirmed.
    pub recalled: u64,
    /// Log index of the newest recall.
    newest_recall: u64,
    /// Number of recalls that are not done.
    pub open_recalls: u32,
    /// When the first recall came that is not confirmed yet.
    pub recalled_at: Option<Instant>,
    /// The leader waits for a frame: it has recalled something, or a promise runs out.
    pub owes_frame: bool,
    /// About so many clients would search for the next leader.
    pub(crate) crowd: u32,
    /// This client has asked for a lock, so others may have to wait for its answers.
    pub(crate) has_locked: bool,
    pub(crate) slow_disks: SlowDisks,
    shown: Shown,
    notes: Notes,
    pid: u32,
    ticked: Instant,
    slot_count: u32,
    suspicion: Duration,
    resend_after: Duration,
}

impl Core {
    pub fn new(config: &MetaConfig) -> Core {
        Core {
            outbox: VecDeque::new(),
            flights: Flights::default(),
            session: Session::default(),
            keep_alive: 0,
            active_stream: None,
            waker: None,
            waiting_count: 0,
            taken_count: 0,
            driver_idle: false,
            stopped: false,
            clock: ClusterClock::default(),
            leases: config.leases.then(Arc::default),
            owned_dirs: None,
            recalled: 0,
            newest_recall: 0,
            open_recalls: 0,
            recalled_at: None,
            owes_frame: false,
            crowd: 0,
            has_locked: false,
            slow_disks: SlowDisks::new(config),
            shown: Shown::new(config.read_from != ReadFrom::Leader),
            notes: config.notes.clone(),
            pid: config.pid,
            ticked: Instant::now(),
            slot_count: config.slot_count,
            suspicion: config.suspicion,
            resend_after: config.resend_after,
        }
    }

    /// Queues a mutation.
    ///
    /// # Errors
    /// If the error is Full, `op` is still there for the next try.
    pub fn take_mutation(
        &mut self,
        origin: &Origin,
        creds: &pb::Creds,
        (op, changing): (&mut Option<pb::mutation::Op>, &mut Option<Changing>),
        waiter: Waiter,
        limits: Limits,
    ) -> Result<(), NotTaken> {
        let id = self.next_id()?;
        let live = self.session.for_mutation().map_err(NotTaken::Never)?;
        if live.id != origin.session {
            return Err(NotTaken::Never(ClientError::SessionLost));
        }
        let ticket = live.slots.take().ok_or(NotTaken::Full)?;
        let is_change = op.as_ref().is_some_and(cancellation::is_change);
        self.shown.expect(id, op.as_ref().map(Shows::of_op).unwrap_or_default());
        self.has_locked |= matches!(op, Some(pb::mutation::Op::SetLock(_)));
        let (session, key) = (live.id, live.key);
        let (slot, seq, creds) = (ticket.slot, ticket.seq, Some(creds.clone()));
        let fingerprint = random::number();
        let mutation = pb::Mutation { session, slot, seq, creds, key, fingerprint, lacks_blocks: false, op: op.take() };
        let request = encode(id, Body::Mutation(mutation));
        if let Err(error) = check_size(&request) {
            live.slots.not_recorded(ticket);
            return Err(NotTaken::Never(error));
        }
        let (of_request, tag) = origin.answer.unwrap_or_default();
        self.notes.put((slot.into(), 0), &kinds::Slot { seq, is_open: true, request: of_request, tag });
        let flight = Flight {
            changing: changing.take(),
            answer: origin.answer,
            is_change,
            cancellation: origin.cancellation.clone(),
            ..Flight::new(Kind::Bound { session, ticket }, request, Some(waiter), limits)
        };
        self.launch(id, flight);
        Ok(())
    }

    /// Goes on with the session of a process that has ended. Asks for the outcome of each mutation that it had under
    /// way, and notes it. Returns what tells when that is done.
    pub fn resume(&mut self, noted: kinds::Session, found: &Found, now: Instant) -> Vec<oneshot::Receiver<Outcome>> {
        let kinds::Session { id: session, key } = noted;
        self.shown.inherit();
        self.has_locked = true;
        let (mut slots, mut outcomes) = (Slots::new(self.slot_count), Vec::new());
        for ((slot, _), last) in found.all::<kinds::Slot>() {
            let (Some(ticket), Some(id)) = (slots.take_at(slot as u32, last.seq), self.flights.next_id()) else {
                continue;
            };
            if !last.is_open {
                slots.answered(ticket);
                continue;
            }
            let (Ticket { slot, seq }, creds, op) = (ticket, Some(pb::Creds::default()), Some(answers::probe()));
            let probe = pb::Mutation { session, slot, seq, creds, key, fingerprint: 0, lacks_blocks: false, op };
            let request = encode(id, Body::Mutation(probe));
            let ((waiter, outcome), limits) = (oneshot::channel(), Limits { began: now, wait: NO_DEADLINE });
            let flight = Flight {
                answer: (last.request != 0).then_some((last.request, last.tag)),
                is_change: true,
                // That process may have sent the mutation.
                copies: 1,
                ..Flight::new(Kind::Bound { session, ticket }, request, Some(waiter), limits)
            };
            self.launch(id, flight);
            outcomes.push(outcome);
        }
        self.begin_session(Live { id: session, key, slots }, now);
        outcomes
    }

    /// Queues a mutation without a session.
    pub fn take_unbound(
        &mut self,
        op: &mut Option<pb::mutation::Op>,
        waiter: Waiter,
        limits: Limits,
    ) -> Result<(), NotTaken> {
        let id = self.next_id()?;
        let creds = Some(pb::Creds::default());
        let request = encode(id, Body::Mutation(pb::Mutation { creds, op: op.take(), ..Default::default() }));
        check_size(&request).map_err(NotTaken::Never)?;
        self.launch(id, Flight::new(Kind::Unbound, request, Some(waiter), limits));
        Ok(())
    }

    /// Queues a query. `bound`: it belongs to the session's volume.
    pub fn take_query(
        &mut self,
        bound: bool,
        creds: &pb::Creds,
        ask: &mut Option<pb::query::Ask>,
        waiter: Waiter,
        limits: Limits,
    ) -> Result<(), NotTaken> {
        let session = match bound {
            true => self.session.for_query().map_err(NotTaken::Never)?,
            false => (0, 0),
        };
        let kind = if bound { Kind::Query { session: session.0 } } else { Kind::UnboundQuery };
        self.queue_query((kind, session), creds, ask, waiter, limits)
    }

    /// Queues a query of the session of another link. `session`: its id and key.
    pub fn take_read(
        &mut self,
        session: (u64, u64),
        creds: &pb::Creds,
        ask: &mut Option<pb::query::Ask>,
        waiter: Waiter,
        limits: Limits,
    ) -> Result<(), NotTaken> {
        self.queue_query((Kind::Read, session), creds, ask, waiter, limits)
    }

    fn queue_query(
        &mut self,
        (kind, (session, key)): (Kind, (u64, u64)),
        creds: &pb::Creds,
        ask: &mut Option<pb::query::Ask>,
        waiter: Waiter,
        limits: Limits,
    ) -> Result<(), NotTaken> {
        let id = self.next_id()?;
        self.shown.expect(id, ask.as_ref().map(Shows::of_ask).unwrap_or_default());
        let query = pb::Query { session, key, creds: Some(creds.clone()), ask: ask.take(), ..Default::default() };
        let request = encode(id, Body::Query(query));
        check_size(&request).map_err(NotTaken::Never)?;
        self.launch(id, Flight::new(kind, request, Some(waiter), limits));
        Ok(())
    }

    fn next_id(&self) -> Result<u64, NotTaken> {
        if self.stopped {
            return Err(NotTaken::Never(closed()));
        }
        self.flights.next_id().ok_or(NotTaken::Full)
    }

    fn launch(&mut self, id: u64, flight: Flight) {
        self.taken_count += 1;
        self.flights.insert(id, flight);
        self.send(id);
    }

    /// Puts a copy of a request into the outbox. Without a stream or a session, it waits for one.
    fn send(&mut self, id: u64) {
        let has_stream = self.active_stream.is_some();
        let flight = self.flights.get_mut(id).filter(|flight| has_stream && flight.kind != Kind::Query { session: 0 });
        self.outbox.extend(flight.and_then(Flight::next_copy));
    }

    /// A new stream is open. All unanswered requests are sent again, in order, with the same ids.
    pub fn begin_stream(&mut self, stream: u64, now: Instant) {
        self.active_stream = Some(stream);
        self.leases.iter().for_each(|leases| leases.void());
        (self.recalled, self.newest_recall, self.open_recalls, self.recalled_at) = (0, 0, 0, None);
        self.outbox.clear();
        self.shown.begin();
        self.keep_alive = self.session.id();
        for id in self.flights.ids() {
            self.repeat(id, now);
        }
    }

    fn repeat(&mut self, id: u64, now: Instant) {
        let Some(flight) = self.flights.get_mut(id) else { return };
        flight.sent = now;
        flight.due = None;
        flight.changing.iter_mut().for_each(Changing::repeat);
        self.send(id);
    }

    /// The stream is gone. The outcome of the requests in flight is unknown.
    pub fn end_stream(&mut self) {
        self.active_stream = None;
        self.outbox.clear();
        for id in self.flights.ids() {
            match self.flights.get_mut(id) {
                // The caller notices that its channel is closed.
                Some(flight) if flight.kind == Kind::Read => drop(self.flights.remove(id)),
                Some(flight) => flight.attempts += 1,
                None => {}
            }
        }
    }

    /// The driver has ended. Dropping the requests closes the callers' channels, which tells them that the link is
    /// closed.
    pub fn stop(&mut self) {
        self.end_stream();
        self.stopped = true;
        self.session.state = State::Over(closed());
        self.flights = Flights::default();
    }

    /// After `stop`: nothing is answered from leases or owned directories any more, and callers learn why.
    pub(crate) fn shut_out(&mut self, why: ClientError) {
        self.leases.iter().for_each(|leases| leases.void());
        self.owned_dirs.iter().for_each(|owned| owned.session_ended());
        self.session.state = State::Over(why);
    }

    /// Handles one frame of the server.
    pub fn on_frame(&mut self, frame: pb::ServerFrame, now: Instant, jitter: f32, effects: &mut Effects) {
        let sent = |response: &pb::Response| self.flights.get_mut(response.id).map(|flight| flight.sent);
        let asked = frame.responses.iter().filter_map(sent).max();
        if let (Some(time), Some(asked)) = (&frame.time, asked) {
            self.clock.heard(time, asked, now);
        }
        for response in frame.responses {
            self.on_response(response, now, jitter, effects);
        }
        for push in frame.pushes {
            match &push.event {
                Some(Event::SessionLost(lost)) => self.lose_session(lost.session, now, effects),
                Some(Event::Recall(recall)) => {
                    self.leases.iter().for_each(|leases| leases.recalled(recall));
                    (self.newest_recall, self.open_recalls) = (recall.log_index, self.open_recalls + 1);
                    self.recalled_at.get_or_insert(now);
                    effects.recalls.push([&recall.dirs[..], &recall.inos].concat());
                }
                Some(Event::RecallOwned(recall)) => {
                    effects.owned_recalls.extend(self.owned_dirs.iter().map(|owned| owned.recalled(&recall.dirs)));
                }
                Some(Event::Orphaned(question)) if question.inos_end != 0 => {
                    self.shown.asked(question.inos_end, &self.flights);
                    effects.pushes.push(push);
                }
                Some(_) => effects.pushes.push(push),
                None => debug!("a push without an event"),
            }
        }
        if let (Some(leases), Some(promise)) = (&self.leases, frame.promise) {
            leases.promised(&promise);
            self.crowd = promise.crowd;
            self.owned_dirs.iter().for_each(|owned| owned.heard(leases.moment_of(&promise)));
        }
        self.note_wakeups(effects);
    }

    /// No cache has entries for the directories of one recall. The last one that is done confirms all.
    pub fn recall_done(&mut self, stream: Option<u64>) {
        if stream != self.active_stream {
            return;
        }
        self.open_recalls = self.open_recalls.saturating_sub(1);
        if self.open_recalls == 0 {
            (self.recalled, self.owes_frame) = (self.newest_recall, true);
        }
    }

    fn on_response(&mut self, response: pb::Response, now: Instant, jitter: f32, effects: &mut Effects) {
        let outcome = match response.result {
            Some(Wire::Reply(reply)) => Ok(Ok(reply)),
            Some(Wire::Errno(number)) => FsErrno::from_number(number)
                .map(Err)
                .ok_or_else(|| ClientError::Protocol(format!("the server refused with the unknown errno {number}"))),
            Some(Wire::Failure(failure)) => {
                // Each copy that was sent has been refused then.
                if let Some(flight) = self.flights.get_mut(response.id).filter(|_| failure.is_undone) {
                    flight.copies = 1;
                }
                let code = pb::FailureCode::try_from(failure.code).unwrap_or(pb::FailureCode::Unspecified);
                let trouble = Trouble::Failure { code, leader: failure.leader, message: failure.message };
                return self.on_trouble(response.id, &trouble, now, jitter, effects);
            }
            None => {
                let trouble = Trouble::Garbled("a response without a result".to_owned());
                return self.on_trouble(response.id, &trouble, now, jitter, effects);
            }
        };
        let lease = self.leases.as_ref().map_or(0, |leases| leases.lease(response.lease));
        let log_index = response.log_index;
        let outcome = outcome.map(|reply| Answered { reply, log_index, lease });
        let Some(flight) = self.flights.remove(response.id) else {
            debug!(id = response.id, "an answer without a request");
            return;
        };
        effects.room = true;
        let answer = flight.answer_key();
        if let (Kind::Bound { .. } | Kind::Query { .. }, Ok(Answered { reply: Ok(reply), .. })) =
            (flight.kind, &outcome)
        {
            self.shown.answered(response.id, reply);
        }
        // Before the caller has the answer.
        if let (Some(leases), Some(changing), Ok(answered)) = (&self.leases, flight.changing, &outcome) {
            leases.changed(changing, answered);
        }
        if let Kind::Bound { session, ticket } = flight.kind {
            if let Some(live) = self.session.live_mut(session) {
                live.slots.answered(ticket);
            }
            self.notes.edit(|edit| {
                if self.session.is_live(session) {
                    answers::note_settled(edit, ticket.slot, ticket.seq);
                }
                match &outcome {
                    Ok(Answered { reply: Ok(reply), .. }) => answers::note(edit, answer, Some(reply)),
                    _ => answers::note_undone(edit, answer),
                }
            });
        }
        match (flight.kind, flight.waiter) {
            (Kind::Reopen, _) => self.on_reopened(outcome, now, effects),
            (_, Some(waiter)) => effects.done.push((waiter, outcome)),
            (_, None) => debug!(id = response.id, "an abandoned request was resolved"),
        }
    }

    fn on_trouble(&mut self, id: u64, trouble: &Trouble, now: Instant, jitter: f32, effects: &mut Effects) {
        let Some(flight) = self.flights.get_mut(id) else { return };
        flight.attempts += 1;
        let deadline = flight.deadline_with(self.slow_disks.extra_time(now));
        let progress = Progress {
            attempts: flight.attempts,
            elapsed: now.saturating_duration_since(flight.submitted),
            deadline: deadline.map_or(NO_DEADLINE, |at| at.saturating_duration_since(flight.submitted)),
            is_change: flight.is_change,
            jitter,
        };
        debug!(id, ?trouble, attempts = progress.attempts, "a request failed");
        if flight.kind == Kind::Read {
            let error = ClientError::Unavailable("the follower cannot answer".to_owned());
            return self.fail(id, trouble, error, now, effects);
        }
        match retry::decide(trouble, progress) {
            Decision::Retry { after } => {
                let due = now + after;
                flight.due = Some(due);
                effects.due = Some(effects.due.map_or(due, |known| known.min(due)));
            }
            Decision::Redirect { to } => effects.redirect = Some(to.or(effects.redirect.take().flatten())),
            Decision::NewSession => self.on_session_lost_answer(id, now, effects),
            Decision::Fail(error) => self.fail(id, trouble, error, now, effects),
        }
    }

    /// Fails a request. If the server may still execute it, the request stays in flight until its slot is resolved.
    fn fail(&mut self, id: u64, trouble: &Trouble, error: ClientError, now: Instant, effects: &mut Effects) {
        let Some(flight) = self.flights.get_mut(id) else { return };
        let (answer, waiter) = (flight.answer_key(), flight.waiter.take());
        if answer.is_some() {
            self.notes.edit(|edit| answers::note(edit, answer, None));
        }
        let unresolved = matches!(error, ClientError::Unavailable(_)) && matches!(flight.kind, Kind::Bound { .. });
        if unresolved {
            flight.deadline = None;
            flight.due = Some(now + self.resend_after);
        } else if let Some(flight) = self.flights.remove(id) {
            effects.room = true;
            self.decide_slot(&flight, retry::slot_fate(trouble, flight.attempts), now, effects);
            if flight.kind == Kind::Reopen {
                self.on_reopened(Err(error.clone()), now, effects);
            }
        }
        if let Some(waiter) = waiter {
            effects.done.push((waiter, Err(error)));
        }
    }

    /// Ends a request that has not taken effect, and never will.
    fn end_undone(&mut self, id: u64, error: ClientError, now: Instant, effects: &mut Effects) {
        let Some(flight) = self.flights.remove(id) else { return };
        effects.room = true;
        self.notes.edit(|edit| answers::note_undone(edit, flight.answer_key()));
        self.decide_slot(&flight, SlotFate::NotRecorded, now, effects);
        effects.done.extend(flight.waiter.map(|waiter| (waiter, Err(error))));
    }

    fn decide_slot(&mut self, flight: &Flight, fate: SlotFate, now: Instant, effects: &mut Effects) {
        let Kind::Bound { session, ticket } = flight.kind else { return };
        let Some(live) = self.session.live_mut(session) else { return };
        match fate {
            SlotFate::NotRecorded => {
                live.slots.not_recorded(ticket);
                self.notes.edit(|edit| answers::note_settled(edit, ticket.slot, ticket.seq - 1));
                if let (Some(leases), Some(changing)) = (&self.leases, &flight.changing) {
                    leases.unchanged(changing);
                }
            }
            SlotFate::Retire => {
                live.slots.retire(ticket);
                let open = kinds::Slot { seq: ticket.seq, is_open: true, ..kinds::Slot::default() };
                self.notes.put((ticket.slot.into(), 0), &open);
            }
        }
        if live.slots.exhausted() {
            error!(session, "all slots are retired: replacing the session");
            self.lose_session(session, now, effects);
        }
    }

    /// Checks deadlines, backoffs and silence. `why` describes the state of the cluster, for errors.
    pub fn on_tick(&mut self, now: Instant, why: impl Fn() -> String, effects: &mut Effects) {
        let gap = now.saturating_duration_since(std::mem::replace(&mut self.ticked, now));
        self.ask_again_if_due(now);
        let bytes: u64 = self.flights.iter().map(|(_, flight)| flight.request.len() as u64).sum();
        let resend_after = self.resend_after + Duration::from_secs(bytes / BYTES_PER_S_MIN);
        for id in self.flights.ids() {
            let Some(flight) = self.flights.get_mut(id) else { continue };
            if flight.is_unwanted() {
                self.end_undone(id, FsErrno::Io.into(), now, effects);
                continue;
            }
            // Time in which this process was stopped does not count against the server.
            if gap > TICK_GAP_MAX {
                let missed = gap.min(now.saturating_duration_since(flight.submitted));
                flight.deadline = flight.deadline.and_then(|deadline| deadline.checked_add(missed));
            }
            if flight.deadline_with(self.slow_disks.extra_time(now)).is_some_and(|deadline| now >= deadline) {
                let seconds = now.saturating_duration_since(flight.submitted).as_secs();
                let error = retry::overdue(&why(), seconds, flight.is_change);
                self.fail(id, &Trouble::StreamLost, error, now, effects);
                continue;
            }
            let age = now.saturating_duration_since(flight.sent);
            let waits = flight.kind == Kind::Query { session: 0 };
            match flight.due {
                Some(due) if due > now => {
                    effects.due = Some(effects.due.map_or(due, |known| known.min(due)));
                    continue;
                }
                Some(_) => {}
                None if waits || age < self.suspicion => continue,
                None => {
                    effects.suspicious = true;
                    if age < resend_after {
                        continue;
                    }
                }
            }
            self.repeat(id, now);
        }
        self.note_wakeups(effects);
    }

    fn owes_interest(&self) -> bool {
        self.shown.is_due(&self.flights) && self.session.id() != 0
    }

    /// What the leader must learn now of the inodes that this client was shown.
    pub(crate) fn take_interest(&mut self) -> Option<pb::Interest> {
        self.owes_interest().then(|| self.shown.declare())
    }

    /// Notes who must be woken after the lock is released.
    fn note_wakeups(&mut self, effects: &mut Effects) {
        effects.room &= self.waiting_count > 0;
        if !self.outbox.is_empty() || self.keep_alive != 0 || self.owes_frame || self.owes_interest() {
            effects.waker = self.waker.take();
        }
    }
}

// A lost session is replaced. This decides what happens to the requests that were in flight.
impl Core {
    fn on_session_lost_answer(&mut self, id: u64, now: Instant, effects: &mut Effects) {
        let Some(kind) = self.flights.get_mut(id).map(|flight| flight.kind) else { return };
        match kind {
            Kind::Bound { session, .. } => {
                self.lose_session(session, now, effects);
                // The copy that got this answer was not applied. `lose_session` has failed what is no change.
                if self.flights.get_mut(id).is_some_and(|flight| flight.copies <= 1) {
                    return self.end_undone(id, ClientError::SessionLost, now, effects);
                }
                let Some(flight) = self.flights.remove(id) else { return };
                let why = "the session was lost, and the cluster does not know whether the change has happened";
                effects.done.extend(flight.waiter.map(|waiter| (waiter, Err(ClientError::Unavailable(why.into())))));
            }
            Kind::Query { session } => {
                self.lose_session(session, now, effects);
                self.ask_again(id, now);
            }
            Kind::Unbound | Kind::UnboundQuery | Kind::Read | Kind::Reopen => {
                let error = ClientError::Protocol(
                    "a request without a session got the answer that its session is lost".to_owned(),
                );
                self.fail(id, &Trouble::Garbled(String::new()), error, now, effects);
            }
        }
    }

    /// The server ended the session, so a new one is requested. Queries wait for that, and changes for their outcomes.
    /// All other mutations fail.
    pub fn lose_session(&mut self, session: u64, now: Instant, effects: &mut Effects) {
        if !self.session.is_live(session) {
            return;
        }
        // The new session may be allowed less.
        self.leases.iter().for_each(|leases| leases.void());
        self.owned_dirs.iter().for_each(|owned| owned.session_ended());
        let closing = self.session.closing;
        self.session.state = if closing { State::Over(closed()) } else { State::Lost };
        self.keep_alive = 0;
        for id in self.flights.ids() {
            match self.flights.get_mut(id).map(|flight| flight.kind) {
                Some(Kind::Bound { .. }) => self.outlive_session(id, now, effects),
                Some(Kind::Query { .. }) => self.ask_again(id, now),
                Some(Kind::Unbound | Kind::UnboundQuery | Kind::Read | Kind::Reopen) | None => {}
            }
        }
        effects.room = true;
        if closing {
            return;
        }
        warn!(session, "the metadata cluster ended the session: opening a new one");
        effects.pushes.push(pb::Push { event: Some(Event::SessionLost(pb::SessionLost { session })) });
        self.reopen(now);
    }

    fn outlive_session(&mut self, id: u64, now: Instant, effects: &mut Effects) {
        let Some(flight) = self.flights.get_mut(id) else { return };
        flight.changing = None;
        if flight.copies == 0 || !flight.is_change || self.session.closing {
            return self.end_undone(id, ClientError::SessionLost, now, effects);
        }
        // The notes of the next session replace those of the slots. So the next process cannot ask for this outcome.
        self.notes.edit(|edit| answers::note(edit, flight.answer_key(), None));
    }

    /// Requests a session again, if the last request was refused some time ago.
    fn ask_again_if_due(&mut self, now: Instant) {
        if self.session.ask_again.is_some_and(|at| now >= at) {
            self.session.ask_again = None;
            self.reopen(now);
        }
    }

    fn reopen(&mut self, now: Instant) {
        let Some(opener) = &self.session.owner else { return };
        let (op, _) = opener.open_op_of(self.pid, Some(self.session.lasting_key));
        let Some(id) = self.flights.next_id() else {
            self.session.state = State::Over(ClientError::SessionLost);
            return;
        };
        let body = pb::Mutation {
            creds: Some(pb::Creds::default()),
            op: Some(pb::mutation::Op::OpenSession(op)),
            ..Default::default()
        };
        let request = encode(id, Body::Mutation(body));
        self.launch(id, Flight::new(Kind::Reopen, request, None, Limits { began: now, wait: NO_DEADLINE }));
    }

    fn on_reopened(&mut self, outcome: Outcome, now: Instant, effects: &mut Effects) {
        if let (Some(leases), Ok(answered)) = (&self.leases, &outcome) {
            leases.restart(answered.log_index);
        }
        let reply = outcome.and_then(|answered| answered.reply.map_err(ClientError::Refused)).and_then(|reply| {
            pb::OpenSessionReply::decode(reply).map_err(|error| ClientError::Protocol(format!("open_session: {error}")))
        });
        // What this client knows of inodes, keys and objects is wrong for another volume.
        let reply = reply.and_then(|reply| match self.session.volume.is_none_or(|volume| volume == reply.volume) {
            true => Ok(reply),
            false => Err(ClientError::Failed("another volume has its name now".to_owned())),
        });
        holdfast_common::metrics::refused(reply.is_err());
        match reply {
            Ok(reply) => self.install(reply.session, self.session.lasting_key, now),
            // An administrator may grant access again.
            Err(reason @ ClientError::Refused(FsErrno::Access)) => {
                if !matches!(self.session.state, State::Over(_)) {
                    warn!("this client has no access to the volume any more: all operations fail until a new grant");
                }
                self.session.ask_again = Some(now + BARRED_PAUSE);
                self.session.state = State::Over(reason);
                self.fail_waiting_queries(effects);
            }
            Err(reason) => {
                error!(%reason, "cannot replace the lost session");
                // Another kind of error, because ENOENT for the volume must not look like ENOENT for a file.
                let reason = format!("the session was lost and cannot be replaced: {reason}");
                self.session.state = State::Over(ClientError::Failed(reason));
                self.fail_waiting_queries(effects);
            }
        }
    }

    fn fail_waiting_queries(&mut self, effects: &mut Effects) {
        let State::Over(reason) = &self.session.state else { return };
        let reason = reason.clone();
        for id in self.flights.ids() {
            if self.flights.get_mut(id).is_some_and(|f| matches!(f.kind, Kind::Query { .. })) {
                let waiter = self.flights.remove(id).and_then(|flight| flight.waiter);
                effects.done.extend(waiter.map(|waiter| (waiter, Err(reason.clone()))));
            }
        }
    }

    /// A session was opened. New mutations use it, and queries that waited for it are sent.
    pub fn install(&mut self, session: u64, key: u64, now: Instant) {
        self.notes.edit(|edit| {
            (0..self.slot_count).for_each(|slot| edit.remove::<kinds::Slot>((slot.into(), 0)));
            edit.put(kinds::ONLY, &kinds::Session { id: session, key });
        });
        self.begin_session(Live { id: session, key, slots: Slots::new(self.slot_count) }, now);
    }

    fn begin_session(&mut self, live: Live, now: Instant) {
        let session = live.id;
        info!(session, "session open");
        self.owned_dirs.iter().for_each(|owned| owned.session_began(session));
        self.session.lasting_key = live.key;
        self.session.state = State::Live(live);
        // Named at once, so that the server knows which session this stream belongs to.
        self.keep_alive = session;
        self.shown.begin();
        for id in self.flights.ids() {
            if self.flights.get_mut(id).is_some_and(|f| f.kind == Kind::Query { session: 0 }) {
                self.ask_again(id, now);
            }
        }
    }

    pub fn set_opener(&mut self, opener: Opener) {
        self.session.owner = Some(opener);
    }

    /// Sends a query again under the live session. Without one, the query waits for the next session.
    fn ask_again(&mut self, id: u64, now: Instant) {
        let (session, key) = (self.session.id(), self.session.key());
        let Some(flight) = self.flights.get_mut(id) else { return };
        flight.kind = Kind::Query { session };
        flight.due = None;
        if session == 0 {
            return;
        }
        // These are our own bytes, so they decode.
        let Ok(mut request) = pb::Request::decode(flight.request.clone()) else { return };
        if let Some(Body::Query(query)) = &mut request.body {
            (query.session, query.key) = (session, key);
        }
        flight.request = request.encode_to_vec().into();
        flight.sent = now;
        self.send(id);
    }
}

/// The error for all requests after the client has closed its session.
pub fn closed() -> ClientError {
    ClientError::Unavailable("the session is closed".to_owned())
}
