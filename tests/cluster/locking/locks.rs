//! Locks under faults: locks are state of the cluster, so they survive their leader, and the next leader serves the
//! waiters.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::damage::objects;
use holdfast_tests::locker::{self, Locker, flock};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{report, spawn_with_own_fds, wait_for};
use holdfast_tests::shared;
use libc::{EAGAIN, EIO, F_OFD_SETLK, F_RDLCK, F_UNLCK, F_WRLCK, LOCK_EX, LOCK_NB, LOCK_SH, LOCK_UN};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const LEADER_KILLS: usize = 3;

/// The file `f` on two mounts of a new cluster. Drop the mounts first.
fn file_on_two_mounts() -> (Cluster, Mount, Mount) {
    let cluster = Cluster::start();
    let meta = cluster.format("locks");
    let (here, there) = (Mount::start(&meta), Mount::start(&meta));
    std::fs::write(here.path("f"), b"x").unwrap();
    (cluster, here, there)
}

#[test]
fn a_killed_leader_takes_no_lock_along_and_waiters_are_served_by_the_next() {
    let (cluster, here, there) = file_on_two_mounts();
    for round in 0..LEADER_KILLS {
        let (holder, waiter) = (Locker::new(&[&here.path("f")]), Locker::new(&[&there.path("f")]));
        let other = Locker::new(&[&there.path("f")]);
        assert_eq!((holder.flock(LOCK_EX), holder.set(F_WRLCK, (0, 10))), (Ok(()), Ok(())));
        let (of_file, of_bytes) = (waiter.start(|files| flock(&files[0], LOCK_EX)), other.wait(F_RDLCK, (5, 1)));
        waiter.wait_until_blocked();
        other.wait_until_blocked();
        let leader = cluster.leader();
        cluster.kill(leader);
        // Held locks must stay held.
        let third = Locker::new(&[&there.path("f")]);
        assert_eq!((third.flock(LOCK_EX | LOCK_NB), third.set(F_RDLCK, (0, 1))), (Err(EAGAIN), Err(EAGAIN)));
        assert!(of_file.try_recv().is_err() && of_bytes.try_recv().is_err(), "round {round}");
        assert_eq!((holder.flock(LOCK_UN), holder.set(F_UNLCK, (0, 0))), (Ok(()), Ok(())));
        assert_eq!((of_file.recv().unwrap(), of_bytes.recv().unwrap()), (Ok(()), Ok(())), "round {round}");
        cluster.bring_back(&[leader]);
    }
}

/// With `soft`, flock(2) fails after a minute without an answer, but its request is still in the leader's log.
#[test]
fn a_lock_that_nobody_waits_for_any_more_goes_to_somebody_else() {
    let cluster = Cluster::start();
    let meta = cluster.format("locks");
    let (here, there) = (Mount::start(&meta), Mount::start_with(&meta, &["--soft"]));
    std::fs::write(here.path("f"), b"x").unwrap();
    let (holder, waiter) = (Locker::new(&[&here.path("f")]), Locker::new(&[&there.path("f")]));
    assert_eq!(holder.flock(LOCK_EX), Ok(()));
    let leader = cluster.leader();
    let followers: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    followers.iter().for_each(|id| cluster.kill(*id));
    assert_eq!(waiter.flock(LOCK_EX), Err(EIO));
    drop(waiter);
    cluster.bring_back(&followers);
    assert_eq!(holder.flock(LOCK_UN), Ok(()));
    let next = Locker::new(&[&here.path("f")]);
    wait_for("the lock", || next.flock(LOCK_EX | LOCK_NB).ok());
}

#[test]
fn locks_of_a_file_that_only_one_mount_uses_are_not_asked_for() {
    const ROUNDS: u64 = 100;
    let (meta, mount) = shared::own_volume();
    std::fs::write(mount.path("f"), b"x").unwrap();
    let locker = Locker::new(&[&mount.path("f")]);
    // A busy machine returns what it did not use for a second.
    wait_for("locks that cost nothing", || {
        let before = mount.asked_count(&["set_lock"]);
        for _ in 0..ROUNDS {
            assert_eq!((locker.set(F_WRLCK, (0, 10)), locker.set(F_UNLCK, (0, 0))), (Ok(()), Ok(())));
            assert_eq!((locker.flock(LOCK_EX), locker.flock(LOCK_UN)), (Ok(()), Ok(())));
        }
        (mount.asked_count(&["set_lock"]) < before + ROUNDS / 2).then_some(())
    });
    // What the mount has granted by itself holds against others.
    assert_eq!((locker.set(F_WRLCK, (5, 1)), locker.flock(LOCK_EX)), (Ok(()), Ok(())));
    let there = Mount::start(&meta);
    let other = Locker::new(&[&there.path("f")]);
    assert_eq!((other.set(F_RDLCK, (0, 10)), other.flock(LOCK_EX | LOCK_NB)), (Err(EAGAIN), Err(EAGAIN)));
    assert_eq!(other.set(F_WRLCK, (0, 5)), Ok(()));
    assert_eq!(locker.set(F_WRLCK, (0, 0)), Err(EAGAIN));
}

#[test]
fn a_grant_reaches_the_other_mount_by_a_push() {
    let name = shared::fresh_name();
    let (here, there) = (shared::mount().path(&name).join("f"), shared::second_mount().path(&name).join("f"));
    std::fs::write(&here, b"x").unwrap();
    let (one, two) = (Locker::new(&[&here]), Locker::new(&[&there]));
    let mut longest = Duration::ZERO;
    for round in 0..20 {
        let (holder, waiter) = if round % 2 == 0 { (&one, &two) } else { (&two, &one) };
        holder.flock(LOCK_EX).unwrap();
        let wait = waiter.start(|files| (flock(&files[0], LOCK_EX), Instant::now()));
        waiter.wait_until_blocked();
        let began = Instant::now();
        holder.flock(LOCK_UN).unwrap();
        let (locked, at) = wait.recv().unwrap();
        assert_eq!(locked, Ok(()));
        longest = longest.max(at.saturating_duration_since(began));
        waiter.flock(LOCK_UN).unwrap();
    }
    report(&format!("from LOCK_UN on one mount to flock(2) on the other, at most {} ms", longest.as_millis()));
}

/// The exit of each child of a script closes a duplicate of the script's descriptors.
#[test]
fn a_holder_that_keeps_closing_duplicates_shares_its_lock_and_passes_it_on() {
    let (here, there) = locker::file();
    let holder = Locker::new(&[&here]);
    let other = Locker::new(&[&there]);
    assert_eq!((holder.flock(LOCK_SH), holder.run(|files| files[0].try_clone().is_ok())), (Ok(()), true));
    let is_over = Arc::new(AtomicBool::new(false));
    let has_to_end = is_over.clone();
    let closed = holder.start(move |files| {
        while !has_to_end.load(Ordering::Relaxed) {
            drop(files[0].try_clone().unwrap());
        }
        files.clear();
    });
    let results = [LOCK_SH | LOCK_NB, LOCK_UN, LOCK_EX | LOCK_NB].map(|operation| other.flock(operation));
    let wait = other.start(|files| flock(&files[0], LOCK_EX));
    other.wait_until_blocked();
    is_over.store(true, Ordering::Relaxed);
    closed.recv().unwrap();
    assert_eq!((results, wait.recv().unwrap()), ([Ok(()), Ok(()), Err(EAGAIN)], Ok(())));
}

/// Appends `count` lines to a file under flock, through one descriptor or through a new one each time.
fn append(path: &Path, writer: usize, count: usize, keep_open: bool, done: &AtomicUsize) {
    let open = || File::options().append(true).create(true).open(path).unwrap();
    let kept = keep_open.then(open);
    for n in 0..count {
        let fresh = (!keep_open).then(open);
        let mut file = kept.as_ref().or(fresh.as_ref()).unwrap();
        flock(file, LOCK_EX).unwrap();
        file.write_all(format!("{writer} {n} {}\n", "x".repeat(n * 37 % 5000)).as_bytes()).unwrap();
        if keep_open {
            flock(file, LOCK_UN).unwrap();
        }
        drop(fresh);
        done.fetch_add(1, Ordering::Relaxed);
    }
}

/// All lines are there and complete, and those of each writer are in order.
fn verify(log: &Path, writers: usize, count: usize) {
    let text = std::fs::read_to_string(log).unwrap();
    let mut next = vec![0; writers];
    for line in text.lines() {
        let mut words = line.split(' ');
        let mut number = || words.next().and_then(|word| word.parse::<usize>().ok()).unwrap_or(usize::MAX);
        let (writer, n) = (number(), number());
        assert_eq!(next.get(writer), Some(&n), "{:?}", &line[..line.len().min(40)]);
        assert_eq!(words.next().map(str::len), Some(n * 37 % 5000), "an incomplete line of writer {writer}");
        next[writer] += 1;
    }
    assert_eq!(next, vec![count; writers]);
}

#[test]
fn two_mounts_append_to_one_log_under_flock_and_nothing_is_lost() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("log");
    let mounts = [Mount::start(&meta), Mount::start(&meta)];
    let done = Arc::new(AtomicUsize::new(0));
    let count = 30;
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            let (path, done) = (mounts[writer % 2].path("log"), done.clone());
            spawn_with_own_fds(move || append(&path, writer, count, writer < 2, &done))
        })
        .collect();
    wait_for("half of the lines", || (done.load(Ordering::Relaxed) > 2 * count).then_some(()));
    let leader = cluster.leader();
    cluster.kill(leader);
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    cluster.start_node(leader);
    mounts.iter().for_each(|mount| verify(&mount.path("log"), 4, count));
}

/// Increments a number in a file. The descriptor stays open, so taking the lock must refresh cached data.
fn count_up(path: PathBuf, rounds: usize) {
    let mut file = File::options().read(true).write(true).open(path).unwrap();
    for _ in 0..rounds {
        locker::set(&file, libc::F_SETLKW, F_WRLCK, (0, 8)).unwrap();
        let mut text = String::new();
        file.seek(SeekFrom::Start(0)).unwrap();
        file.read_to_string(&mut text).unwrap();
        let next = text.trim().parse::<u64>().unwrap() + 1;
        file.seek(SeekFrom::Start(0)).unwrap();
        file.write_all(format!("{next:08}").as_bytes()).unwrap();
        locker::set(&file, libc::F_SETLK, F_UNLCK, (0, 8)).unwrap();
    }
}

#[test]
fn who_locks_reads_what_others_wrote_under_the_lock() {
    let name = shared::fresh_name();
    let dirs = [shared::mount().path(&name), shared::second_mount().path(&name)];
    std::fs::write(dirs[0].join("n"), b"00000000").unwrap();
    let counters: Vec<_> = (0..4)
        .map(|n| {
            let path = dirs[n % 2].join("n");
            spawn_with_own_fds(move || count_up(path, 40))
        })
        .collect();
    counters.into_iter().for_each(|counter| counter.join().unwrap());
    assert_eq!(std::fs::read_to_string(dirs[0].join("n")).unwrap(), "00000160");
}

/// Closes a locked file while the kernel reads ahead in it, which holds its release back. Then tries to lock new open
/// files. One of them may have the address of the closed one, and so its number as an owner.
fn lock_before_the_last_release(path: &Path, lock: fn(&File) -> locker::Result<()>, files: &mut Vec<File>) {
    let first = locker::open(path);
    lock(&first).expect("locks");
    // SAFETY: takes no pointers.
    assert_eq!(unsafe { libc::posix_fadvise(first.as_raw_fd(), 0, 4096, libc::POSIX_FADV_WILLNEED) }, 0);
    drop(first);
    files.extend((0..8).map(|_| locker::open(path)));
    files.retain(|file| lock(file).is_ok());
}

#[test]
fn the_late_release_of_a_closed_file_does_not_end_the_lock_of_a_new_one() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let there = Mount::start(&meta);
    std::fs::write(there.path("f"), vec![7; 1 << 20]).unwrap();
    let block = objects(&cluster, "v").remove(0);
    let kinds: [fn(&File) -> locker::Result<()>; 2] =
        [|file| flock(file, LOCK_EX | LOCK_NB), |file| locker::set(file, F_OFD_SETLK, F_WRLCK, (0, 0))];
    for lock in kinds {
        // The store answers when the fifo has had a writer.
        let (away, fifo) = (block.with_extension("away"), block.with_extension("fifo"));
        std::fs::rename(&block, &away).unwrap();
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        std::fs::hard_link(&fifo, &block).unwrap();
        let here = Mount::start(&meta);
        let (holder, other, path) = (Locker::new(&[]), Locker::new(&[&there.path("f")]), here.path("f"));
        let is_held = holder.run(move |files| {
            lock_before_the_last_release(&path, lock, files);
            !files.is_empty()
        });
        std::fs::rename(&away, &block).unwrap();
        wait_for("the late release", || {
            drop(locker::open(&fifo));
            (here.request_count("release") == 9 - u64::from(is_held)).then_some(())
        });
        std::fs::remove_file(&fifo).unwrap();
        report(&format!("the kernel has reused the owner: {is_held}"));
        assert_eq!(other.run(move |files| lock(&files[0])), if is_held { Err(EAGAIN) } else { Ok(()) });
        drop(holder);
        wait_for("the lock", || other.run(move |files| lock(&files[0])).ok());
    }
}

#[test]
fn a_lock_that_ends_with_a_descriptor_for_reading_commits_what_another_one_wrote() {
    for by_flock in [true, false] {
        let (here, there) = locker::file();
        let (holder, next) = (Locker::new(&[&here]), Locker::new(&[&there]));
        holder.run(move |files| {
            let reading = File::open(here).unwrap();
            let locked = match by_flock {
                true => flock(&reading, LOCK_EX),
                false => locker::set(&files[0], libc::F_SETLK, F_WRLCK, (0, 0)),
            };
            locked.expect("locks");
            files[0].write_all(b"changed").unwrap();
        });
        let locked = if by_flock { next.flock(LOCK_EX) } else { next.wait(F_WRLCK, (0, 0)).recv().unwrap() };
        let text = next.run(|files| std::io::read_to_string(&files[0]).unwrap());
        assert_eq!((locked, &*text), (Ok(()), "changed"), "by flock: {by_flock}");
    }
}

#[test]
fn the_end_of_a_read_lock_leaves_unsaved_data_to_its_writer() {
    for (by_flock, unlocks, may_write) in [(true, false, false), (false, false, true), (true, true, false)] {
        let (meta, mount) = shared::own_volume();
        let (bucket, path) = (shared::bucket_of(&meta), mount.path("f"));
        let written = path.clone();
        let chunks = std::fs::read_dir(bucket).unwrap().next().unwrap().unwrap().path().join("chunks");
        let (writer, reader) = (Locker::new(&[]), Locker::new(&[]));
        writer.run(|files| files.push(File::create(written).unwrap()));
        // The store refuses each block.
        std::fs::write(&chunks, b"no directory").unwrap();
        writer.run(|files| files[0].write_all(&[7; 300_000])).unwrap();
        reader.run(move |_| {
            let file = File::options().read(true).write(may_write).open(path).unwrap();
            let locked = match by_flock {
                true => flock(&file, LOCK_SH),
                false => locker::set(&file, libc::F_SETLK, F_RDLCK, (0, 0)),
            };
            locked.expect("locks");
            assert!(!unlocks || flock(&file, LOCK_UN) == Err(EIO));
        });
        wait_for("the release", || (mount.request_count("release") == 1).then_some(()));
        std::fs::remove_file(&chunks).unwrap();
        assert!(writer.run(|files| files[0].sync_all()).is_ok(), "by flock: {by_flock}");
        assert!(std::fs::read(Mount::start(&meta).path("f")).unwrap() == [7; 300_000]);
    }
}
