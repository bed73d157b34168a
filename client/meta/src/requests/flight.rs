//! Pure: the table of requests in flight, by request id. An id has the place in the table and a counter. So a lookup is
//! an index and a comparison, and an answer that comes twice finds nothing.

use super::slots::Ticket;
use crate::cancellation::Cancellation;
use crate::leases::Changing;
use crate::outcome::{Limits, Waiter};
use bytes::Bytes;
use holdfast_notes::Key;
use std::time::{Duration, Instant};

/// Maximum number of requests in flight, queries and mutations together.
pub const FLIGHTS_MAX: usize = 8192;
const PLACE_BITS: u32 = 16;
const _: () = assert!(FLIGHTS_MAX < 1 << PLACE_BITS);

/// How a request belongs to the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A mutation of the session.
    Bound { session: u64, ticket: Ticket },
    /// A mutation without a session. It is idempotent by itself.
    Unbound,
    /// A query of the session. Session 0: it waits for the session that replaces a lost one.
    Query { session: u64 },
    /// A query without a session.
    UnboundQuery,
    /// A query to a follower. If it fails in any way, the caller asks the leader.
    Read,
    /// Our own request for a session that replaces a lost one. No caller waits for it.
    Reopen,
}

/// One request in flight.
#[derive(Debug)]
pub struct Flight {
    pub kind: Kind,
    /// The encoded pb::Request. A retry sends the same bytes.
    pub request: Bytes,
    /// None if the caller gave up. The request stays here until its slot is resolved.
    pub waiter: Option<Waiter>,
    /// What the request may change in the cache.
    pub changing: Option<Changing>,
    /// Where its answer is noted.
    pub answer: Option<Key>,
    /// It changes files for a program, so its outcome is needed also if its session is lost.
    pub is_change: bool,
    pub cancellation: Option<Cancellation>,
    /// How often it was given to a stream.
    pub copies: u32,
    pub submitted: Instant,
    pub sent: Instant,
    pub deadline: Option<Instant>,
    /// Number of failures so far.
    pub attempts: u32,
    /// When to send it again, during a backoff.
    pub due: Option<Instant>,
}

impl Flight {
    pub fn new(kind: Kind, request: Bytes, waiter: Option<Waiter>, Limits { began, wait }: Limits) -> Flight {
        Flight {
            kind,
            request,
            waiter,
            changing: None,
            answer: None,
            is_change: false,
            cancellation: None,
            copies: 0,
            submitted: began,
            sent: began,
            deadline: began.checked_add(wait),
            attempts: 0,
            due: None,
        }
    }

    fn has_caller(&self) -> bool {
        self.waiter.as_ref().is_some_and(|waiter| !waiter.is_closed())
    }

    /// Whether it can be forgotten: a cancelled mutation, or a query that nobody waits for.
    pub(super) fn is_unwanted(&self) -> bool {
        match self.kind {
            Kind::Bound { .. } => self.cancellation.as_ref().is_some_and(Cancellation::is_cancelled),
            Kind::Query { .. } => self.copies == 0 && !self.has_caller(),
            Kind::Unbound | Kind::UnboundQuery | Kind::Read | Kind::Reopen => false,
        }
    }

    /// Where its answer is noted, as long as the caller waits. The caller removes that note.
    pub fn answer_key(&self) -> Option<Key> {
        self.answer.filter(|_| self.has_caller())
    }

    /// A query to a follower gets no extra time, because the leader can answer it.
    pub(super) fn deadline_with(&self, extra_time: Duration) -> Option<Instant> {
        if self.kind == Kind::Read { self.deadline } else { self.deadline?.checked_add(extra_time) }
    }

    /// Returns a copy for the stream. None: the mutation is cancelled.
    pub(super) fn next_copy(&mut self) -> Option<Bytes> {
        if !self.cancellation.as_ref().is_none_or(Cancellation::try_send) {
            return None;
        }
        self.copies += 1;
        Some(self.request.clone())
    }
}

/// All requests in flight.
#[derive(Debug, Default)]
pub struct Flights {
    places: Vec<Option<(u64, Flight)>>,
    vacant: Vec<u32>,
    counter: u64,
}

impl Flights {
    pub fn len(&self) -> usize {
        self.places.len() - self.vacant.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The id for the next request, for `insert`. None if the table is full.
    pub fn next_id(&self) -> Option<u64> {
        let place = match self.vacant.last() {
            Some(&place) => place as usize,
            None => self.places.len(),
        };
        (place < FLIGHTS_MAX).then(|| (self.counter + 1) << PLACE_BITS | place as u64)
    }

    /// Adds a request under the id from `next_id`.
    pub fn insert(&mut self, id: u64, flight: Flight) {
        debug_assert_eq!(self.next_id(), Some(id));
        self.counter += 1;
        match self.vacant.pop() {
            Some(place) => self.places[place as usize] = Some((id, flight)),
            None => self.places.push(Some((id, flight))),
        }
    }

    pub fn get_mut(&mut self, id: u64) -> Option<&mut Flight> {
        match self.places.get_mut(place_of(id)) {
            Some(Some((found, flight))) if *found == id => Some(flight),
            _ => None,
        }
    }

    pub fn remove(&mut self, id: u64) -> Option<Flight> {
        let entry = self.places.get_mut(place_of(id))?.take_if(|(found, _)| *found == id)?;
        self.vacant.push(place_of(id) as u32);
        Some(entry.1)
    }

    /// All ids, in the order of submission.
    pub fn ids(&self) -> Vec<u64> {
        let mut ids: Vec<u64> = self.iter().map(|(id, _)| id).collect();
        ids.sort_unstable();
        ids
    }

    /// Whether a mutation is still under way although its caller gave up.
    pub fn has_abandoned(&self) -> bool {
        let is_abandoned =
            |flight: &Flight| !flight.has_caller() || flight.cancellation.iter().any(Cancellation::came_too_late);
        self.iter().any(|(_, flight)| matches!(flight.kind, Kind::Bound { .. }) && is_abandoned(flight))
    }

    pub fn iter(&self) -> impl Iterator<Item = (u64, &Flight)> {
        self.places.iter().flatten().map(|(id, flight)| (*id, flight))
    }
}

pub(super) fn place_of(id: u64) -> usize {
    (id & ((1 << PLACE_BITS) - 1)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flight() -> Flight {
        Flight::new(Kind::Unbound, Bytes::new(), None, Limits { began: Instant::now(), wait: Duration::MAX })
    }

    fn add(flights: &mut Flights) -> u64 {
        let id = flights.next_id().unwrap();
        flights.insert(id, flight());
        id
    }

    #[test]
    fn an_answer_that_comes_twice_finds_nothing() {
        let mut flights = Flights::default();
        let first = add(&mut flights);
        assert!(flights.remove(first).is_some());
        let second = add(&mut flights);
        assert_eq!(place_of(first), place_of(second));
        assert!(flights.remove(first).is_none());
        assert!(flights.get_mut(first).is_none());
        assert!(flights.get_mut(second).is_some());
        assert_eq!(flights.len(), 1);
    }

    #[test]
    fn ids_from_elsewhere_find_nothing() {
        let mut flights = Flights::default();
        add(&mut flights);
        for id in [0, 1, u64::MAX, 77 << PLACE_BITS] {
            assert!(flights.remove(id).is_none(), "{id}");
        }
    }

    #[test]
    fn ids_come_in_order_of_submission_whatever_place_they_took() {
        let mut flights = Flights::default();
        let first = add(&mut flights);
        let second = add(&mut flights);
        flights.remove(first);
        let third = add(&mut flights);
        assert_eq!(flights.ids(), [second, third]);
    }

    #[test]
    fn the_table_is_bounded() {
        let mut flights = Flights::default();
        let ids: Vec<u64> = (0..FLIGHTS_MAX).map(|_| add(&mut flights)).collect();
        assert_eq!(flights.next_id(), None);
        flights.remove(ids[5]);
        assert!(flights.next_id().is_some());
    }
}
