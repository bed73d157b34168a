//! The client's session: none yet, live, lost or over. A new session with a new uuid replaces a lost one at once.

use super::slots::Slots;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::{pb, session_key, version};
use std::time::Instant;

/// Who opens sessions, and for which volume.
#[derive(Clone, Debug)]
pub struct Opener {
    pub volume: String,
    pub host: String,
    pub mountpoint: String,
}

impl Opener {
    /// A request for a session, and the key of that session. It can be repeated, because the same uuid means the same
    /// session.
    pub fn open_op(&self) -> (pb::OpenSessionOp, u64) {
        self.open_op_of(std::process::id(), None)
    }

    /// The same for the process that `holdfast status` shall name. `key`: that of the session which the new one
    /// replaces. With the same key, the new session may commit the slices of the old one.
    pub(crate) fn open_op_of(&self, pid: u32, key: Option<u64>) -> (pb::OpenSessionOp, u64) {
        let uuid = random::bytes::<16>();
        let uuid = key.map_or(uuid, |key| session_key::uuid_with(key, uuid));
        let op = pb::OpenSessionOp {
            uuid: Bytes::copy_from_slice(&uuid),
            volume: self.volume.clone(),
            host: self.host.clone(),
            mountpoint: self.mountpoint.clone(),
            pid,
            version: version::BUILD.to_owned(),
            // The node fills this in, from our certificate.
            identity: String::new(),
            node: None,
        };
        (op, session_key::of_uuid(&uuid))
    }
}

/// A session that the server knows.
#[derive(Debug)]
pub struct Live {
    pub id: u64,
    /// Secret that proves to the server that the session is ours.
    pub key: u64,
    pub slots: Slots,
}

/// The state of the session.
#[derive(Debug, Default)]
pub enum State {
    /// Not opened yet.
    #[default]
    None,
    Live(Live),
    /// The server ended it. A new session is being opened.
    Lost,
    /// There is no session: we closed it, or a new one was refused. All operations get this error.
    Over(ClientError),
}

/// The session, and how to open the next one.
#[derive(Debug, Default)]
pub struct Session {
    pub state: State,
    pub owner: Option<Opener>,
    /// Id of the volume of the first session. Another volume may get its name.
    pub volume: Option<u32>,
    /// We are closing the session, so it is not replaced.
    pub closing: bool,
    /// The key of the last live session. The session that replaces it gets the same one.
    pub lasting_key: u64,
    /// When to request a session again, after access was refused.
    pub ask_again: Option<Instant>,
    /// What only this client has. Each keep-alive repeats it, so a new leader learns it too.
    pub unsaved: Option<pb::Unsaved>,
}

impl Session {
    /// Id of the live session, else 0.
    pub fn id(&self) -> u64 {
        match &self.state {
            State::Live(live) => live.id,
            State::None | State::Lost | State::Over(_) => 0,
        }
    }

    /// Key of the live session, else 0.
    pub fn key(&self) -> u64 {
        if let State::Live(live) = &self.state { live.key } else { 0 }
    }

    /// Id and key of the live session.
    pub fn live(&self) -> Option<(u64, u64)> {
        if let State::Live(live) = &self.state { Some((live.id, live.key)) } else { None }
    }

    /// None: `id` is not the live one.
    pub fn live_mut(&mut self, id: u64) -> Option<&mut Live> {
        self.for_mutation().ok().filter(|live| live.id == id)
    }

    /// Whether `id` is the live one.
    pub fn is_live(&self, id: u64) -> bool {
        id != 0 && self.id() == id
    }

    /// The session for a new mutation.
    ///
    /// # Errors
    /// No session is live. A mutation does not wait for the next session: it may belong to something that began under
    /// the lost one, and must not take effect under another (promise 5).
    pub fn for_mutation(&mut self) -> Result<&mut Live, ClientError> {
        match &mut self.state {
            State::Live(live) => Ok(live),
            State::Lost => Err(ClientError::SessionLost),
            State::Over(error) => Err(error.clone()),
            State::None => Err(ClientError::Protocol("no session is open".to_owned())),
        }
    }

    /// The session for a new query, and its key. 0 if the query must wait for the next session.
    pub fn for_query(&self) -> Result<(u64, u64), ClientError> {
        match &self.state {
            State::Live(live) => Ok((live.id, live.key)),
            State::Lost => Ok((0, 0)),
            State::Over(error) => Err(error.clone()),
            State::None => Err(ClientError::Protocol("no session is open".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_request_for_a_session_has_its_own_uuid() {
        let opener = Opener { volume: "v".into(), host: "h".into(), mountpoint: "/m".into() };
        let ((first, key), (second, other_key)) = (opener.open_op(), opener.open_op());
        assert_eq!(first.uuid.len(), 16);
        assert!(first.uuid != second.uuid && key != other_key);
    }

    #[test]
    fn between_two_sessions_mutations_fail_and_queries_wait() {
        let mut session = Session { state: State::Lost, ..Default::default() };
        assert_eq!(session.for_mutation().unwrap_err(), ClientError::SessionLost);
        assert_eq!(session.for_query(), Ok((0, 0)));
        assert!(!session.is_live(0));
    }

    #[test]
    fn after_the_end_everything_gets_the_reason() {
        let reason = ClientError::Unavailable("unmounted".into());
        let mut session = Session { state: State::Over(reason.clone()), ..Default::default() };
        assert_eq!(session.for_mutation().unwrap_err(), reason);
        assert_eq!(session.for_query(), Err(reason));
    }
}
