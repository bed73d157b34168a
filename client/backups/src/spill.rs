//! Sorts more items than fit into memory, in a temporary file. The file has no name, so it is gone when the command
//! ends, in whatever way. A small sort makes no file.
//!
//! Stores list in different orders, and none lists by the number of a slice. So commands sort both the listing and the
//! pieces of files by slice, and then read them side by side.

use holdfast_common::error::{ClientError, with_causes};
use holdfast_daemon::files::block_file;
use holdfast_rules::apply::invariants::sorter::{self, Scratch, Sorter};
use holdfast_rules::store::StoreError;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{LazyLock, OnceLock};

pub use sorter::Sortable;

/// Environment variable: the memory of one sort, in KiB.
const SORT_KIB: &str = "HOLDFAST_SORT_KIB";
const DEFAULT_BYTES: usize = 32 << 20;
const PAGE_ITEMS: usize = 4096;

static RUN_BYTES: LazyLock<Result<usize, ClientError>> = LazyLock::new(|| {
    let Some(text) = std::env::var_os(SORT_KIB) else { return Ok(DEFAULT_BYTES) };
    let kib = text.to_str().and_then(|text| text.parse::<u32>().ok()).filter(|kib| *kib > 0);
    let wrong = || ClientError::Usage(format!("{SORT_KIB} is {text:?}: write a number of KiB, such as 32768"));
    kib.map(|kib| kib as usize * 1024).ok_or_else(wrong)
});

/// /tmp is often in memory, so it is the last choice.
fn directory() -> PathBuf {
    let on_disk = PathBuf::from("/var/tmp");
    if std::env::var_os("TMPDIR").is_none() && on_disk.is_dir() { on_disk } else { std::env::temp_dir() }
}

/// A temporary file without a name.
///
/// # Errors
/// The directory cannot be written.
pub fn file() -> io::Result<File> {
    tempfile::tempfile_in(directory())
}

/// The error for a temporary file that cannot be written or read.
pub fn failed(error: &dyn std::error::Error) -> ClientError {
    let (dir, why) = (directory(), with_causes(error));
    ClientError::Failed(format!("cannot use a temporary file in {}: {why}; set TMPDIR to another place", dir.display()))
}

struct Disk {
    file: OnceLock<File>,
    /// So many sorts share the memory of one.
    sharers: usize,
}

impl Disk {
    fn with<T>(&self, context: &str, work: impl FnOnce(&File) -> io::Result<T>) -> Result<T, StoreError> {
        let opened = match self.file.get() {
            Some(opened) => Ok(opened),
            None => file().map(|made| self.file.get_or_init(|| made)),
        };
        opened.and_then(work).map_err(|source| StoreError::Io { context: context.to_owned(), source })
    }
}

impl Scratch for Disk {
    fn run_bytes(&self) -> usize {
        *RUN_BYTES.as_ref().unwrap_or(&DEFAULT_BYTES) / self.sharers
    }

    fn put(&self, block: &[u8]) -> Result<u64, StoreError> {
        self.with("write", |file| block_file::append(file, block))
    }

    fn get(&self, place: u64) -> Result<Vec<u8>, StoreError> {
        self.with("read", |file| block_file::read(file, place))
    }
}

/// Takes items in any order.
pub struct Spill<T> {
    sorter: Sorter<Disk, T>,
    count: u64,
}

impl<T: Sortable> Default for Spill<T> {
    fn default() -> Spill<T> {
        Spill::one_of(1)
    }
}

impl<T: Sortable> Spill<T> {
    /// A sort that takes its share of the usual memory.
    pub fn one_of(sharers: usize) -> Spill<T> {
        Spill { sorter: Sorter::new(Disk { file: OnceLock::new(), sharers }), count: 0 }
    }

    pub fn push(&mut self, item: T) -> Result<(), ClientError> {
        RUN_BYTES.clone()?;
        self.count += 1;
        self.sorter.push(item).map_err(|error| failed(&error))
    }

    /// Items that were pushed.
    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn sorted(self) -> Result<Sorted<T>, ClientError> {
        self.sorter.sorted().map(Sorted).map_err(|error| failed(&error))
    }
}

/// Gives the items in ascending order.
pub struct Sorted<T>(sorter::Sorted<Disk, T>);

impl<T: Sortable> Sorted<T> {
    pub fn peek(&self) -> Option<&T> {
        self.0.peek()
    }

    pub fn pop(&mut self) -> Result<Option<T>, ClientError> {
        self.0.pop().map_err(|error| failed(&error))
    }

    pub fn pop_if(&mut self, is_wanted: impl FnOnce(&T) -> bool) -> Result<Option<T>, ClientError> {
        if self.peek().is_some_and(is_wanted) { self.pop() } else { Ok(None) }
    }

    /// As `pop_if`, but other tasks run now and then. A merge takes minutes, and the command's session must not end.
    pub async fn next_if(&mut self, is_wanted: impl FnOnce(&T) -> bool) -> Result<Option<T>, ClientError> {
        tokio::task::coop::consume_budget().await;
        self.pop_if(is_wanted)
    }

    pub async fn next(&mut self) -> Result<Option<T>, ClientError> {
        self.next_if(|_| true).await
    }

    /// The next items, for requests side by side. None at the end.
    pub async fn page(&mut self) -> Result<Option<Vec<T>>, ClientError> {
        let mut page = Vec::new();
        while page.len() < PAGE_ITEMS
            && let Some(item) = self.next().await?
        {
            page.push(item);
        }
        Ok(Some(page).filter(|page| !page.is_empty()))
    }
}

/// Two numbers as one, in their order.
pub fn joined(high: u32, low: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

pub fn halves(number: u64) -> (u32, u32) {
    ((number >> 32) as u32, number as u32)
}
