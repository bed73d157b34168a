//! What programs have open goes on: files, mappings, listings, locks and their waiters, and removed files.

use super::{How, volume};
use holdfast_tests::damage::objects;
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::{self, Locker};
use holdfast_tests::mapping::Mapping;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{spawn_with_own_fds, wait_for};
use libc::{EAGAIN, F_UNLCK, F_WRLCK, LOCK_EX, LOCK_NB};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::mpsc::channel;

/// More than the C library takes at once.
const NAMES_COUNT: usize = 200;

fn files_go_on(how: How) {
    let (cluster, meta) = volume();
    let (mount, other) = (how.mount(&meta, &[]), Mount::start(&meta));
    for name in ["mapped", "removed", "log"] {
        write_alone(mount.path(name), if name == "log" { Vec::new() } else { vec![1; 100_000] });
    }
    fs::create_dir(mount.path("d")).expect("makes");
    let names: BTreeSet<PathBuf> = (0..NAMES_COUNT).map(|number| mount.path(&format!("d/{number:0200}"))).collect();
    names.iter().for_each(|name| std::os::unix::fs::symlink("x", name).expect("links"));
    let ((ready, is_ready), (go, told), dir) = (channel(), channel(), mount.dir.clone());
    let program = spawn_with_own_fds(move || {
        let (mapped, removed) = (locker::open(&dir.join("mapped")), locker::open(&dir.join("removed")));
        let mut log = File::options().append(true).open(dir.join("log")).expect("opens");
        let (mut mapping, mut listing) = (Mapping::of(&mapped), fs::read_dir(dir.join("d")).expect("lists"));
        let mut listed = vec![listing.next().expect("a name").expect("reads").path()];
        fs::remove_file(dir.join("removed")).expect("removes");
        for round in 0..2 {
            mapping.bytes()[round * 5_000] = 7;
            log.write_all(b"line\n").expect("appends");
            ready.send(()).expect("the test waits");
            told.recv().expect("the test goes on")
        }
        mapping.sync();
        log.write_all(b"last\n").and_then(|()| log.sync_all()).expect("syncs");
        let mut bytes = vec![0; 100_000];
        removed.read_exact_at(&mut bytes, 0).expect("reads a removed file");
        assert!(bytes == [1; 100_000]);
        listed.extend(listing.map(|entry| entry.expect("reads").path()));
        listed
    });
    for _ in 0..2 {
        is_ready.recv().expect("the program runs");
        wait_for("the removed file to be held", || {
            (mount.asked_count(&["hold"]) > 0 || mount.log_text().contains("taken over")).then_some(())
        });
        let before = mount.serving_pid();
        how.hand_over(&mount);
        assert_ne!(mount.serving_pid(), before);
        go.send(()).expect("the program waits");
    }
    let listed = program.join().expect("the program has no error");
    assert_eq!((listed.len(), listed.into_iter().collect()), (NAMES_COUNT, names));
    assert_eq!(fs::read(other.path("log")).expect("reads"), b"line\nline\nlast\n");
    let mapped = fs::read(other.path("mapped")).expect("reads");
    assert_eq!((mapped[0], mapped[1], mapped[5_000]), (7, 1, 7));
    fs::remove_file(other.path("mapped")).and_then(|()| fs::remove_file(other.path("log"))).expect("removes");
    wait_for("the space of the removed file to come back", || objects(&cluster, "v").is_empty().then_some(()));
    locks_go_on(how, &mount, &other);
    mount.umount_when_idle();
}

fn locks_go_on(how: How, mount: &Mount, other: &Mount) {
    ["alone", "wanted"].into_iter().for_each(|name| write_alone(mount.path(name), Vec::new()));
    let locker = |mount: &Mount, name| Locker::new(&[&mount.path(name)]);
    // The mount grants the second and the third lock by itself.
    let alone = locker(mount, "alone");
    assert_eq!([alone.set(F_WRLCK, (0, 1)), alone.set(F_WRLCK, (5, 1)), alone.flock(LOCK_EX)], [Ok(()); 3]);
    let [holder, first, second] = [mount, mount, other].map(|mount| locker(mount, "wanted"));
    holder.set(F_WRLCK, (0, 0)).expect("locks");
    let [first_wait, second_wait] = [(&first, mount), (&second, other)].map(|(waiter, mount)| {
        let before = mount.asked_count(&["set_lock"]);
        let wait = waiter.wait(F_WRLCK, (0, 0));
        wait_for("the wait to be in the cluster", || (mount.asked_count(&["set_lock"]) > before).then_some(()));
        wait
    });
    how.hand_over(mount);

    let rival = locker(other, "alone");
    assert_eq!([rival.set(F_WRLCK, (5, 1)), rival.flock(LOCK_EX | LOCK_NB)], [Err(EAGAIN); 2]);
    drop(alone);
    assert_eq!([rival.wait(F_WRLCK, (0, 0)).recv().expect("ends"), rival.flock(LOCK_EX)], [Ok(()); 2]);
    assert!(first_wait.try_recv().is_err() && second_wait.try_recv().is_err(), "the holder has lost its lock");
    holder.set(F_UNLCK, (0, 0)).expect("unlocks");
    assert_eq!(first_wait.recv().expect("ends"), Ok(()), "the first waiter has kept its place");
    assert!(second_wait.try_recv().is_err());
    drop(first);
    assert_eq!(second_wait.recv().expect("ends"), Ok(()));
}

#[test]
fn files_and_locks_go_on_after_a_remount() {
    files_go_on(How::Remount);
}

#[test]
fn files_and_locks_go_on_after_a_remount_on_an_old_kernel() {
    files_go_on(How::RemountWithoutResend);
}

#[test]
fn files_and_locks_go_on_after_a_kill() {
    files_go_on(How::Kill);
}
