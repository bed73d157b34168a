//! `umount.fuse.holdfast`: umount(8) calls this program by that name, and so does systemd through it. The kernel ends a
//! FUSE mount at once, so this helper waits until the mount's process has saved its data.
//!
//! umount(8) itself still unmounts: all its flags, messages and exit codes stay as they are.

use holdfast_daemon::logging::journal;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::mount::verdict::Inquiry;
use holdfast_fuse::table;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

const NAME: &str = "umount.fuse.holdfast";
/// umount(8) gives its helpers no PATH of its own.
const PROGRAMS: [&str; 2] = ["/usr/bin/umount", "/bin/umount"];
/// The exit code of umount(8) for a failure.
const FAILED: u8 = 32;
/// A mount that does not begin to end in this time hangs, or is in use through a copy that `umount -l` has detached.
const END_DEADLINE: Duration = Duration::from_secs(20);
/// After this time, the caller learns what it waits for. So often, this process looks for a shutdown.
const LOOKS_EVERY: Duration = Duration::from_secs(3);

/// None: the program was called by another name. `args`: `NAME DIR [-flnrv] [-N NAMESPACE] [-t TYPE]`.
pub fn run(args: &[OsString]) -> Option<ExitCode> {
    let (called, args) = args.split_first()?;
    if Path::new(called).file_name() != Some(OsStr::new(NAME)) {
        return None;
    }
    Some(unmount(args).unwrap_or_else(|problem| {
        journal::print_error(&format!("holdfast: {problem}"));
        ExitCode::from(FAILED)
    }))
}

fn unmount(args: &[OsString]) -> Result<ExitCode, String> {
    let dir = args.first().map(Path::new).filter(|dir| dir.is_absolute());
    let dir = dir.ok_or_else(|| format!("usage: {NAME} /DIR [-flnrv] [-N NAMESPACE]"))?;
    // The callers of -l and -f do not want to wait. With -N, the directory is not the one that this process sees.
    let waits = !args.iter().any(|arg| ["-l", "-f", "-N"].iter().any(|flag| arg == flag));
    let table = table::read().unwrap_or_default();
    let entry = table::find(&table, dir).filter(|_| waits);
    let watched = entry.and_then(|entry| Some((entry.device, Inquiry::connect(entry.device, entry.owner)?)));
    let program = PROGRAMS.into_iter().find(|program| Path::new(program).exists()).unwrap_or("umount");
    let status = Command::new(program).args(["--internal-only", "--no-canonicalize"]).args(args).status();
    let status = status.map_err(|error| format!("cannot start {program}: {error}"))?;
    if !status.success() {
        return Ok(ExitCode::from(status.code().map_or(FAILED, |code| code as u8)));
    }
    let Some((device, mut inquiry)) = watched else { return Ok(ExitCode::SUCCESS) };
    // A mount goes on while a bind mount or a container has it. Its number may also belong to a new mount by now.
    let ends = inquiry.ends_within(Duration::from_millis(200))
        || (table::users_of(device).next().is_none() && inquiry.ends_within(END_DEADLINE));
    if ends {
        wait_for_end(dir, &mut inquiry);
        inquiry.verdict().map_err(|problem| format!("{} is unmounted, but {problem}", dir.printable()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// At a shutdown, systemd sends SIGTERM to the mount only after this helper has ended, and may wait for that without a
/// limit. So the helper sends it.
fn wait_for_end(dir: &Path, inquiry: &mut Inquiry) {
    let mut looked = Instant::now();
    let mut unexplained = None;
    while !inquiry.is_closed() {
        unexplained = inquiry.next_wait(LOOKS_EVERY / 10).or(unexplained);
        if looked.elapsed() < LOOKS_EVERY {
            continue;
        }
        looked = Instant::now();
        if let Some(awaited) = unexplained.take() {
            super::umount::waiting(dir, inquiry.pid, &awaited);
        }
        if inquiry.pid != 0 && !inquiry.is_closed() && is_shutting_down() {
            // The process may have ended just now.
            let _ = kill(Pid::from_raw(inquiry.pid.cast_signed()), Signal::SIGTERM);
        }
    }
}

fn is_shutting_down() -> bool {
    let said = Command::new("systemctl").arg("is-system-running").env("PATH", "/usr/bin:/bin").output();
    said.is_ok_and(|said| said.stdout.starts_with(b"stopping"))
}
