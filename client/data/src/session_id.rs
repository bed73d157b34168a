//! The id of a session. `Meta`, messages and notes have it as a bare `u64`: it is converted where those are called,
//! built or read, and nowhere else.

use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::Meta;
use holdfast_notes::kinds::Holder;
use holdfast_proto::{pb, slice_id};
use std::fmt;

/// The number of a client's session in the cluster. It is printed as the bare number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(u64);

impl SessionId {
    /// Stands in place of a session that is absent.
    pub const NONE: SessionId = SessionId(0);

    pub const fn new(number: u64) -> SessionId {
        SessionId(number)
    }

    pub const fn get(self) -> u64 {
        self.0
    }

    /// The session that the client has now.
    pub fn of(meta: &Meta) -> SessionId {
        SessionId(meta.session())
    }

    /// The session that has given out this slice id.
    pub(crate) fn of_slice(id: u64) -> SessionId {
        SessionId(slice_id::session(id))
    }

    /// Waits until the client has replaced this session, which is lost. It asks about `ino` for that.
    ///
    /// # Errors
    /// The client still has this session.
    pub async fn await_next(self, meta: &Meta, ino: Ino) -> Result<(), ClientError> {
        meta.await_next_session(self.0, ino.get()).await
    }
}

/// The messages and notes that name a session, and are passed around as they are.
pub trait HasSession {
    fn session(&self) -> SessionId;
}

impl HasSession for Holder {
    fn session(&self) -> SessionId {
        SessionId(self.session)
    }
}

impl HasSession for pb::LockHeld {
    fn session(&self) -> SessionId {
        SessionId(self.session)
    }
}

impl HasSession for pb::SessionLost {
    fn session(&self) -> SessionId {
        SessionId(self.session)
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, formatter)
    }
}
