//! Counts a tree: its files, their sizes, and its largest parts. A directory is listed only if its parts are wanted, or
//! if the cluster has no totals for it.

use crate::entry::{self, Entry};
use crate::files::{failed, is_passed_over, is_unserved};
use crate::progress::Progress;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_proto::pb::{InfoReply, InfoRequest, TotalsQuery, TotalsReply};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{self, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

const BLOCK_BYTES: u64 = 512;
/// Subdirectories that are gathered before they are looked into.
const DIRS_MAX: usize = 1024;

/// How a tree is counted.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The result has the parts of so many levels of directories.
    pub depth: u8,
    /// It has so many parts of each directory, the largest first.
    pub entries_max: usize,
    pub threads: usize,
    /// Also counts the bytes that are in the sources of imports, which opens every file.
    pub counts_sources: bool,
}

/// A directory, with what is below it; or a file.
#[derive(Clone, Debug, Default)]
pub struct Part {
    pub path: PathBuf,
    pub files: u64,
    pub dirs: u64,
    /// Length of the files.
    pub bytes: u64,
    /// What they take.
    pub used: u64,
    /// Bytes in sources, by URL. None: they were not counted.
    pub imported: Option<BTreeMap<String, u64>>,
    /// The largest entries of a directory.
    pub parts: Vec<Part>,
}

impl Part {
    fn add(&mut self, other: &Part) {
        self.files += other.files;
        self.dirs += other.dirs;
        self.bytes += other.bytes;
        self.used += other.used;
        for (url, bytes) in other.imported.iter().flatten() {
            *self.imported.get_or_insert_default().entry(url.clone()).or_default() += bytes;
        }
    }
}

type Dir = (Entry, Metadata);

/// What all threads share.
struct Search<'a> {
    device: u64,
    entries: usize,
    counts_sources: bool,
    /// The mount may have totals, and they tell all that is wanted.
    asks_totals: AtomicBool,
    /// Files with several names that were counted, and how many of the names have not come yet.
    seen: Mutex<HashMap<u64, u64>>,
    /// Threads that may still be started.
    threads: AtomicUsize,
    /// Names that were counted so far.
    counted: AtomicU64,
    progress: &'a dyn Progress,
}

/// Counts what is at a path, with the largest entries of so many levels.
///
/// # Errors
/// Failed: the path does not exist, or a directory is not readable.
pub fn total(path: &Path, options: Options, progress: &dyn Progress) -> Result<Part, ClientError> {
    let metadata = fs::symlink_metadata(path).map_err(|error| failed(path, &error))?;
    let search = Search::new(metadata.dev(), options, progress);
    entry::walk(|| search.look(&Entry::top(path), &metadata, options.depth))
}

/// What its mount says about a regular file.
///
/// # Errors
/// The file cannot be opened, or is on another filesystem.
pub fn info(path: &Path) -> io::Result<InfoReply> {
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOFOLLOW).open(path)?;
    control::call(&file, InfoRequest {})
}

/// The bytes of a file that are in sources, by URL.
fn imported(file: &Entry) -> Result<BTreeMap<String, u64>, ClientError> {
    match info(&file.short_path) {
        Ok(info) => Ok(info.layout.unwrap_or_default().imported_bytes),
        // Somebody has removed it.
        Err(error) if is_passed_over(&error) => Ok(BTreeMap::new()),
        Err(error) => Err(failed(&file.path, &error)),
    }
}

impl<'a> Search<'a> {
    fn new(device: u64, options: Options, progress: &'a dyn Progress) -> Search<'a> {
        Search {
            device,
            entries: options.entries_max,
            counts_sources: options.counts_sources,
            asks_totals: AtomicBool::new(!options.counts_sources),
            seen: Mutex::default(),
            threads: AtomicUsize::new(options.threads.saturating_sub(1)),
            counted: AtomicU64::new(0),
            progress,
        }
    }

    fn look(&self, entry: &Entry, metadata: &Metadata, depth: u8) -> Result<Part, ClientError> {
        let path = &entry.path;
        let mut total =
            Part { path: path.to_owned(), imported: self.counts_sources.then(BTreeMap::new), ..Part::default() };
        if !metadata.is_dir() {
            let is_first = self.is_first_name(metadata);
            total.files = 1;
            if is_first {
                (total.bytes, total.used) = (metadata.len(), metadata.blocks() * BLOCK_BYTES);
            }
            if is_first && self.counts_sources && metadata.is_file() && metadata.len() > 0 {
                total.imported = Some(imported(entry)?);
            }
            return Ok(total);
        }
        total.dirs = 1;
        // Another filesystem is mounted there.
        if metadata.dev() != self.device {
            return Ok(total);
        }
        self.progress.set_message(format!("{} counted, at {}", self.counted.load(Relaxed), path.printable()));
        if depth == 0
            && let Some(stored) = self.stored(entry)
        {
            self.show_counted(&stored);
            return Ok(stored);
        }
        let below = depth.saturating_sub(1);
        let (mut dirs, mut parts) = (Vec::new(), Vec::new());
        // Somebody may remove the directory or an entry meanwhile.
        let entries = match entry.children() {
            Err(error) if is_passed_over(&error) => return Ok(total),
            entries => entries.map_err(|error| failed(path, &error))?,
        };
        let mut add = |part: Part| {
            total.add(&part);
            self.keep(&mut parts, part, depth);
        };
        for entry in entries.take_while(|entry| !entry.as_ref().is_err_and(is_passed_over)) {
            let entry = entry.map_err(|error| failed(path, &error))?;
            let Ok(metadata) = fs::symlink_metadata(&entry.short_path) else { continue };
            self.counted.fetch_add(1, Relaxed);
            if metadata.is_dir() {
                dirs.push((entry, metadata));
            } else {
                add(self.look(&entry, &metadata, 0)?);
            }
            if dirs.len() == DIRS_MAX {
                self.look_into(std::mem::take(&mut dirs), below)?.into_iter().for_each(&mut add);
            }
        }
        self.look_into(dirs, below)?.into_iter().for_each(add);
        parts.sort_by_key(|part| Reverse(part.bytes));
        parts.truncate(self.entries);
        total.parts = parts;
        Ok(total)
    }

    /// A tree as the cluster's totals have it. None: it has to be listed, which also finds the cause of an error.
    fn stored(&self, Entry { path, short_path, .. }: &Entry) -> Option<Part> {
        if !self.asks_totals.load(Relaxed) {
            return None;
        }
        let dir =
            OpenOptions::new().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(short_path).ok()?;
        let has_none = |error: &io::Error| is_unserved(error) || error.raw_os_error() == Some(libc::EOPNOTSUPP);
        let (mut total, mut after) = (Part { path: path.to_owned(), ..Part::default() }, Vec::new());
        loop {
            let part = control::call(&dir, TotalsQuery { ino: 0, after });
            self.asks_totals.fetch_and(!part.as_ref().is_err_and(has_none), Relaxed);
            let TotalsReply { files, dirs, bytes, blocks, after: next, .. } =
                part.ok().filter(|part| !part.is_unknown)?;
            total.add(&Part { files, dirs, bytes, used: blocks.saturating_mul(BLOCK_BYTES), ..Part::default() });
            if next.is_empty() {
                return Some(total);
            }
            after = next;
        }
    }

    /// For a tree that is not listed. Its top was counted as an entry.
    fn show_counted(&self, tree: &Part) {
        self.counted.fetch_add(tree.files + tree.dirs - 1, Relaxed);
    }

    /// A file is forgotten with its last name.
    fn is_first_name(&self, file: &Metadata) -> bool {
        if file.nlink() < 2 {
            return true;
        }
        let mut seen = self.seen.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let left = seen.remove(&file.ino());
        seen.extend(Some((file.ino(), left.unwrap_or(file.nlink()) - 1)).filter(|(_, left)| *left > 0));
        left.is_none()
    }

    /// Remembers an entry if it may be shown.
    fn keep(&self, parts: &mut Vec<Part>, part: Part, depth: u8) {
        if depth == 0 {
            return;
        }
        parts.push(part);
        if parts.len() > 2 * self.entries + 1024 {
            parts.sort_by_key(|part| Reverse(part.bytes));
            parts.truncate(self.entries);
        }
    }

    /// Looks into directories. Those that are too small to be shown are not listed, if they have totals.
    fn look_into(&self, mut dirs: Vec<Dir>, depth: u8) -> Result<Vec<Part>, ClientError> {
        let mut small = Vec::new();
        if depth > 0 && dirs.len() > self.entries && self.asks_totals.load(Relaxed) {
            let stored =
                |(dir, metadata): &Dir| Ok((metadata.dev() == self.device).then(|| self.stored(dir)).flatten());
            small.extend(self.side_by_side(&dirs, &stored)?.into_iter().flatten());
            small.sort_by_key(|part| part.bytes);
            small.truncate(small.len().saturating_sub(self.entries));
            small.iter().for_each(|part| self.show_counted(part));
            let done: HashSet<&PathBuf> = small.iter().map(|part| &part.path).collect();
            dirs.retain(|(dir, _)| !done.contains(&dir.path));
        }
        let mut found = self.side_by_side(&dirs, &|(dir, metadata)| self.look(dir, metadata, depth))?;
        // Of equal ones, the first are shown.
        found.append(&mut small);
        Ok(found)
    }

    /// Works on directories, with further threads while there are some.
    fn side_by_side<T: Send>(
        &self,
        dirs: &[Dir],
        work: &(dyn Fn(&Dir) -> Result<T, ClientError> + Sync),
    ) -> Result<Vec<T>, ClientError> {
        std::thread::scope(|scope| {
            let (mut threads, mut found) = (Vec::new(), Vec::new());
            for dir in dirs {
                let is_free = self.threads.try_update(Relaxed, Relaxed, |free| free.checked_sub(1)).is_ok();
                if is_free {
                    threads.push(entry::spawn(scope, move || {
                        let part = work(dir);
                        self.threads.fetch_add(1, Relaxed);
                        part
                    }));
                } else {
                    found.push(work(dir)?);
                }
            }
            for thread in threads {
                found.push(thread.join().unwrap_or_else(|_| Err(ClientError::Failed("a thread panicked".into())))?);
            }
            Ok(found)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::Unwatched;

    #[test]
    fn a_tree_is_counted_once_with_its_largest_parts_first() {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, len) in [("a/small", 10), ("a/b/large", 3_000), ("c", 500)] {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().expect("above")).expect("makes");
            fs::write(path, vec![1; len]).expect("writes");
        }
        fs::hard_link(dir.path().join("c"), dir.path().join("a/again")).expect("links");
        for threads in [1, 4] {
            let options = Options { depth: 2, entries_max: 2, threads, counts_sources: false };
            let total = total(dir.path(), options, &Unwatched).expect("counts");
            assert_eq!((total.files, total.dirs, total.bytes), (4, 3, 3_510));
            let names: Vec<_> = total.parts.iter().map(|part| part.path.file_name().expect("a name")).collect();
            assert_eq!(names, ["a", "c"]);
            assert_eq!(total.parts[0].parts[0].bytes, 3_000);
            assert!(total.parts[0].parts[0].parts.is_empty(), "two levels");
        }
    }

    #[test]
    fn a_directory_that_is_removed_meanwhile_is_no_error() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, metadata) = (dir.path().to_owned(), fs::metadata(&dir).expect("is there"));
        drop(dir);
        let options = Options { depth: 1, entries_max: 1, threads: 1, counts_sources: false };
        let search = Search::new(metadata.dev(), options, &Unwatched);
        assert_eq!(search.look(&Entry::top(&path), &metadata, 1).expect("counts").files, 0);
    }
}
