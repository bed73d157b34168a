//! A process that keeps one file mapped, and changes it on orders. Each order and each reply is a line of JSON.
//!
//! It is a process of its own, because a fault on a page ends it with SIGBUS, a page of a stopped mount holds up all
//! its threads, and fcntl locks belong to processes.

use holdfast_tests::mapping::Mapping;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

/// The hidden command of `jepsen` that calls `serve`.
pub(crate) const COMMAND: &str = "map-worker";

/// The version in each slot that was read. None: the slot has bytes of several versions.
pub(super) type Versions = Vec<Option<u64>>;
/// The error is an errno.
type Reply = Result<Versions, i32>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    /// A multiple of 8.
    pub slot_bytes: usize,
    pub slots_count: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// Creates the file if it is missing, and maps it.
    Open {
        path: PathBuf,
        layout: Layout,
    },
    Lock {
        slot: usize,
    },
    Unlock {
        slot: usize,
    },
    /// Reads the slots, stores the version into each, and calls msync. `by_pread`: it does not read the mapping.
    Update {
        slots: Vec<usize>,
        version: u64,
        by_pread: bool,
    },
}

impl Layout {
    fn range(self, slot: usize) -> Range<usize> {
        slot * self.slot_bytes..(slot + 1) * self.slot_bytes
    }

    pub fn read(self, file: &File, slot: usize) -> io::Result<Option<u64>> {
        let mut bytes = vec![0; self.slot_bytes];
        file.read_exact_at(&mut bytes, self.range(slot).start as u64)?;
        Ok(version_in(&bytes))
    }
}

fn version_in(slot: &[u8]) -> Option<u64> {
    let (words, _) = slot.as_chunks::<8>();
    let first = words.first()?;
    words.iter().all(|word| word == first).then(|| u64::from_le_bytes(*first))
}

pub(super) fn page_bytes() -> usize {
    // SAFETY: takes no pointers.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as usize }
}

/// The workload's end of such a process. Dropping it waits until the process has closed its file.
pub(super) struct Worker {
    child: Child,
    replies: BufReader<ChildStdout>,
}

impl Worker {
    pub fn start() -> Worker {
        let mut command = Command::new("/proc/self/exe");
        command.arg(COMMAND).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("this program starts again");
        let replies = BufReader::new(child.stdout.take().expect("a pipe"));
        Worker { child, replies }
    }

    /// # Errors
    /// Those of the system calls. EIO also stands for SIGBUS.
    pub fn ask(&mut self, order: &Order) -> io::Result<Versions> {
        let reply = self.exchange(order).unwrap_or(Err(libc::EIO));
        reply.map_err(io::Error::from_raw_os_error)
    }

    /// None: the process has died.
    fn exchange(&mut self, order: &Order) -> Option<Reply> {
        let order = serde_json::to_string(order).expect("an order is JSON") + "\n";
        self.child.stdin.as_mut()?.write_all(order.as_bytes()).ok()?;
        let mut reply = String::new();
        self.replies.read_line(&mut reply).ok()?;
        serde_json::from_str(&reply).ok()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.child.wait();
    }
}

struct Mapped {
    file: File,
    mapping: Mapping,
    layout: Layout,
}

impl Mapped {
    fn open(path: PathBuf, layout: Layout) -> io::Result<Mapped> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let size = (layout.slot_bytes * layout.slots_count) as u64;
        if file.metadata()?.len() < size {
            file.set_len(size)?;
        }
        Ok(Mapped { mapping: Mapping::try_of(&file)?, file, layout })
    }

    fn lock(&self, kind: i32, slot: usize) -> io::Result<Versions> {
        let range = self.layout.range(slot);
        let l_start = range.start as i64;
        let l_len = range.len() as i64;
        let lock = libc::flock { l_type: kind as i16, l_whence: 0, l_start, l_len, l_pid: 0 };
        // SAFETY: our own descriptor, and a lock that outlives the call.
        let result = unsafe { libc::fcntl(self.file.as_raw_fd(), libc::F_SETLKW, &lock) };
        if result == 0 { Ok(Versions::new()) } else { Err(io::Error::last_os_error()) }
    }

    fn update(&mut self, slots: &[usize], version: u64, by_pread: bool) -> io::Result<Versions> {
        let new = version.to_le_bytes().repeat(self.layout.slot_bytes / 8);
        let mut saw = Versions::new();
        for &slot in slots {
            let stored = &mut self.mapping.bytes()[self.layout.range(slot)];
            saw.push(if by_pread { self.layout.read(&self.file, slot)? } else { version_in(stored) });
            stored.copy_from_slice(&new);
        }
        match slots {
            [slot] if self.layout.slot_bytes == page_bytes() => self.sync_page(*slot)?,
            _ => self.mapping.try_sync()?,
        }
        Ok(saw)
    }

    fn sync_page(&mut self, slot: usize) -> io::Result<()> {
        let page = &mut self.mapping.bytes()[self.layout.range(slot)];
        // SAFETY: a page of our own mapping.
        let result = unsafe { libc::msync(page.as_mut_ptr().cast(), page.len(), libc::MS_SYNC) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

fn obey(mapped: &mut Option<Mapped>, order: Order) -> io::Result<Versions> {
    match (order, mapped) {
        (Order::Open { path, layout }, mapped) => {
            *mapped = Some(Mapped::open(path, layout)?);
            Ok(Versions::new())
        }
        (_, None) => Err(io::Error::from_raw_os_error(libc::EBADF)),
        (Order::Lock { slot }, Some(mapped)) => mapped.lock(libc::F_WRLCK, slot),
        (Order::Unlock { slot }, Some(mapped)) => mapped.lock(libc::F_UNLCK, slot),
        (Order::Update { slots, version, by_pread }, Some(mapped)) => mapped.update(&slots, version, by_pread),
    }
}

/// Obeys the orders on the standard input, until that ends.
///
/// # Errors
/// An order cannot be read, or a reply cannot be written.
pub(crate) fn serve() -> io::Result<()> {
    // SIGBUS is an expected end during faults.
    let no_core = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the limit outlives the call.
    unsafe { libc::setrlimit(libc::RLIMIT_CORE, &no_core) };
    let mut mapped = None;
    for line in io::stdin().lines() {
        let done = obey(&mut mapped, serde_json::from_str(&line?)?);
        let reply: Reply = done.map_err(|error| error.raw_os_error().unwrap_or(libc::EIO));
        writeln!(io::stdout(), "{}", serde_json::to_string(&reply)?)?;
    }
    Ok(())
}
