//! Unit tests of when the kernel's pages are dropped. A commit by this mount is never the reason.

use super::locks::LockKind;
use super::locks::LockRequest;
use super::test_meta::{CX, Call, FakeMeta, SlowKernel, file_attr, say, say_attr, vfs};
use super::*;
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_data::{Scope, SessionId};
use holdfast_proto::pb::{mutation::Op as WireOp, query::Ask as WireAsk};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::time::{Duration, sleep, timeout};

const INO: Ino = Ino::new(7);
const LONG: Duration = Duration::from_millis(500);

/// An open file whose pages the kernel has.
struct Scene {
    meta: Arc<FakeMeta>,
    vfs: Arc<Vfs>,
    kernel: SlowKernel,
    fh: Fh,
    /// The data version in the cluster.
    version: Arc<AtomicU64>,
}

impl Scene {
    async fn new() -> Scene {
        let version = Arc::new(AtomicU64::new(1));
        let now = version.clone();
        let meta = FakeMeta::new(move |call| match call {
            Call::Op(WireOp::CommitWrite(_)) => {
                let found_version = now.fetch_add(1, Relaxed);
                let attr = Some(file_attr(INO, 1, found_version + 1));
                say(&pb::EntryReply { attr, found_version, ..Default::default() })
            }
            Call::Op(WireOp::SetLock(_)) => say(&pb::SetLockReply { granted: true, ..Default::default() }),
            _ => say_attr(file_attr(INO, 1, now.load(Relaxed))),
        });
        let (vfs, kernel) = (vfs(&meta, VfsOptions::default()), SlowKernel::default());
        vfs.set_kernel_cache(Box::new(kernel.clone()));
        vfs.getattr(Caller::ROOT, INO).await.expect("looks up");
        let fh = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
        vfs.write(
            CX,
            Transfer { route: Route::Pages, ..Transfer::at(fh, 0) },
            WriteMode::default(),
            Bytes::from_static(b"x").into(),
            None,
        )
        .await
        .expect("writes");
        Scene { meta, vfs, kernel, fh, version }
    }

    /// Runs `work` after a commit has happened, and before its answer arrives.
    async fn overtaking<T>(&self, work: impl Future<Output = T>) -> T {
        let commit = async { self.vfs.data.flush_scope(Scope::File(INO)).await.expect("commits") };
        let late = self.meta.late_commits.lock().await;
        let answer = async {
            sleep(2 * LONG).await;
            drop(late);
        };
        let work = async {
            sleep(LONG).await;
            work.await
        };
        tokio::join!(commit, answer, work).2
    }

    async fn open_keeps_pages(&self) -> bool {
        let opened = timeout(4 * LONG, self.vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDONLY))).await;
        assert_eq!(opened.is_ok(), self.kernel.0.lock().is_empty(), "it waits for a drop, and for nothing else");
        opened.is_ok_and(|opened| opened.expect("opens").keep_cache)
    }

    async fn lock(&self) {
        let (kind, mode) = (LockKind::Range, pb::LockMode::Exclusive);
        let request = LockRequest { fh: self.fh, owner: LockOwner::new(9), kind, mode, first: 0, last: 0, pid: 1 };
        self.vfs.set_lock(CX, Caller::ROOT, request, false).await.expect("locks");
    }

    async fn stat(&self) {
        self.vfs.getattr(Caller::ROOT, INO).await.expect("stats");
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_keeps_the_pages_of_a_commit_that_no_close_has_followed() {
    let scene = Scene::new().await;
    scene.vfs.data.flush_scope(Scope::File(INO)).await.expect("commits");
    assert!(scene.open_keeps_pages().await);
}

#[tokio::test(start_paused = true)]
async fn an_open_that_overtakes_the_answer_to_a_commit_drops_pages_only_if_others_have_written() {
    for (before, after) in [(0, 0), (1, 0), (0, 1)] {
        let scene = Scene::new().await;
        scene.version.fetch_add(before, Relaxed);
        let open = async {
            scene.version.fetch_add(after, Relaxed);
            scene.open_keeps_pages().await
        };
        assert_eq!(scene.overtaking(open).await, before + after == 0, "{before} before, {after} after");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stat_a_lock_and_the_follower_that_overtake_the_answer_to_a_commit_drop_nothing() {
    let scene = Scene::new().await;
    let follow = async {
        scene.vfs.data.observe(&file_attr(INO, 1, 2));
        scene.vfs.pages.refresh(INO).await;
    };
    let all = scene.overtaking(async { tokio::join!(follow, scene.stat(), scene.lock()) });
    assert!(timeout(10 * LONG, all).await.is_ok() && scene.kernel.0.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_lock_waits_for_the_pages_that_a_stat_drops_and_drops_them_no_second_time() {
    let scene = Scene::new().await;
    scene.vfs.data.flush_scope(Scope::File(INO)).await.expect("commits");
    scene.version.fetch_add(1, Relaxed);
    let lock = async {
        sleep(LONG / 5).await;
        let mut lock = std::pin::pin!(scene.lock());
        assert!(timeout(LONG, &mut lock).await.is_err());
        scene.kernel.0.lock().remove(0).send(()).expect("is awaited");
        timeout(LONG, lock).await.expect("needs no other invalidation");
    };
    tokio::join!(scene.stat(), lock);
}

#[tokio::test(start_paused = true)]
async fn a_lock_waits_for_those_pages_also_when_the_stat_has_stopped_waiting() {
    let scene = Scene::new().await;
    scene.vfs.data.flush_scope(Scope::File(INO)).await.expect("commits");
    scene.version.fetch_add(1, Relaxed);
    assert!(timeout(LONG, scene.stat()).await.is_err());
    let mut lock = std::pin::pin!(scene.lock());
    assert!(timeout(LONG, &mut lock).await.is_err());
    assert_eq!(scene.kernel.0.lock().len(), 1);
    scene.kernel.0.lock().remove(0).send(()).expect("is awaited");
    timeout(LONG, lock).await.expect("needs no other invalidation");
}

#[tokio::test(start_paused = true)]
async fn syncfs_commits_the_data_of_an_open_file_and_keeps_its_pages() {
    let scene = Scene::new().await;
    scene.vfs.syncfs().await.expect("syncs");
    assert_eq!(scene.version.load(Relaxed), 2);
    assert!(scene.open_keeps_pages().await);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_session_drops_the_pages_of_an_open_file() {
    let scene = Scene::new().await;
    scene.vfs.data.flush_scope(Scope::File(INO)).await.expect("commits");
    assert!(scene.open_keeps_pages().await);
    pushes::session_lost(&scene.vfs, SessionId::of(&scene.meta.clone().into()));
    assert!(!scene.open_keeps_pages().await);
}

#[tokio::test(start_paused = true)]
async fn files_whose_pages_cannot_be_dropped_do_not_delay_the_follower_of_others() {
    const FILES_COUNT: u64 = 100;
    let version = Arc::new(AtomicU64::new(1));
    let now = version.clone();
    let meta = FakeMeta::new(move |call| match call {
        Call::Ask(WireAsk::Follow(ask)) => {
            say(&pb::FollowReply { changed: ask.files.iter().map(|file| file.ino).collect(), followed: Vec::new() })
        }
        Call::Ask(WireAsk::Getattr(pb::GetattrQuery { ino }) | WireAsk::Open(pb::OpenQuery { ino })) => {
            say_attr(file_attr(Ino::new(*ino), 1, now.load(Relaxed)))
        }
        other => unreachable!("{other:?}"),
    });
    let vfs = vfs(&meta, VfsOptions::default());
    let kernel = SlowKernel::default();
    vfs.set_kernel_cache(Box::new(kernel.clone()));
    for ino in (INO.get()..INO.get() + FILES_COUNT).map(Ino::new) {
        vfs.getattr(Caller::ROOT, ino).await.expect("looks up");
        vfs.open(CX, Caller::ROOT, ino, Access::of_flags(libc::O_RDONLY)).await.expect("opens");
    }
    version.store(2, Relaxed);
    let _ = timeout(Duration::from_secs(1), vfs.reader.clone().follow_open_files()).await;
    assert_eq!(kernel.0.lock().len() as u64, FILES_COUNT, "a drop has begun for each file");
}
