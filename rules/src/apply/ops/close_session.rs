//! Close session: a client leaves. The reply is not stored. A retry finds that the session is lost, which is what the
//! client wanted.

use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::sessions::session;
use crate::store::{read, txn::Txn};
use holdfast_proto::pb;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, _op: &pb::CloseSessionOp) -> Ruling<pb::Empty> {
    let Some(record) = read::session(txn, cx.session)? else {
        return Err(Stop::Failed(pb::FailureCode::SessionLost));
    };
    session::end(txn, cx, cx.session, &record)?;
    Ok(pb::Empty {})
}
