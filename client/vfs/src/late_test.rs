//! Unit tests of the data of a process that has died.

use super::test_meta::{CX, Call, FakeMeta, file_attr, say_attr, vfs};
use super::*;
use holdfast_common::Ino;
use holdfast_data::Payload;
use pb::mutation::Op;
use std::time::Instant;

const INO: Ino = Ino::new(7);

/// A file with unsaved data of this process. Another client has changed it at this time, unknown to the mount.
async fn written_file(changed: pb::TimeSpec) -> (Arc<Vfs>, Fh) {
    let meta = FakeMeta::new(move |call| match call {
        Call::Ask(pb::query::Ask::Open(_)) => say_attr(file_attr(INO, 1, 1)),
        // As for a history that is too coarse to tell what has changed.
        Call::Op(Op::CommitWrite(op)) if op.late.and_then(|late| late.time).is_some_and(|at| at.sec < changed.sec) => {
            Err(FsErrno::Stale.into())
        }
        _ => say_attr(pb::Attr { ctime: Some(changed), ..file_attr(INO, 1, 2) }),
    });
    let vfs = vfs(&meta, VfsOptions::default());
    let fh = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    let transfer = Transfer { fh, offset: 0, thread: std::process::id(), route: Route::Direct };
    let data = Payload::from(Bytes::from_static(b"x"));
    vfs.write(CX, transfer, WriteMode::default(), data, None).await.expect("writes");
    (vfs, fh)
}

#[tokio::test(start_paused = true)]
async fn a_close_reports_times_that_were_dropped() {
    let (vfs, fh) = written_file(pb::TimeSpec::default()).await;
    let mtime = Some(pb::SetTime { now: false, time: Some(pb::TimeSpec { sec: 5, nsec: 0 }) });
    vfs.setattr(CX, Caller::ROOT, INO, SetattrRequest { mtime, ..SetattrRequest::default() }).await.expect("sets");
    vfs.data.writer_died(std::process::id(), Instant::now());
    assert_eq!(vfs.close(fh.closed_by(LockOwner::new(1))).await, Err(FsErrno::Io.into()));
}

#[tokio::test(start_paused = true)]
async fn only_a_change_after_the_death_of_its_writer_supersedes_data() {
    let (past, future) = (pb::TimeSpec::default(), pb::TimeSpec { sec: 1 << 40, nsec: 0 });
    let (writer, child) = (std::process::id(), std::process::id() + 1);
    for (dead, changed, is_saved) in [(writer, past, true), (writer, future, false), (child, future, true)] {
        let (vfs, fh) = written_file(changed).await;
        vfs.data.writer_died(dead, Instant::now());
        assert_eq!(vfs.close(fh.closed_by(LockOwner::new(1))).await.is_ok(), is_saved, "{dead} {changed:?}");
    }
}
