//! The guard: a small process beside each mount. When the mount's process is killed, one of its threads may wait in the
//! kernel for the mount itself, for ever. Nobody who uses the directory gets an answer then, and systemd does not even
//! notice the death. The guard ends such a mount, unless its keeper lives: that starts a process which answers.
//!
//! The kernel ends a mount when its `/dev/fuse` is closed, and a thread that waits for its own mount keeps that open,
//! even after `kill -9`. So the server never uses its own directory. It takes the device number from the mount table,
//! and asks the cluster itself whether the volume answers. The process that started it in the background asks the
//! directory. A log file below the mounted directory is not opened again at SIGHUP. The calls of the agent run in
//! processes of their own.
//!
//! Some threads have to wait all the same. One that drops pages waits until they have been read. One that drops a
//! cached name waits for a call that has locked the directory; on Linux 7.3, `kill -9` ends that wait. The kernel tells
//! the guard when the server's main thread ends. If no process takes over, and other threads are left a second later,
//! the guard aborts the connection. Readers then get an error, and the directory can be mounted again.

use super::process::is_alive;
use crate::adapter::notify;
use holdfast_common::error::{ClientError, Context};
use holdfast_vfs::Device;
use holdfast_vfs::process::{Status, threads_of};
use nix::mount::{MntFlags, umount2};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use std::ffi::CString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The program must have this subcommand, with the arguments of `watch`.
pub const NAME: &str = "mount-guard";
/// Name of the process.
const TITLE: &str = "holdfast-guard";
/// The kernel sends it to the guard when the main thread of the mount's process ends.
const ORPHANED: Signal = Signal::SIGUSR1;
/// A killed process usually ends within milliseconds.
const GRACE: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// The guard, as long as the mount ends in order. It must not be left to whoever adopts orphans: a zombie stays then.
#[derive(Debug)]
pub struct Guard(Child);

impl Drop for Guard {
    fn drop(&mut self) {
        // Both fail only if it has ended.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Starts the guard of the mount on `dir`. Call it on the main thread: the guard notices the end of the thread that
/// started it.
pub fn start(device: Device, dir: &Path) -> Option<Guard> {
    // This name stays right when an upgrade replaces the program.
    let mut command = Command::new("/proc/self/exe");
    command.arg(NAME).arg(std::process::id().to_string()).arg(device.minor.to_string()).arg(dir);
    command.arg(std::os::unix::process::parent_id().to_string());
    command
        .env_clear()
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0);
    let complain = |error: &std::io::Error| {
        tracing::warn!(%error, "cannot start the guard: if this process is killed, `holdfast umount --force` may be needed");
    };
    command.spawn().inspect_err(complain).ok().map(Guard)
}

/// Waits for the children of killed servers that have ended, if this process has adopted them: guards, and those of
/// the agent, which have the name of their thread.
pub fn reap() {
    let is_orphan = |status: &Status| status.is_called(TITLE) || status.is_called(notify::THREAD_NAME);
    let tasks = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let children = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    for child in children.collect::<String>().split_whitespace().filter_map(|child| child.parse::<u32>().ok()) {
        let has_ended = Status::read(child).is_ok_and(|status| is_orphan(&status) && status.state() == Some('Z'));
        if has_ended {
            // Nobody else waits for it.
            let _ = waitpid(Pid::from_raw(child as i32), Some(WaitPidFlag::WNOHANG));
        }
    }
}

/// The work of the guard's process. `device` is the minor number of the mount's device.
///
/// # Errors
/// Failed: the kernel does not tell when the mount's process ends.
pub fn watch(process: u32, device: u32, dir: &Path, keeper: u32) -> Result<(), ClientError> {
    // systemd and terminals send signals to the guard, too. It must outlive the mount's process.
    SigSet::all().thread_block().context(NAME)?;
    prctl::set_pdeathsig(ORPHANED).context(NAME)?;
    // For `ps`. Not the name of the program, by which people look for mounts.
    prctl::set_name(&CString::new(TITLE).unwrap_or_default()).context(NAME)?;
    if is_alive(process) {
        SigSet::from(ORPHANED).wait().context(NAME)?;
    }
    let died = Instant::now();
    while hangs(process) {
        if died.elapsed() > GRACE && !is_alive(keeper) {
            end(device, dir);
            break;
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Whether the main thread has ended, and others have not. As long as one is left, the mount's numbers belong to it.
fn hangs(process: u32) -> bool {
    threads_of(process).count() > 1 && !is_alive(process)
}

/// Aborts the connection between the kernel and the mount's process. All who wait for it get an error.
fn end(device: u32, dir: &Path) {
    let connection = format!("/sys/fs/fuse/connections/{device}/abort");
    if std::fs::write(connection, "1").is_err() {
        // It may also unmount the directory. Without that filesystem in /sys, there is no other way.
        let _ = umount2(dir, MntFlags::MNT_FORCE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::wait::{Id, waitid};

    #[test]
    fn what_a_killed_server_has_left_is_reaped_and_no_other_child() {
        for (name, is_reaped) in [(TITLE, true), (notify::THREAD_NAME, true), ("holdfast", false)] {
            let mut shell = std::process::Command::new("sh");
            let mut child = shell.args(["-c", "printf $0 >/proc/self/comm", name]).spawn().expect("starts");
            let pid = Id::Pid(Pid::from_raw(child.id() as i32));
            waitid(pid, WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT).expect("ends");
            reap();
            assert_eq!(child.wait().is_err(), is_reaped, "{name}");
        }
    }
}
