//! A client that is frozen, or waits, delays only those who need what it holds, and an operator finds it.

use crate::caches::disk_cache::bytes;
use crate::scale::fleet::{BYTES, count_of, one_node, open, status, wait_for_objects, wait_for_orphans};
use holdfast_proto::limits::LOCK_WAITS_FILE_MAX;
use holdfast_tests::admin::{http_get, runtime};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

/// Stops the server of a mount, until it is dropped.
struct Frozen(u32);

impl Frozen {
    fn new(mount: &Mount) -> Frozen {
        let pid = mount.serving_pid();
        assert!(process::signal(pid, libc::SIGSTOP));
        Frozen(pid)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        process::signal(self.0, libc::SIGCONT);
    }
}

fn top(cluster: &Cluster, meta: &str) -> Value {
    serde_json::from_str(&cluster.holdfast(&["top", meta, "--json"]).ok("top").stdout).expect("JSON")
}

/// The reader has seen one file. It must keep that one, and no other.
fn frees_all_but_what_was_seen(cluster: &Cluster, before_freezing: impl FnOnce(&Mount)) {
    let meta = cluster.format("frozen");
    let (writer, reader) = (open(&meta, |options| options), Mount::start_lasting(&meta, &["--no-bgjob"]));
    let write = |name: &str| runtime().block_on(writer.write(name, bytes(BYTES, 1))).expect("writes");
    let remove = |name: &str| runtime().block_on(writer.remove_file(name)).expect("removes");
    ["seen", "other"].into_iter().for_each(write);
    // A program that the test starts must not have to close the file.
    let program = Locker::new(&[&reader.path("seen")]);
    before_freezing(&reader);
    // The leader has the reader's interest when the reader has answered a question.
    write("probe");
    fs::metadata(reader.path("probe")).expect("is there");
    remove("probe");
    wait_for_objects(cluster, "frozen", 2);

    let frozen = Frozen::new(&reader);
    write("unseen");
    ["seen", "unseen"].into_iter().for_each(remove);
    wait_for_objects(cluster, "frozen", 2);
    assert_eq!(status(cluster, &meta)["orphans"], 1);
    let slow = wait_for("the slow client", || {
        top(cluster, &meta)["slow"].as_array()?.iter().find(|it| it["unanswered_ms"].as_u64() >= Some(2000)).cloned()
    });
    assert_eq!(slow["mountpoint"].as_str(), reader.dir.to_str());
    drop(frozen);
    let mut read = vec![0; BYTES];
    assert!(program.run(move |files| files[0].read_exact_at(&mut read, 0).is_ok() && read == bytes(BYTES, 1)));
    drop(program);
    wait_for_objects(cluster, "frozen", 1);
}

#[test]
fn a_frozen_mount_keeps_only_the_removed_files_that_it_has_seen() {
    frees_all_but_what_was_seen(&one_node(), |_| {});
}

#[test]
fn it_is_the_same_after_a_remount() {
    frees_all_but_what_was_seen(&one_node(), |reader| drop(reader.remount(&[]).ok("a remount")));
}

#[test]
fn it_is_the_same_under_another_leader() {
    let cluster = Cluster::start_as(Shape::without_sync());
    frees_all_but_what_was_seen(&cluster, |_| {
        cluster.holdfast(&["cluster", "transfer-leader", &cluster.meta("frozen")]).ok("a transfer");
    });
}

#[test]
fn top_and_the_dashboard_name_a_frozen_holder_and_evict_frees_its_lock_and_fences_it() {
    let cluster = one_node();
    let meta = cluster.format("frozen");
    let (other, holder) = (Mount::start(&meta), Mount::start(&meta));
    write_alone(other.path("lock"), b"old".to_vec());
    write_alone(other.path("seen"), b"old".to_vec());
    let program = Locker::new(&[&holder.path("lock")]);
    program.flock(libc::LOCK_EX).expect("locks");
    fs::metadata(holder.path("seen")).expect("is there");
    let frozen = Frozen::new(&holder);
    fs::remove_file(other.path("seen")).expect("removes");
    (0..100).for_each(|number| fs::create_dir(other.path(&number.to_string())).expect("makes"));

    let is_holder = |client: &&Value| client["mountpoint"].as_str() == holder.dir.to_str();
    let slow = wait_for("the slow client", || top(&cluster, &meta)["slow"].as_array()?.iter().find(is_holder).cloned());
    let busiest = &top(&cluster, &meta)["busy"][0];
    assert_eq!((busiest["mountpoint"].as_str(), busiest["requests"]["mkdir"].is_u64()), (other.dir.to_str(), true));
    assert!(cluster.holdfast(&["top", &meta, "-n", "1"]).ok("top").stdout.contains("OLDEST QUERY"));
    cluster.holdfast(&["top", &cluster.meta("absent")]).refused(1, "there is no volume");
    let mut curl = std::process::Command::new("curl");
    curl.args(["-s", &format!("http://127.0.0.1:{}/", cluster.node(1).admin_port)]);
    assert!(process::run(curl).ok("the page").stdout.contains("Oldest query"));
    assert!(http_get(cluster.node(1).admin_port, "/health").contains("healthy"));

    cluster.holdfast(&["cluster", "evict", &meta, &slow["session"].to_string()]).ok("evict");
    File::open(other.path("lock")).expect("opens").try_lock().expect("the lock is free");
    wait_for_orphans(&cluster, &meta, 0);
    drop(frozen);
    assert!(program.run(|files| files[0].write_all_at(b"new", 0).and_then(|()| files[0].sync_all())).is_err());
    assert_eq!(fs::read(other.path("lock")).expect("reads"), b"old");
}

#[test]
fn more_programs_wait_for_one_lock_than_its_queue_has_places() {
    const WAITERS: usize = LOCK_WAITS_FILE_MAX + 20;
    let cluster = one_node();
    let meta = cluster.format("queue");
    let (here, there) = (Mount::start(&meta), Mount::start(&meta));
    write_alone(here.path("lock"), Vec::new());
    holdfast_daemon::process::resources::allow_all_descriptors();
    let (held, served) = (File::open(here.path("lock")).expect("opens"), AtomicUsize::new(0));
    held.lock().expect("locks");
    std::thread::scope(|scope| {
        for _ in 0..WAITERS {
            scope.spawn(|| {
                File::open(there.path("lock")).and_then(|file| file.lock_shared()).expect("locks");
                served.fetch_add(1, SeqCst);
            });
        }
        // Those without a place ask again and again.
        let held = held;
        wait_for("the full queue", || (count_of(&cluster, "set_lock") > WAITERS as u64 + 100).then_some(()));
        assert_eq!(served.load(SeqCst), 0);
        drop(held);
    });
    assert_eq!(served.load(SeqCst), WAITERS);
}
