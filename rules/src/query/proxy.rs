//! Proxy: whether a token is live, whether a session is the token's, and the real pieces of a file that the session
//! reaches. All three come from one state.

use super::{View, read_slices};
use crate::apply::context::Ruling;
use crate::apply::sessions::reach::reaches;
use crate::store::{read, token_record};
use holdfast_proto::{FsErrno, pb};

pub fn answer(view: &View<'_>, query: &pb::ProxyQuery) -> Ruling<pb::ProxyReply> {
    let token = token_record::find(view.kv, &query.token)?.filter(|token| token.volume == view.volume);
    let token = token.ok_or(FsErrno::NoEnt)?;
    let mut pieces = Vec::new();
    if query.session != 0 {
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
