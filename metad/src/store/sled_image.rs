//! The image: the state at one log index, in sled. Only this file names sled.
//!
//! sled is an alpha, so the image is never the only copy. image_dir.rs sets a damaged image aside and rebuilds it. Two
//! keys above all keys of the state belong to the image itself:
//!
//! ```text
//!   ffffffff 01   FORMAT  u32 LE, 1: written before anything else
//!   ffffffff 02   INDEX   u64 LE, the log index the image is at; written after the last batch of a generation
//! ```

use super::disk_ops::{self, Direction};
use bytes::Bytes;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_rules::store::{KvRead, StoreError};
use parking_lot::Mutex;
use std::fs::File;
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

const FORMAT_KEY: [u8; 5] = [0xff, 0xff, 0xff, 0xff, 1];
const INDEX_KEY: [u8; 5] = [0xff, 0xff, 0xff, 0xff, 2];
const FORMAT: u32 = 1;

/// Pairs in one leaf. Small, because a cold read decompresses a whole one, and a point write compresses it.
const LEAF_PAIRS_MAX: usize = 256;
/// A drain flushes by itself. This only limits how long sled keeps data of a failed drain.
const FLUSH_EVERY_MS: usize = 10_000;

/// Each flush costs several syncs, however small the cache is.
const OVERDUE_BYTES_MIN: usize = 2 << 20;

/// Idle handles that are kept.
const HANDLES_MAX: usize = 32;

type Db = sled::Db<LEAF_PAIRS_MAX>;

/// A handle of sled serves one thread at a time, so each call borrows one. Boxed, because a handle is large.
pub struct SledImage {
    handles: Mutex<Vec<Box<Db>>>,
    origin: Mutex<Db>,
    /// A changed leaf cannot leave the cache before a flush. When this many bytes wait for that, a write flushes.
    overdue_bytes_max: usize,
}

/// All pairs of a range of keys, as they were at one moment.
pub struct Leaf(sled::LeafSnapshot);

impl Leaf {
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        *self.0.lo <= *key && self.end().is_none_or(|end| key < end)
    }

    /// Where the next leaf begins.
    pub fn end(&self) -> Option<&[u8]> {
        self.0.hi.as_deref()
    }

    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.0.pairs.get(key)
    }

    /// The pairs of [start, end).
    pub fn pairs<'a>(&'a self, (start, end): (&'a [u8], &'a [u8])) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.0.pairs.iter_from(start).take_while(move |(key, _)| *key < end)
    }
}

impl SledImage {
    fn in_dir(dir: &Path, cache_bytes: usize) -> Result<SledImage, StoreError> {
        let origin = Mutex::new(open_db(dir, cache_bytes)?);
        let overdue_bytes_max = (cache_bytes / 8).max(OVERDUE_BYTES_MIN);
        Ok(SledImage { handles: Mutex::default(), origin, overdue_bytes_max })
    }

    fn run<T>(&self, context: &str, run: impl FnOnce(&Db) -> std::io::Result<T>) -> Result<T, StoreError> {
        let idle = self.handles.lock().pop();
        let db = idle.unwrap_or_else(|| Box::new(self.origin.lock().clone()));
        let result = guarded(context, || run(&db));
        let mut handles = self.handles.lock();
        if handles.len() < HANDLES_MAX {
            handles.push(db);
        }
        result
    }

    /// Creates an image at index 0 in an empty directory, on stable storage.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn create(dir: &Path, cache_bytes: usize) -> Result<SledImage, StoreError> {
        let image = SledImage::in_dir(dir, cache_bytes)?;
        let mut batch = sled::Batch::default();
        batch.insert(FORMAT_KEY, FORMAT.to_le_bytes());
        batch.insert(INDEX_KEY, 0_u64.to_le_bytes());
        image.run("write the image's format", |db| db.apply_batch(batch))?;
        image.flush()?;
        // No flush of sled covers the file with its settings.
        sync_all(dir).map_err(|source| io("sync the image", source))?;
        Ok(image)
    }

    /// Opens an existing image.
    ///
    /// # Errors
    /// `Damaged` if it is no image, `Io` if it cannot be read.
    pub fn open(dir: &Path, cache_bytes: usize) -> Result<SledImage, StoreError> {
        // The kernel reports lost writes only once, here, as EIO. That counts as damage (`image_dir::is_damage`), and
        // the image is rebuilt.
        sync_all(dir).map_err(|source| io("sync the image", source))?;
        let image = SledImage::in_dir(dir, cache_bytes)?;
        let format = image.own_record(&FORMAT_KEY)?;
        if *format != FORMAT.to_le_bytes() {
            return Err(StoreError::Damaged { what: "image", detail: format!("format record is {format:02x?}") });
        }
        image.index()?;
        Ok(image)
    }

    /// The image's log index.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn index(&self) -> Result<u64, StoreError> {
        let bytes = self.own_record(&INDEX_KEY)?;
        let damaged = || StoreError::Damaged { what: "image", detail: format!("index record is {bytes:02x?}") };
        bytes[..].try_into().map(u64::from_le_bytes).map_err(|_| damaged())
    }

    fn own_record(&self, key: &[u8]) -> Result<Bytes, StoreError> {
        self.get(key)?.ok_or_else(|| StoreError::Damaged { what: "image", detail: format!("no record {key:02x?}") })
    }

    /// Writes some pairs, fastest if they ascend. None deletes. The write is neither durable nor atomic: the caller has
    /// a journal.
    ///
    /// # Errors
    /// sled failed.
    pub fn write_batch<'a>(&self, pairs: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Result<(), StoreError> {
        let mut pairs = pairs.peekable();
        self.run("write to the image", |db| {
            while pairs.peek().is_some() {
                db.apply_to_leaf(&mut pairs)?;
                if db.overdue_bytes() > self.overdue_bytes_max {
                    db.flush()?;
                }
            }
            Ok(())
        })
    }

    /// The leaf that covers a key.
    ///
    /// # Errors
    /// sled failed.
    pub(crate) fn leaf(&self, key: &[u8]) -> Result<Leaf, StoreError> {
        let _running = disk_ops::begin(Direction::Read);
        self.run("read from the image", |db| db.snapshot_leaf(key)).map(Leaf)
    }

    /// Empties the cache.
    ///
    /// # Errors
    /// sled failed.
    pub(crate) fn page_out(&self) -> Result<(), StoreError> {
        self.run("empty the image's cache", |db| {
            db.page_out_all();
            Ok(())
        })
    }

    /// Records that the image is at `index`, and puts everything on stable storage.
    ///
    /// # Errors
    /// sled failed.
    pub fn finish(&self, index: u64) -> Result<(), StoreError> {
        let mut batch = sled::Batch::default();
        batch.insert(INDEX_KEY, index.to_le_bytes());
        self.run("write the image's index", |db| db.apply_batch(batch))?;
        crash_point(Point::ImageIndexed);
        self.flush()
    }

    /// # Errors
    /// sled failed.
    pub fn flush(&self) -> Result<(), StoreError> {
        self.run("flush the image", |db| db.flush().map(drop))
    }
}

/// Syncs all files below a directory. What a killed process wrote can be read before it is on the disk, so it must be
/// synced first. Most files of a small image are empty, and need only the sync of their directory.
fn sync_all(dir: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let about = path.metadata()?;
        if about.is_dir() {
            sync_all(&path)?;
        } else if about.len() > 0 {
            File::open(&path)?.sync_all()?;
        }
    }
    File::open(dir)?.sync_all()
}

/// How often, and after which pause, a locked image is tried again. The lock outlives its owner for a moment: a child
/// process has a copy until exec(2).
const LOCKED_TRIES: u32 = 100;
const LOCKED_PAUSE: Duration = Duration::from_millis(10);

fn open_db(dir: &Path, cache_bytes: usize) -> Result<Db, StoreError> {
    let config = sled::Config::new().path(dir).cache_capacity_bytes(cache_bytes).flush_every_ms(Some(FLUSH_EVERY_MS));
    let open = || guarded("open the image", || config.open::<LEAF_PAIRS_MAX>());
    for _ in 1..LOCKED_TRIES {
        match open() {
            Err(StoreError::Io { source, .. }) if source.kind() == ErrorKind::WouldBlock => sleep(LOCKED_PAUSE),
            opened => return opened,
        }
    }
    open()
}

/// sled panics on some damage instead of returning an error. If panics unwind, this turns them into errors. If they
/// abort, image_dir notices at the next start.
fn guarded<T>(context: &str, run: impl FnOnce() -> std::io::Result<T>) -> Result<T, StoreError> {
    let eio = || std::io::Error::from_raw_os_error(libc::EIO);
    match catch_unwind(AssertUnwindSafe(run)) {
        // sled passes on the kind and the text of an error, but not its number, and EIO has no kind.
        Ok(Err(source)) if source.to_string().contains(&eio().to_string()) => Err(io(context, eio())),
        Ok(result) => result.map_err(|source| io(context, source)),
        Err(_) => Err(StoreError::Damaged { what: "image", detail: format!("sled gave up: {context}") }),
    }
}

fn io(context: &str, source: std::io::Error) -> StoreError {
    StoreError::Io { context: context.to_string(), source }
}

#[cfg(test)]
#[path = "sled_start_test.rs"]
mod start_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeMap;
    use std::ops::ControlFlow;
    use std::os::fd::AsRawFd;

    /// How often leaves were looked at so far.
    fn looks(image: &SledImage) -> u64 {
        let stats = image.run("stats", |db| Ok(db.stats().cache)).expect("reads");
        stats.cache_hits + stats.cache_misses
    }

    /// The number of leaves that a scan from the beginning visits before it finds a key.
    fn leaves_walked(image: &SledImage) -> u64 {
        let before = looks(image);
        image.scan(&[0], &[9], &mut |_, _| ControlFlow::Break(())).expect("scans");
        looks(image) - before
    }

    fn resident_bytes(image: &SledImage) -> usize {
        image.run("count", |db| Ok(db.resident_bytes())).expect("counts")
    }

    /// From now on, the image in `dir` writes its leaves to `device`.
    fn divert(dir: &Path, device: &str) {
        let slabs = dir.canonicalize().expect("exists").join("slabs");
        let device = File::options().write(true).open(device).expect("opens");
        for open in std::fs::read_dir("/proc/self/fd").expect("lists").flatten() {
            if open.path().read_link().is_ok_and(|path| path.starts_with(&slabs)) {
                let fd = open.file_name().to_string_lossy().parse().expect("a number");
                // SAFETY: the descriptor stays open, and only the caller's image uses it.
                assert_eq!(unsafe { libc::dup2(device.as_raw_fd(), fd) }, fd);
            }
        }
    }

    #[test]
    fn an_io_error_of_the_disk_is_damage_also_for_later_calls() {
        let dir = tempfile::tempdir().expect("temp dir");
        let image = SledImage::create(dir.path(), 1 << 20).expect("creates");
        // Nothing is mapped at such low addresses, so each write gets EIO.
        divert(dir.path(), "/proc/self/mem");
        for flush in [image.finish(1), image.finish(2)] {
            assert!(flush.as_ref().is_err_and(crate::store::image_dir::is_damage), "{flush:?}");
        }
    }

    #[test]
    fn on_a_full_disk_all_flushes_fail_and_the_image_stays_as_it_was() {
        let dir = tempfile::tempdir().expect("temp dir");
        let image = SledImage::create(dir.path(), 1 << 20).expect("creates");
        image.finish(7).expect("flushes");
        divert(dir.path(), "/dev/full");
        image.write_batch([(&b"key"[..], Some(&b"value"[..]))].into_iter()).expect("writes");
        let (send, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let [first, second] = std::thread::scope(|scope| {
                [(); 2].map(|()| scope.spawn(|| image.flush())).map(|flush| flush.join().expect("ends"))
            });
            let later = image.finish(8);
            drop(image);
            send.send([first, second, later]).expect("sends");
        });
        for flush in ended.recv_timeout(Duration::from_secs(90)).expect("nothing hangs") {
            let is_full =
                matches!(&flush, Err(StoreError::Io { source, .. }) if source.kind() == ErrorKind::StorageFull);
            assert!(is_full, "{flush:?}");
        }
        let image = SledImage::open(dir.path(), 1 << 20).expect("opens");
        assert_eq!((image.index().expect("reads"), image.get(b"key").expect("reads")), (7, None));
    }

    #[test]
    fn what_was_written_leaves_the_memory_and_is_read_back() {
        const CACHE_BYTES: usize = 8 << 20;
        const KEYS: u32 = 200_000;
        let dir = tempfile::tempdir().expect("temp dir");
        let image = SledImage::create(dir.path(), CACHE_BYTES).expect("creates");
        let write = |numbers: &mut dyn Iterator<Item = u32>, value: &[u8]| {
            let keys: Vec<[u8; 4]> = numbers.map(u32::to_be_bytes).collect();
            for batch in keys.chunks(1024) {
                image.write_batch(batch.iter().map(|key| (&key[..], Some(value)))).expect("writes");
            }
            let unflushed = resident_bytes(&image);
            image.flush().expect("flushes");
            let flushed = resident_bytes(&image);
            assert!(flushed < CACHE_BYTES * 3 / 2 && unflushed < CACHE_BYTES * 2, "{flushed} and {unflushed} bytes");
        };
        write(&mut (0..KEYS), &[1; 120]);
        // One key in each leaf.
        write(&mut (0..KEYS).step_by(200), &[2; 120]);
        for number in (0..KEYS).step_by(100) {
            let value = image.get(&number.to_be_bytes()).expect("reads").expect("is there");
            assert_eq!(value[0], if number % 200 == 0 { 2 } else { 1 });
        }
        image.page_out().expect("pages out");
        assert!(resident_bytes(&image) < 100_000);
    }

    #[test]
    fn the_image_is_a_sorted_map_and_a_leaf_that_was_read_stays_as_it_was() {
        let (dir, mut random) = (tempfile::tempdir().expect("temp dir"), StdRng::seed_from_u64(45));
        let (mut image, mut model) = (SledImage::create(dir.path(), 1 << 20).expect("creates"), BTreeMap::new());
        let owned = |(key, value): (&[u8], &[u8])| (key.to_vec(), value.to_vec());
        let all: (&[u8], &[u8]) = (&[], &[0xf0]);
        for round in 0..120_u8 {
            // A stride of 3999 descends.
            let (first, stride) = (random.random_range(0..4000_u32), [1, 1, 7, 3999][random.random_range(0..4)]);
            let (count, bytes_max) = [(900, 2), (900, 200), (9, 70_000)][random.random_range(0..3)];
            let deleted = [0.0, 0.3, 1.0][random.random_range(0..3)];
            let changes = Vec::from_iter((0..count).map(|nth| {
                let value = (!random.random_bool(deleted)).then(|| vec![round; random.random_range(0..bytes_max)]);
                (((first + nth * stride) % 4000).to_be_bytes().to_vec(), value)
            }));
            let leaf = image.leaf(&changes[0].0).expect("reads");
            let before = Vec::from_iter(leaf.pairs(all).map(owned));
            image.write_batch(changes.iter().map(|(key, value)| (&key[..], value.as_deref()))).expect("writes");
            assert!(leaf.pairs(all).map(owned).eq(before), "round {round}");
            model.extend(changes);
            if round % 20 == 19 {
                image.flush().expect("flushes");
                drop(image);
                image = SledImage::open(dir.path(), 1 << 20).expect("opens");
            }
            let mut wanted = model.iter().filter_map(|(key, value)| Some((&key[..], value.as_deref()?)));
            let mut compare = |key: &[u8], value: &[u8]| {
                assert!(wanted.next() == Some((key, value)), "round {round}, key {key:?}");
                ControlFlow::Continue(())
            };
            image.scan(all.0, all.1, &mut compare).expect("scans");
            assert_eq!(wanted.count(), 0, "round {round}");
        }
    }

    #[test]
    fn readers_of_cold_leaves_see_every_write_and_every_deletion() {
        const KEYS: u16 = 3000;
        let dir = tempfile::tempdir().expect("temp dir");
        let image = SledImage::create(dir.path(), 1 << 20).expect("creates");
        let write = |step: usize, value: Option<&[u8]>| {
            let keys: Vec<[u8; 2]> =
                (0..KEYS).filter(|n| (usize::from(*n) / step).is_multiple_of(2)).map(u16::to_be_bytes).collect();
            image.write_batch(keys.iter().map(|key| (&key[..], value))).expect("writes");
            image.flush().and_then(|()| image.page_out()).expect("pages out");
        };
        let pairs = || {
            let mut found = Vec::new();
            let mut visit = |key: &[u8], value: &[u8]| {
                found.push((u16::from_be_bytes([key[0], key[1]]), value[0]));
                ControlFlow::Continue(())
            };
            image.scan(&[0], &[0xf0], &mut visit).expect("scans");
            found
        };
        write(usize::MAX, Some(&[0; 100]));
        std::thread::scope(|scope| {
            // Every other stretch of 500 keys goes and comes back, so leaves are merged and split beside the reader.
            let writer = scope.spawn(|| {
                for round in 1..=20 {
                    write(500, None);
                    write(500, Some(&[round; 100]));
                }
            });
            while !writer.is_finished() {
                assert!(pairs().iter().map(|(key, _)| *key).filter(|key| key / 500 % 2 == 1).count() == 1500);
                assert!(image.get(&501_u16.to_be_bytes()).expect("reads").is_some());
            }
        });
        assert!(pairs().into_iter().eq((0..KEYS).map(|key| (key, if key / 500 % 2 == 0 { 20 } else { 0 }))));
        assert_eq!(image.get(&[0, 7, 0]).expect("reads"), None);
    }

    #[test]
    fn ascending_keys_fill_their_leaves_also_in_the_middle_of_the_tree() {
        let dir = tempfile::tempdir().expect("temp dir");
        let image = SledImage::create(dir.path(), 16 << 20).expect("creates");
        for kind in [2, 1] {
            let keys: Vec<[u8; 3]> = (0..10_000_u16).map(|n| [kind, (n >> 8) as u8, n as u8]).collect();
            image.write_batch(keys.iter().map(|key| (&key[..], Some(&b"value"[..])))).expect("writes");
        }
        let (before, mut count) = (looks(&image), 0);
        let mut visit = |_: &[u8], _: &[u8]| {
            count += 1;
            ControlFlow::Continue(())
        };
        image.scan(&[1], &[2], &mut visit).expect("scans");
        let leaves = looks(&image) - before;
        assert!(count == 10_000 && leaves < 50, "{count} pairs in {leaves} leaves");
    }

    #[test]
    fn what_was_deleted_is_not_walked_over() {
        let dir = tempfile::tempdir().expect("temp dir");
        let image = SledImage::create(dir.path(), 16 << 20).expect("creates");
        let keys: Vec<[u8; 5]> = (0..20_000_u32).map(|n| [1, 0, (n >> 16) as u8, (n >> 8) as u8, n as u8]).collect();
        let write = |value: Option<&[u8]>| {
            for batch in keys.chunks(1000) {
                image.write_batch(batch.iter().map(|key| (&key[..], value))).expect("writes");
            }
            image.flush().expect("flushes");
        };
        write(Some(b"value"));
        let full = image.run("count", |db| db.iter().try_fold(0, |count, pair| pair.map(|_| count + 1)));
        assert!(full.expect("counts") > keys.len());
        image.write_batch([(&[8_u8][..], Some(&b"the last"[..]))].into_iter()).expect("writes");
        write(None);
        assert!(leaves_walked(&image) < 10, "walked over {} leaves", leaves_walked(&image));
    }

    #[test]
    fn a_scan_looks_only_at_leaves_within_its_range() {
        let dir = tempfile::tempdir().expect("temp dir");
        let image = SledImage::create(dir.path(), 16 << 20).expect("creates");
        let keys: Vec<[u8; 3]> = (0..10_000_u16).map(|n| [1, (n >> 8) as u8, n as u8]).collect();
        image.write_batch(keys.iter().map(|key| (&key[..], Some(&b"value"[..])))).expect("writes");
        let scan = |start: &[u8], end: &[u8]| {
            let (before, mut found) = (looks(&image), Vec::new());
            let mut visit = |key: &[u8], _: &[u8]| {
                found.push(key.to_vec());
                ControlFlow::Continue(())
            };
            image.scan(start, end, &mut visit).expect("scans");
            (found, looks(&image) - before)
        };
        let (found, looked) = scan(&[1, 3], &[1, 3, 2]);
        assert_eq!(found, [[1, 3, 0], [1, 3, 1]]);
        // They may be in two leaves.
        assert!(looked <= 2, "{looked} leaves for two pairs");
        assert_eq!(scan(&[1, 3, 2, 0], &[1, 3, 2, 9]), (Vec::new(), 1));
        let (found, looked) = scan(&[1], &[2]);
        assert!(found.iter().eq(&keys) && looked > 10, "{} pairs in {looked} leaves", found.len());
    }
}
