//! Visits the files below some paths: reads them into the cache of their mount, evicts them, or counts their cached
//! bytes.

mod walk;

use crate::entry::{self, Entry};
use crate::files::{failed, is_passed_over, next_data};
use crate::progress::Progress;
use holdfast_blocks::buffer::AlignedBuf;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::units::show_size;
use holdfast_fuse::control;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{CacheAim, CacheGroupRequest, CachedRequest, WarmupWalkRequest};
use parking_lot::Mutex;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use walk::{Visit, Walk};

/// Bytes of one read.
const READ_BYTES: usize = 4 << 20;
/// Files that wait for a thread. Each keeps its directory open.
const FILES_WAITING_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub files: u64,
    /// Bytes that are in the cache.
    pub near: u64,
    /// Bytes that could be in the cache.
    pub total: u64,
    /// Links that lead to nothing that a mount could cache.
    pub links_skipped: u64,
}

/// Takes the error of a path. Several threads call it.
type Fail<'a> = dyn Fn(ClientError) + Sync + 'a;

/// One visit of all files.
#[derive(Clone, Copy)]
pub struct Pass<'a> {
    pub paths: &'a [PathBuf],
    pub threads: u16,
    pub aim: CacheAim,
}

impl Pass<'_> {
    /// If a mount ends its walk early, the pass is repeated without such walks.
    ///
    /// # Errors
    /// Failed, if /proc cannot be read.
    pub fn run(self, progress: &dyn Progress, fail: &Fail<'_>) -> Result<Totals, ClientError> {
        let mut walk = Walk::new(Some(WarmupWalkRequest { aim: self.aim.into(), files_max: self.threads.into() }))?;
        let totals = self.visit_all(&mut walk, progress, fail);
        if !walk.is_incomplete {
            return Ok(totals);
        }
        Ok(self.visit_all(&mut Walk::new(None)?, progress, fail))
    }

    /// Threads take the files that one finds. A path that fails does not stop the others.
    fn visit_all(self, walk: &mut Walk, progress: &dyn Progress, fail: &Fail<'_>) -> Totals {
        let (files, queue) = sync_channel::<Entry>(FILES_WAITING_MAX);
        let queue = Mutex::new(queue);
        let totals = Mutex::new(Totals::default());
        let count = |near, total| {
            let mut totals = totals.lock();
            totals.files += 1;
            totals.near += near;
            totals.total += total;
            progress.set_message(format!("{} files, {}", totals.files, show_size(totals.total)));
        };
        std::thread::scope(|scope| {
            for _ in 0..self.threads {
                scope.spawn(|| self.visit_files(&queue, &count, fail));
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
        Totals { links_skipped: walk.links_skipped, ..totals.into_inner() }
    }

    fn visit_files(self, queue: &Mutex<Receiver<Entry>>, count: &impl Fn(u64, u64), fail: &Fail<'_>) {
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
