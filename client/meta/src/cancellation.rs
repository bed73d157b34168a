//! Cancels the changes of a caller that no longer waits, unless one was sent
//! (client/vfs/src/ops/killable/killed-calls.md).
//!
//! Invariant: either no mutation of the work ever leaves this client, or none is held back.

use holdfast_proto::op::{Sender, op_sender};
use holdfast_proto::pb::mutation::Op;
use parking_lot::Mutex;
use std::sync::Arc;

/// The means to cancel the mutations of one piece of work, which end with EIO then. Clones refer to the same work.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<Mutex<State>>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unsent,
    Sent,
    Cancelled,
    /// The cancellation came after a mutation was sent.
    TooLate,
}

impl Cancellation {
    /// False: a mutation may have reached a leader, so the work goes on.
    pub fn cancel(&self) -> bool {
        let mut state = self.0.lock();
        *state = match *state {
            State::Unsent | State::Cancelled => State::Cancelled,
            State::Sent | State::TooLate => State::TooLate,
        };
        *state == State::Cancelled
    }

    /// Call it before a mutation is sent. False: it must not be.
    pub fn try_send(&self) -> bool {
        let mut state = self.0.lock();
        if *state == State::Unsent {
            *state = State::Sent;
        }
        *state != State::Cancelled
    }

    pub fn is_cancelled(&self) -> bool {
        *self.0.lock() == State::Cancelled
    }

    pub fn came_too_late(&self) -> bool {
        *self.0.lock() == State::TooLate
    }
}

/// Whether a mutation changes files for a program. All others concern locks and clean-ups.
pub fn is_change(op: &Op) -> bool {
    op_sender(op) == Sender::User && !matches!(op, Op::CancelClone(_))
}
