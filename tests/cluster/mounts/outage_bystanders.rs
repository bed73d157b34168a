//! Callers that wait in an outage hold nothing that others need, and no timer counts the outage.

use super::outage::volume_on_s3;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::Fault;
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::scene::Scene;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

/// Its session outlasts each outage here.
fn patient_node() -> Cluster {
    Cluster::start_as(Shape { node_count: 1, ..Shape::default() })
}

#[test]
fn a_thousand_waiting_reads_stop_neither_a_small_file_nor_the_end_of_a_flock() {
    const READERS: usize = 1000;
    let cluster = patient_node();
    let (_server, proxy, meta) = volume_on_s3(&cluster);
    let (writer, mount) = (Mount::start(&meta), Mount::start(&meta));
    write_alone(writer.path("table"), vec![7; (READERS + 1) << 15]);
    write_alone(writer.path("small"), vec![8; 50_000]);
    write_alone(writer.path("lock"), Vec::new());
    let table = File::open(mount.path("table")).expect("opens");
    proxy.inject("GET", "", Fault::Reset, u32::MAX);

    let begun = AtomicUsize::new(0);
    let ended = std::thread::scope(|scope| {
        for number in (1..=READERS).rev() {
            let (table, begun) = (&table, &begun);
            scope.spawn(move || {
                let mut byte = [0];
                begun.fetch_add(1, SeqCst);
                table.read_exact_at(&mut byte, (number as u64) << 15).expect("waits for the store");
                assert_eq!(byte, [7]);
            });
        }
        wait_for("the readers", || (begun.load(SeqCst) == READERS).then_some(()));
        std::thread::sleep(Duration::from_secs(2));
        let bystander = scope.spawn(|| {
            assert!(fs::read(mount.path("small")).expect("reads") == [8; 50_000]);
            Locker::new(&[&mount.path("lock")]).flock(libc::LOCK_EX).expect("locks");
            Locker::new(&[&writer.path("lock")]).flock(libc::LOCK_EX).expect("gets the ended lock");
        });
        let ended = (0..600).any(|_| {
            std::thread::sleep(Duration::from_millis(100));
            bystander.is_finished()
        });
        proxy.heal();
        ended
    });
    assert!(ended, "calls that need no store have waited for it");
}

#[test]
fn a_killed_job_ends_however_many_unsaved_files_it_has() {
    let mut scene = Scene::start("--inline-max 0");
    scene.mount("");
    scene.sh(r#"ulimit -n 8192
        fails 137 python3 -c 'import os, sys
files = [os.open(f"{sys.argv[1]}/{name}", os.O_WRONLY | os.O_CREAT) for name in range(4300)]
os.rename(sys.argv[2], "away")
for file in files:
    os.write(file, b"x")
os.kill(os.getpid(), 9)' "$A" "$BUCKET"
        mv away "$BUCKET"; sync -f "$A"
        test "$(cat "$A"/* | wc -c)" = 4300"#);
}

#[test]
fn killed_writes_that_were_not_accepted_leave_no_bytes_in_the_mount() {
    let mut scene = Scene::start("");
    scene.mount("--buffer-size 16MiB");
    let server = scene.mounts[0].serving_pid();
    scene.sh(&format!(
        r#"mib() {{ awk '/^RssAnon/ {{print int($2 / 1024)}}' /proc/{server}/status; }}
        attempt() {{
          fails 137 python3 -c 'import os, sys, threading, time
for part in range(100):
    file = os.open(f"{{sys.argv[1]}}.{{part}}", os.O_WRONLY | os.O_CREAT)
    threading.Thread(target=os.write, args=(file, bytes(1 << 20))).start()
time.sleep(7)
os.kill(os.getpid(), 9)' "$A/$1"
          sleep 1
        }}
        mv "$BUCKET" away
        attempt 1; first=$(mib); attempt 2; attempt 3; attempt 4; last=$(mib)
        mv away "$BUCKET"
        test $((last - first)) -lt 150"#
    ));
}

#[test]
fn the_lock_of_a_directory_waits_for_the_store() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.sh(r#"mkdir "$A/spool"; mv "$BUCKET" away
        python3 -c 'import os, sys, time
os.write(os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT), bytes(300_000))
open("written", "w").close()
while os.path.exists("away"):
    time.sleep(0.1)' "$A/unrelated" &
        until [ -e written ]; do sleep 0.05; done
        (sleep 18; mv away "$BUCKET") &
        for turn in 1 2; do flock "$A/spool" sh -c "echo $turn >>'$A/spool/log'"; sleep 2; done
        wait; test "$(xargs <"$A/spool/log")" = '1 2'"#);
}

/// The other mount has a delegation of the file's locks, which it returns only after the outage.
#[test]
fn a_free_range_is_granted_after_an_outage_of_the_cluster() {
    let cluster = patient_node();
    let meta = cluster.format("v");
    let mounts = [Mount::start(&meta), Mount::start(&meta)];
    write_alone(mounts[0].path("f"), Vec::new());
    let [holder, asker] = mounts.each_ref().map(|mount| Locker::new(&[&mount.path("f")]));
    holder.set(libc::F_WRLCK, (0, 1)).expect("locks");
    let node = cluster.pid(1).expect("runs");
    process::signal(node, libc::SIGSTOP);
    let asked = asker.start(|files| holdfast_tests::locker::set(&files[0], libc::F_SETLK, libc::F_WRLCK, (10, 1)));
    std::thread::sleep(Duration::from_secs(8));
    process::signal(node, libc::SIGCONT);
    asked.recv().expect("ends").expect("nobody has that range");
}

/// Runs `call` on a file that another mount has shortened to 100 bytes. Meanwhile a rename onto that file waits for the
/// store, with the kernel's locks of the file and of the mount's root.
fn beside_waiting_rename<T>(wrap: fn(Command) -> Command, outage: Duration, call: fn(&File) -> T) -> T {
    let cluster = patient_node();
    let (_server, proxy, meta) = volume_on_s3(&cluster);
    let here = Mount::start_as(&meta, &[], wrap);
    let there = Mount::start(&meta);
    write_alone(there.path("f"), vec![7; 3000]);
    let open = |mount: &Mount| File::options().read(true).write(true).open(mount.path("f")).expect("opens");
    let [file, other] = [&here, &there].map(open);
    proxy.inject("PUT", "", Fault::Reset, u32::MAX);
    let mut unsaved = File::create(here.path("new")).expect("creates");
    unsaved.write_all(&vec![8; 300_000]).expect("writes");

    std::thread::scope(|scope| {
        scope.spawn(|| fs::rename(here.path("new"), here.path("f")).expect("waits for the store"));
        std::thread::sleep(Duration::from_millis(500));
        other.set_len(100).expect("needs no store");
        scope.spawn(|| {
            std::thread::sleep(outage);
            proxy.heal();
        });
        call(&file)
    })
}

/// The kernel asks twice for the page, so the outage is longer than two timeouts.
#[test]
fn a_read_at_the_new_end_of_a_file_waits_for_a_lock_whose_holder_waits_for_the_store() {
    let read = |file: &File| file.read_at(&mut [0; 4096], 0);
    assert_eq!(beside_waiting_rename(|mount| mount, Duration::from_secs(7), read).expect("reads"), 100);
}

#[test]
fn a_mount_that_reaches_its_files_by_name_finds_the_new_end_after_an_outage() {
    let without_handles = |mount| process::below(&["setpriv", "--bounding-set", "-dac_read_search"], &mount);
    let read = |file: &File| file.read_at(&mut [0; 4096], 0);
    assert_eq!(beside_waiting_rename(without_handles, Duration::from_secs(6), read).expect("reads"), 100);
}

/// The kernel asks again for a page whose read-ahead has failed.
#[test]
fn with_soft_a_read_waits_for_one_minute_and_not_for_two() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.mount("-o soft");
    scene.sh(r#"head -c 300K /dev/urandom >"$A/file"; mv "$BUCKET" away
        (sleep 105; mv away "$BUCKET") &
        fails 1 dd if="$B/file" of=/dev/null bs=4K count=1; says 'Input/output error'
        kill $!; mv away "$BUCKET"; cmp "$A/file" "$B/file""#);
}

#[test]
fn a_mount_and_doctor_warn_of_a_kernel_that_crashes_if_a_call_waits() {
    Scene::start("").sh(r#"mkdir mnt kernel; mkdir kernel/random
        cp /proc/sys/kernel/{hostname,osrelease} kernel; cp /proc/sys/kernel/random/boot_id kernel/random
        echo 1 >kernel/hung_task_panic; echo 120 >kernel/hung_task_timeout_secs
        unshare --mount bash -ec 'mount --bind kernel /proc/sys/kernel
          holdfast mount "$HOLDFAST_META" mnt -d --log "$PWD/log"
          holdfast doctor >found || true
          holdfast umount mnt'
        grep 'kernel.hung_task_panic is set.*120 s' log; grep 'set kernel.hung_task_panic to 0' found"#);
}
