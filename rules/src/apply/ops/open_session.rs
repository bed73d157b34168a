//! Open session: creates a client's session of one volume. Idempotent by uuid while the session lives, so a client may
//! retry after a lost reply.

use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::access;
use crate::apply::tokens::holder::Holder;
use crate::store::records::{Access, Session, SessionDetails, SessionRef};
use crate::store::{StoreError, gap_record, keys, read, token_record, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::TOKEN_SESSIONS_MAX;
use holdfast_proto::{FsErrno, pb, replicas, session_key};

/// Session ids are the upper half of slice ids.
const SESSION_MAX: u64 = u32::MAX as u64;
/// The first gap of a cluster is drawn from so many sizes. Later ones shrink, so that a thousand gaps take less than
/// half of the `SESSIONS_SKIPPED` numbers that keep the cluster apart from a restored one.
const FIRST_SPAN: u64 = 16_384;
/// After so many gaps the span is a half, after twice as many a third, and so on.
const HALVING_GAPS: u64 = 8;
/// The texts with which a token describes its session.
const TOKEN_TEXT_BYTES_MAX: usize = 8192;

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
    let token = Holder::named(txn, &op.identity)?.map(|holder| with_room(txn, holder.0, op)).transpose()?;
    if let Some(node) = op.node.filter(|_| cx.supports(Feature::SessionGaps)) {
        skip_once(txn, cx, node)?;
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
    if let Some(mut token) = token {
        token.sessions.push(session);
        token_record::save(txn, &token)?;
    }
    Ok(reply(session, &record, path))
}

/// A token without the sessions that have ended. EBUSY: it may not have another one.
fn with_room(txn: &Txn<'_>, mut token: pb::Token, op: &pb::OpenSessionOp) -> Ruling<pb::Token> {
    if op.host.len() + op.mountpoint.len() + op.version.len() > TOKEN_TEXT_BYTES_MAX {
        return Err(FsErrno::NameTooLong.into());
    }
    for session in std::mem::take(&mut token.sessions) {
        token.sessions.extend(read::session(txn, session)?.map(|_| session));
    }
    if token.sessions.len() < TOKEN_SESSIONS_MAX { Ok(token) } else { Err(FsErrno::Busy.into()) }
}

/// Skips a random range of numbers, once for each run of a node. The node may have started from a copy of a disk, and
/// the original would name its objects by the same numbers.
fn skip_once(txn: &mut Txn<'_>, cx: &Context<'_>, node: pb::NodeProcess) -> Result<(), StoreError> {
    let in_ms = |time| replicas::position(0, time).time_ms;
    let created = read::settings(txn, cx.volume)?.created.unwrap_or_default();
    let volume_age_ms = in_ms(cx.now.into()).saturating_sub(in_ms(created));
    // The disk from which the node has started did not have such a volume.
    let is_new_volume = u64::try_from(volume_age_ms).is_ok_and(|age_ms| age_ms < node.uptime_ms);
    let gaps = gap_record::all(txn)?;
    if is_new_volume || gaps.iter().any(|gap| gap.process == node.id) {
        return Ok(());
    }
    let start = read::counters(txn)?.next_session;
    let span = FIRST_SPAN * HALVING_GAPS / (HALVING_GAPS + gaps.len() as u64);
    // The fixed part keeps clear of an original that runs on without a gap.
    let end = (start + span / 8 + node.id % span).min(gap_record::END_MAX);
    gap_record::skip(txn, pb::SessionGap { start, end, log_index: cx.log_index, process: node.id })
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
