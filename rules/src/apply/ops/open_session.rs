//! Open session: creates a client's session of one volume. Idempotent by uuid while the session lives, so a client may
//! retry after a lost reply.

use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::access;
use crate::store::records::{Access, Session, SessionDetails, SessionRef};
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb, session_key};

/// Session ids are the upper half of slice ids.
const SESSION_MAX: u64 = u32::MAX as u64;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::OpenSessionOp) -> Ruling<pb::OpenSessionReply> {
    let uuid: [u8; 16] = op.uuid[..].try_into().map_err(|_| FsErrno::Inval)?;
    let access = access::of(txn, &op.identity, &op.volume)?.ok_or(FsErrno::Access)?;
    let volume = read::volume_named(txn, &op.volume)?.ok_or(FsErrno::NoEnt)?;
    let key = session_key::stored(&uuid, &op.identity);
    let path = access::path_of(txn, &op.identity, &op.volume)?;
    cx.volume = volume;
    if let Some(session) = read::session_of_uuid(txn, &uuid)? {
        if cx.supports(Feature::CopiedSessions) && is_of_another(txn, session, op)? {
            return Err(FsErrno::Exist.into());
        }
        return repeated(txn, session, (volume, key), path);
    }
    let mut counters = read::counters(txn)?;
    let session = counters.next_session;
    if session > SESSION_MAX {
        return Err(FsErrno::NoSpc.into());
    }

    counters.next_session += 1;
    let info = pb::SessionInfo {
        session,
        host: op.host.clone(),
        mountpoint: op.mountpoint.clone(),
        pid: op.pid,
        version: op.version.clone(),
        opened: Some(cx.now.into()),
        volume,
        identity: op.identity.clone(),
        read_only: access.read_only,
        root: access.root,
    };
    let record = Session { volume, opened_index: cx.log_index, watermark: cx.log_index, key, access };
    txn.put(&keys::counters(), &counters);
    txn.put(&keys::session(session), &record);
    txn.put(&keys::session_info(session), &SessionDetails { uuid, info });
    txn.put(&keys::session_uuid(&uuid), &SessionRef(session));
    Ok(reply(session, &record, path))
}

/// Whether another process has opened the session. Forked clients of version 0.3 draw the same uuid.
fn is_of_another(txn: &Txn<'_>, session: u64, op: &pb::OpenSessionOp) -> Result<bool, StoreError> {
    let first = read::session_details(txn, session)?.map(|details| details.info);
    Ok(first.is_some_and(|first| (&first.host, &first.mountpoint, first.pid) != (&op.host, &op.mountpoint, op.pid)))
}

/// `path`: of the directory to which the session is limited.
fn reply(session: u64, record: &Session, path: String) -> pb::OpenSessionReply {
    let Access { root, read_only } = record.access;
    pb::OpenSessionReply { session, volume: record.volume, root, read_only, path }
}

/// The uuid has a session already. EEXIST if that one is of another volume or of another client: no two clients may
/// share a uuid.
fn repeated(txn: &Txn<'_>, session: u64, wanted: (u32, u64), path: String) -> Ruling<pb::OpenSessionReply> {
    let record = read::session(txn, session)?
        .ok_or_else(|| StoreError::Damaged { what: "session", detail: format!("{session} is named but not there") })?;
    if (record.volume, record.key) != wanted {
        return Err(FsErrno::Exist.into());
    }
    Ok(reply(session, &record, path))
}
