//! `holdfast umount`: unmounts a volume, and returns when the mount's process has uploaded all data and ended.

use crate::cli::mount_verdict::Watch;
use crate::cli::{mount_ask, mount_table};
use holdfast_common::error::ClientError;
use holdfast_fuse::control;
use holdfast_fuse::mount;
use holdfast_vfs::process::{self, Status};
use nix::mount::{MntFlags, umount2};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// A mount process that does not answer within this time hangs.
const ASK_DEADLINE: Duration = Duration::from_secs(2);
/// How long a forced unmount waits for the mount process to upload its data.
const FORCED_DEADLINE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(10);
/// After this time, the command prints what it waits for.
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Directory on which the volume is mounted
    pub dir: PathBuf,
    /// Unmount even if processes use the mount, or its own process hangs or is gone; later accesses fail
    #[arg(short = 'f', long)]
    pub force: bool,
}

/// # Errors
/// Failed: the directory is no mount, or is busy, or the mount process does not end, or has not saved all data.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let dir = mount_table::resolve(&args.dir)?;
    let shown = args.dir.display();
    let (device, owner) = match mount_table::find(&mount_table::read()?, &dir) {
        Some(entry) if entry.is_holdfast() => (entry.device, entry.owner),
        Some(entry) => {
            return Err(ClientError::Failed(format!(
                "{shown} is not a holdfast mount: {} is mounted there",
                entry.kind
            )));
        }
        None => return Err(ClientError::Failed(format!("{shown} is not mounted"))),
    };
    let mut watch = Watch::connect(device, owner);
    // The socket also names a process that is too busy to answer. With --force, such a process counts as hung.
    let known = watch.as_ref().map(|watch| watch.pid).filter(|pid| *pid != 0 && !args.force);
    let pid = known.or_else(|| mount_process(&dir, device));
    if args.force { force(&dir) } else { unmount(&dir) }
        .map_err(|error| ClientError::Failed(format!("cannot unmount {shown}: {error}")))?;
    if let Some(pid) = pid {
        wait_for(pid, device, watch.as_mut(), &args)?;
        let verdict = watch.map_or(Ok(()), Watch::verdict);
        verdict.map_err(|problem| ClientError::Failed(format!("{shown} is unmounted, but {problem}")))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Id of the mount's process. None if it does not answer, or cannot be seen here.
fn mount_process(dir: &Path, device: (u32, u32)) -> Option<u32> {
    let dir = dir.to_owned();
    let pid = mount_ask::within(ASK_DEADLINE, move || {
        control::ask_mount(&dir, control::DAEMON_XATTR).or_else(|error| match error.raw_os_error() {
            // A mount of an older version.
            Some(libc::EOPNOTSUPP) => control::ask(&File::open(&dir)?, control::IOCTL_DAEMON),
            _ => Err(error),
        })
    });
    let pid = pid?.parse().ok()?;
    if serves_a_mount(pid) {
        return is_alive(pid).then_some(pid);
    }
    // That is its number in a pid namespace of its own, such as a container's. Here it has another one.
    let has_number = |user: &u32| Status::read(*user).is_ok_and(|status| status.inner_number() == Some(pid));
    mount_table::users_of(device).find(|user| has_number(user) && serves_a_mount(*user))
}

/// Whether a process was started by `holdfast mount` or mount(8).
fn serves_a_mount(pid: u32) -> bool {
    let read = move || process::command_line(pid).map(|words| words.join("\n"));
    let line = mount_ask::within(ASK_DEADLINE, read).unwrap_or_default();
    line.lines().any(|word| word == "mount" || word.ends_with("mount.holdfast"))
}

fn is_alive(pid: u32) -> bool {
    Status::read(pid).is_ok_and(|status| !matches!(status.state(), Some('Z' | 'X')))
}

fn unmount(dir: &Path) -> Result<(), String> {
    mount::unmount(dir).map_err(|error| match error.kind() {
        std::io::ErrorKind::ResourceBusy => {
            let shown = dir.display();
            format!("it is busy (`fuser -vm {shown}` shows the processes); --force unmounts it anyway")
        }
        _ => error.to_string(),
    })
}

/// Aborts the connection, which wakes processes that wait for a dead mount process. Then detaches a busy mount.
fn force(dir: &Path) -> Result<(), String> {
    // Only root may abort. For other users, detaching must be enough.
    let _ = umount2(dir, MntFlags::MNT_FORCE);
    match mount_table::read() {
        Ok(table) if mount_table::find(&table, dir).is_none() => Ok(()),
        _ => mount::detach(dir).map_err(|error| error.to_string()),
    }
}

/// Waits until the mount process has uploaded its data and ended.
fn wait_for(pid: u32, device: (u32, u32), mut watch: Option<&mut Watch>, args: &Args) -> Result<(), ClientError> {
    let shown = args.dir.display();
    let begun = Instant::now();
    let mut explained = false;
    while is_alive(pid) {
        if args.force && begun.elapsed() > FORCED_DEADLINE {
            return Err(ClientError::Failed(format!(
                "{shown} is unmounted, but its process {pid} does not end: it may still be writing; look at its log"
            )));
        }
        if !explained && begun.elapsed() > PATIENCE {
            // Once the mount has ended, its number may be that of another one.
            let has_ended = watch.as_mut().is_some_and(|watch| watch.ends_within(POLL));
            if !has_ended && let Some(user) = mount_table::users_of(device).next() {
                let name = std::fs::read_to_string(format!("/proc/{user}/comm")).unwrap_or_default();
                let name = name.trim();
                return Err(ClientError::Failed(format!(
                    "{shown} is unmounted here, but process {user} ({name}) still has it in its own mount namespace, \
                     perhaps in a container: stop that process, or run `kill {pid}` to end the mount there too"
                )));
            }
            eprintln!("waiting for process {pid} to upload its data to the object store");
            explained = true;
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}
