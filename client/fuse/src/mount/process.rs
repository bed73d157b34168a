//! The process that serves a mount: how to start one, and how to find that of a directory.

use super::{HELPER, ask, table};
use crate::control;
use holdfast_vfs::Device;
use holdfast_vfs::process::{Status, command_line};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// A mount process that does not answer within this time hangs.
const ASK_DEADLINE: Duration = Duration::from_secs(2);

/// A command that starts this program again. If its file was replaced meanwhile, as by an upgrade, that is the new one.
///
/// # Errors
/// /proc cannot be read.
pub fn this_program() -> std::io::Result<Command> {
    let now = installed()?;
    let mut command = Command::new(if now.exists() { &*now } else { Path::new("/proc/self/exe") });
    // People search for it in the list of processes.
    command.arg0(now);
    Ok(command)
}

/// Where this program was when it started.
pub(crate) fn installed() -> std::io::Result<PathBuf> {
    // Linux says so of a file that has lost its name.
    Ok(std::env::current_exe()?.to_string_lossy().trim_end_matches(" (deleted)").into())
}

/// Id of the mount's process. None if it does not answer, or cannot be seen here.
pub(super) fn find(dir: &Path, device: Device) -> Option<u32> {
    let dir = dir.to_owned();
    let pid = ask::within(ASK_DEADLINE, move || control::ask_mount(&dir, control::DAEMON_XATTR));
    let pid = pid?.parse().ok()?;
    if serves_a_mount(pid) {
        return is_alive(pid).then_some(pid);
    }
    // That is its number in a pid namespace of its own, such as a container's. Here it has another one.
    let has_number = |user: &u32| Status::read(*user).is_ok_and(|status| status.inner_number() == Some(pid));
    table::users_of(device).find(|user| has_number(user) && serves_a_mount(*user))
}

/// Whether a process was started by `holdfast mount` or mount(8).
fn serves_a_mount(pid: u32) -> bool {
    let read = move || command_line(pid).map(|words| words.join("\n"));
    let line = ask::within(ASK_DEADLINE, read).unwrap_or_default();
    line.lines().any(|word| word == "mount" || word.ends_with(HELPER))
}

pub(crate) fn is_alive(pid: u32) -> bool {
    Status::read(pid).is_ok_and(|status| !matches!(status.state(), Some('Z' | 'X')))
}
