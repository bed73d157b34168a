//! No program goes on with a file that has lost its writes, and the unmount says that something was lost.

use super::{kill_before_they_serve, volume};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{spawn_with_own_fds, wait_for};
use holdfast_tests::s3::S3Server;
use holdfast_tests::shared;
use holdfast_tests::stores::StoreConfig;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;

const EIO: Result<(), Option<i32>> = Err(Some(libc::EIO));

fn errno<T>(result: io::Result<T>) -> Result<(), Option<i32>> {
    result.map(drop).map_err(|error| error.raw_os_error())
}

/// `program` has "f" open, which has lost a write over "old".
fn fails_until_it_is_closed(mount: &Mount, program: Locker) {
    // Until the kernel has dropped its pages, those have what was written.
    wait_for("a read to fail", || program.run(|files| files[0].read_exact_at(&mut [0; 3], 0)).err());
    let try_all = |files: &mut Vec<File>| {
        let file = &files[0];
        [file.sync_all(), file.read_exact_at(&mut [0; 3], 0), file.write_all_at(b"later", 9), file.set_len(1)]
            .map(errno)
    };
    assert_eq!([program.run(try_all), program.run(try_all)], [[EIO; 4]; 2]);
    mount.remount(&[]).ok("remount");
    assert_eq!((program.run(try_all), errno(File::open(mount.path("f")))), ([EIO; 4], EIO));
    write_alone(mount.path("other"), Vec::new());
    assert_eq!(program.run(|files| nix::unistd::close(files.remove(0))), Err(nix::errno::Errno::EIO));
    assert_eq!(fs::read(mount.path("f")).expect("opens again"), b"old");
    write_alone(mount.path("f"), b"anew".to_vec());
    mount.umount().refused(1, "lost");
    assert!(mount.log_text().contains("clean=false"));
}

#[test]
fn a_file_whose_upload_has_failed_at_a_close_fails_until_all_have_closed_it() {
    let server = S3Server::start();
    let (store, meta) = (FaultyHttp::start(server.port(), false), shared::cluster().meta("loss-upload"));
    let options = ["--option", "retry_deadline_ms=2000", "--inline-max", "0"];
    StoreConfig::s3(&server).through(store.port).format(&meta, &options).ok("format");
    let mount = Mount::start_lasting(&meta, &["-o", "writeback=false"]);
    write_alone(mount.path("f"), b"old".to_vec());
    let (program, path) = (Locker::new(&[&mount.path("f")]), mount.path("f"));
    store.inject("PUT", "", Fault::Status(503), u32::MAX);
    let other = spawn_with_own_fds(move || {
        let file = File::options().write(true).open(path).expect("opens");
        file.write_all_at(b"new", 0).expect("writes");
        nix::unistd::close(file)
    });
    assert_eq!(other.join().expect("ends"), Err(nix::errno::Errno::EIO));
    store.heal();
    fails_until_it_is_closed(&mount, program);
}

#[test]
fn a_keeper_gives_unsaved_data_up_before_it_gives_the_mount_up() {
    let (cluster, meta) = volume();
    let mount = Mount::start_lasting(&meta, &[]);
    // Dirty data is committed after some seconds, which a busy machine may need for a kill.
    let program = wait_for("a kill that loses data", || {
        write_alone(mount.path("f"), b"old".to_vec());
        let program = Locker::new(&[&mount.path("f")]);
        program.run(|files| files[0].write_all_at(b"new", 0)).expect("writes");
        kill_before_they_serve(&cluster, &mount, 7);
        mount.serving_pid();
        mount.log_text().contains("written data has died").then_some(program)
    });
    fails_until_it_is_closed(&mount, program);
}
