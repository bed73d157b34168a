//! Gives nodes and mounts wrong clocks and slow disks. `shim.c` is a library that a process preloads, controlled by a
//! page of memory in a file. This module compiles the library and writes the pages.

use crate::process;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The library and its pages, in one directory. Each member of the network has a page: a node, or a client with a
/// mount.
#[derive(Debug)]
pub struct Shim {
    dir: PathBuf,
}

/// The clock settings in `struct page` of shim.c.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Reading {
    offset_ns: i64,
    rate: f64,
    from_ns: i64,
    to_ns: i64,
}

// Offsets of the fields in `struct page`.
const ASKED_AT: u64 = 40;
const STALL_AT: u64 = 48;
const STALLED_AT: u64 = 64;
const ASLEEP_AT: u64 = 72;
const PAGE_LEN: usize = 80;

/// The real monotonic clock: this process has no shim.
fn monotonic_ns() -> i64 {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: writes to a structure that lives as long as the call.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut now) };
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

impl Shim {
    /// Compiles the library into `dir`. Clocks are right and disks fast at first.
    pub fn new(dir: &Path, ids: impl Iterator<Item = u64>) -> Shim {
        let shim = Shim { dir: dir.to_owned() };
        let source = shim.dir.join("shim.c");
        std::fs::write(&source, include_str!("shim.c")).expect("write the shim");
        let mut cc = Command::new("cc");
        cc.args(["-O2", "-shared", "-fPIC", "-o"]).arg(shim.library()).arg(source);
        process::run(cc).ok("cc");
        for id in ids {
            std::fs::write(shim.page(&id.to_string()), [0; PAGE_LEN]).expect("write a page");
        }
        shim
    }

    fn library(&self) -> PathBuf {
        self.dir.join("shim.so")
    }

    fn page(&self, id: &str) -> PathBuf {
        self.dir.join(format!("page-{id}"))
    }

    /// The environment for the process of member `id`.
    pub fn env(&self, id: &str) -> [(String, String); 2] {
        let pairs = [("LD_PRELOAD", self.library()), ("TEST_SHIM", self.page(id))];
        pairs.map(|(name, path)| (name.to_owned(), path.to_string_lossy().into_owned()))
    }

    fn open(&self, id: u64) -> File {
        File::options().read(true).write(true).open(self.page(&id.to_string())).expect("a page")
    }

    fn read(file: &File) -> (u64, Reading) {
        let mut page = [0; PAGE_LEN];
        file.read_exact_at(&mut page, 0).expect("read a page");
        let word = |at: usize| <[u8; 8]>::try_from(&page[at..at + 8]).expect("eight bytes");
        let reading = Reading {
            offset_ns: i64::from_ne_bytes(word(8)),
            rate: f64::from_ne_bytes(word(16)),
            from_ns: i64::from_ne_bytes(word(24)),
            to_ns: i64::from_ne_bytes(word(32)),
        };
        // An empty page means a right clock.
        let reading =
            if reading.rate == 0.0 { Reading { rate: 1.0, from_ns: 0, to_ns: 0, ..reading } } else { reading };
        (u64::from_ne_bytes(word(0)), reading)
    }

    /// Shifts the wall clock by `offset_ns` and sets the speed of all clocks. The monotonic clock does not jump.
    pub fn set_clocks(&self, id: u64, offset_ns: i64, rate: f64) {
        let file = self.open(id);
        let (sequence, was) = Shim::read(&file);
        let from_ns = monotonic_ns();
        let to_ns = was.to_ns + ((from_ns - was.from_ns) as f64 * was.rate) as i64;
        let write = |at: u64, word: [u8; 8]| file.write_all_at(&word, at).expect("write a page");
        write(0, (sequence + 1).to_ne_bytes());
        write(8, offset_ns.to_ne_bytes());
        write(16, rate.to_ne_bytes());
        write(24, from_ns.to_ne_bytes());
        write(32, to_ns.to_ne_bytes());
        write(0, (sequence + 2).to_ne_bytes());
    }

    /// As if the machine had just slept for so long.
    pub fn add_suspend(&self, id: u64, time: std::time::Duration) {
        let asleep_ns = self.word(id, ASLEEP_AT) + time.as_nanos() as u64;
        self.open(id).write_all_at(&asleep_ns.to_ne_bytes(), ASLEEP_AT).expect("write a page");
    }

    /// Number of times that the process has read a clock.
    pub fn asked_count(&self, id: u64) -> u64 {
        self.word(id, ASKED_AT)
    }

    /// Delays each sync of a file by a length from this range. An empty range ends the delays.
    pub fn stall_syncs(&self, id: u64, ms: Range<u64>) {
        let file = self.open(id);
        for (place, ms) in [ms.start, ms.end].into_iter().enumerate() {
            let ns = (ms * 1_000_000).to_ne_bytes();
            file.write_all_at(&ns, STALL_AT + place as u64 * 8).expect("write a page");
        }
    }

    /// Number of delayed syncs.
    pub fn stalled_count(&self, id: u64) -> u64 {
        self.word(id, STALLED_AT)
    }

    fn word(&self, id: u64, at: u64) -> u64 {
        let mut word = [0; 8];
        self.open(id).read_exact_at(&mut word, at).expect("read a page");
        u64::from_ne_bytes(word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    fn shim() -> Shim {
        Shim::new(&process::scratch_dir("shim"), [1].into_iter())
    }

    #[test]
    fn a_process_with_the_shim_sees_the_clock_that_it_is_told_to_see() {
        let shim = shim();
        let wall_s = |preloaded: bool| -> i64 {
            let mut date = Command::new("date");
            date.arg("+%s");
            if preloaded {
                date.envs(shim.env("1"));
            }
            process::run(date).ok("date").stdout.trim().parse().expect("seconds")
        };
        let apart = || wall_s(true) - wall_s(false);
        assert!(apart().abs() < 5);
        shim.set_clocks(1, -1_000_000_000_000, 1.0);
        assert!((-1_005..-995).contains(&apart()));
        assert!(shim.asked_count(1) > 0);
        // When the rate changes, the clock must not jump.
        let (_, before) = Shim::read(&shim.open(1));
        shim.set_clocks(1, 0, 2.0);
        let (_, after) = Shim::read(&shim.open(1));
        assert_eq!((before.rate, after.rate), (1.0, 2.0));
        assert!((after.to_ns - after.from_ns).abs() < 1_000_000);
    }

    #[test]
    fn a_process_with_the_shim_waits_for_its_disk() {
        let shim = shim();
        let sync = || {
            let start = Instant::now();
            let mut dd = Command::new("dd");
            dd.args(["if=/dev/zero", "bs=1", "count=1", "conv=fdatasync"]).envs(shim.env("1"));
            dd.arg(format!("of={}", shim.dir.join("file").display()));
            process::run(dd).ok("dd");
            start.elapsed()
        };
        sync();
        assert_eq!(shim.stalled_count(1), 0);
        shim.stall_syncs(1, 300..600);
        assert!(sync() >= Duration::from_millis(300));
        assert_eq!(shim.stalled_count(1), 1);
        shim.stall_syncs(1, 0..0);
        sync();
        assert_eq!(shim.stalled_count(1), 1);
    }
}
