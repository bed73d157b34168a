//! The answers to mutations, as notes. A request of the kernel that comes again in the next process gets the answer of
//! its first try, so its mutation happens once.

use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_notes::kinds::{self, Answer};
use holdfast_notes::{Edit, Key, Request};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::pb;
use holdfast_proto::pb::mutation::Op;

/// What tells the mutations of one request apart. None: repeating this one does no harm.
fn tag(op: &Op) -> Option<u64> {
    match op {
        // It is a request of its own.
        Op::CommitWrite(_) => return Some(0),
        Op::Create(_) | Op::Mkdir(_) | Op::Mknod(_) | Op::Symlink(_) | Op::Link(_) | Op::Relink(_) => {}
        Op::Unlink(_) | Op::Rmdir(_) | Op::Rename(_) | Op::SetXattr(_) | Op::RemoveXattr(_) => {}
        Op::Setattr(_) | Op::Fallocate(_) | Op::CopyFileRange(_) | Op::Untrash(_) => {}
        Op::BeginClone(_) | Op::ContinueClone(_) | Op::FinishClone(_) | Op::RemoveSnapshot(_) => {}
        _ => return None,
    }
    // The remover is left out: it is looked up in /proc, so the next server may find another one for the same request.
    let op = match op {
        Op::Unlink(op) => &Op::Unlink(pb::UnlinkOp { remover: None, ..op.clone() }),
        Op::Rmdir(op) => &Op::Rmdir(pb::RmdirOp { remover: None, ..op.clone() }),
        other => other,
    };
    let mut bytes = Vec::with_capacity(op.encoded_len());
    op.encode(&mut bytes);
    // FNV-1a, because the next release must get the same number.
    Some(bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)))
}

/// Where the answer to this mutation of a request is noted.
pub fn key(request: Option<&Request>, op: &Op) -> Option<Key> {
    request.filter(|request| request.id().is_some())?.key::<Answer>(tag(op)?)
}

/// The answer that an earlier process has got. None: the mutation has not happened.
pub fn earlier(request: &Request, op: &Op) -> Option<Result<Bytes, ClientError>> {
    let answer: Answer =
        request.earlier(request.is_repeated().then(|| tag(op))??).filter(|_| !planted(Bug::ForgottenAnswers))?;
    let unknown = || ClientError::Unavailable("nobody knows whether the last process of this mount has done it".into());
    Some(answer.reply.ok_or_else(unknown))
}

/// A mutation that is always refused. Sent with the slot and seq of an earlier one, it gets the answer of that one. If
/// the cluster does not have that one, it never will.
pub fn probe() -> Op {
    Op::ReturnLocks(pb::ReturnLocksOp::default())
}

/// `reply`: None, if nobody can tell whether the mutation has happened.
pub fn note(edit: &mut Edit, key: Option<Key>, reply: Option<&Bytes>) {
    if let Some(key) = key {
        edit.put(key, &Answer { reply: reply.cloned() });
    }
}

/// The mutation has changed nothing, so the next process may send it anew.
pub fn note_undone(edit: &mut Edit, key: Option<Key>) {
    if let Some(key) = key {
        edit.remove::<Answer>(key);
    }
}

/// The cluster has this seq of a slot, and no later one.
pub fn note_settled(edit: &mut Edit, slot: u32, seq: u64) {
    edit.put((slot.into(), 0), &kinds::Slot { seq, ..kinds::Slot::default() });
}
