//! Readers without a lock use a file while it grows, and while another mount shortens it. Nobody writes a zero or
//! leaves a hole, so each zero that a reader gets is a fault.

use rand::RngExt;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// The file never gets shorter. Its end moves within the second page and beyond.
const FLOOR: usize = 4500;
const READ_BYTES: usize = 64 << 10;

/// Who changes the file. The readers are on the mount `here`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// `here` appends through the pages, and nobody shortens the file.
    Local,
    /// `there` appends and shortens.
    Readers,
    /// Both append under a lock, and `there` shortens under it.
    Locked,
    /// `here` appends past the pages, and `there` shortens, both without a lock.
    Log,
    /// The same through the pages. Reads may fail.
    Wild,
}

pub struct Rotation<'a> {
    shape: Shape,
    here: &'a Path,
    there: &'a Path,
    is_over: AtomicBool,
    /// Truncations, or appends if the shape has none.
    rounds: AtomicU64,
    /// As of the last unlock.
    locked_size: AtomicU64,
    faults: Mutex<BTreeMap<String, u64>>,
}

/// Stops the programs, also after a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// Runs the programs until `beside` returns. `here` and `there` name one new file on two mounts.
///
/// # Panics
/// A program has got a wrong byte or an error.
pub fn run(shape: Shape, here: &Path, there: &Path, beside: impl FnOnce(&Rotation<'_>)) {
    let mut first = File::create(there).expect("creates");
    first.write_all(&[b'x'; FLOOR]).and_then(|()| first.sync_all()).expect("writes");
    drop(first);
    let locked_size = AtomicU64::new(FLOOR as u64);
    let rotation =
        Rotation { shape, here, there, is_over: false.into(), rounds: 0.into(), locked_size, faults: Mutex::default() };
    // A descriptor that is opened during the changes would bypass the pages.
    let [followed, mapped] = [here; 2].map(|path| File::open(path).expect("opens"));
    std::thread::scope(|threads| {
        let _stop = Stop(&rotation.is_over);
        threads.spawn(|| rotation.repeat("a follower", || rotation.follow(&followed)));
        threads.spawn(|| rotation.repeat("a mapping", || rotation.check_read(read_mapped(&mapped)).map(drop)));
        threads.spawn(|| rotation.repeat("a new reader", || rotation.read_end()));
        threads.spawn(|| rotation.change_here());
        threads.spawn(|| rotation.change_there());
        beside(&rotation);
    });
    let faults = rotation.faults.lock().expect("no panic");
    assert!(faults.is_empty(), "{shape:?}, in {} rounds: {faults:#?}", rotation.rounds());
    assert!(!std::fs::read(there).expect("reads").contains(&0), "{shape:?}: zeros were stored");
}

fn line() -> Vec<u8> {
    vec![b'x'; rand::rng().random_range(1..2000)]
}

/// The first bytes through a new mapping. The kernel copies them into a pipe, so a failed page gives no SIGBUS.
fn read_mapped(file: &File) -> io::Result<Vec<u8>> {
    let (mut out, into) = io::pipe()?;
    // SAFETY: a new mapping at an address of the kernel's choice, which only the kernel reads.
    let count = unsafe {
        let start = libc::mmap(std::ptr::null_mut(), FLOOR, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0);
        let count = libc::write(into.as_raw_fd(), start, FLOOR);
        libc::munmap(start, FLOOR);
        count
    };
    if count != FLOOR as isize {
        return Err(io::Error::from_raw_os_error(libc::EIO));
    }
    let mut bytes = vec![0; FLOOR];
    out.read_exact(&mut bytes).map(|()| bytes)
}

/// One system call. The loops of the standard library would hide EINTR.
fn read_once(read: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; READ_BYTES];
    let count = read(&mut bytes)?;
    bytes.truncate(count);
    Ok(bytes)
}

impl Rotation<'_> {
    pub fn rounds(&self) -> u64 {
        self.rounds.load(SeqCst)
    }

    /// Returns after so many further rounds, or after a fault.
    pub fn wait_for_rounds(&self, count: u64) {
        let has_fault = || !self.faults.lock().expect("no panic").is_empty();
        for round in (self.rounds()..).take(count as usize) {
            crate::process::wait_for("the next round", || (self.rounds() > round || has_fault()).then_some(()));
        }
    }

    fn repeat(&self, who: &str, mut step: impl FnMut() -> io::Result<()>) {
        while !self.is_over.load(SeqCst) {
            if let Err(error) = step() {
                *self.faults.lock().expect("no panic").entry(format!("{who}: {error}")).or_default() += 1;
            }
            std::thread::sleep(Duration::from_micros(rand::rng().random_range(0..2000)));
        }
    }

    /// Returns the number of bytes.
    fn check_read(&self, read: io::Result<Vec<u8>>) -> io::Result<usize> {
        match read {
            Ok(bytes) if bytes.contains(&0) => Err(io::Error::other("zeros")),
            Err(error) if self.shape == Shape::Wild && error.raw_os_error() == Some(libc::EIO) => Ok(0),
            read => read.map(|bytes| bytes.len()),
        }
    }

    /// As `tail -f`.
    fn follow(&self, mut file: &File) -> io::Result<()> {
        let count = self.check_read(read_once(|room| file.read(room)))?;
        if count == 0 && file.metadata()?.len() < file.stream_position()? {
            file.rewind()?;
        }
        Ok(())
    }

    fn read_end(&self) -> io::Result<()> {
        let mut file = File::open(self.here)?;
        let offset = file.seek(SeekFrom::End(-100))?;
        self.check_read(read_once(|room| file.read_at(room, offset))).map(drop)
    }

    fn change_here(&self) {
        if self.shape == Shape::Readers {
            return;
        }
        let mut options = File::options();
        options.read(self.shape != Shape::Log).write(true).append(self.shape != Shape::Locked);
        let file = options.open(self.here).expect("opens");
        self.repeat("the appender", || self.change(&file, || self.append(&file)));
    }

    fn change_there(&self) {
        if self.shape == Shape::Local {
            return;
        }
        let file = File::options().read(true).write(true).open(self.there).expect("opens");
        let may_append = matches!(self.shape, Shape::Readers | Shape::Locked);
        let step =
            || if may_append && rand::rng().random_ratio(2, 3) { self.append(&file) } else { self.shorten(&file) };
        self.repeat("the rotator", || self.change(&file, step));
    }

    /// Makes a change, under the lock if the shape has one.
    fn change(&self, mut file: &File, step: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if self.shape != Shape::Locked {
            return step();
        }
        file.lock()?;
        let is_current = file.seek(SeekFrom::End(0))? == self.locked_size.load(SeqCst);
        let changed = step();
        self.locked_size.store(file.stream_position()?, SeqCst);
        file.unlock()?;
        if is_current { changed } else { Err(io::Error::other("an old size under the lock")) }
    }

    fn append(&self, mut file: &File) -> io::Result<()> {
        if self.shape == Shape::Readers {
            file.seek(SeekFrom::End(0))?;
        }
        let line = line();
        if file.write(&line)? != line.len() {
            return Err(io::Error::other("a short write"));
        }
        if self.shape == Shape::Local {
            self.rounds.fetch_add(1, SeqCst);
        } else if rand::rng().random() {
            file.sync_data()?;
        }
        Ok(())
    }

    fn shorten(&self, mut file: &File) -> io::Result<()> {
        let size = file.metadata()?.len();
        // The truncation would hide zeros that were stored.
        self.check_read(read_once(|room| file.read_at(room, 0)))?;
        if size > FLOOR as u64 {
            let smaller = rand::rng().random_range(FLOOR as u64..size);
            file.set_len(smaller)?;
            file.seek(SeekFrom::Start(smaller))?;
            self.rounds.fetch_add(1, SeqCst);
        }
        Ok(())
    }
}
