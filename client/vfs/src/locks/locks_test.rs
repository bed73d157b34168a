//! Tests of `Locks`: they order data. A lock ends only after the commit or the loss of what was written under it, and a
//! new holder sees what was committed before.

use super::{LockKind, LockRequest};
use crate::test_meta::{CX, Call, FakeMeta, Said, file_attr, say, say_attr, vfs};
use crate::{Access, Caller, Fh, LockOwner, Transfer, Vfs, VfsOptions, WriteMode};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::pb::mutation::Op as WireOp;
use holdfast_proto::pb::query::Ask as WireAsk;
use holdfast_proto::{FsErrno, pb};
use std::sync::Arc;

const INO: Ino = Ino::new(7);
const OWNER: LockOwner = LockOwner::new(99);

/// The ways in which a lock ends.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Unlock,
    Close,
    LastClose,
}

/// The file is empty, and a commit gives it four bytes.
fn answer(call: &Call) -> Said {
    let empty = file_attr(INO, 0, 1);
    match call {
        Call::Op(WireOp::SetLock(_)) => say(&granted(Some(empty))),
        Call::Op(WireOp::CommitWrite(_)) => say_attr(file_attr(INO, 4, 2)),
        Call::Op(_) => say(&pb::Empty {}),
        Call::Ask(WireAsk::Open(_) | WireAsk::Getattr(_)) => say_attr(empty),
        Call::Ask(_) => Err(FsErrno::Stale.into()),
    }
}

fn granted(attr: Option<pb::Attr>) -> pb::SetLockReply {
    pb::SetLockReply { granted: true, attr, ..Default::default() }
}

async fn opened(meta: &Arc<FakeMeta>) -> (Arc<Vfs>, Fh) {
    let vfs = vfs(meta, VfsOptions::default());
    let fh = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    (vfs, fh)
}

fn write_lock(fh: Fh, kind: LockKind) -> LockRequest {
    LockRequest { fh, owner: OWNER, kind, mode: pb::LockMode::Exclusive, first: 0, last: LOCK_LAST_BYTE, pid: 1 }
}

/// Locks the file, and writes four bytes that stay in the buffers.
async fn written_under_lock(meta: &Arc<FakeMeta>, kind: LockKind) -> (Arc<Vfs>, LockRequest) {
    let (vfs, fh) = opened(meta).await;
    let lock = write_lock(fh, kind);
    vfs.set_lock(CX, Caller::ROOT, lock, false).await.expect("locks");
    let data = Bytes::from_static(b"data").into();
    vfs.write(CX, Transfer::at(fh, 0), WriteMode::default(), data, None).await.expect("writes");
    assert_eq!(vfs.data.dirty_size(INO), Some(4));
    meta.take_calls();
    (vfs, lock)
}

async fn end(vfs: &Arc<Vfs>, lock: LockRequest, ending: Ending) -> Result<(), ClientError> {
    let unlock = LockRequest { mode: pb::LockMode::Unlock, ..lock };
    match ending {
        Ending::Unlock => vfs.set_lock(CX, Caller::ROOT, unlock, false).await,
        Ending::Close => vfs.close(lock.fh.closed_by(OWNER)).await,
        Ending::LastClose => vfs.release(lock.fh).await,
    }
}

/// The commits of data and the changes of locks since the last call.
fn sent(meta: &FakeMeta) -> Vec<&'static str> {
    let name = |call: &Call| match call {
        Call::Op(WireOp::CommitWrite(op)) if !op.slices.is_empty() => Some("commit"),
        Call::Op(WireOp::SetLock(_) | WireOp::DropLocks(_)) => Some("release"),
        _ => None,
    };
    meta.take_calls().iter().filter_map(name).collect()
}

#[tokio::test]
async fn a_lock_is_released_only_after_the_answer_to_the_commit_of_its_data() {
    let cases =
        [(LockKind::Range, Ending::Unlock), (LockKind::Range, Ending::Close), (LockKind::Flock, Ending::LastClose)];
    for (kind, ending) in cases {
        let meta = FakeMeta::new(answer);
        let (vfs, lock) = written_under_lock(&meta, kind).await;
        let unanswered = meta.late_commits.lock().await;
        let before_the_answer = async {
            let mut names = Vec::new();
            while names.is_empty() {
                tokio::task::yield_now().await;
                names = sent(&meta);
            }
            // A release that does not wait for the answer gets its turn.
            for _ in 0..50 {
                tokio::task::yield_now().await;
            }
            names.extend(sent(&meta));
            drop(unanswered);
            names
        };

        let (ended, before) = tokio::join!(end(&vfs, lock, ending), before_the_answer);

        assert_eq!(ended, Ok(()), "{ending:?}");
        assert_eq!(before, ["commit"], "{ending:?}");
        assert_eq!(sent(&meta), ["release"], "{ending:?}");
    }
}

#[tokio::test]
async fn data_that_the_cluster_refuses_does_not_outlive_its_write_lock() {
    let meta = FakeMeta::new(|call| match call {
        Call::Op(WireOp::CommitWrite(_)) => Err(FsErrno::Perm.into()),
        other => answer(other),
    });
    let (vfs, lock) = written_under_lock(&meta, LockKind::Range).await;

    end(&vfs, lock, Ending::Unlock).await.expect_err("reports the loss");

    assert_eq!(sent(&meta), ["commit", "release"]);
    assert_eq!(vfs.data.dirty_size(INO), None);
}

#[tokio::test]
async fn a_new_holder_knows_what_was_committed_since_its_open() {
    let changed = file_attr(INO, 4, 2);
    // A grant without attributes makes the holder ask for them.
    for in_grant in [Some(changed), None] {
        let meta = FakeMeta::new(move |call| match call {
            Call::Op(WireOp::SetLock(_)) => say(&granted(in_grant)),
            Call::Ask(WireAsk::Getattr(_)) => say_attr(changed),
            other => answer(other),
        });
        let (vfs, fh) = opened(&meta).await;
        let known = || vfs.data.known(INO).map(|(versions, size)| (*versions.end(), size));
        assert_eq!(known(), Some((1, 0)));

        vfs.set_lock(CX, Caller::ROOT, write_lock(fh, LockKind::Range), false).await.expect("locks");

        assert_eq!(known(), Some((changed.data_version, changed.size)));
    }
}
