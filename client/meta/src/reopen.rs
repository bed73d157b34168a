//! The part of `Core` that replaces a lost session, and decides what happens to the requests that were in flight.

use super::codec::encode;
use super::core::{Core, Effects, FOREVER, closed};
use super::flight::{Kind, Limits, Outcome};
use super::retry::Trouble;
use super::session::{Live, Owner, State};
use super::slots::Slots;
use holdfast_common::error::ClientError;
use holdfast_proto::{FsErrno, pb};
use pb::push::Event;
use pb::request::Body;
use prost::Message;
use std::time::{Duration, Instant};
use tracing::{error, info, warn};

/// Pause before the next request for a session, after access was refused.
const BARRED_PAUSE: Duration = Duration::from_secs(2);

impl Core {
    pub(super) fn on_session_lost_answer(&mut self, id: u64, now: Instant, effects: &mut Effects) {
        let Some(kind) = self.flights.get_mut(id).map(|flight| flight.kind) else { return };
        match kind {
            Kind::Bound { session, .. } => {
                self.lose_session(session, now, effects);
                // Does nothing if `lose_session` has failed it already.
                let lost = Trouble::Garbled(String::new());
                self.fail(id, &lost, ClientError::SessionLost, now, effects);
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

    /// The server ended the session. Its mutations fail, its queries wait, and a new session is requested.
    pub fn lose_session(&mut self, session: u64, now: Instant, effects: &mut Effects) {
        if !self.session.is_live(session) {
            return;
        }
        // The new session may be allowed less.
        self.leases.iter().for_each(|leases| leases.void());
        self.ahead.iter().for_each(|ahead| ahead.begin(0));
        let closing = self.session.closing;
        self.session.state = if closing { State::Over(closed()) } else { State::Lost };
        self.keep_alive = 0;
        for id in self.flights.ids() {
            match self.flights.get_mut(id).map(|flight| flight.kind) {
                Some(Kind::Bound { .. }) => {
                    let waiter = self.flights.remove(id).and_then(|flight| flight.waiter);
                    effects.done.extend(waiter.map(|waiter| (waiter, Err(ClientError::SessionLost))));
                }
                Some(Kind::Query { .. }) => self.ask_again(id, now),
                Some(Kind::Unbound | Kind::UnboundQuery | Kind::Read | Kind::Reopen) | None => {}
            }
        }
        effects.room = true;
        if closing {
            return;
        }
        warn!(session, "the metadata cluster ended the session; its operations fail, and a new session is opened");
        effects.pushes.push(pb::Push { event: Some(Event::SessionLost(pb::SessionLost { session })) });
        self.reopen(now);
    }

    /// Requests a session again, if the last request was refused some time ago.
    pub(super) fn ask_again_if_due(&mut self, now: Instant) {
        if self.session.ask_again.is_some_and(|at| now >= at) {
            self.session.ask_again = None;
            self.reopen(now);
        }
    }

    fn reopen(&mut self, now: Instant) {
        let Some(owner) = &self.session.owner else { return };
        let (op, key) = owner.open_op();
        self.session.next_key = key;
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
        self.launch(id, Kind::Reopen, request, None, Limits { began: now, wait: FOREVER }, true);
    }

    pub(super) fn on_reopened(&mut self, outcome: Outcome, now: Instant, effects: &mut Effects) {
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
        match reply {
            Ok(reply) => self.install(reply.session, self.session.next_key, now),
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
        info!(session, "session open");
        self.ahead.iter().for_each(|ahead| ahead.begin(session));
        self.session.state = State::Live(Live { id: session, key, slots: Slots::new(self.slot_count) });
        // Named at once, so that the server knows which session this stream belongs to.
        self.keep_alive = session;
        for id in self.flights.ids() {
            if self.flights.get_mut(id).is_some_and(|f| f.kind == Kind::Query { session: 0 }) {
                self.ask_again(id, now);
            }
        }
    }

    pub fn set_owner(&mut self, owner: Owner) {
        self.session.owner = Some(owner);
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
        self.outbox.push_back(flight.request.clone());
    }
}
