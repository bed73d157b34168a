//! Unit tests of locks in `Vfs` with scripted metadata: which requests they cost.

use super::locks::LockKind;
use super::locks::LockRequest;
use super::test_meta::{CX, Call, FakeMeta, Said, SlowKernel, file_attr, say, say_attr, vfs};
use super::*;
use holdfast_common::Ino;
use holdfast_data::SessionId;
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::pb::{mutation::Op as WireOp, push::Event, query::Ask as WireAsk};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

const INO: Ino = Ino::new(7);
const OWNER: LockOwner = LockOwner::new(99);
const OTHER: LockOwner = LockOwner::new(100);
const FLOCKER: LockOwner = LockOwner::new(104);

fn granted() -> pb::SetLockReply {
    pb::SetLockReply { granted: true, attr: Some(file_attr(INO, 0, 1)), ..Default::default() }
}

/// Locks are granted, waits go on for as long as `waiting` says.
fn answer(call: &Call, waiting: bool) -> Said {
    match call {
        Call::Op(WireOp::RetakeLocks(_)) | Call::Ask(WireAsk::Readdir(_)) => Err(FsErrno::Again.into()),
        Call::Op(WireOp::SetLock(op)) if op.wait != 0 => say(&pb::SetLockReply::default()),
        Call::Op(WireOp::SetLock(_)) => say(&granted()),
        Call::Op(WireOp::DropLocks(_)) => say(&pb::Empty {}),
        Call::Op(WireOp::CancelLock(_)) => say(&pb::CancelLockReply { cancelled: true }),
        Call::Ask(WireAsk::LockWait(_)) => say(&pb::LockWaitReply { waiting }),
        Call::Ask(WireAsk::Open(_) | WireAsk::Getattr(_)) => say_attr(file_attr(INO, 0, 1)),
        other => unreachable!("{other:?}"),
    }
}

/// An open file, and nothing asked so far.
async fn opened(meta: &Arc<FakeMeta>) -> (Arc<Vfs>, Fh) {
    let vfs = vfs(meta, VfsOptions::default());
    let fh = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    meta.take_calls();
    (vfs, fh)
}

fn request(fh: Fh, mode: pb::LockMode) -> LockRequest {
    LockRequest { fh, owner: OWNER, kind: LockKind::Range, mode, first: 0, last: LOCK_LAST_BYTE, pid: 1 }
}

fn names(calls: &[Call]) -> Vec<&'static str> {
    let name = |call: &Call| match call {
        Call::Op(op) => holdfast_proto::op::op_name(op),
        Call::Ask(ask) => holdfast_proto::op::ask_name(ask),
    };
    calls.iter().map(name).collect()
}

#[tokio::test]
async fn a_close_asks_only_where_something_may_be_locked() {
    let meta = FakeMeta::new(|call| answer(call, true));
    let (vfs, fh) = opened(&meta).await;
    vfs.close(fh.closed_by(OWNER)).await.expect("closes");
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Unlock), false).await.expect("nothing to unlock");
    assert_eq!(meta.call_count(), 0);
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Shared), false).await.expect("locks");
    vfs.close(fh.closed_by(OTHER)).await.expect("closes");
    assert_eq!(names(&meta.take_calls()), ["set_lock"]);
    vfs.close(fh.closed_by(OWNER)).await.expect("closes");
    vfs.close(fh.closed_by(OWNER)).await.expect("closes");
    vfs.release(fh).await.expect("releases");
    assert_eq!(names(&meta.take_calls()), ["drop_locks"]);
}

#[tokio::test]
async fn a_lock_that_is_unlocked_costs_two_commits_and_its_close_none() {
    let meta = FakeMeta::new(|call| answer(call, true));
    let (vfs, fh) = opened(&meta).await;
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Exclusive), false).await.expect("locks");
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Unlock), false).await.expect("unlocks");
    vfs.release(fh).await.expect("releases");
    assert_eq!(names(&meta.take_calls()), ["set_lock", "set_lock"]);
}

#[tokio::test]
async fn a_refused_lock_leaves_nothing_to_give_up() {
    let meta = FakeMeta::new(|call| match call {
        Call::Op(WireOp::SetLock(_)) => Err(FsErrno::Again.into()),
        other => answer(other, true),
    });
    let (vfs, fh) = opened(&meta).await;
    let refused = vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Shared), false).await;
    assert_eq!(refused, Err(FsErrno::Again.into()));
    vfs.close(fh.closed_by(OWNER)).await.expect("closes");
    vfs.release(fh).await.expect("releases");
    assert_eq!(names(&meta.take_calls()), ["set_lock"]);
}

/// close(2) has returned, and its release comes after the next request.
#[tokio::test]
async fn a_lock_is_free_when_the_close_is_over_however_late_its_release_is_read() {
    let released = Arc::new(AtomicUsize::new(0));
    let seen = released.clone();
    let meta = FakeMeta::new(move |call| match call {
        Call::Op(WireOp::SetLock(op)) if op.owner != OWNER.get() && seen.load(Relaxed) == 0 => {
            Err(FsErrno::Again.into())
        }
        Call::Op(WireOp::DropLocks(_)) => {
            seen.store(1, Relaxed);
            answer(call, true)
        }
        other => answer(other, true),
    });
    let (vfs, fh) = opened(&meta).await;
    let next = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    let flock = |fh, owner| LockRequest { owner, kind: LockKind::Flock, ..request(fh, pb::LockMode::Exclusive) };
    vfs.set_lock(CX, Caller::ROOT, flock(fh, OWNER), false).await.expect("locks");
    vfs.close(fh.closed_by(LockOwner::new(101))).await.expect("closes");
    let (taken, _) = tokio::join!(vfs.set_lock(CX, Caller::ROOT, flock(next, OTHER), false), vfs.release(fh));
    taken.expect("the first open is gone");
}

#[tokio::test]
async fn a_wait_ends_by_a_push_and_without_a_question() {
    let meta = FakeMeta::new(|call| answer(call, true));
    let (vfs, fh) = opened(&meta).await;
    tokio::spawn(pushes::run(vfs.clone()));
    let waiter = vfs.clone();
    let wait =
        tokio::spawn(async move { waiter.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Shared), true).await });
    while meta.call_count() == 0 {
        tokio::task::yield_now().await;
    }
    let Some(Call::Op(WireOp::SetLock(op))) = meta.take_calls().pop() else { unreachable!() };
    meta.push.send(pb::Push { event: Some(Event::LockGranted(pb::LockGranted { waits: vec![op.wait] })) }).unwrap();
    wait.await.expect("ends").expect("is granted");
    assert_eq!(names(&meta.take_calls()), ["getattr"]);
}

#[tokio::test]
async fn a_new_stream_makes_a_wait_ask_whether_it_goes_on() {
    let meta = FakeMeta::new(|call| answer(call, false));
    let (vfs, fh) = opened(&meta).await;
    tokio::spawn(pushes::run(vfs.clone()));
    let waiter = vfs.clone();
    let wait =
        tokio::spawn(async move { waiter.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Shared), true).await });
    while meta.call_count() == 0 {
        tokio::task::yield_now().await;
    }
    meta.push.send(pb::Push { event: Some(Event::LockGranted(pb::LockGranted::default())) }).unwrap();
    wait.await.expect("ends").expect("was granted unheard");
    assert_eq!(names(&meta.take_calls()), ["set_lock", "lock_wait", "getattr"]);
}

#[tokio::test]
async fn a_lock_that_was_lost_with_its_session_keeps_its_descriptor_from_writing() {
    let meta = FakeMeta::new(|call| answer(call, true));
    let (vfs, fh) = opened(&meta).await;
    tokio::spawn(pushes::run(vfs.clone()));
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Exclusive), false).await.expect("locks");
    let other = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    let waiter = vfs.clone();
    let another = LockRequest { owner: OTHER, ..request(other, pb::LockMode::Shared) };
    let wait = tokio::spawn(async move { waiter.set_lock(CX, Caller::ROOT, another, true).await });
    while names(&meta.take_calls()).last() != Some(&"set_lock") {
        tokio::task::yield_now().await;
    }
    meta.session.store(2, std::sync::atomic::Ordering::Relaxed);
    meta.push.send(pb::Push { event: Some(Event::SessionLost(pb::SessionLost { session: 1 })) }).unwrap();
    // The waiter joins the queue of the next session.
    while !names(&meta.take_calls()).contains(&"set_lock") {
        tokio::task::yield_now().await;
    }
    assert!(!wait.is_finished());
    wait.abort();
    let eio = Err(FsErrno::Io.into());
    assert_eq!(
        vfs.write(CX, Transfer::at(fh, 0), WriteMode::default(), Bytes::from_static(b"x").into(), None).await.map(drop),
        eio
    );
    assert_eq!(vfs.fsync(CX, fh).await, eio);
    assert_eq!(vfs.fsync(CX, other).await, Ok(()));
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Unlock), false).await.expect("it knows now");
    assert_eq!(vfs.fsync(CX, fh).await, Ok(()));
}

/// The cluster is away for the first of these calls; who waited has closed the file when it is back.
#[tokio::test(start_paused = true)]
async fn a_wait_that_nobody_answered_is_cancelled_by_the_close_however_late() {
    let away = Arc::new(AtomicUsize::new(4));
    let left = away.clone();
    let meta = FakeMeta::new(move |call| match call {
        Call::Op(_) if left.try_update(Relaxed, Relaxed, |count| count.checked_sub(1)).is_ok() => {
            Err(ClientError::Unavailable("nobody leads".to_owned()))
        }
        Call::Op(WireOp::CancelLock(_)) => say(&pb::CancelLockReply { cancelled: false }),
        other => answer(other, true),
    });
    let (vfs, fh) = opened(&meta).await;
    let asked = vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Exclusive), true).await;
    assert!(matches!(asked, Err(ClientError::Unavailable(_))), "{asked:?}");
    vfs.close(fh.closed_by(OWNER)).await.expect("closes");
    vfs.release(fh).await.expect("releases");
    // The next to lock the file waits until that is done.
    let next = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    vfs.set_lock(CX, Caller::ROOT, request(next, pb::LockMode::Exclusive), false).await.expect("locks");
    let told = names(&meta.take_calls());
    let told: Vec<_> = told.into_iter().filter(|name| name.contains("lock")).collect();
    let tries = ["set_lock", "cancel_lock", "cancel_lock", "cancel_lock"];
    assert_eq!(told, [&tries[..], &["cancel_lock", "drop_locks", "set_lock"]].concat());
    assert_eq!(away.load(Relaxed), 0);
}

#[tokio::test]
async fn a_request_that_nobody_answered_is_taken_back_without_a_close() {
    let meta = FakeMeta::new(|call| match call {
        Call::Op(WireOp::SetLock(op)) if op.wait != 0 => Err(ClientError::Unavailable("nobody leads".to_owned())),
        Call::Op(WireOp::CancelLock(_)) => say(&pb::CancelLockReply { cancelled: true }),
        other => answer(other, true),
    });
    let (vfs, fh) = opened(&meta).await;
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Exclusive), true).await.expect_err("nobody answers");
    vfs.locks.wait_for_releases(INO).await;
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Unlock), false).await.expect("unlocks");
    vfs.close(fh.closed_by(OWNER)).await.expect("closes");
    assert_eq!(names(&meta.take_calls()), ["set_lock", "cancel_lock", "set_lock"]);
}

/// A mount that got a delegation with its first lock, and what it has asked since.
async fn delegated() -> (Arc<FakeMeta>, Arc<Vfs>, Fh) {
    let meta = FakeMeta::new(|call| match call {
        Call::Op(WireOp::SetLock(op)) if op.delegate => {
            let range = op.range;
            let lock = pb::DelegatedLock { kind: op.kind, owner: op.owner, mode: op.mode, range, pid: op.pid };
            let delegation = Some(pb::Delegation { since: 50, locks: vec![lock] });
            say(&pb::SetLockReply { delegation, ..granted() })
        }
        Call::Op(WireOp::ReturnLocks(_)) => say(&pb::Empty {}),
        other => answer(other, true),
    });
    let vfs = vfs(&meta, VfsOptions { leases: true, ..VfsOptions::default() });
    let fh = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    tokio::spawn(pushes::run(vfs.clone()));
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Shared), false).await.expect("locks");
    meta.take_calls();
    (meta, vfs, fh)
}

fn returned(calls: &[Call]) -> Vec<(bool, Vec<u64>)> {
    let returned = calls.iter().filter_map(|call| match call {
        Call::Op(WireOp::ReturnLocks(op)) => {
            let locks = &op.delegation.as_ref().expect("a delegation").locks;
            Some((op.unused, locks.iter().map(|lock| lock.owner).collect()))
        }
        _ => None,
    });
    returned.collect()
}

#[tokio::test]
async fn a_delegated_file_costs_no_commit_until_it_is_recalled() {
    let (meta, vfs, fh) = delegated().await;
    let other = LockRequest { owner: OTHER, ..request(fh, pb::LockMode::Shared) };
    vfs.set_lock(CX, Caller::ROOT, other, false).await.expect("both share it");
    let upgrade = vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Exclusive), false).await;
    assert_eq!(upgrade, Err(FsErrno::Again.into()));
    assert_eq!(
        vfs.get_lock(request(fh, pb::LockMode::Exclusive)).await.expect("answers").map(|held| held.pid),
        Some(1)
    );
    vfs.close(fh.closed_by(OTHER)).await.expect("closes");
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Exclusive), false).await.expect("is free now");
    assert!(names(&meta.take_calls()).iter().all(|name| *name == "getattr"));
    recall(&meta);
    while meta.call_count() == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(returned(&meta.take_calls()), [(false, vec![OWNER.get()])]);
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Unlock), false).await.expect("unlocks");
    assert_eq!(names(&meta.take_calls()), ["set_lock"], "the cluster decides");
}

#[tokio::test]
async fn a_question_for_an_unlocked_range_is_refused_and_ends() {
    let (meta, vfs, fh) = delegated().await;
    let refused = vfs.get_lock(request(fh, pb::LockMode::Unlock)).await;
    assert_eq!((refused.map(drop), meta.call_count()), (Err(FsErrno::Inval.into()), 0));
}

#[tokio::test]
async fn a_delegation_that_nobody_knows_of_is_returned_unused() {
    let (meta, _vfs, _) = delegated().await;
    send_recall(&meta, pb::RecallLocks { ino: INO.get(), since: 49, ..Default::default() });
    while meta.call_count() == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(returned(&meta.take_calls()), [(true, vec![])]);
}

#[tokio::test]
async fn who_waits_for_a_lock_waits_in_the_queue_of_the_cluster() {
    let (meta, vfs, fh) = delegated().await;
    let other = LockRequest { owner: OTHER, ..request(fh, pb::LockMode::Exclusive) };
    let waiter = vfs.clone();
    let wait = tokio::spawn(async move { waiter.set_lock(CX, Caller::ROOT, other, true).await });
    let asked = loop {
        tokio::time::sleep(Duration::from_millis(1)).await;
        if let Some(Call::Op(WireOp::SetLock(op))) = meta.take_calls().pop() {
            break op;
        }
    };
    assert!(!asked.delegate && asked.wait > 0);
    meta.push.send(pb::Push { event: Some(Event::LockGranted(pb::LockGranted { waits: vec![asked.wait] })) }).unwrap();
    wait.await.expect("ends").expect("is granted");
}

#[tokio::test(start_paused = true)]
async fn a_delegation_without_locks_is_returned_soon() {
    let (meta, vfs, fh) = delegated().await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(meta.call_count(), 0, "a lock is held");
    vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Unlock), false).await.expect("unlocks");
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(returned(&meta.take_calls()), [(false, vec![])]);
}

fn flock(fh: Fh) -> LockRequest {
    LockRequest { owner: FLOCKER, kind: LockKind::Flock, ..request(fh, pb::LockMode::Exclusive) }
}

fn recall(meta: &FakeMeta) {
    send_recall(meta, pb::RecallLocks { ino: INO.get(), since: 50, ..Default::default() });
}

fn send_recall(meta: &FakeMeta, recall: pb::RecallLocks) {
    meta.push.send(pb::Push { event: Some(Event::RecallLocks(recall)) }).expect("the mount listens");
}

async fn next_return(meta: &FakeMeta) -> (bool, Vec<u64>) {
    loop {
        tokio::task::yield_now().await;
        if let Some(returned) = returned(&meta.take_calls()).pop() {
            return returned;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_recall_waits_for_the_release_of_a_descriptor_that_was_just_closed() {
    let (meta, vfs, fh) = delegated().await;
    vfs.set_lock(CX, Caller::ROOT, flock(fh), false).await.expect("locks");
    vfs.close(fh.closed_by(OWNER)).await.expect("closes");
    recall(&meta);
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
    assert_eq!(returned(&meta.take_calls()), []);
    vfs.release(fh).await.expect("releases");
    assert_eq!(next_return(&meta).await, (false, vec![]));
}

/// The clock stands still while a task can run, so `next_return` never ends if the recall waits for a time.
#[tokio::test(start_paused = true)]
async fn a_recall_waits_for_no_close_that_cannot_change_the_answer_and_the_next_close_leaves_the_file_to_the_cluster() {
    use pb::LockMode::{Exclusive, Shared};
    for (mode, waits, closes_again) in [(Shared, false, false), (Exclusive, true, false), (Exclusive, false, true)] {
        let (meta, vfs, fh) = delegated().await;
        vfs.set_lock(CX, Caller::ROOT, LockRequest { mode: Shared, ..flock(fh) }, false).await.expect("locks");
        vfs.close(fh.closed_by(OWNER)).await.expect("closes a duplicate");
        let wanted = pb::DelegatedLock { kind: pb::LockKind::Flock.into(), mode: mode.into(), ..Default::default() };
        send_recall(&meta, pb::RecallLocks { ino: INO.get(), since: 50, wanted: Some(wanted), waits });
        if closes_again {
            tokio::time::sleep(Duration::from_millis(5)).await;
            assert_eq!(returned(&meta.take_calls()), []);
            vfs.close(fh.closed_by(OWNER)).await.expect("closes a duplicate");
        }
        assert_eq!(next_return(&meta).await, (false, vec![FLOCKER.get()]));
        vfs.close(fh.closed_by(OWNER)).await.expect("closes a duplicate");
        assert_eq!(meta.call_count(), 0);
    }
}

#[tokio::test]
async fn a_close_takes_the_decision_about_its_lock_from_the_cluster() {
    let (meta, vfs, fh) = delegated().await;
    recall(&meta);
    assert_eq!(next_return(&meta).await, (false, vec![OWNER.get()]));
    vfs.set_lock(CX, Caller::ROOT, flock(fh), false).await.expect("locks");
    vfs.close(fh.closed_by(OWNER)).await.expect("closes");
    vfs.close(fh.closed_by(OWNER)).await.expect("closes a duplicate");
    let asked = meta.take_calls();
    let asked = asked.iter().filter_map(|call| match call {
        Call::Op(WireOp::SetLock(op)) => Some((op.owner, op.mode(), op.delegate)),
        _ => None,
    });
    let exclusive = pb::LockMode::Exclusive;
    assert_eq!(asked.collect::<Vec<_>>(), [(FLOCKER.get(), exclusive, false), (FLOCKER.get(), exclusive, true)]);
    vfs.release(fh).await.expect("releases");
    recall(&meta);
    assert_eq!(next_return(&meta).await, (false, vec![]));
}

#[tokio::test]
async fn the_first_close_after_a_hand_over_takes_the_decision_about_its_lock() {
    let meta = FakeMeta::new(|call| answer(call, true));
    let vfs = vfs(&meta, VfsOptions { leases: true, ..VfsOptions::default() });
    let fh = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    vfs.set_lock(CX, Caller::ROOT, flock(fh), false).await.expect("locks");
    meta.take_calls();
    vfs.fence.resume(&holdfast_notes::Found::default());
    vfs.close(fh.closed_by(OWNER)).await.expect("closes");
    assert_eq!(names(&meta.take_calls()), ["set_lock"]);
}

#[tokio::test]
async fn who_shared_memory_under_a_lost_session_gets_no_more_locks() {
    let meta = FakeMeta::new(|call| match call {
        Call::Ask(WireAsk::GetLock(_)) => say(&pb::GetLockReply::default()),
        other => answer(other, true),
    });
    let (vfs, fh) = opened(&meta).await;
    vfs.mappings.note(Ino::new(1), b"db-shm", INO);
    let byte = |fh, at| LockRequest { first: at, last: at, ..request(fh, pb::LockMode::Shared) };
    vfs.set_lock(CX, Caller::ROOT, byte(fh, 128), false).await.expect("attaches");
    vfs.set_lock(CX, Caller::ROOT, byte(fh, 124), false).await.expect("locks");
    meta.session.store(2, Relaxed);
    assert_eq!(vfs.set_lock(CX, Caller::ROOT, byte(fh, 124), false).await, Err(FsErrno::Io.into()));
    let anew = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
    vfs.set_lock(CX, Caller::ROOT, byte(anew, 128), false).await.expect("attaches");
    vfs.set_lock(CX, Caller::ROOT, byte(anew, 124), false).await.expect("locks");
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_not_given_while_an_invalidation_could_hide_the_size_of_its_file() {
    let meta = FakeMeta::new(|call| answer(call, true));
    let ((vfs, fh), kernel) = (opened(&meta).await, SlowKernel::default());
    vfs.set_kernel_cache(Box::new(kernel.clone()));
    let long = std::time::Duration::from_secs(10);
    let follower = vfs.clone();
    tokio::spawn(async move { follower.pages.refresh(INO).await });
    tokio::time::sleep(long).await;
    let mut lock = std::pin::pin!(vfs.set_lock(CX, Caller::ROOT, request(fh, pb::LockMode::Exclusive), false));
    assert!(tokio::time::timeout(long, &mut lock).await.is_err());
    kernel.0.lock().pop().expect("pages are being dropped").send(()).expect("is awaited");
    lock.await.expect("locks");
}

#[tokio::test(start_paused = true)]
async fn a_release_that_comes_after_the_next_lock_of_its_owner_leaves_that_lock() {
    for kind in [LockKind::Flock, LockKind::Range] {
        let meta = FakeMeta::new(|call| answer(call, true));
        let (vfs, old) = opened(&meta).await;
        let new = vfs.open(CX, Caller::ROOT, INO, Access::of_flags(libc::O_RDWR)).await.expect("opens").fh;
        for fh in [old, new] {
            vfs.set_lock(CX, Caller::ROOT, LockRequest { kind, ..flock(fh) }, false).await.expect("locks");
        }
        meta.take_calls();
        vfs.release(old).await.expect("releases");
        assert_eq!(meta.call_count(), 0, "{kind:?}");
        vfs.release(new).await.expect("releases");
        assert_eq!(names(&meta.take_calls()), ["drop_locks"], "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_of_the_reclaim_loses_no_lock_and_the_reclaim_is_repeated() {
    let attempts = AtomicUsize::new(0);
    let meta = FakeMeta::new(move |call| match call {
        Call::Op(WireOp::RetakeLocks(_)) if attempts.fetch_add(1, Relaxed) == 0 => {
            Err(ClientError::Unavailable("no leader".into()))
        }
        Call::Op(WireOp::RetakeLocks(_)) => say(&pb::Empty {}),
        other => answer(other, true),
    });
    let (vfs, fh) = opened(&meta).await;
    tokio::spawn(pushes::run(vfs.clone()));
    vfs.set_lock(CX, Caller::ROOT, flock(fh), false).await.expect("locks");
    meta.take_calls();
    meta.session.store(2, Relaxed);
    meta.push.send(pb::Push { event: Some(Event::SessionLost(pb::SessionLost { session: 1 })) }).unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(names(&meta.take_calls()), ["retake_locks", "retake_locks"]);
    assert_eq!(vfs.fence.may_change(CX, 0).await, Ok(Some(SessionId::new(2))));
}

#[tokio::test]
async fn a_lost_lock_is_never_converted_and_is_granted_again_only_after_an_error() {
    let meta = FakeMeta::new(|call| answer(call, true));
    let (vfs, fh) = opened(&meta).await;
    let lock = async |mode| vfs.set_lock(CX, Caller::ROOT, request(fh, mode), false).await;
    lock(pb::LockMode::Shared).await.expect("locks");
    meta.session.store(2, Relaxed);
    assert_eq!(lock(pb::LockMode::Shared).await, Err(FsErrno::Io.into()));
    assert_eq!(lock(pb::LockMode::Exclusive).await, Err(FsErrno::Io.into()));
    assert_eq!(vfs.fence.may_change(CX, 0).await, Err(FsErrno::Io.into()));
    lock(pb::LockMode::Shared).await.expect("locks again");
    assert_eq!(vfs.fence.may_change(CX, 0).await, Ok(Some(SessionId::new(2))));
}
