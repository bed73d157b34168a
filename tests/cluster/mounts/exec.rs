//! Programs that start while others use the same directories.

use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, spawn_with_own_fds};
use holdfast_tests::s3::S3Server;
use holdfast_tests::shared;
use holdfast_tests::stores::StoreConfig;
use std::fs::{self, File};
use std::io::Write;
use std::process::Command;
use std::time::Duration;

/// More than a commit takes along, so it is uploaded.
const BYTES: usize = 300_000;
/// How long the upload takes: execve(2) waits for it, because it closes the file.
const UPLOAD: Duration = Duration::from_secs(2);
/// The kernel caches names for less.
const CACHED: Duration = Duration::from_millis(100);
/// Within this time, the program has begun execve(2).
const BEGINS: Duration = Duration::from_millis(300);

/// While execve(2) closes files, the kernel lets nobody read /proc/PID/stat and the like. A mount that waited for such
/// a file would never save the data for which execve waits.
#[test]
fn a_mount_does_not_wait_for_a_program_that_waits_for_it() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let meta = shared::cluster().meta("exec");
    StoreConfig::s3(&server).through(proxy.port).format(&meta, &[]).ok("format");
    let (here, there) = (Mount::start(&meta), Mount::start(&meta));
    fs::create_dir(here.path("d")).expect("makes");
    process::copy_program("/bin/true", here.path("d/true"));
    proxy.inject("PUT", "", Fault::Slow(UPLOAD), u32::MAX);
    // Programs that other tests start must not get a copy of the open file.
    let there_dir = there.path("d");
    let used = spawn_with_own_fds(move || {
        let mut file = File::create(here.path("big")).expect("makes");
        here.wait_for_lease("d/true", 0o755);
        std::thread::sleep(CACHED);
        file.write_all(&[7; BYTES]).expect("writes");
        let mut child = Command::new(here.path("d/true")).spawn().expect("starts");
        std::thread::sleep(BEGINS);
        // The kernel has cached the directory for the program, so this change asks the first mount.
        fs::create_dir(there_dir.join("new")).expect("makes");
        process::wait_for("the program to start and end", || child.try_wait().expect("a child"))
    });
    assert!(used.join().expect("no panic").success());
    assert!(fs::read(there.path("big")).expect("reads") == [7; BYTES]);
}
