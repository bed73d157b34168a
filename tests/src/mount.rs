//! A real FUSE mount, made and removed by the `holdfast` binary.

pub mod once;

use crate::log_pipe::{self, LogPipe};
use crate::process::{self, Ended, Leftover};
use holdfast_proto::crash_points::CRASH;
use serde_json::Value;
use std::ffi::CString;
use std::fs::Permissions;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const TAKE_OVER: &str = "HOLDFAST_TAKE_OVER";

/// A mounted volume. Unmounted when dropped.
#[derive(Debug)]
pub struct Mount {
    pub dir: PathBuf,
    pub log: PathBuf,
}

impl Mount {
    /// `holdfast mount -d META` on a fresh directory.
    pub fn start(meta: &str) -> Mount {
        Mount::start_with(meta, &[])
    }

    pub fn start_with(meta: &str, args: &[&str]) -> Mount {
        Mount::start_as(meta, args, |command| command)
    }

    /// A mount that a new process takes over when its process dies, as users have it.
    pub fn start_lasting(meta: &str, args: &[&str]) -> Mount {
        Mount::start_as(meta, args, lasting)
    }

    /// `wrap` changes the command before it runs, for example to run it in a network namespace.
    pub fn start_as(meta: &str, args: &[&str], wrap: impl FnOnce(Command) -> Command) -> Mount {
        let mount = Mount::prepare();
        mount.again_as(meta, args, wrap);
        mount
    }

    /// `start_as`, with a pipe in front of the log.
    pub fn start_piped(meta: &str, args: &[&str], wrap: impl FnOnce(Command) -> Command) -> (Mount, LogPipe) {
        let mount = Mount::prepare();
        let pipe = LogPipe::before(&mount.log);
        mount.again_as(meta, args, wrap);
        (mount, pipe)
    }

    fn prepare() -> Mount {
        let dir = process::scratch_dir("mnt");
        let log = dir.with_extension("log");
        let mount = Mount { dir: dir.clone(), log };
        // Registered before mounting, so that a mount that half succeeded is removed too. Registered after its
        // directory, because the mount has to go first.
        process::register(Leftover::Mount(dir));
        mount
    }

    /// Mounts on the same directory again. `wrap` changes the command before it runs.
    fn again_as(&self, meta: &str, args: &[&str], wrap: impl FnOnce(Command) -> Command) {
        self.try_again_as(meta, args, wrap).ok("holdfast mount");
        assert!(is_mounted(&self.dir), "`holdfast mount -d` returned before {} was mounted", self.dir.display());
    }

    /// Mounts on the same directory again, after an unmount. The mount may fail.
    pub fn try_again(&self, meta: &str, args: &[&str]) -> Ended {
        self.try_again_as(meta, args, |command| command)
    }

    pub fn try_again_as(&self, meta: &str, args: &[&str], wrap: impl FnOnce(Command) -> Command) -> Ended {
        process::run(wrap(self.command(meta, args)))
    }

    fn command(&self, meta: &str, args: &[&str]) -> Command {
        let mut command = process::command("holdfast");
        // Most tests that kill a mount want it to stay dead.
        command.env(CRASH, self.trap()).env(TAKE_OVER, "off");
        command
            .arg("mount")
            .arg(meta)
            .arg(&self.dir)
            .arg("-d")
            .arg("--log")
            .arg(log_pipe::entrance(&self.log))
            .args(args);
        // So that all tests can run on mounts with another option.
        if let Ok(options) = std::env::var("MOUNT_OPTIONS") {
            command.arg("-o").arg(options);
        }
        command
    }

    pub fn path(&self, relative: &str) -> PathBuf {
        self.dir.join(relative)
    }

    /// The file that tells a mount built with faults at which crash point to die (see `trap`).
    pub fn trap(&self) -> PathBuf {
        self.dir.with_extension("crash")
    }

    /// The mount leaves its directory, and goes on serving its open files.
    pub fn umount_lazily(&self) {
        let mut command = Command::new("fusermount3");
        command.arg("-uz").arg(&self.dir);
        process::run(command).ok("fusermount3");
    }

    pub fn umount(&self) -> Ended {
        let mut command = process::command("holdfast");
        command.arg("umount").arg(&self.dir);
        process::run(command)
    }

    pub fn remount(&self, args: &[&str]) -> Ended {
        let mut command = process::command("holdfast");
        command.arg("remount").arg(&self.dir).args(args);
        process::run(command)
    }

    /// kill -9 of the process that serves. Returns when another one answers.
    pub fn kill_and_wait(&self) {
        let pid = self.serving_pid();
        process::signal(pid, libc::SIGKILL);
        process::wait_for("another process to serve", || (self.serving_pid() != pid).then_some(()));
    }

    /// What `.jfs.config` says. Waits until a process serves.
    pub fn serving_pid(&self) -> u32 {
        let config: Value =
            serde_json::from_slice(&std::fs::read(self.path(".jfs.config")).expect("reads")).expect("JSON");
        config["Pid"].as_u64().expect("a number") as u32
    }

    /// The process that was started to mount. Those that serve are its children.
    pub fn keeper_pid(&self) -> u32 {
        parent_of(self.serving_pid())
    }

    /// `umount`, repeated while the mount is busy. When another test forks, the child has a copy of all open files
    /// until it calls exec.
    pub fn umount_when_idle(&self) {
        process::wait_for("the mount to be idle", || {
            let ended = self.umount();
            (!ended.stderr.contains("it is busy")).then_some(ended)
        })
        .ok("umount");
    }

    /// Process id of the daemon that serves this mount.
    pub fn pid(&self) -> Option<u32> {
        daemon_of(&self.dir)
    }

    /// How many operations of these names the mount has sent to the cluster.
    pub fn asked_count(&self, names: &[&str]) -> u64 {
        self.count("metadata", names)
    }

    /// How many requests of this name the kernel has sent to the mount.
    pub fn request_count(&self, name: &str) -> u64 {
        self.count("requests", &[name])
    }

    /// How many requests of this name the object store has answered.
    pub fn object_count(&self, name: &str) -> u64 {
        self.count("objects", &[name])
    }

    fn count(&self, group: &str, names: &[&str]) -> u64 {
        let mut stats = process::command("holdfast");
        stats.arg("stats").arg(&self.dir).arg("--json");
        let told: Value = serde_json::from_str(&process::run(stats).ok("stats").stdout).expect("JSON");
        names.iter().filter_map(|name| told[group][name]["count"].as_u64()).sum()
    }

    /// Makes empty files with this mode, each in a directory of its own. The cluster leases a directory again only some
    /// time after others have changed it.
    pub fn make_files_apart(&self, count: usize, mode: u32) -> Vec<String> {
        let make = |number| {
            let file = format!("d{number}/f");
            std::fs::create_dir(self.path(&format!("d{number}"))).expect("makes");
            std::fs::write(self.path(&file), b"").expect("writes");
            self.set_mode(&file, mode);
            file
        };
        (0..count).map(make).collect()
    }

    pub fn mode(&self, file: &str) -> u32 {
        std::fs::metadata(self.path(file)).expect("is there").permissions().mode() & 0o7777
    }

    pub fn set_mode(&self, file: &str, mode: u32) {
        std::fs::set_permissions(self.path(file), Permissions::from_mode(mode)).expect("chmod");
    }

    /// Looks at a file, which has this mode, until this mount answers by itself, because it holds the lease.
    pub fn wait_for_lease(&self, file: &str, mode: u32) {
        let asked = || self.asked_count(&["lookup", "getattr"]);
        process::wait_for("a lease", || {
            let before = asked();
            (0..20).for_each(|_| assert_eq!(self.mode(file), mode));
            (asked() < before + 10).then_some(())
        });
    }

    pub fn log_text(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the end of the mount's log\n{}", crate::files::tail(&self.log, 40));
        }
        let pid = self.pid();
        if is_mounted(&self.dir) {
            let mut command = process::command("holdfast");
            command.arg("umount").arg(&self.dir);
            process::run_within(command, Duration::from_secs(20));
        }
        detach(&self.dir);
        if let Some(pid) = pid
            && !gone_within(pid, Duration::from_secs(10))
        {
            process::signal(pid, libc::SIGKILL);
        }
        process::unregister(&Leftover::Mount(self.dir.clone()));
    }
}

/// The command of a mount that a new process takes over when its process dies.
pub fn lasting(mut command: Command) -> Command {
    command.env(TAKE_OVER, "on");
    command
}

pub fn parent_of(pid: u32) -> u32 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok()).expect("a parent")
}

fn gone_within(pid: u32, deadline: Duration) -> bool {
    let start = std::time::Instant::now();
    while process::signal(pid, 0) {
        if start.elapsed() > deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    true
}

/// Whether something is mounted on exactly this directory.
pub fn is_mounted(dir: &Path) -> bool {
    let table = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    table.lines().filter_map(|line| line.split(' ').nth(1)).any(|mounted| Path::new(mounted) == dir)
}

/// Removes the mount at once, also if it is busy or its daemon is dead. Kills the daemon.
pub fn detach(dir: &Path) {
    let pid = daemon_of(dir);
    let Ok(path) = CString::new(dir.as_os_str().as_bytes()) else { return };
    // Calls could wait for a dead daemon for ever. MNT_FORCE aborts them.
    // SAFETY: as below.
    unsafe { libc::umount2(path.as_ptr(), libc::MNT_FORCE) };
    // Mounts may be stacked on one directory. umount2 fails with EINVAL when none is left.
    for _ in 0..4 {
        // SAFETY: a valid C string, and a call that touches no memory of ours.
        let is_detached = unsafe { libc::umount2(path.as_ptr(), libc::MNT_DETACH) } == 0;
        if !is_detached && !detach_as_user(dir) {
            break;
        }
        if let Some(pid) = pid {
            process::signal(pid, libc::SIGKILL);
        }
    }
}

/// Only root may call umount2(2).
fn detach_as_user(dir: &Path) -> bool {
    let mut helper = Command::new("fusermount3");
    helper.arg("-uzq").arg(dir);
    !nix::unistd::geteuid().is_root() && is_mounted(dir) && helper.status().is_ok_and(|status| status.success())
}

/// Kills the keeper, which would start a new process, and then whatever it has started.
pub(crate) fn kill_all(dir: &Path) {
    for kept in [false, true] {
        for (_, pid) in processes_of(dir).filter(|(has_keeper, _)| *has_keeper == kept) {
            process::signal(pid, libc::SIGKILL);
        }
    }
}

/// The process that serves, or else its keeper.
fn daemon_of(dir: &Path) -> Option<u32> {
    processes_of(dir).max().map(|(_, pid)| pid)
}

/// The `holdfast mount` processes that have this directory among their arguments, and whether each has a keeper.
fn processes_of(dir: &Path) -> impl Iterator<Item = (bool, u32)> {
    std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(move |entry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        let mut args = line.split(|&byte| byte == 0);
        let program = args.next()?;
        let is_holdfast = program.ends_with(b"holdfast") || program.ends_with(b"holdfast-faulty");
        let is_ours = is_holdfast && args.any(|arg| arg == dir.as_os_str().as_bytes());
        // The child that a server starts for a stat(2) has its arguments.
        let is_ours = is_ours && std::fs::read(entry.path().join("comm")).ok()? != b"notify\n";
        is_ours.then(|| (args.any(|arg| arg.starts_with(b"--keeper=")), pid))
    })
}
