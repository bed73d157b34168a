//! `holdfast snapshot`: takes a snapshot of a directory into its `.snapshots`, and then removes the oldest ones.
//!
//! Root runs it in directories of users. So it opens `.snapshots` once, follows no link there, and works only by that
//! descriptor.

use super::clone::{self, explain};
use super::failures::Failures;
use crate::cli::now;
use crate::cli::output::Output;
use holdfast_admin::Operator;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_common::schedule::{self, DIRECTORY, HIDDEN, Label, MODE};
use holdfast_daemon::files::atomic_file;
use holdfast_daemon::logging::journal;
use holdfast_daemon::text::counted::files_and_directories;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_proto::name::cookie;
use holdfast_proto::pb;
use holdfast_trees::files::failed;
use nix::errno::Errno;
use nix::fcntl::{OFlag, RenameFlags, openat, renameat2};
use nix::sys::stat::{Mode, mkdirat};
use serde_json::{Value, json};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

const EXAMPLES: &str = "\
The snapshot is DIR/.snapshots/LABEL-TIME, with the time in UTC. It leaves out the snapshots that lie in DIR.
A new .snapshots is left out of listings, so that chown -R and du pass it by. Its name still finds it.
If root takes it, all files keep their owners and permissions, so users get their files back with cp.
--keep removes only snapshots with such a name and this label, and none if the new one has failed.
`holdfast config --snapshot-every` lets upkeep take snapshots on a schedule.

Examples:
  holdfast snapshot /mnt/data/home --label hourly --keep 24
  cp -a /mnt/data/home/.snapshots/hourly-2026-12-25T140000Z/ann/thesis.tex ~

Exit codes: 0 done; 1 failed for one or more directories; 2 wrong usage.";

/// Seconds that are tried for a name, if other runs have taken them.
const NAMES_MAX: u32 = 5;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Directories on a mount
    #[arg(value_name = "DIR", required = true)]
    pub dirs: Vec<PathBuf>,
    /// Keep so many snapshots of this label, the new one included [default: all]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// First part of the snapshot's name. Each schedule of a directory has its own
    #[arg(long, value_name = "LABEL", default_value = "manual", value_parser = Label::parse)]
    pub label: Label,

    /// Write the result for Prometheus into this directory of node_exporter's textfile collector, if it exists
    #[arg(long, value_name = "DIR")]
    pub metrics_dir: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// What the command has done so far.
#[derive(Default)]
struct Done {
    made: Vec<Value>,
    removed: Vec<Value>,
}

/// # Errors
/// Failed, with the directory and the reason.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let mut failures = Failures::default();
    let mut done = Done::default();
    for dir in &args.dirs {
        let taken = take(dir, &args, &mut done);
        let metrics = args.metrics_dir.iter().filter(|metrics| metrics.is_dir());
        let reported =
            metrics.map(|to| report(to, dir, &args.label, taken.is_ok()).map_err(|error| failed(to, &error)));
        reported.chain([taken.clone()]).filter_map(Result::err).for_each(|error| failures.add(error));
    }
    let has_changed = !done.made.is_empty();
    args.output.result(&json!({ "changed": has_changed, "made": done.made, "removed": done.removed }), "");
    failures.end().map(|()| ExitCode::SUCCESS)
}

fn take(dir: &Path, args: &Args, done: &mut Done) -> Result<(), ClientError> {
    let source = open_on_mount(dir).map_err(|error| failed(dir, &error))?;
    let place = dir.join(DIRECTORY);
    let snapshots = open_snapshots(&source, &args.label).map_err(|error| failed(&place, &error))?;
    let earlier = list(&snapshots, &args.label).map_err(|error| failed(&place, &error))?;
    let refused = |why: &str| ClientError::Failed(format!("cannot take a snapshot of {}: {why}", dir.printable()));
    let (name, count) = add(&source, &snapshots, &args.label).map_err(|error| refused(&explain(&error, true)))?;
    let made = place.join(name);
    args.output.tell(&format!("made {} of {}", made.printable(), files_and_directories(count)));
    done.made.push(json!({ "path": made.to_string_lossy(), "entries": count }));
    for name in args.keep.map(|keep| schedule::expired(earlier, keep)).unwrap_or_default() {
        let path = place.join(&name);
        remove(&snapshots, &name).map_err(|error| failed(&path, &error))?;
        args.output.tell(&format!("removed {}", path.printable()));
        done.removed.push(json!({ "path": path.to_string_lossy() }));
    }
    Ok(())
}

/// ENOTTY on another filesystem, such as the empty directory below a mount that has not started.
fn open_on_mount(dir: &Path) -> io::Result<File> {
    let dir = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(dir)?;
    is_in_snapshot(&dir).map(|_| dir)
}

fn is_in_snapshot(dir: &File) -> io::Result<bool> {
    Ok(control::call(dir, pb::InfoRequest {})?.read_only)
}

fn open_in(dir: &File, name: &str) -> Result<File, Errno> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    openat(dir, name, flags, Mode::empty()).map(File::from)
}

/// Makes the directory if it is missing. Only the caller may be able to change its names. Root does not let a user stop
/// its schedule: it takes the directory back after a `chown -R`, and moves anything else with that name aside.
fn open_snapshots(source: &File, label: &Label) -> io::Result<File> {
    let found = match make_snapshots(source, DIRECTORY) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => open_in(source, DIRECTORY).map_err(Into::into),
        made => return made,
    };
    if !nix::unistd::geteuid().is_root() {
        return found.and_then(own);
    }
    if let Ok(snapshots) = found
        && !is_in_snapshot(&snapshots)?
    {
        if own(snapshots.try_clone()?).is_ok() {
            return Ok(snapshots);
        }
        if !list(&snapshots, label)?.is_empty() {
            fchown(&snapshots, Some(0), None)?;
            snapshots.set_permissions(Permissions::from_mode(snapshots.metadata()?.mode() & MODE))?;
            return Ok(snapshots);
        }
    }
    let aside = schedule::aside_name(random::number());
    let snapshots = make_snapshots(source, &aside)?;
    renameat2(source, aside.as_str(), source, DIRECTORY, RenameFlags::RENAME_EXCHANGE)?;
    journal::print_error(&format!("holdfast: what somebody else had put at {DIRECTORY} is now called {aside}"));
    Ok(snapshots)
}

fn own(snapshots: File) -> io::Result<File> {
    let (found, caller) = (snapshots.metadata()?, nix::unistd::geteuid().as_raw());
    if found.uid() != caller || found.mode() & 0o022 != 0 {
        let (uid, mode) = (found.uid(), found.mode() & 0o7777);
        return Err(io::Error::other(format!(
            "it must belong to user {caller}, and nobody else may write to it; it has user {uid} and mode {mode:o}"
        )));
    }
    Ok(snapshots)
}

fn make_snapshots(source: &File, name: &str) -> io::Result<File> {
    mkdirat(source, name, Mode::from_bits_truncate(MODE))?;
    let snapshots = own(open_in(source, name)?)?;
    // The umask or a default ACL may have closed it to the users.
    snapshots.set_permissions(Permissions::from_mode(MODE))?;
    let name = std::ffi::CString::new(HIDDEN)?;
    // SAFETY: the descriptor is open, and both pointers are to live bytes.
    Errno::result(unsafe { libc::fsetxattr(snapshots.as_raw_fd(), name.as_ptr(), b"1".as_ptr().cast(), 1, 0) })?;
    Ok(snapshots)
}

/// Leaves the result for the textfile collector of node_exporter. A failure keeps the time of the last success.
fn report(metrics: &Path, dir: &Path, label: &Label, is_taken: bool) -> io::Result<()> {
    let dir =
        std::path::absolute(dir)?.to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let labels = format!("{{directory=\"{dir}\",label=\"{label}\"}}");
    let values = [("failed", Some(i64::from(!is_taken))), ("timestamp_seconds", is_taken.then(now))];
    for (name, value) in values.into_iter().filter_map(|(name, value)| Some((name, value?))) {
        let path = metrics.join(format!("holdfast-snapshot-{:016x}-{name}.prom", cookie(labels.as_bytes())));
        let metric = format!("holdfast_snapshot_{name}");
        atomic_file::write(&path, &format!("# TYPE {metric} gauge\n{metric}{labels} {value}\n"), 0o666)?;
    }
    Ok(())
}

/// The snapshots of a schedule. Anything else with such a name is somebody's data.
fn list(snapshots: &File, label: &Label) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(format!("/proc/self/fd/{}", snapshots.as_raw_fd()))? {
        let name = entry?.file_name();
        if let Some(name) = label.own(name.as_bytes())
            && is_snapshot(snapshots, name)?
        {
            found.push(name.to_owned());
        }
    }
    Ok(found)
}

fn is_snapshot(snapshots: &File, name: &str) -> io::Result<bool> {
    let Ok(top) = open_in(snapshots, name) else { return Ok(false) };
    match is_in_snapshot(&top) {
        // Another run has removed it, or another filesystem is mounted there.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESTALE | libc::ENOTTY)) => Ok(false),
        answer => answer,
    }
}

/// Returns the name of the new snapshot, and how many files and directories it has.
fn add(source: &File, snapshots: &File, label: &Label) -> io::Result<(String, u64)> {
    for _ in 0..NAMES_MAX {
        let name = label.name_at(now());
        match clone::copy(source, (snapshots, name.as_bytes()), true) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => std::thread::sleep(Duration::from_secs(1)),
            copied => return copied.map(|count| (name, count)),
        }
    }
    Err(Errno::EEXIST.into())
}

/// A snapshot goes in one step. It is no error if another run has removed it.
fn remove(snapshots: &File, name: &str) -> io::Result<()> {
    match control::call(snapshots, pb::RemoveTreeRequest { name: name.to_owned().into() }) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map(drop),
    }
}
