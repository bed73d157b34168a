//! `holdfast remount` as an operator uses it: new options, refusals, failures, and the process that systemd watches.

use super::volume;
use holdfast_tests::admin::http_get;
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::{Mount, is_mounted};
use holdfast_tests::ports::free_port;
use holdfast_tests::process::{self, Leftover, wait_for};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixStream};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

#[test]
fn options_change_or_are_refused_and_a_failure_leaves_the_old_process() {
    let (cluster, meta) = volume();
    let (dir, port) = (process::scratch_dir("options"), free_port());
    let [access, key] = ["access", "missing"].map(|name| dir.join(name).to_string_lossy().into_owned());
    let mount = Mount::start_with(&meta, &["--metrics", &format!("127.0.0.1:{port}")]);
    write_alone(mount.path("f"), Vec::new());
    let (program, first) = (Locker::new(&[&mount.path("f")]), mount.serving_pid());
    program.run(|files| files[0].write_all_at(b"dirty", 0)).expect("writes");

    mount.remount(&["-o", "ro,noexec"]).refused(2, "read-only, noexec cannot change");
    mount.remount(&["-o", "nonsense"]).refused(2, "unknown mount option");
    mount.remount(&["--unset", "nonsense"]).refused(2, "no such option");
    mount.remount(&["--log", &mount.path("log").to_string_lossy()]).refused(2, "on the mount itself");
    mount.remount(&["--program", "/bin/false"]).refused(1, "it has ended");
    mount.remount(&["--program", &key]).refused(1, "cannot start");
    mount.remount(&["--metrics", &cluster.node(1).addr()]).refused(1, "in use");
    // This is found out when the old process has stopped.
    cluster.holdfast(&["remount", &cluster.format("w"), &mount.dir.to_string_lossy()]).refused(1, "not the volume");
    cluster.holdfast(&["remount", &dir.to_string_lossy()]).refused(1, "not a holdfast mount");
    // By its descriptor, because other users may not enter the directory of the build.
    let file = File::open(process::bin("holdfast")).expect("opens");
    let mut stranger = Command::new(format!("/proc/self/fd/{}", file.as_raw_fd()));
    stranger.arg("remount").arg(&mount.dir).uid(65_534).env("HOLDFAST_ENV_FILE", "");
    process::run(stranger).refused(1, "only root|permission denied");
    assert_eq!(mount.serving_pid(), first);

    std::thread::scope(|scope| {
        scope.spawn(|| mount.remount(&["--access-log", &access]).ok("one of two at once"));
        mount.remount(&["--cache-size", "64MiB"]).ok("the other one");
    });
    let line = fs::read_to_string(format!("/proc/{}/cmdline", mount.serving_pid())).expect("reads");
    assert!(line.contains("--access-log") && line.contains("--cache-size=64MiB"), "{line}");
    program.run(|files| files[0].sync_all()).expect("syncs");
    assert_eq!(fs::read(mount.path("f")).expect("reads"), b"dirty");
    wait_for("a line in the access log", || {
        fs::read_to_string(&access).expect("reads").contains("fsync").then_some(())
    });
    assert!(http_get(port, "/metrics").contains("holdfast_mount_"));
    mount.remount(&["--unset", "metrics"]).ok("remount");
    wait_for("the port to be free", || std::net::TcpStream::connect(("127.0.0.1", port)).err());
}

#[test]
fn the_process_that_was_started_stays_and_the_installed_program_takes_over() {
    let (cluster, meta) = volume();
    let (dir, place) = (process::scratch_dir("mnt"), process::scratch_dir("installed"));
    let [program, next, log, socket] = ["holdfast", "next", "log", "s"].map(|name| place.join(name));
    let mount = Mount { dir: dir.clone(), log: log.clone() };
    process::register(Leftover::Mount(dir.clone()));
    [&program, &next].into_iter().for_each(|to| process::copy_program(process::bin("holdfast"), to));
    let (systemd, mut command) = (UnixDatagram::bind(&socket).expect("listens"), Command::new(&program));
    process::copy_env(&process::command("holdfast"), &mut command);
    command.args(["mount", &meta]).arg(&dir).arg("--log").arg(&log).env("NOTIFY_SOCKET", &socket).stderr(Stdio::null());
    let mut started = process::spawn(command).expect("starts");
    let mut said = [0; 7];
    systemd.recv(&mut said).expect("hears");
    assert_eq!(&said, b"READY=1");
    let inode = |path: &str| fs::metadata(path).expect("is there").ino();
    let (runs, old) = (|| inode(&format!("/proc/{}/exe", mount.serving_pid())), inode(&program.to_string_lossy()));

    fs::rename(&next, &program).expect("upgrades");
    mount.kill_and_wait();
    assert_eq!(runs(), old, "a death is no upgrade");
    mount.remount(&[]).ok("remount");
    assert_eq!((runs(), mount.keeper_pid()), (inode(&program.to_string_lossy()), started.id()));
    let status = cluster.holdfast(&["status", &meta]).ok("status").stdout;
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    assert_eq!(status["sessions"][0]["pid"], started.id(), "the session names a process that lives");
    // Nonsense on its socket does not disturb the keeper.
    let device = fs::metadata(&dir).expect("is there").dev();
    let name = format!("holdfast/keeper/{}:{}", libc::major(device), libc::minor(device));
    let address = SocketAddr::from_abstract_name(name).expect("a name");
    std::io::Write::write_all(&mut UnixStream::connect_addr(&address).expect("connects"), &[0xff; 64]).expect("writes");

    fs::remove_file(&log).expect("rotates");
    process::signal(started.id(), libc::SIGHUP);
    wait_for("a new log", || mount.log_text().contains("SIGHUP").then_some(()));
    write_alone(mount.path("f"), b"saved".to_vec());
    process::signal(started.id(), libc::SIGTERM);
    assert!(started.wait().expect("ends").success() && !is_mounted(&dir) && mount.pid().is_none());
}

#[test]
fn a_mount_does_not_get_the_certificate_of_whoever_remounts_it() {
    let (_cluster, meta) = volume();
    let (mount, mut remount) = (Mount::start(&meta), process::command("holdfast"));
    let files = ["CA", "CERT", "KEY"].map(|name| (format!("HOLDFAST_TLS_{name}"), "/of/the/caller.pem"));
    remount.arg("remount").arg(&mount.dir).envs(files);
    process::run(remount).ok("remount");
    let line = fs::read_to_string(format!("/proc/{}/cmdline", mount.serving_pid())).expect("reads");
    assert!(!line.contains("caller.pem"), "{line}");
}
