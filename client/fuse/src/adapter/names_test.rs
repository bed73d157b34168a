//! Which names in the kernel a recall clears.

use super::*;
use holdfast_common::Ino;

const PARENT: Ino = Ino::new(5);
const OTHER: Ino = Ino::new(6);
const THIRD: Ino = Ino::new(7);
const DIR: Ino = Ino::new(7);
const FILE: Ino = Ino::new(8);

fn place(parent: Ino, name: &'static str) -> NameInDir {
    NameInDir { parent, name: name.into() }
}

/// A thread that sleeps until the tests end.
fn sleeper() -> u32 {
    let (tell, told) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        tell.send(nix::unistd::gettid().as_raw() as u32).expect("somebody listens");
        loop {
            std::thread::park();
        }
    });
    told.recv().expect("it began")
}

/// Replies to a thread, with the name of DIR and its attributes. Returns whether the kernel may cache them.
fn reply(names: &Arc<KernelNames>, name: &'static str) -> bool {
    let sending = names.sending(sleeper(), PARENT, Some(name.into()));
    sending.filter(|sending| sending.add_dir(DIR)).map(Sending::sent).is_some()
}

/// Replies with a listing that has FILE. Returns whether the kernel may cache that.
fn list(names: &Arc<KernelNames>, dir: Ino) -> bool {
    let sending = names.sending(sleeper(), dir, None);
    sending.filter(|sending| sending.add_file(FILE)).map(Sending::sent).is_some()
}

#[tokio::test]
async fn a_recall_waits_until_the_kernel_has_no_entry() {
    let names = KernelNames::new(true);
    drop(names.sending(sleeper(), PARENT, None).expect("it may cache names"));
    assert!(names.recalled(&[PARENT, DIR]).is_none(), "without a lease");
    assert!(reply(&names, "d"));
    assert!(names.recalled(&[OTHER]).is_none(), "another directory");
    assert!(names.recalled(&[DIR]).is_some(), "its attributes change");
    names.recalled(&[PARENT]).expect("its name is cached").await;
    assert!(names.recalled(&[PARENT, DIR]).is_none());
    assert!(!reply(&names, "d"), "it caches nothing in that directory for a while");
    assert!(list(&names, OTHER), "but it does in others");
}

#[tokio::test]
async fn what_was_recalled_pauses_under_each_of_its_names() {
    for recalled in recalled_as(FILE) {
        let names = KernelNames::new(true);
        assert!(list(&names, OTHER) && reply(&names, "d"));
        names.recalled(&[recalled, DIR]).expect("both are cached").await;
        assert!(!list(&names, PARENT) && !reply(&names, "d"));
        assert!(names.sending_attr(sleeper(), DIR).is_none());
        assert!(names.sending(sleeper(), OTHER, None).is_none(), "the files beside it");
        assert!(names.sending(sleeper(), PARENT, None).is_some(), "the directories beside it");
    }
}

#[tokio::test]
async fn a_recall_waits_for_a_reply_that_is_being_made() {
    let names = KernelNames::new(true);
    let sending = names.sending(sleeper(), PARENT, None).expect("it may cache names");
    let recall = tokio::spawn(names.recalled(&[PARENT]).expect("it may soon be cached"));
    tokio::time::sleep(RECALL_MAX / 4).await;
    assert!(!recall.is_finished());
    sending.sent();
    recall.await.expect("it ends");
    assert!(names.recalled(&[PARENT]).is_none());
}

#[tokio::test]
async fn a_thread_may_ask_again_before_its_last_reply_is_noted() {
    let (names, thread) = (KernelNames::new(true), sleeper());
    let first = names.sending(thread, PARENT, None).expect("it may cache names");
    let second = names.sending(thread, PARENT, None).expect("it may cache names");
    first.sent();
    assert!(names.table.lock().replies[&thread].answered.is_none(), "it waits for the second");
    second.sent();
    assert!(names.table.lock().replies[&thread].answered.is_some());
}

/// Blocks this thread in the kernel, in state D: it waits for a child, as after vfork(2).
fn block(time: Duration) {
    // SAFETY: without CLONE_VM, the child has its own memory. It makes two system calls, and never returns.
    unsafe {
        if libc::syscall(libc::SYS_clone, libc::CLONE_VFORK | libc::SIGCHLD, 0, 0, 0, 0) == 0 {
            libc::usleep(time.as_micros() as u32);
            libc::_exit(0);
        }
    }
}

#[tokio::test]
async fn a_thread_that_hangs_delays_one_recall_and_not_all() {
    let names = KernelNames::new(true);
    let (tell, told) = std::sync::mpsc::channel();
    let hangs = std::thread::spawn(move || {
        tell.send(nix::unistd::gettid().as_raw() as u32).expect("somebody listens");
        block(10 * RECALL_MAX);
    });
    let thread = told.recv().expect("it began");
    tokio::time::sleep(RECALL_MAX).await;
    names.sending(thread, PARENT, Some("d".into())).expect("it may cache names").sent();
    names.recalled(&[PARENT]).expect("its name is cached").await;
    assert!(names.recalled(&[PARENT]).is_none());
    hangs.join().expect("it ended");
}

#[tokio::test]
async fn the_kernel_renames_its_entries() {
    let names = KernelNames::new(true);
    assert!(reply(&names, "d"));
    let (other, third) = (place(OTHER, "e"), place(THIRD, "f"));
    names.renamed(&place(PARENT, "c"), &other, |_| false).await;
    assert!(names.recalled(&[other.parent]).is_none(), "that name was not cached");
    names.renamed(&place(PARENT, "d"), &other, |_| true).await;
    assert!(names.recalled(&[other.parent]).is_some());
    names.renamed(&other, &third, |_| false).await;
    assert!(names.recalled(&[third.parent, DIR]).is_none(), "the kernel has no entry in a directory without a lease");
}

#[tokio::test]
async fn a_link_waits_only_for_the_file_s_names_in_directories_without_a_lease() {
    let names = KernelNames::new(true);
    let listing = names.sending(sleeper(), OTHER, None).expect("it may cache names");
    assert!(listing.add_file(FILE));
    names.linked(Ino::new(9), |_| false).await;
    names.linked(FILE, |_| true).await;
    assert!(names.recalled(&[OTHER]).is_some(), "nothing had to wait");
    listing.sent();
    names.linked(FILE, |_| false).await;
    assert!(names.recalled(&[OTHER]).is_none());
}

#[tokio::test]
async fn threads_that_have_run_are_checked_no_more() {
    let names = KernelNames::new(true);
    assert!(reply(&names, "d"));
    while names.table.lock().is_watched {
        tokio::time::sleep(CHECK_EVERY).await;
    }
    assert!(names.table.lock().replies.is_empty());
}

#[test]
fn a_recall_waits_for_the_attributes_of_a_directory_also_if_threads_are_hidden() {
    for is_watched in [true, false] {
        let names = KernelNames::new(is_watched);
        names.table.lock().ttl_max = Duration::from_secs(3600);
        names.sending_attr(sleeper(), DIR).expect("it may cache them").sent();
        assert!(names.recalled(&[PARENT]).is_none());
        assert!(names.recalled(&[DIR]).is_some());
        assert!(!names.has_listings());
    }
}
