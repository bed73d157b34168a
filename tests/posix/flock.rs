//! flock(2) between processes, on one mount and on two.

use holdfast_tests::locker::{Holder, Kind, Locker, file, first_ended, flock, open, take_a_signal_late, three_lockers};
use holdfast_tests::process::{wait_for, with_own_fds};
use holdfast_tests::shared;
use libc::{LOCK_EX, LOCK_NB, LOCK_SH, LOCK_UN};
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
use std::sync::atomic::{AtomicBool, Ordering};

const TRY_EX: i32 = LOCK_EX | LOCK_NB;
const TRY_SH: i32 = LOCK_SH | LOCK_NB;
const HELD: Result<(), i32> = Err(libc::EWOULDBLOCK);

#[test]
fn an_exclusive_lock_keeps_everybody_else_out() {
    let [one, near, far] = three_lockers();
    assert_eq!(one.flock(LOCK_EX), Ok(()));
    for other in [&near, &far] {
        assert_eq!((other.flock(TRY_EX), other.flock(TRY_SH)), (HELD, HELD));
    }
    assert_eq!(one.flock(LOCK_UN), Ok(()));
    assert_eq!(far.flock(TRY_EX), Ok(()));
    assert_eq!((one.flock(TRY_SH), near.flock(TRY_SH)), (HELD, HELD));
}

#[test]
fn shared_locks_go_together() {
    let parties = three_lockers();
    for party in &parties {
        assert_eq!(party.flock(TRY_SH), Ok(()));
    }
    let [one, near, far] = parties;
    assert_eq!(far.flock(TRY_EX), HELD);
    // As on Linux, the failed conversion has dropped its shared lock.
    assert_eq!((one.flock(LOCK_UN), near.flock(TRY_EX)), (Ok(()), Ok(())));
    assert_eq!(far.flock(TRY_SH), HELD);
    assert_eq!((near.flock(LOCK_SH), far.flock(TRY_SH)), (Ok(()), Ok(())));
}

#[test]
fn a_lock_belongs_to_the_open_file_and_ends_with_its_last_descriptor() {
    let [one, near, far] = three_lockers();
    let (path, _) = file();
    one.run(move |files| {
        flock(&files[0], LOCK_EX).unwrap();
        // `files` now holds the locked file, another file, and a duplicate of the first.
        files.push(open(&path));
        files.push(files[0].try_clone().unwrap());
        assert_eq!(flock(&files[2], TRY_EX), Ok(()), "a duplicate shares the lock");
        drop(files.remove(0));
    });
    assert_eq!((near.flock(TRY_SH), far.flock(TRY_SH)), (HELD, HELD), "a duplicate of the descriptor keeps the lock");
    one.run(Vec::clear);
    assert_eq!(near.flock(TRY_EX), Ok(()));
    near.run(Vec::clear);
    assert_eq!(far.flock(TRY_EX), Ok(()));
}

#[test]
fn a_lock_is_free_on_all_mounts_when_its_last_close_has_returned() {
    let (here, there) = file();
    with_own_fds(move || {
        for round in 0..16 {
            let (mine, other) = if round % 2 == 0 { (&here, &there) } else { (&there, &here) };
            let holder = open(mine);
            assert_eq!(flock(&holder, if round % 4 < 2 { TRY_EX } else { TRY_SH }), Ok(()), "round {round}");
            if round % 8 > 3 {
                drop(holder.try_clone().unwrap());
            }
            if round % 16 > 7 {
                assert_eq!(flock(&open(other), TRY_EX), HELD, "round {round}");
            }
            drop(holder);
            assert_eq!(flock(&open(other), TRY_EX), Ok(()), "round {round}");
        }
    });
}

#[test]
fn a_lock_stays_on_all_mounts_when_only_a_duplicate_was_closed() {
    let (here, there) = file();
    with_own_fds(move || {
        let holder = open(&here);
        assert_eq!(flock(&holder, TRY_EX), Ok(()));
        drop(holder.try_clone().unwrap());
        assert_eq!(flock(&open(&there), TRY_EX), HELD);
    });
}

#[test]
fn two_opens_of_one_process_exclude_each_other() {
    let (path, _) = file();
    let one = Locker::new(&[&path, &path]);
    one.run(|files| {
        assert_eq!(flock(&files[0], LOCK_EX), Ok(()));
        assert_eq!(flock(&files[1], TRY_SH), HELD);
        drop(files.remove(0));
        assert_eq!(flock(&files[0], TRY_EX), Ok(()), "the lock must be free when close(2) returns");
    });
}

/// Two processes wait, and get the lock one after the other. Returns whether the first one got it first.
fn are_served_in_order() -> bool {
    let [one, near, far] = three_lockers();
    one.flock(LOCK_EX).unwrap();
    let first = far.start(|files| flock(&files[0], LOCK_SH));
    far.wait_until_blocked();
    let second = near.start(|files| flock(&files[0], LOCK_EX));
    near.wait_until_blocked();
    assert!(first.try_recv().is_err() && second.try_recv().is_err());
    one.flock(LOCK_UN).unwrap();
    let waits = [first, second];
    let (served, result) = first_ended(&waits);
    assert_eq!(result, Ok(()));
    let other = &waits[1 - served];
    assert!(other.try_recv().is_err());
    let holder = if served == 0 { &far } else { &near };
    holder.run(Vec::clear);
    assert_eq!(other.recv().unwrap(), Ok(()));
    served == 0
}

#[test]
fn who_waits_gets_it_when_it_is_free() {
    // On a busy machine the second request may reach the cluster first.
    wait_for("waiters that are served in order", || are_served_in_order().then_some(()));
}

#[test]
fn a_signal_ends_a_wait_and_leaves_nothing_behind() {
    let [one, near, far] = three_lockers();
    one.flock(LOCK_EX).unwrap();
    for waiter in [&near, &far] {
        let wait = waiter.start(|files| flock(&files[0], LOCK_EX));
        waiter.wait_until_blocked();
        waiter.interrupt();
        assert_eq!(wait.recv().unwrap(), Err(libc::EINTR));
    }
    one.flock(LOCK_UN).unwrap();
    assert_eq!(far.flock(TRY_EX), Ok(()));
}

#[test]
fn a_signal_for_the_process_ends_only_the_wait_of_the_thread_that_takes_it() {
    let [one, _, waiter] = three_lockers();
    one.flock(LOCK_EX).unwrap();
    let wait = waiter.start(|files| flock(&files[0], LOCK_EX));
    waiter.wait_until_blocked();
    waiter.interrupt_process();
    assert_eq!(wait.recv().unwrap(), Err(libc::EINTR));

    let wait = waiter.start(|files| flock(&files[0], LOCK_EX));
    waiter.wait_until_blocked();
    take_a_signal_late();
    one.flock(LOCK_UN).unwrap();
    assert_eq!(wait.recv().unwrap(), Ok(()));
}

#[test]
fn processes_are_killed_while_they_hold_and_while_they_wait() {
    let (here, there) = file();
    for kind in [Kind::Flock, Kind::Posix] {
        let mut holder = Holder::start(&here, kind);
        holder.wait_until_locked();
        let waiter = Holder::start(&there, kind);
        waiter.wait_until_blocked();
        assert_eq!(waiter.end(libc::SIGKILL), Some(libc::SIGKILL), "{kind:?}");
        let waiter = Holder::start(&here, kind);
        waiter.wait_until_blocked();
        assert_eq!(waiter.end(libc::SIGINT), Some(libc::SIGINT), "{kind:?}");
        let mut next = Holder::start(&there, kind);
        next.wait_until_blocked();
        assert_eq!(holder.end(libc::SIGKILL), Some(libc::SIGKILL), "{kind:?}");
        next.wait_until_locked();
        assert_eq!(next.end(libc::SIGTERM), Some(libc::SIGTERM), "{kind:?}");
    }
}

#[test]
fn a_file_that_is_open_for_reading_or_removed_can_be_locked() {
    let (here, there) = file();
    let [one, other] = [&here, &there].map(|path| Locker::new(&[path]));
    let path = here.clone();
    one.run(move |files| files.insert(0, std::fs::File::open(path).unwrap()));
    assert_eq!((one.flock(LOCK_EX), other.flock(TRY_EX)), (Ok(()), HELD));
    std::fs::remove_file(&there).unwrap();
    assert_eq!((other.flock(TRY_EX), one.flock(LOCK_UN), other.flock(TRY_EX)), (HELD, Ok(()), Ok(())));
}

#[test]
fn it_does_not_see_locks_of_fcntl() {
    let [one, near, far] = three_lockers();
    one.flock(LOCK_EX).unwrap();
    for other in [&near, &far] {
        assert_eq!(other.set(libc::F_WRLCK, (0, 0)), Ok(()), "fcntl locks must not see flock locks");
        assert_eq!((one.set(libc::F_RDLCK, (5, 1)), other.flock(TRY_SH)), (Err(libc::EAGAIN), HELD));
        assert_eq!(other.set(libc::F_UNLCK, (0, 0)), Ok(()));
    }
    assert_eq!(far.flock(TRY_SH), HELD, "F_UNLCK must not drop a flock lock");
}

#[test]
fn a_request_that_conflicts_with_no_held_lock_overtakes_a_waiter() {
    let [one, near, far] = three_lockers();
    one.flock(LOCK_SH).unwrap();
    let wait = far.start(|files| flock(&files[0], LOCK_EX));
    far.wait_until_blocked();
    let overtaken = near.flock(TRY_SH);
    assert_eq!((one.flock(LOCK_UN), near.flock(LOCK_UN)), (Ok(()), Ok(())));
    assert_eq!((overtaken, wait.recv().unwrap()), (Ok(()), Ok(())));
}

#[test]
fn a_wait_goes_on_after_a_handler_with_sa_restart() {
    static HAS_RUN: AtomicBool = AtomicBool::new(false);
    extern "C" fn handle(_: i32) {
        HAS_RUN.store(true, Ordering::SeqCst);
    }
    let action = SigAction::new(SigHandler::Handler(handle), SaFlags::SA_RESTART, SigSet::empty());
    // SAFETY: the handler only stores into an atomic.
    unsafe { sigaction(Signal::SIGUSR2, &action) }.unwrap();
    let [one, _, waiter] = three_lockers();
    let thread = waiter.run(|_| nix::unistd::gettid().as_raw());
    one.flock(LOCK_EX).unwrap();
    let wait = waiter.start(|files| flock(&files[0], LOCK_EX));
    waiter.wait_until_blocked();

    // SAFETY: takes no pointers; the thread lives.
    unsafe { libc::syscall(libc::SYS_tgkill, std::process::id(), thread, libc::SIGUSR2) };
    wait_for("the handler", || HAS_RUN.load(Ordering::SeqCst).then_some(()));
    waiter.wait_until_blocked();

    one.flock(LOCK_UN).unwrap();
    assert_eq!(wait.recv().unwrap(), Ok(()));
    assert_eq!(one.flock(TRY_SH), HELD);
}

#[test]
fn the_lock_of_a_fifo_holds_on_its_own_mount() {
    let path = shared::fresh_dir().join("fifo");
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let one = Locker::new(&[&path]);
    let near = Locker::new(&[&path]);
    assert_eq!((one.flock(LOCK_EX), near.flock(TRY_SH)), (Ok(()), HELD));
    assert_eq!((one.flock(LOCK_UN), near.flock(TRY_SH)), (Ok(()), Ok(())));
}
