//! What a death costs, when the mount ends after all, and how it outlives its keeper.

use super::volume;
use holdfast_fuse::keeper::remote::{Remote, Spare};
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixListener;
use std::{fs, io};

const LOST: &str = "written data has died with the last process";

fn wait_for_errors(mount: &Mount) {
    let errno = || fs::metadata(mount.path("f")).err().and_then(|error| error.raw_os_error());
    wait_for("the mount to end", || (errno() == Some(libc::ENOTCONN) && mount.pid().is_none()).then_some(()));
}

#[test]
fn data_that_has_died_with_its_process_gives_eio_to_each_descriptor_and_is_not_read() {
    let (_cluster, meta) = volume();
    let mount = Mount::start_lasting(&meta, &[]);
    let paths = ["dirty", "dirty", "synced", "closed"].map(|name| mount.path(name));
    paths.iter().for_each(|path| write_alone(path.clone(), b"old".to_vec()));
    let errno = |error: io::Error| error.raw_os_error();
    // Dirty data is committed after some seconds, which a busy machine may need for a kill.
    let program = wait_for("a kill that loses data", || {
        let (program, losses) =
            (Locker::new(&paths.each_ref().map(|path| &**path)), mount.log_text().matches(LOST).count());
        program
            .run(|files| [0, 2, 3].into_iter().try_for_each(|at| files[at].write_all_at(b"new", 0)))
            .expect("writes");
        program.run(|files| files[2].sync_all()).expect("syncs");
        mount.kill_and_wait();
        if mount.log_text().matches(LOST).count() == losses + 2 {
            return Some(program);
        }
        drop(program);
        paths.iter().for_each(|path| write_alone(path.clone(), b"old".to_vec()));
        None
    });
    // An error that nobody has heard of goes on, too.
    mount.remount(&[]).ok("remount");
    let read = |at: usize| program.run(move |files| files[at].read_exact_at(&mut [0; 3], 0)).map_err(errno);
    let sync = |at: usize| program.run(move |files| files[at].sync_all()).map_err(errno);
    // Until the kernel has dropped its pages, those have what was written.
    assert_eq!(wait_for("a read to fail", || read(0).err()), Some(libc::EIO));
    assert_eq!([sync(0), read(0), read(2), sync(2)], [Err(Some(libc::EIO)), Ok(()), Ok(()), Ok(())]);
    assert_eq!(paths.each_ref().map(|path| fs::read(path).expect("reads")), [b"old", b"old", b"new", b"old"]);
    mount.kill_and_wait();
    assert_eq!(sync(0), Ok(()), "it is told once");
    let closed = program.run(|files| [3, 1].map(|at| nix::unistd::close(files.remove(at))));
    assert_eq!(closed, [Err(nix::errno::Errno::EIO); 2]);
    let sync_anew = || fs::File::open(&paths[3]).and_then(|file| file.sync_all()).map_err(errno);
    assert_eq!([sync_anew(), sync_anew()], [Err(Some(libc::EIO)), Ok(())], "nobody may have heard the close");
}

#[test]
fn a_mount_that_no_process_can_serve_ends_in_errors() {
    let (_cluster, meta) = volume();
    let logs = process::scratch_dir("logs");
    let mount = Mount::start_lasting(&meta, &["--access-log", &logs.join("access").to_string_lossy()]);
    fs::remove_dir_all(&logs).expect("removes");
    process::signal(mount.serving_pid(), libc::SIGKILL);
    wait_for_errors(&mount);
    assert!(mount.log_text().contains("no process can serve") && mount.log_text().contains("cannot write the log"));

    for flag in ["--no-take-over", "--no-resend"] {
        let mount = Mount::start_lasting(&meta, &[flag]);
        mount.remount(&[]).ok("remount");
        process::signal(mount.serving_pid(), libc::SIGKILL);
        wait_for_errors(&mount);
    }
}

#[test]
fn a_spare_lets_a_mount_outlive_its_keeper() {
    let (_cluster, meta) = volume();
    let (mount, other) = (Mount::start_lasting(&meta, &[]), Mount::start(&meta));
    write_alone(mount.path("f"), b"old".to_vec());
    let program = Locker::new(&[&mount.path("f")]);
    program.flock(libc::LOCK_EX).expect("locks");
    let spare = Remote::connect(&mount.dir).expect("a keeper").expect("of this version").spare().expect("lends");
    mount.remount(&[]).ok("remount");
    let socket = process::scratch_dir("spare").join("s");
    let listener = UnixListener::bind(&socket).expect("listens");
    let adopt = |spare: &Spare, more: &[&str]| {
        std::thread::scope(|scope| {
            scope.spawn(|| spare.send(listener.accept().expect("accepts").0).expect("sends"));
            mount.try_again(&meta, &[&["--adopt", &socket.to_string_lossy()], more].concat())
        })
    };
    adopt(&spare, &[]).refused(1, "keeper that lives");

    process::signal(mount.keeper_pid(), libc::SIGKILL);
    wait_for("keeper and server to end", || (!spare.is_kept() && mount.pid().is_none()).then_some(()));
    let written = program.start(|files| files[0].write_all_at(b"new", 0).and_then(|()| files[0].sync_all()));
    adopt(&spare, &["--read-only"]).refused(1, "read-only cannot change");
    adopt(&spare, &[]).ok("adopts");
    written.recv().expect("ends").expect("has only waited");
    assert_eq!(fs::read(other.path("f")).expect("reads"), b"new");
    assert_eq!(Locker::new(&[&other.path("f")]).flock(libc::LOCK_EX | libc::LOCK_NB), Err(libc::EAGAIN));
    drop(program);
    assert!(spare.is_kept() && !spare.has_ended());
    mount.umount_when_idle();
    assert!(spare.has_ended());
}

#[test]
fn a_keeper_that_leaves_has_sent_what_writeback_has_answered() {
    let (_cluster, meta) = volume();
    let (mount, other) = (Mount::start_lasting(&meta, &["--writeback"]), Mount::start(&meta));
    let keeper = || Remote::connect(&mount.dir).expect("a keeper").expect("of this version");
    let (spare, socket) = (keeper().spare().expect("lends"), process::scratch_dir("spare").join("s"));
    let listener = UnixListener::bind(&socket).expect("listens");
    fs::create_dir(mount.path("d")).expect("makes");
    (0..20).for_each(|number| fs::create_dir(mount.path(&format!("d/{number}"))).expect("makes"));
    keeper().leave(&spare).expect("leaves");
    // It waits until the leader has taken the directory from its silent owner.
    let seen = fs::read_dir(other.path("d")).expect("lists").count();
    std::thread::scope(|scope| {
        scope.spawn(|| spare.send(listener.accept().expect("accepts").0).expect("sends"));
        mount.try_again(&meta, &["--writeback", "--adopt", &socket.to_string_lossy()]).ok("adopts");
    });
    assert_eq!(seen, 20);
    fs::create_dir(mount.path("d/more")).expect("goes on");
    fs::File::open(mount.path("d")).and_then(|dir| dir.sync_all()).expect("has lost nothing");
    mount.umount_when_idle();
}
