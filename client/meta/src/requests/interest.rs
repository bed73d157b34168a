//! Pure: which inodes this client was shown, and when it says so. A leader that knows them does not ask this client
//! about other removed files, and does not wait for it (metad/src/background/orphan_reclaim.rs).

use super::flight::{Flights, Kind, place_of};
use bytes::Bytes;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::interest::Interest;
use holdfast_proto::pb;
use holdfast_rules::query::shown::Shows;

#[derive(Debug, Default)]
pub(crate) struct Shown {
    interest: Interest,
    /// What the answer to each request in flight will show, by its place.
    expected: Vec<Shows>,
    /// An earlier process of the mount was shown inodes that this one does not know of.
    has_unknown_past: bool,
    /// The leader may not know the interest.
    is_owed: bool,
    /// Followers answer queries, and the leader does not learn what they show.
    is_hidden: bool,
}

impl Shown {
    pub fn new(asks_followers: bool) -> Shown {
        Shown { is_hidden: asks_followers, ..Shown::default() }
    }

    pub fn expect(&mut self, id: u64, shows: Shows) {
        self.expected.resize(self.expected.len().max(place_of(id) + 1), Shows::Nothing);
        self.expected[place_of(id)] = shows;
    }

    pub fn answered(&mut self, id: u64, reply: &Bytes) {
        let shows = self.expected.get_mut(place_of(id)).map(std::mem::take).unwrap_or_default();
        shows.ranges(reply).into_iter().for_each(|range| self.interest.add(range));
    }

    pub fn inherit(&mut self) {
        self.has_unknown_past = true;
    }

    /// There is a new stream, or a new session.
    pub fn begin(&mut self) {
        self.is_owed = true;
        if bugs::planted(Bug::ForgottenInterest) {
            self.interest = Interest::default();
        }
    }

    /// The leader does not know the interest, and all inodes so far are below `end`.
    pub fn asked(&mut self, end: u64, flights: &Flights) {
        // A mutation of the earlier process may still make a later inode.
        if self.has_unknown_past && !flights.iter().any(|(_, flight)| matches!(flight.kind, Kind::Bound { .. })) {
            self.interest.add((0, end.saturating_sub(1)));
            self.has_unknown_past = false;
        }
        self.is_owed = true;
    }

    /// A mutation that went to an earlier leader may have opened a file there. Only its answer says which.
    pub fn is_due(&self, flights: &Flights) -> bool {
        let is_retried = || flights.iter().any(|(_, it)| matches!(it.kind, Kind::Bound { .. }) && it.attempts > 0);
        self.is_owed && !self.is_hidden && !self.has_unknown_past && !is_retried()
    }

    pub fn declare(&mut self) -> pb::Interest {
        self.is_owed = false;
        self.interest.to_wire()
    }
}
