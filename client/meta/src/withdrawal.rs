//! Takes back the mutations of a caller that no longer waits for them (docs/internals/killed-calls.md).
//!
//! Invariant: each copy of such a mutation expires, and none is sent after the withdrawal. So once the last copy has
//! expired, the leader has either queued the mutation for its log, or never will.

use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::op::{Sender, op_sender};
use holdfast_proto::pb::mutation::Op;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::Instant;

tokio::task_local! {
    static CURRENT: Withdrawal;
}

/// The means to withdraw the mutations of one piece of work. Clones refer to the same work.
#[derive(Clone, Debug, Default)]
pub struct Withdrawal(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_withdrawn: bool,
    last_begun: Option<Instant>,
    last_expiry: Option<Instant>,
}

impl Withdrawal {
    /// Runs work whose mutations this can withdraw. A withdrawn mutation that has not happened ends with a refusal.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Returns when the last copy that was sent expires.
    pub fn withdraw(&self) -> Option<Instant> {
        let mut state = self.0.lock();
        state.is_withdrawn = true;
        state.last_expiry
    }

    pub fn is_withdrawn(&self) -> bool {
        self.0.lock().is_withdrawn
    }

    /// When the newest mutation was first sent. None: the work has sent nothing.
    pub fn last_begun(&self) -> Option<Instant> {
        self.0.lock().last_begun
    }

    /// Records the first copy of a mutation. False: it must not be sent.
    pub fn begin(&self, expiry: Instant) -> bool {
        let may_send = self.renew(expiry);
        if may_send {
            self.0.lock().last_begun = Some(Instant::now());
        }
        may_send
    }

    /// Records a further copy. False: it must not be sent.
    pub fn renew(&self, expiry: Instant) -> bool {
        let mut state = self.0.lock();
        if !state.is_withdrawn {
            state.last_expiry = state.last_expiry.max(Some(expiry));
        }
        !state.is_withdrawn
    }
}

/// The withdrawal that covers this mutation of the current work. Locks and clean-ups must happen in any case.
pub fn covering(op: &Op) -> Option<Withdrawal> {
    let is_change = op_sender(op) == Sender::User && !matches!(op, Op::CancelClone(_));
    CURRENT.try_with(|current| is_change.then(|| current.clone())).ok()?
}

/// # Errors
/// EIO: the current work is withdrawn, and may change nothing more.
pub fn check() -> Result<(), ClientError> {
    match CURRENT.try_with(Withdrawal::is_withdrawn) {
        Ok(true) => Err(FsErrno::Io.into()),
        Ok(false) | Err(_) => Ok(()),
    }
}
