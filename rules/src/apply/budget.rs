//! Budget: how much the requests of one log entry may cost beyond their lists. A unit is a directory that a check of a
//! grant passes, or an item or piece that a step of `--writeback` handles.
//!
//! The leader cannot bound this before the proposal, because an earlier mutation of the same entry may deepen a tree.
//! The units are part of the rules: all versions must count them alike.

use super::context::Stop;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::REQUEST_WALK_MAX;
use holdfast_proto::{FsErrno, pb};

const ENTRY_MAX: usize = 2 * REQUEST_WALK_MAX;
/// Each request gets so much, whatever those before it have spent. That is enough for an ordinary one.
const REQUEST_MIN: usize = 128;

#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// None: nothing is limited.
    entry_left: Option<usize>,
    request_left: usize,
    /// The request would get no more in a later entry.
    has_got_all: bool,
}

impl Budget {
    pub(crate) const UNLIMITED: Budget = Budget { entry_left: None, request_left: usize::MAX, has_got_all: true };
    /// For a request that comes alone, such as a query.
    pub(crate) const OF_REQUEST: Budget =
        Budget { entry_left: Some(ENTRY_MAX), request_left: REQUEST_WALK_MAX, has_got_all: true };

    pub(crate) fn of_entry(level: u32) -> Budget {
        if Feature::RequestBudgets.is_at(level) { Budget::OF_REQUEST } else { Budget::UNLIMITED }
    }

    pub fn begin_request(&mut self) {
        if let Some(left) = self.entry_left {
            self.request_left = left.clamp(REQUEST_MIN, REQUEST_WALK_MAX);
            self.has_got_all = self.request_left == REQUEST_WALK_MAX;
        }
    }

    pub fn spend(&mut self, units: usize) {
        if let Some(left) = &mut self.entry_left {
            *left = left.saturating_sub(units);
            self.request_left = self.request_left.saturating_sub(units);
        }
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.request_left == 0
    }

    /// For a request that needs more. Its client sends it again, unless that would not help.
    pub fn refusal(&self) -> Stop {
        if self.has_got_all { FsErrno::Loop.into() } else { Stop::Failed(pb::FailureCode::Unavailable) }
    }
}
