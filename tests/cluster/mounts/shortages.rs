//! A mount works without new threads, and no burst of work takes all its threads or fills its log.

use holdfast_tests::cgroup::Cgroup;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::damage::objects;
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Barrier;

/// The text of `status` for each thread.
fn threads_of(pid: u32) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    threads.filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok()).collect()
}

fn append(path: &Path, bytes: &[u8]) {
    File::options().append(true).open(path).unwrap().write_all(bytes).unwrap();
}

#[test]
fn a_mount_that_can_start_no_task_saves_data_and_follows_a_truncation() {
    let (meta, there) = shared::own_volume();
    let cgroup = Cgroup::of_tasks();
    let here = Mount::start_as(&meta, &[], |mount| cgroup.inside(&mount));
    cgroup.set_limit(0);
    let mut file = File::options().read(true).write(true).create_new(true).open(here.path("f")).unwrap();
    file.write_all(&vec![b'x'; 1 << 20]).unwrap();
    file.sync_all().unwrap();
    assert_eq!(fs::read(there.path("f")).unwrap().len(), 1 << 20);
    File::options().write(true).open(there.path("f")).unwrap().set_len(100).unwrap();
    assert_eq!(file.seek(SeekFrom::End(0)).unwrap(), 100);
    assert_eq!(fs::read(here.path("f")).unwrap(), [b'x'; 100]);
    drop(file);
    here.umount_when_idle();
    assert!(!here.log_text().contains("panicked"));
}

#[test]
fn many_logs_that_are_truncated_at_once_take_few_threads() {
    const LOGS_COUNT: usize = 300;
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let there = Mount::start(&meta);
    let here = Mount::start(&meta);
    let pid = here.serving_pid();
    let open = |mount: &Mount, number: usize| {
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(mount.path(&number.to_string()))
            .unwrap()
    };
    let logs: Vec<File> = (0..LOGS_COUNT).map(|number| open(&here, number)).collect();
    for log in &logs {
        log.write_all_at(b"one\ntwo\n", 0).and_then(|()| log.sync_data()).unwrap();
    }
    let count_before = threads_of(pid).len();
    // Otherwise the mount would follow each truncation at once.
    process::signal(pid, libc::SIGSTOP);
    (0..LOGS_COUNT).for_each(|number| open(&there, number).set_len(4).unwrap());
    let start = Barrier::new(LOGS_COUNT + 1);
    std::thread::scope(|threads| {
        for mut log in &logs {
            let start = &start;
            threads.spawn(move || {
                start.wait();
                log.metadata().unwrap();
                assert_eq!(log.seek(SeekFrom::End(0)).unwrap(), 4);
            });
        }
        start.wait();
        process::signal(pid, libc::SIGCONT);
    });
    let new_count = threads_of(pid).len().saturating_sub(count_before);
    assert!(new_count < LOGS_COUNT / 2, "{new_count} new threads");
}

/// Objects whose reads wait until the drop.
struct HangingObjects(Vec<PathBuf>);

impl HangingObjects {
    fn new(objects: Vec<PathBuf>) -> HangingObjects {
        for object in &objects {
            fs::rename(object, object.with_extension("away")).unwrap();
            nix::unistd::mkfifo(object, nix::sys::stat::Mode::S_IRWXU).unwrap();
        }
        HangingObjects(objects)
    }
}

impl Drop for HangingObjects {
    fn drop(&mut self) {
        for object in &self.0 {
            let _writer = File::options().read(true).write(true).open(object).unwrap();
            fs::rename(object.with_extension("away"), object).unwrap();
        }
    }
}

#[test]
fn reads_that_wait_for_the_store_do_not_hold_up_another_file() {
    const FILES_COUNT: usize = 80;
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let there = Mount::start(&meta);
    let here = Mount::start_with(&meta, &["--read-ahead", "0"]);
    let names: Vec<String> = (0..FILES_COUNT).map(|number| number.to_string()).collect();
    names.iter().for_each(|name| fs::write(there.path(name), vec![b'x'; 100_000]).unwrap());
    fs::write(there.path("log"), "x").unwrap();
    let log = File::open(here.path("log")).unwrap();
    let files: Vec<File> = names.iter().map(|name| File::open(here.path(name)).unwrap()).collect();
    let pid = here.serving_pid();
    let is_blocked = |status: &&String| status.starts_with("Name:\tnotify") && status.contains("State:\tD");
    std::thread::scope(|threads| {
        let _hanging = HangingObjects::new(objects(&cluster, "v"));
        let read = |file| threads.spawn(move || drop(File::read_at(file, &mut [0; 4096], 0)));
        let readers: Vec<_> = files.iter().map(read).collect();
        let is_reading = |status: &&String| status.contains("State:\tD");
        let reading_count = || threads_of(std::process::id()).iter().filter(is_reading).count();
        process::wait_for("the reads", || (reading_count() >= FILES_COUNT).then_some(()));
        names.iter().for_each(|name| append(&there.path(name), b"more"));
        files.iter().for_each(|file| drop(threads.spawn(|| file.metadata())));
        let blocked_count = || threads_of(pid).iter().filter(is_blocked).count();
        process::wait_for("notifications that wait", || (blocked_count() >= 16).then_some(()));
        for size in 2..30 {
            append(&there.path("log"), b"x");
            let stat = threads.spawn(|| log.metadata().unwrap().len());
            process::wait_for("an fstat of the log", || stat.is_finished().then_some(()));
            assert_eq!(stat.join().unwrap(), size);
        }
        assert!(!readers.iter().any(|reader| reader.is_finished()), "the fstat has waited for a read");
    });
}

#[test]
fn a_call_that_fails_again_and_again_does_not_fill_the_log() {
    const CALLS_COUNT: usize = 300;
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    fs::write(Mount::start(&meta).path("f"), vec![b'x'; 100_000]).unwrap();
    objects(&cluster, "v").iter().for_each(|object| fs::remove_file(object).unwrap());
    let mount = Mount::start(&meta);
    let file = File::options().read(true).custom_flags(libc::O_DIRECT).open(mount.path("f")).unwrap();
    for _ in 0..CALLS_COUNT {
        file.read_at(&mut [0; 4096], 0).unwrap_err();
    }
    drop(file);
    mount.umount_when_idle();
    let count = mount.log_text().matches("an operation failed").count();
    assert!((1..CALLS_COUNT / 2).contains(&count), "{count} lines");
}
