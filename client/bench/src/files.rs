//! Measures a directory on any filesystem with plain system calls: one large file, small files, and operations on
//! names. Each worker is a thread with its own directory and its own histogram of latencies.

use crate::Progress;
use hdrhistogram::Histogram;
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::text::printable::AsPrintable;
use nix::fcntl::{AtFlags, OFlag, openat, renameat};
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
use nix::sys::stat::{Mode, fstatat};
use nix::unistd::{UnlinkatFlags, unlinkat};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const REQUEST_BYTES: usize = 1 << 20;
const SMALL_BYTES: usize = 4 << 10;
const MEDIUM_BYTES: usize = 128 << 10;
/// Tests with medium files use only one in this many files, to limit the bytes that they write.
const MEDIUM_SHARE: usize = 4;
/// Longer operations count as this long.
const LATENCY_NS_MAX: u64 = 600_000_000_000;

#[derive(Clone, Debug)]
pub struct Options {
    /// The files go to a new directory in this one.
    pub dir: PathBuf,
    /// Bytes of the large file. 0 skips its tests.
    pub size: u64,
    /// Files in each test, for all workers together.
    pub small_files: usize,
    /// Numbers of parallel workers to measure.
    pub procs: Vec<usize>,
    /// Empty the kernel's caches before each test that reads.
    pub drop_caches: bool,
}

impl Options {
    /// Number of rows of a run.
    pub fn steps(&self) -> usize {
        let big = if self.size > 0 { 2 } else { 0 };
        big + self.procs.len() * (TESTS.len() + READ_TESTS.len())
    }

    fn check(&self) -> Result<(), ClientError> {
        if !self.dir.is_dir() {
            return Err(ClientError::Failed(format!("{} is not a directory", self.dir.printable())));
        }
        if self.procs.is_empty() || self.procs.iter().any(|count| *count == 0 || *count > 256) {
            return Err(ClientError::Usage("--procs must be a list of numbers from 1 to 256, e.g. 1,4,16".into()));
        }
        if self.small_files < self.procs.iter().copied().max().unwrap_or(1) {
            return Err(ClientError::Usage("--small-files must be at least the number of workers".into()));
        }
        if self.drop_caches && !nix::unistd::geteuid().is_root() {
            return Err(ClientError::Usage("only root can use --drop-caches".into()));
        }
        Ok(())
    }
}

/// Runs all tests, and leaves nothing behind. From then on, SIGINT and SIGTERM end a run, and not the process.
///
/// # Errors
/// Usage, or Failed if an operation fails.
pub fn measure(options: &Options, progress: &dyn Progress) -> Result<Vec<Measurement>, ClientError> {
    options.check()?;
    Bench::new(options, progress)?.run()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Operations,
    Bytes,
}

/// One row of the table.
#[derive(Clone, Debug)]
pub struct Measurement {
    pub name: &'static str,
    pub workers: usize,
    pub unit: Unit,
    /// Operations, or bytes.
    pub count: u64,
    pub elapsed: Duration,
    latency_ns: Histogram<u64>,
}

impl Measurement {
    /// Operations or MiB per second.
    pub fn rate(&self) -> f64 {
        let per_second = self.count as f64 / self.elapsed.as_secs_f64().max(1e-9);
        match self.unit {
            Unit::Operations => per_second,
            Unit::Bytes => per_second / f64::from(1 << 20),
        }
    }

    pub fn percentile_us(&self, percentile: f64) -> f64 {
        self.latency_ns.value_at_percentile(percentile) as f64 / 1000.0
    }
}

static STOPPED: AtomicBool = AtomicBool::new(false);

extern "C" fn stop(_: libc::c_int) {
    STOPPED.store(true, Ordering::Relaxed);
}

/// Makes SIGINT and SIGTERM end the run like an error, so that its files are removed.
fn stop_on_signals() {
    let action = SigAction::new(SigHandler::Handler(stop), SaFlags::SA_RESTART, SigSet::empty());
    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        // SAFETY: the handler only stores into an atomic. If this fails, a signal leaves files behind, which is
        // harmless.
        let _ = unsafe { sigaction(signal, &action) };
    }
}

fn check_stopped() -> io::Result<()> {
    if STOPPED.load(Ordering::Relaxed) { Err(io::Error::other("stopped by a signal")) } else { Ok(()) }
}

/// A run, in its own directory. Dropping it removes the directory.
struct Bench<'a> {
    options: &'a Options,
    progress: &'a dyn Progress,
    dir: PathBuf,
}

/// A worker. Names are relative to its open directory, so that no path lookup is measured.
struct Worker {
    dir: File,
    path: PathBuf,
    file_count: usize,
}

fn name(prefix: &str, index: usize) -> String {
    format!("{prefix}{index:06}")
}

/// An operation on file `index` of a worker. `data` is what it writes.
type Operation = fn(worker: &Worker, index: usize, data: &[u8]) -> io::Result<()>;

struct Test {
    name: &'static str,
    operation: Operation,
    bytes: usize,
    /// Whether it reads data that may be in the kernel's caches.
    reads: bool,
}

const fn test(name: &'static str, operation: Operation, bytes: usize, reads: bool) -> Test {
    Test { name, operation, bytes, reads }
}

/// The order matters: each test uses the files of the one before.
const TESTS: [Test; 8] = [
    test("create + close", create, 0, false),
    test("stat", stat, 0, true),
    test("open + close", open, 0, true),
    test("rename", rename, 0, false),
    test("readdir + stat", stat, 0, true), // by run_listing
    test("unlink", unlink, 0, false),
    test("create + write 4 KiB + close", write_file, SMALL_BYTES, false),
    test("create + write 128 KiB + close", write_file, MEDIUM_BYTES, false),
];
const READ_TESTS: [Test; 1] = [test("open + read 128 KiB + close", read_file, MEDIUM_BYTES, true)];
const LISTING: &str = "readdir + stat";

fn create(worker: &Worker, index: usize, _: &[u8]) -> io::Result<()> {
    open_at(worker, "f", index, CREATE).and_then(close)
}

fn stat(worker: &Worker, index: usize, _: &[u8]) -> io::Result<()> {
    fstatat(&worker.dir, name("f", index).as_str(), AtFlags::AT_SYMLINK_NOFOLLOW)?;
    Ok(())
}

fn open(worker: &Worker, index: usize, _: &[u8]) -> io::Result<()> {
    open_at(worker, "f", index, OFlag::O_RDONLY).and_then(close)
}

fn rename(worker: &Worker, index: usize, _: &[u8]) -> io::Result<()> {
    Ok(renameat(&worker.dir, name("f", index).as_str(), &worker.dir, name("g", index).as_str())?)
}

fn unlink(worker: &Worker, index: usize, _: &[u8]) -> io::Result<()> {
    Ok(unlinkat(&worker.dir, name("g", index).as_str(), UnlinkatFlags::NoRemoveDir)?)
}

fn write_file(worker: &Worker, index: usize, data: &[u8]) -> io::Result<()> {
    let prefix = if data.len() == SMALL_BYTES { "s" } else { "m" };
    let mut file = open_at(worker, prefix, index, CREATE)?;
    file.write_all(data)?;
    close(file)
}

fn read_file(worker: &Worker, index: usize, data: &[u8]) -> io::Result<()> {
    let mut buffer = vec![0; data.len()];
    open_at(worker, "m", index, OFlag::O_RDONLY)?.read_exact(&mut buffer)
}

const CREATE: OFlag = OFlag::O_CREAT.union(OFlag::O_EXCL).union(OFlag::O_WRONLY);

fn open_at(worker: &Worker, prefix: &str, index: usize, flags: OFlag) -> io::Result<File> {
    let flags = flags | OFlag::O_CLOEXEC;
    Ok(openat(&worker.dir, name(prefix, index).as_str(), flags, Mode::from_bits_truncate(0o644))?.into())
}

/// Reports errors of close(2), which may say that data was lost. Dropping a File ignores them.
fn close(file: File) -> io::Result<()> {
    use std::os::fd::IntoRawFd;
    // SAFETY: the descriptor is ours, and nobody uses it after this.
    if unsafe { libc::close(file.into_raw_fd()) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

impl<'a> Bench<'a> {
    /// # Errors
    /// The directory cannot be written.
    fn new(options: &'a Options, progress: &'a dyn Progress) -> Result<Self, ClientError> {
        let dir = options.dir.join(format!(".holdfast-bench-{}", std::process::id()));
        std::fs::create_dir(&dir).context(dir.printable())?;
        stop_on_signals();
        Ok(Bench { options, progress, dir })
    }

    /// # Errors
    /// The first operation that fails, by name.
    fn run(&self) -> Result<Vec<Measurement>, ClientError> {
        let mut rows = Vec::new();
        let step = |name: &'static str, done: io::Result<Measurement>| {
            self.progress.measured();
            done.context(format_args!("{name} in {}", self.options.dir.printable()))
        };
        if self.options.size > 0 {
            let path = self.dir.join("big");
            rows.push(step("write", self.write_big(&path))?);
            rows.push(step("read", self.read_big(&path))?);
            step_remove(&path)?;
        }
        for &count in &self.options.procs {
            let round = self.dir.join(format!("round{count}"));
            let workers = make_workers(&round, count, self.options.small_files).context(round.printable())?;
            for test in TESTS.iter().chain(&READ_TESTS) {
                self.progress.begin(&format!("{} by {count}", test.name));
                rows.push(step(test.name, self.run_test(test, &workers))?);
            }
            std::fs::remove_dir_all(&round).context(round.printable())?;
        }
        Ok(rows)
    }

    fn run_test(&self, test: &Test, workers: &[Worker]) -> io::Result<Measurement> {
        if test.reads {
            self.drop_caches()?;
        }
        let data = noise(test.bytes, 1);
        let begun = Instant::now();
        let shares: Vec<io::Result<Histogram<u64>>> = std::thread::scope(|scope| {
            let data = &data;
            let run = |worker| {
                scope.spawn(move || if test.name == LISTING { list(worker) } else { repeat(test, worker, data) })
            };
            let threads: Vec<_> = workers.iter().map(run).collect();
            let joined = |thread: std::thread::ScopedJoinHandle<'_, io::Result<Histogram<u64>>>| {
                thread.join().unwrap_or_else(|_| Err(io::Error::other("a worker's thread died")))
            };
            threads.into_iter().map(joined).collect()
        });
        let elapsed = begun.elapsed();
        let mut latency_ns = histogram()?;
        for share in shares {
            latency_ns.add(share?).map_err(io::Error::other)?;
        }
        let (count, workers) = (latency_ns.len(), workers.len());
        Ok(Measurement { name: test.name, workers, unit: Unit::Operations, count, elapsed, latency_ns })
    }

    fn write_big(&self, path: &Path) -> io::Result<Measurement> {
        self.progress.begin("write");
        let mut latency_ns = histogram()?;
        let mut data = noise(REQUEST_BYTES, 7);
        let begun = Instant::now();
        let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
        let mut left = self.options.size;
        while left > 0 {
            let len = left.min(REQUEST_BYTES as u64) as usize;
            // No two requests are equal. Otherwise a filesystem that removes duplicates would look too fast.
            data[..8].copy_from_slice(&left.to_le_bytes());
            check_stopped()?;
            let one = Instant::now();
            file.write_all(&data[..len])?;
            record(&mut latency_ns, one);
            left -= len as u64;
        }
        file.sync_all()?;
        close(file)?;
        let (count, elapsed) = (self.options.size, begun.elapsed());
        Ok(Measurement { name: "large file: write + fsync", workers: 1, unit: Unit::Bytes, count, elapsed, latency_ns })
    }

    fn read_big(&self, path: &Path) -> io::Result<Measurement> {
        self.progress.begin("read");
        let mut file = File::open(path)?;
        // SAFETY: an open descriptor and plain numbers. This is only advice, so errors do not matter.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
        self.drop_caches()?;
        let mut latency_ns = histogram()?;
        let mut buffer = vec![0; REQUEST_BYTES];
        let mut count = 0;
        let begun = Instant::now();
        loop {
            check_stopped()?;
            let one = Instant::now();
            let len = file.read(&mut buffer)?;
            if len == 0 {
                break;
            }
            record(&mut latency_ns, one);
            count += len as u64;
        }
        let elapsed = begun.elapsed();
        if count != self.options.size {
            return Err(io::Error::other(format!("{count} of {} bytes came back", self.options.size)));
        }
        Ok(Measurement { name: "large file: read", workers: 1, unit: Unit::Bytes, count, elapsed, latency_ns })
    }

    fn drop_caches(&self) -> io::Result<()> {
        if self.options.drop_caches { std::fs::write("/proc/sys/vm/drop_caches", "3") } else { Ok(()) }
    }
}

impl Drop for Bench<'_> {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.dir) {
            self.progress.remark(&format!("cannot remove {}: {error}", self.dir.printable()));
        }
    }
}

fn step_remove(path: &Path) -> Result<(), Failed> {
    std::fs::remove_file(path).context(path.printable())
}

fn make_workers(round: &Path, count: usize, file_count: usize) -> io::Result<Vec<Worker>> {
    let worker = |index: usize| {
        let path = round.join(format!("worker{index}"));
        std::fs::create_dir_all(&path)?;
        Ok(Worker { dir: File::open(&path)?, path, file_count: file_count / count })
    };
    (0..count).map(worker).collect()
}

fn repeat(test: &Test, worker: &Worker, data: &[u8]) -> io::Result<Histogram<u64>> {
    let mut latency_ns = histogram()?;
    let share = if test.bytes == MEDIUM_BYTES { worker.file_count.div_ceil(MEDIUM_SHARE) } else { worker.file_count };
    for index in 0..share {
        check_stopped()?;
        let begun = Instant::now();
        (test.operation)(worker, index, data)?;
        record(&mut latency_ns, begun);
    }
    Ok(latency_ns)
}

/// Reads each entry and its attributes, as `ls -l` does.
fn list(worker: &Worker) -> io::Result<Histogram<u64>> {
    let mut latency_ns = histogram()?;
    let mut begun = Instant::now();
    for entry in std::fs::read_dir(&worker.path)? {
        // DirEntry::metadata would also ask for the time of birth, which does not come with the names.
        fstatat(&worker.dir, &*entry?.file_name(), AtFlags::AT_SYMLINK_NOFOLLOW)?;
        record(&mut latency_ns, begun);
        begun = Instant::now();
    }
    if latency_ns.len() as usize != worker.file_count {
        return Err(io::Error::other(format!("{} of {} entries listed", latency_ns.len(), worker.file_count)));
    }
    Ok(latency_ns)
}

fn histogram() -> io::Result<Histogram<u64>> {
    Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).map_err(io::Error::other)
}

fn record(latency_ns: &mut Histogram<u64>, begun: Instant) {
    latency_ns.saturating_record(begun.elapsed().as_nanos() as u64);
}

/// Bytes that do not compress.
fn noise(len: usize, seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(len + 8);
    while bytes.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(len);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(dir: &Path) -> Options {
        Options { dir: dir.into(), size: 0, small_files: 20, procs: vec![1, 4], drop_caches: false }
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(Options { procs: vec![0], ..options(dir.path()) }.check().is_err());
        assert!(Options { small_files: 2, ..options(dir.path()) }.check().is_err());
        assert!(options(&dir.path().join("missing")).check().is_err());
    }
}
