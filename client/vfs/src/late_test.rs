//! Unit tests of what a live program gets when the data of its file becomes late, because another process has died.

use super::test_meta::{FakeMeta, file_attr, say_attr, vfs};
use super::*;

const INO: u64 = 7;

/// A file with unsaved data, whose last change in the cluster has this time.
async fn written_file(changed: pb::TimeSpec) -> (Arc<Vfs<FakeMeta>>, Fh) {
    let attr = pb::Attr { mtime: Some(changed), ctime: Some(changed), ..file_attr(INO, 1, 1) };
    let vfs = vfs(&FakeMeta::new(move |_| say_attr(attr)), VfsOptions::default());
    let fh = vfs.open(Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    vfs.write(fh, (0, false), Bytes::from_static(b"x"), None).await.expect("writes");
    (vfs, fh)
}

#[tokio::test(start_paused = true)]
async fn a_close_reports_times_that_were_dropped() {
    let (vfs, fh) = written_file(pb::TimeSpec::default()).await;
    let mtime = Some(pb::SetTime { now: false, time: Some(pb::TimeSpec { sec: 5, nsec: 0 }) });
    vfs.setattr(Caller::ROOT, INO, SetattrRequest { mtime, ..SetattrRequest::default() }).await.expect("sets");
    vfs.data.mark_late(INO);
    assert_eq!(vfs.close(fh, 1).await, Err(FsErrno::Io.into()));
}

#[tokio::test(start_paused = true)]
async fn a_known_change_is_no_truncation_although_the_client_s_clock_is_behind() {
    let (vfs, fh) = written_file(pb::TimeSpec { sec: 1 << 40, nsec: 0 }).await;
    vfs.data.mark_late(INO);
    assert_eq!(vfs.close(fh, 1).await, Ok(()));
}
