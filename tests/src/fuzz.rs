//! Fuzzes decoders with valid encodings, damaged ones, and random bytes. A decoder must not panic, must not allocate
//! much more than its input, and must keep its `Law`. An input that fails is minimized and saved in the corpus, which
//! every run replays first.
//!
//! `HOLDFAST_FUZZ=N` runs N times as many cases, `HOLDFAST_FUZZ_SEED=S` other ones.

use crate::process::env_number;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

/// Largest allocation allowed for any input, in bytes: buffers for reading files.
const ALLOCATION_MAX: usize = 4 << 20;
/// Further bytes allowed for each byte of input.
const ALLOCATION_FACTOR: usize = 64;

/// What must hold of an input that a decoder accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Law {
    /// A checksum covers everything: only undamaged input is accepted.
    Guarded,
    /// Each value has one encoding: an accepted input encodes to the same bytes again.
    Canonical,
    /// A value has several encodings (protobuf, JSON, text): what an accepted input encodes to decodes to the same
    /// value.
    Normal,
}

/// Decodes, and encodes the value again. The error is the decoder's refusal.
pub type Read<'a> = dyn Fn(&[u8]) -> Result<Vec<u8>, String> + 'a;

/// A decoder with its encoder.
pub struct Decoder<'a> {
    /// Its folder in the corpus.
    pub name: &'static str,
    pub law: Law,
    /// Number of damaged encodings to try. Half as many inputs are random bytes.
    pub cases: u32,
    /// Encodes a random value.
    pub valid: &'a dyn Fn(&mut StdRng) -> Vec<u8>,
    pub read: &'a Read<'a>,
}

/// One damage to an encoding. Offsets are taken modulo its length.
#[derive(Clone, Debug)]
enum Edit {
    Flip {
        at: usize,
        bit: u8,
    },
    Set {
        at: usize,
        bytes: Vec<u8>,
    },
    Cut {
        at: usize,
    },
    Remove {
        at: usize,
        len: usize,
    },
    Insert {
        at: usize,
        bytes: Vec<u8>,
    },
    /// Copies a part to another place.
    Splice {
        from: usize,
        len: usize,
        to: usize,
    },
}

impl Edit {
    fn apply(&self, bytes: &mut Vec<u8>) {
        let within = |at: usize| if bytes.is_empty() { 0 } else { at % bytes.len() };
        let part = |at: usize, len: usize| within(at)..(within(at) + len).min(bytes.len());
        match self {
            Edit::Flip { at, bit } => {
                let at = within(*at);
                bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << (bit % 8));
            }
            Edit::Set { at, bytes: new } => {
                let at = within(*at);
                bytes.iter_mut().skip(at).zip(new).for_each(|(byte, new)| *byte = *new);
            }
            Edit::Cut { at } => bytes.truncate(within(*at)),
            Edit::Remove { at, len } => drop(bytes.drain(part(*at, *len))),
            Edit::Insert { at, bytes: new } => {
                let at = within(*at);
                bytes.splice(at..at, new.iter().copied());
            }
            Edit::Splice { from, len, to } => {
                let (copied, to) = (bytes[part(*from, *len)].to_vec(), within(*to));
                bytes.splice(to..to, copied);
            }
        }
    }
}

fn number() -> impl Strategy<Value = Vec<u8>> {
    let interesting = [0, 1, u64::MAX, u64::MAX - 1, i64::MAX as u64, 1 << 25, 1 << 32, u64::from(u32::MAX), 1 << 63];
    let value = prop_oneof![proptest::sample::select(interesting.to_vec()), any::<u64>()];
    let width = proptest::sample::select(vec![1_usize, 2, 4, 8]);
    (value, width).prop_map(|(value, width)| value.to_le_bytes()[..width].to_vec())
}

fn edit() -> impl Strategy<Value = Edit> {
    let at = || 0..1_usize << 20;
    prop_oneof![
        4 => (at(), 0..8_u8).prop_map(|(at, bit)| Edit::Flip { at, bit }),
        4 => (at(), number()).prop_map(|(at, bytes)| Edit::Set { at, bytes }),
        1 => at().prop_map(|at| Edit::Cut { at }),
        1 => (at(), 1..32_usize).prop_map(|(at, len)| Edit::Remove { at, len }),
        1 => (at(), vec(any::<u8>(), 1..16)).prop_map(|(at, bytes)| Edit::Insert { at, bytes }),
        1 => (at(), 1..64_usize, at()).prop_map(|(from, len, to)| Edit::Splice { from, len, to }),
    ]
}

/// Number of rounds for a fuzzer that is not a `Decoder`.
pub fn rounds(usual: u32) -> u32 {
    usual * env_number("HOLDFAST_FUZZ", 1) as u32
}

/// The seed of this run.
pub fn seed() -> u64 {
    env_number("HOLDFAST_FUZZ_SEED", 1)
}

/// Runs `check` on `cases` random values. Returns the smallest value that fails, if any.
fn smallest<T: std::fmt::Debug + Clone>(
    cases: u32,
    strategy: impl Strategy<Value = T>,
    check: impl Fn(&T) -> Result<(), String>,
) -> Option<(T, String)> {
    let config = Config { cases: rounds(cases), failure_persistence: None, ..Config::default() };
    let mut key = [0; 32];
    key[..8].copy_from_slice(&seed().to_le_bytes());
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &key));
    match runner.run(&strategy, |case| check(&case).map_err(TestCaseError::fail)) {
        Ok(()) => None,
        Err(TestError::Fail(why, case)) => Some((case, why.message().to_owned())),
        Err(TestError::Abort(why)) => panic!("{why}"),
    }
}

impl Decoder<'_> {
    /// Panics with the smallest input that fails, after saving it in the corpus.
    pub fn run(&self) {
        for (path, bytes) in corpus(self.name) {
            self.take(&bytes).unwrap_or_else(|why| panic!("{}: {}: {why}", self.name, path.display()));
        }
        let damaged = (any::<u64>(), vec(edit(), 0..5));
        if let Some(((value, edits), why)) =
            smallest(self.cases, damaged, |(value, edits)| self.check_damaged(*value, edits))
        {
            self.report(&self.damage(value, &edits), &why);
        }
        let bytes = vec(any::<u8>(), 0..160);
        if let Some((bytes, why)) = smallest(self.cases / 2, bytes, |bytes| self.take(bytes).map(drop)) {
            self.report(&bytes, &why);
        }
    }

    fn report(&self, bytes: &[u8], why: &str) -> ! {
        let path = corpus_dir(self.name).join(format!("{:08x}", crc(bytes)));
        let kept = std::fs::create_dir_all(corpus_dir(self.name)).and_then(|()| std::fs::write(&path, bytes));
        panic!("{}, seed {}: {why}\n{bytes:02x?}\nin the corpus: {} ({kept:?})", self.name, seed(), path.display());
    }

    fn value(&self, value: u64) -> Vec<u8> {
        (self.valid)(&mut StdRng::seed_from_u64(value))
    }

    fn damage(&self, value: u64, edits: &[Edit]) -> Vec<u8> {
        let mut bytes = self.value(value);
        edits.iter().for_each(|edit| edit.apply(&mut bytes));
        bytes
    }

    fn check_damaged(&self, value: u64, edits: &[Edit]) -> Result<(), String> {
        let (whole, bytes) = (self.value(value), self.damage(value, edits));
        match self.take(&bytes)? {
            Some(read) if bytes == whole && read == whole => Ok(()),
            Some(_) if bytes == whole => Err("it decodes a valid encoding to another value".to_owned()),
            None if bytes == whole => Err("it refuses a valid encoding".to_owned()),
            Some(_) if self.law == Law::Guarded => {
                Err("it accepts a damaged encoding, which its checksum should refuse".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Decodes any bytes. Returns the value encoded again; None if the decoder refused.
    fn take(&self, bytes: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let read = match self.watched(bytes)? {
            Ok(read) => read,
            Err(why) if why.trim().is_empty() => return Err("it refuses without a message".to_owned()),
            Err(_) => return Ok(None),
        };
        match self.law {
            Law::Normal if self.watched(&read)?.as_ref() != Ok(&read) => {
                Err(format!("the value it accepts changes when encoded and decoded again: {read:02x?}"))
            }
            Law::Canonical if read != bytes => Err(format!("the value it accepts encodes to other bytes: {read:02x?}")),
            _ => Ok(Some(read)),
        }
    }

    fn watched(&self, bytes: &[u8]) -> Result<Result<Vec<u8>, String>, String> {
        LARGEST.set(0);
        let read = catch_unwind(AssertUnwindSafe(|| (self.read)(bytes))).map_err(|_| "it panics".to_owned())?;
        let (largest, bound) = (LARGEST.get(), ALLOCATION_MAX + ALLOCATION_FACTOR * bytes.len());
        if largest > bound {
            Err(format!("it allocates {largest} bytes at once for an input of {}", bytes.len()))
        } else {
            Ok(read)
        }
    }
}

fn crc(bytes: &[u8]) -> u32 {
    holdfast_blocks::codec::sums::crc32c(bytes)
}

fn corpus_dir(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(name)
}

/// Saved inputs: those that once failed, and others worth keeping.
pub fn corpus(name: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths = crate::files::files_below(&corpus_dir(name));
    paths.sort();
    let read = |path: PathBuf| std::fs::read(&path).map(|bytes| (path, bytes));
    paths.into_iter().map(|path| read(path).expect("the corpus can be read")).collect()
}

thread_local! {
    static LARGEST: Cell<usize> = const { Cell::new(0) };
}

/// The allocator of a fuzzing test binary. Records the largest allocation of each thread.
pub struct Watching;

// SAFETY: the system's allocator does the work. The number written beside it is thread-local and allocates nothing.
unsafe impl GlobalAlloc for Watching {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        note(layout.size());
        // SAFETY: as the caller promises.
        unsafe { System.alloc(layout) }
    }
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        note(layout.size());
        // SAFETY: as the caller promises.
        unsafe { System.alloc_zeroed(layout) }
    }
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        note(size);
        // SAFETY: as the caller promises.
        unsafe { System.realloc(pointer, layout, size) }
    }
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as the caller promises.
        unsafe { System.dealloc(pointer, layout) }
    }
}

fn note(size: usize) {
    // The thread-local is gone while a thread ends.
    let _ = LARGEST.try_with(|largest| largest.set(largest.get().max(size)));
}
