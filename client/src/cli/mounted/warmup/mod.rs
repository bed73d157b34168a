//! `holdfast warmup`: reads files into the cache of a mount, before somebody waits for them.

mod walk;

use super::entry::{self, Entry};
use super::files::{Failures, failed, is_passed_over, next_data};
use crate::cli::terminal::spinner;
use crate::cli::{print_json, print_line, size};
use holdfast_blocks::buffer::AlignedBuf;
use holdfast_common::error::ClientError;
use holdfast_daemon::text_file;
use holdfast_fuse::control;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{CacheAim, CacheGroupRequest, CachedRequest, WarmupWalkRequest};
use parking_lot::Mutex;
use serde_json::json;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, sync_channel};
use walk::{Visit, Walk};

const EXAMPLES: &str = "\
With --cache-dir, the mount keeps what it has read across restarts. Without, it has only its memory.
With --cache-group, the cache is that of the group, and each member fetches its own share.
Symbolic links are followed if they lead to a holdfast mount. The result says what is in the cache at the end.

Examples:
  holdfast warmup /mnt/data/train
  holdfast warmup --check /mnt/data/train       # how much of it is in the cache
  holdfast warmup --evict /mnt/data/last-month

Exit codes: 0 done; 1 a path failed, or the cache has not kept (--evict: dropped) everything; 2 wrong usage.";

/// Bytes of one read.
const READ_BYTES: usize = 4 << 20;
/// Files that wait for a thread. Each keeps its directory open.
const FILES_WAITING_MAX: usize = 256;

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
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    files: u64,
    near: u64,
    total: u64,
    /// Links that lead to nothing that a mount could cache.
    links_skipped: u64,
}

/// The paths in the lines of a file.
fn read_list(list: &Path) -> io::Result<Vec<PathBuf>> {
    let text = text_file::decode(&fs::read(list)?)?;
    (1..).zip(text.lines()).try_for_each(|(number, line)| text_file::check_value(number, line))?;
    Ok(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(PathBuf::from).collect())
}

/// # Errors
/// Failed: a path does not exist, is not readable, or is not on a Holdfast mount. Or the files do not fit.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let mut paths = args.paths.clone();
    if let Some(list) = &args.file {
        paths.extend(read_list(list).map_err(|error| failed(list, &error))?);
    }
    let aim = match (args.check, args.evict) {
        (true, _) => CacheAim::Check,
        (_, true) => CacheAim::Evict,
        _ => CacheAim::Complete,
    };
    let (mut failures, pass) = (Failures::default(), Pass { paths: &paths, threads: args.threads, aim });
    let mut totals = pass.run(Some(&mut failures))?;
    if aim != CacheAim::Check {
        // Later files may have evicted earlier ones, and a busy disk drops work. The first pass has named the paths
        // that fail.
        let now = Pass { aim: CacheAim::Check, ..pass }.run(failures.is_empty().then_some(&mut failures))?;
        if let Some(left) = left_undone(aim, now) {
            failures.add(ClientError::Failed(left));
        }
        totals = if aim == CacheAim::Complete { now } else { totals };
    }
    print(args, totals);
    failures.end().map(|()| ExitCode::SUCCESS)
}

/// What the cache shows to be undone at the end.
fn left_undone(aim: CacheAim, Totals { near, total, .. }: Totals) -> Option<String> {
    match aim {
        CacheAim::Complete if near < total => Some(format!(
            "the cache has not kept {}: see --cache-size, --free-space-ratio and --cache-partial-only of the mount or of \
             the members of its group, and their logs",
            size::show(total - near)
        )),
        CacheAim::Evict if near > 0 => {
            Some(format!("the cache still has {}: a program may be reading the files; try again", size::show(near)))
        }
        _ => None,
    }
}

fn print(args: &Args, Totals { files, near, total, links_skipped }: Totals) {
    if args.json {
        let told = json!({ "files": files, "cached_bytes": near, "bytes": total, "skipped_links": links_skipped });
        return print_json(&told);
    }
    let verb = if args.evict { "were" } else { "are" };
    print_line(&format!("{files} files: {} of {} {verb} in the cache", size::show(near), size::show(total)));
    if links_skipped > 0 {
        print_line(&format!(
            "{links_skipped} symbolic links were skipped: they lead nowhere, to a directory above them, or out of \
             holdfast"
        ));
    }
}

/// One visit of all files.
#[derive(Clone, Copy)]
struct Pass<'a> {
    paths: &'a [PathBuf],
    threads: u16,
    aim: CacheAim,
}

impl Pass<'_> {
    /// A mount forgets its walks with its server. The pass is then repeated without them.
    fn run(self, mut failures: Option<&mut Failures>) -> Result<Totals, ClientError> {
        let mut walk = Walk::new(Some(WarmupWalkRequest { aim: self.aim.into(), files_max: self.threads.into() }))?;
        let totals = self.visit_all(&mut walk, failures.as_deref_mut());
        if !walk.is_incomplete {
            return Ok(totals);
        }
        Ok(self.visit_all(&mut Walk::new(None)?, failures))
    }

    /// Threads take the files that one finds. A path that fails does not stop the others.
    fn visit_all(self, walk: &mut Walk, failures: Option<&mut Failures>) -> Totals {
        let progress = spinner(if self.aim == CacheAim::Complete { "warming up" } else { "looking into the cache" });
        let (files, queue) = sync_channel::<Entry>(FILES_WAITING_MAX);
        let (queue, totals, failures) = (Mutex::new(queue), Mutex::new(Totals::default()), Mutex::new(failures));
        let fail = |error| {
            if let Some(failures) = failures.lock().as_mut() {
                progress.suspend(|| failures.add(error));
            }
        };
        let count = |near, total| {
            let mut totals = totals.lock();
            totals.files += 1;
            totals.near += near;
            totals.total += total;
            progress.set_message(format!("{} files, {}", totals.files, size::show(totals.total)));
        };
        std::thread::scope(|scope| {
            for _ in 0..self.threads {
                scope.spawn(|| self.visit_files(&queue, &count, &fail));
            }
            entry::walk(|| {
                walk.run(self.paths, &mut |visit| match visit {
                    // The queue outlives the sender, so nothing is refused.
                    Visit::Due(file) => drop(files.send(file)),
                    Visit::Done(near, total) => count(near, total),
                    Visit::Failed(error) => fail(error),
                });
            });
            drop(files);
        });
        progress.finish_and_clear();
        Totals { links_skipped: walk.links_skipped, ..totals.into_inner() }
    }

    fn visit_files(self, queue: &Mutex<Receiver<Entry>>, count: &impl Fn(u64, u64), fail: &impl Fn(ClientError)) {
        loop {
            let next = queue.lock().recv();
            let Ok(file) = next else { return };
            match visit(&file.short_path, self.aim) {
                Ok((near, total)) => count(near, total),
                Err(error) if is_passed_over(&error) => {}
                Err(error) => fail(failed(&file.path, &error)),
            }
        }
    }
}

/// Returns the bytes of a file that are in the cache, and those that could be.
fn visit(path: &Path, aim: CacheAim) -> io::Result<(u64, u64)> {
    let file = open(path, 0)?;
    let must_read = aim == CacheAim::Complete && !control::call(&file, CacheGroupRequest {})?.is_in_group;
    // Past the kernel's pages, which the mount would not hear of.
    let direct = must_read.then(|| open(path, libc::O_DIRECT)).transpose()?;
    if let Some(direct) = &direct {
        // Or the mount would take these reads for a walk, and fetch the files that come next in the directory.
        control::call(direct, CachedRequest { from: 0, aim: CacheAim::Check.into() })?;
    }
    let mut next = Some(0);
    let mut near = 0;
    let mut total = 0;
    while let Some(from) = next {
        direct.iter().try_for_each(|file| read(file, from..from + u64::from(CHUNK_BYTES)))?;
        let part = control::call(&file, CachedRequest { from, aim: aim.into() })?;
        near += part.cached_bytes;
        total += part.bytes;
        let data = part.next.map(|next| next_data(&file, next)).transpose()?.flatten();
        next = data.map(|data| data - data % u64::from(CHUNK_BYTES));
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
            // Only zeros can be a hole, so other files cost no query.
            READ_BYTES if buffer.as_mut_slice()[..READ_BYTES].ends_with(&[0; 4096]) => {
                let data = next_data(file, range.start + READ_BYTES as u64)?;
                range.start = data.map_or(range.end, |data| data - data % READ_BYTES as u64);
            }
            len => range.start += len as u64,
        }
    }
    Ok(())
}
