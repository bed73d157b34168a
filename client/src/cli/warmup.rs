//! `holdfast warmup`: reads files into the cache of a mount, before somebody waits for them.

use super::files::{self, failed, is_passed_over};
use super::volume::spinner;
use super::{print_json, print_line, size};
use crate::data::Aim;
use crate::error::ClientError;
use crate::fuse::control;
use crate::object::aligned::AlignedBuf;
use holdfast_proto::limits::CHUNK_BYTES;
use indicatif::ProgressBar;
use parking_lot::Mutex;
use serde_json::json;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, sync_channel};

const EXAMPLES: &str = "\
With --cache-dir, the mount keeps what it has read across restarts. Without, it has only its memory.

Examples:
  holdfast warmup /mnt/data/train
  holdfast warmup --check /mnt/data/train       # how much of it is in the cache
  holdfast warmup --evict /mnt/data/last-month

Exit codes: 0 done; 1 failed; 2 wrong usage.";

/// Bytes of one read.
const READ_BYTES: usize = 4 << 20;
/// Files that wait for a thread.
const FILES_WAITING_MAX: usize = 1024;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Files on a mount, or directories with such files
    #[arg(value_name = "PATH", required_unless_present = "file")]
    pub paths: Vec<PathBuf>,
    /// Also take paths from this file, one a line
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Files that are read at the same time
    #[arg(short = 'p', long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub threads: u16,
    /// Only say how much is in the cache
    #[arg(long, conflicts_with = "evict")]
    pub check: bool,
    /// Drop the files from the cache
    #[arg(long)]
    pub evict: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    files: u64,
    near: u64,
    total: u64,
}

/// # Errors
/// Failed: a path does not exist, is not readable, or is not on a Holdfast mount.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let mut paths = args.paths.clone();
    if let Some(list) = &args.file {
        let text = fs::read(list).and_then(|bytes| Ok(holdfast_daemon::text_file::decode(&bytes)?));
        let text = text.map_err(|error| failed(list, &error))?;
        paths.extend(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(PathBuf::from));
    }
    let (totals, progress) = (Mutex::new(Totals::default()), spinner("warming up"));
    let outcome = work(args, &paths, &totals, &progress);
    progress.finish_and_clear();
    let Totals { files, near, total } = *totals.lock();
    if args.json {
        print_json(&json!({ "files": files, "cached_bytes": near, "bytes": total }));
    } else {
        let verb = if args.evict { "were" } else { "are" };
        print_line(&format!("{files} files: {} of {} {verb} in the cache", size::show(near), size::show(total)));
    }
    outcome.map(|()| ExitCode::SUCCESS)
}

/// Threads take the files that one finds.
fn work(args: &Args, paths: &[PathBuf], totals: &Mutex<Totals>, progress: &ProgressBar) -> Result<(), ClientError> {
    let (files, queue) = sync_channel::<PathBuf>(FILES_WAITING_MAX);
    let queue = Mutex::new(queue);
    std::thread::scope(|scope| {
        let readers: Vec<_> =
            (0..args.threads).map(|_| scope.spawn(|| read_files(args, &queue, totals, progress))).collect();
        let found = paths.iter().map(|path| {
            let path = path.canonicalize().map_err(|error| failed(path, &error))?;
            files::each(&path, &mut |path, _| {
                // Without readers, one of them says why.
                let _ = files.send(path.to_owned());
                Ok(())
            })
        });
        // The others are read all the same.
        let found = found.collect::<Vec<_>>().into_iter().collect::<Result<(), _>>();
        drop(files);
        let read = readers
            .into_iter()
            .map(|reader| reader.join().unwrap_or_else(|_| Err(ClientError::Failed("a thread panicked".into()))));
        read.fold(found, Result::and)
    })
}

fn read_files(
    args: &Args,
    queue: &Mutex<Receiver<PathBuf>>,
    totals: &Mutex<Totals>,
    progress: &ProgressBar,
) -> Result<(), ClientError> {
    let mut outcome = Ok(());
    loop {
        let next = queue.lock().recv();
        let Ok(path) = next else { return outcome };
        match visit(args, &path) {
            Ok((near, total)) => {
                let mut totals = totals.lock();
                totals.files += 1;
                totals.near += near;
                totals.total += total;
                progress.set_message(format!("{} files, {}", totals.files, size::show(totals.total)));
            }
            Err(error) if is_passed_over(&error) => {}
            // The others are read all the same.
            Err(error) => outcome = outcome.and(Err(failed(&path, &error))),
        }
    }
}

/// Returns the bytes of a file that are in the cache, and those that could be.
fn visit(args: &Args, path: &Path) -> io::Result<(u64, u64)> {
    let file = open(path, 0)?;
    let (mut aim, mut direct) = (if args.evict { Aim::Evict } else { Aim::Check }, None);
    if !args.check && !args.evict {
        // Only a mount understands this.
        control::near(&file, 0, aim)?;
        // Past the kernel's pages, which the mount would not hear of.
        (aim, direct) = (Aim::Complete, Some(open(path, libc::O_DIRECT)?));
    }
    let (mut from, mut near, mut total) = (Some(0), 0, 0);
    while let Some(at) = from {
        direct.iter().try_for_each(|file| read(file, at..at + u64::from(CHUNK_BYTES)))?;
        let part = control::near(&file, at, aim)?;
        (from, near, total) = (part.0, near + part.1, total + part.2);
    }
    Ok((near, total))
}

/// Only the owner of a file may leave the time of its last read as it is.
fn open(path: &Path, flags: i32) -> io::Result<File> {
    let open = |more| OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | flags | more).open(path);
    open(libc::O_NOATIME).or_else(|_| open(0))
}

fn read(file: &File, mut range: Range<u64>) -> io::Result<()> {
    let mut buffer = AlignedBuf::for_reading(READ_BYTES);
    while !range.is_empty() {
        match file.read_at(buffer.as_mut_slice(), range.start)? {
            0 => break,
            len => range.start += len as u64,
        }
    }
    Ok(())
}
