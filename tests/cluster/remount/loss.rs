//! No program goes on with a file that has lost its writes, and the unmount says that something was lost.

use super::{How, kill_before_they_serve, volume};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::files::{write_alone, write_scattered};
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_volume::{Options, Volume};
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
fn a_file_whose_data_was_superseded_fails_until_all_have_closed_it() {
    let (cluster, meta) = volume();
    let mount = Mount::start_lasting(&meta, &["-o", "writeback=false"]);
    let program = lose_writes(&cluster, &meta, &mount, ["f"]);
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

/// Evicts the only session. Another mount then changes these files in very many places, and leaves "old" in them.
fn supersede(cluster: &Cluster, meta: &str, names: &[&str]) {
    let status = cluster.holdfast(&["status", meta]).ok("status").stdout;
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    cluster.holdfast(&["cluster", "evict", meta, &status["sessions"][0]["session"].to_string()]).ok("evict");
    let other = Mount::start(meta);
    for name in names {
        write_scattered(other.path(name), b"old");
        nix::unistd::truncate(&other.path(name), 3).expect("truncates");
    }
    other.umount().ok("umount");
}

/// Returns a program that has these files open. Each has lost a write over "old", and no fsync has reported that.
fn lose_writes<const N: usize>(cluster: &Cluster, meta: &str, mount: &Mount, names: [&str; N]) -> Locker {
    let paths = names.map(|name| mount.path(name));
    // Dirty data is committed after some seconds, which a busy machine may need for the eviction.
    wait_for("an eviction that loses data", || {
        paths.iter().for_each(|path| write_alone(path.clone(), b"old".to_vec()));
        let program = Locker::new(&paths.each_ref().map(|path| path.as_path()));
        program.run(|files| files.iter().try_for_each(File::sync_all)).expect("syncs");
        let server = mount.serving_pid();
        program.run(|files| files.iter().try_for_each(|file| file.write_all_at(b"new", 0))).expect("writes");
        process::signal(server, libc::SIGSTOP);
        supersede(cluster, meta, &names);
        process::signal(server, libc::SIGCONT);
        wait_for("a new session", || File::create(mount.path("other")).and_then(|file| file.sync_all()).ok());
        let fails_to_close = |file: &File| nix::unistd::close(file.try_clone().expect("dup")).is_err();
        program.run(move |files| files.iter().all(fails_to_close)).then_some(program)
    })
}

#[test]
fn the_first_fsync_after_a_loss_fails_also_after_the_last_close() {
    for (option, how) in [("writeback=false", How::Remount), ("writeback", How::Kill)] {
        let (cluster, meta) = volume();
        let mount = Mount::start_lasting(&meta, &["-o", option]);
        let program = lose_writes(&cluster, &meta, &mount, ["reported", "closed", "handed-over", "rewritten"]);
        assert_eq!(program.run(|files| errno(files[0].sync_all())), EIO);
        how.hand_over(&mount);
        program.run(Vec::clear);
        let open = |name| wait_for("the last release", || File::open(mount.path(name)).ok());
        assert_eq!(errno(open("reported").sync_all()), Ok(()), "{option}");
        assert_eq!(errno(open("closed").sync_all()), EIO, "{option}");
        assert_eq!(fs::read(mount.path("closed")).expect("reads"), b"old");

        how.hand_over(&mount);
        assert_eq!(errno(open("closed").sync_all()), Ok(()), "{option}");
        assert_eq!(errno(open("handed-over").sync_data()), EIO, "{option}");
        assert_eq!(errno(open("handed-over").sync_data()), Ok(()), "{option}");
        write_alone(mount.path("rewritten"), b"anew".to_vec());
        assert_eq!(errno(open("rewritten").sync_all()), Ok(()), "{option}");
    }
}

#[test]
fn the_library_reports_the_loss_of_a_closed_file_to_the_next_sync() {
    let (cluster, meta) = volume();
    // Between two calls, this runtime freezes the client.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let volume = runtime.block_on(Volume::open(Options::new(&meta).expect("a URL"))).expect("opens");
    wait_for("an eviction that loses data", || {
        let file = runtime.block_on(volume.create("f")).ok()?;
        runtime.block_on(file.write_at(0, "new")).ok()?;
        supersede(&cluster, &meta, &["f"]);
        runtime.block_on(file.close()).err()
    });
    let file = wait_for("a new session", || runtime.block_on(volume.open_file("f")).ok());
    runtime.block_on(async {
        file.sync().await.expect_err("the file has lost data");
        file.sync().await.expect("the loss was reported");
        volume.sync().await.expect_err("the volume has lost data");
        volume.sync().await.expect("the loss was reported");
    });
}
