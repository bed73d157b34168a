//! On whose behalf a mutation is sent. It is an argument, so that no new task can lose it.

use crate::cancellation::{Cancellation, is_change};
use holdfast_common::error::ClientError;
use holdfast_notes::Request;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::mutation::Op;

#[derive(Clone, Copy, Debug)]
pub struct MutationContext<'a> {
    /// The answer is noted under it, so that the mutation happens once if the next process gets the request again.
    pub request: Option<&'a Request>,
    /// The work was allowed under this session, and must not take effect under the next. None: any will do.
    pub session: Option<u64>,
    pub cancellation: Option<&'a Cancellation>,
}

impl<'a> MutationContext<'a> {
    /// What the client does for itself.
    pub const NONE: Self = MutationContext { request: None, session: None, cancellation: None };

    pub fn pinned_to(self, session: Option<u64>) -> Self {
        MutationContext { session, ..self }
    }

    /// # Errors
    /// The work is pinned to another session than this one.
    pub fn check_session(self, session: u64) -> Result<u64, ClientError> {
        if self.session.is_none_or(|pinned| pinned == session) { Ok(session) } else { Err(ClientError::SessionLost) }
    }

    /// # Errors
    /// EIO: the work is cancelled, and may change nothing.
    pub fn check_cancelled(self) -> Result<(), ClientError> {
        if self.cancellation.is_some_and(Cancellation::is_cancelled) { Err(FsErrno::Io.into()) } else { Ok(()) }
    }

    /// The cancellation that covers this mutation.
    pub fn cancellation_of(self, op: &Op) -> Option<&'a Cancellation> {
        self.cancellation.filter(|_| is_change(op))
    }
}
