//! Proxy: whether a token is live, whether a session is the token's, and the real pieces of a file that the session
//! reaches. All three come from one state.

use super::{View, read_slices};
use crate::apply::context::Ruling;
use crate::apply::sessions::lapsed_slots;
use crate::apply::sessions::reach::reaches;
use crate::store::slot_record::LapsedSession;
use crate::store::{KvRead, StoreError, read, token_record};
use holdfast_proto::{FsErrno, pb};

pub fn answer(view: &View<'_>, query: &pb::ProxyQuery) -> Ruling<pb::ProxyReply> {
    let token = token_record::find(view.kv, &query.token)?.filter(|token| token.volume == view.volume);
    let token = token.ok_or(FsErrno::NoEnt)?;
    let mut pieces = Vec::new();
    if query.session != 0 && !(query.ino == 0 && may_take_over(view.kv, &token, query.session)?) {
        let is_own = token_record::is_live(&token) && token.sessions.contains(&query.session);
        let session = read::session(view.kv, query.session)?.filter(|_| is_own).ok_or(FsErrno::Access)?;
        let pb::ProxyQuery { ino, from, to, ahead, .. } = *query;
        if ino != 0 {
            if !reaches(view.kv, (query.session, &session), ino)? {
                return Err(FsErrno::Access.into());
            }
            pieces = read_slices::answer(view, &pb::ReadSlicesQuery { ino, from, to, ahead })?.slices;
        }
    }
    Ok(pb::ProxyReply { token: Some(token), pieces })
}

/// Whether the session has timed out, and a mount of the token may still commit its slices.
fn may_take_over(view: &dyn KvRead, token: &pb::Token, id: u64) -> Result<bool, StoreError> {
    if !token_record::is_live(token) || !LapsedSession::find(view, id)?.is_some_and(|it| it.may_be_taken_over) {
        return Ok(false);
    }
    // The token lists a session until the next one is opened.
    for listed in &token.sessions {
        let successor = read::session(view, *listed)?;
        if *listed == id || successor.map_or(Ok(false), |live| lapsed_slots::is_predecessor(view, id, &live))? {
            return Ok(true);
        }
    }
    Ok(false)
}
