//! Room: keeps the cache of one volume on one disk within its size, and a share of that disk free. Room is made before
//! a block is written, so the size holds at every moment, however many mounts share the cache.
//!
//! Mounts take turns by a lock on the volume's directory. Its file `used` has the bytes of the cache, u64 LE. That
//! number is only an estimate from above: each eviction counts the files again.

use super::eviction::{self, Cached, bytes_of};
use super::offers::{self, Bounds};
use super::{listing, space};
use parking_lot::Mutex;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const USED: &str = "used";
/// An eviction frees so much more than it must, percent. Otherwise each block would need a look at all files.
const SPARE_PERCENT: u64 = 5;
/// A cache that has less room than this counts as full, percent.
const FULL_PERCENT: u64 = 1;
/// Some filesystems need time to show the space of removed files as free.
const FREED_WITHIN: Duration = Duration::from_secs(1);
/// Pause between evictions on a disk that other data has filled.
const CROWDED_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Room {
    dir: PathBuf,
    own: Bounds,
    /// The same, or those of a member that shares the directory.
    bounds: Mutex<Bounds>,
    /// The disk on which the directory was made.
    device: Mutex<Option<u64>>,
    /// Until then, a lack of free space causes no further eviction.
    waits_until: Mutex<Instant>,
    /// Others have so much on the disk that nothing is left for the cache.
    is_crowded: AtomicBool,
}

/// No other mount counts or evicts while this lives.
pub struct Turn {
    _locked: File,
}

impl Room {
    pub fn new(dir: PathBuf, bytes_max: u64, free_ratio: f64) -> Room {
        let (device, waits_until) = (Mutex::default(), Mutex::new(Instant::now()));
        let own = Bounds { bytes_max, free_ratio };
        Room { dir, own, bounds: own.into(), device, waits_until, is_crowded: false.into() }
    }

    /// # Errors
    /// The disk has failed, or is full.
    pub fn offer(&self, group: &str) -> io::Result<()> {
        offers::write(&self.dir, group, self.own)?;
        self.follow_offers();
        Ok(())
    }

    fn bounds(&self) -> Bounds {
        *self.bounds.lock()
    }

    fn follow_offers(&self) {
        let bounds = offers::widest(&self.dir).map_or(self.own, |offered| offered.or_wider(self.own));
        let before = std::mem::replace(&mut *self.bounds.lock(), bounds);
        if bounds != before && bounds != self.own {
            let (dir, Bounds { bytes_max, free_ratio }) = (self.dir.display(), bounds);
            tracing::info!(%dir, bytes_max, free_ratio, "the cache keeps to the limits of a member of a cache group");
        }
    }

    /// Makes the directory, also after somebody has removed the cache.
    ///
    /// # Errors
    /// The directory cannot be made, or would be on another disk than before.
    pub fn prepare(&self) -> io::Result<()> {
        let known = *self.device.lock();
        let nearest = || self.dir.ancestors().find_map(|dir| fs::metadata(dir).ok()).map(|about| about.dev());
        if known.is_some() && !self.dir.parent().is_some_and(Path::exists) && nearest() != known {
            return Err(io::Error::other("its disk is not mounted"));
        }
        fs::create_dir_all(&self.dir)?;
        let device = nearest();
        *self.device.lock() = device;
        Ok(())
    }

    /// Bytes that must go, so that others have their share of the disk after a write of `coming` bytes. A disk that
    /// fails lacks nothing: the write finds it.
    fn lacks(&self, coming: u64) -> u64 {
        space::lacking_after(&self.dir, self.bounds().free_ratio, coming).unwrap_or_default()
    }

    fn waits(&self) -> bool {
        Instant::now() < *self.waits_until.lock()
    }

    /// Whether the disk lacks free space, and an eviction may help.
    pub fn is_needed(&self) -> bool {
        !self.waits() && self.lacks(0) > 0
    }

    /// The size of the cache, or less if the disk cannot spare that.
    pub fn capacity(&self) -> u64 {
        // The caches of other volumes give way, but members would take their room back.
        let others = listing::neighbours(&self.dir).into_iter().filter(|dir| offers::widest(dir).is_none());
        let used = others.chain([self.dir.clone()]).filter_map(|dir| used(&dir)).fold(0, u64::saturating_add);
        space::capacity(&self.dir, self.bounds().free_ratio, used).unwrap_or(u64::MAX).min(self.own.bytes_max)
    }

    /// Whether room can be made for a file of this size.
    pub fn takes(&self, bytes: u64) -> bool {
        bytes <= self.own.bytes_max && (!self.waits() || self.lacks(bytes) == 0)
    }

    /// Makes room for a file, and counts it. Create the file during the turn. None: there is no room.
    ///
    /// # Errors
    /// The disk has failed, or is full.
    pub fn reserve(&self, bytes: u64) -> io::Result<Option<Turn>> {
        if !self.takes(bytes) {
            return Ok(None);
        }
        let turn = self.turn()?;
        let used = match used(&self.dir) {
            Some(used) if used <= self.bounds().bytes_max - bytes && self.lacks(bytes) == 0 => used,
            _ => self.make_room(bytes, false)?,
        };
        let fits = self.takes(bytes) && used <= self.bounds().bytes_max - bytes;
        self.set_used(if fits { used + bytes } else { used })?;
        Ok(fits.then_some(turn))
    }

    /// Counts the cache, and removes what is too much. Returns the bytes that are left. `is_full`: the disk has refused
    /// a write.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn tidy(&self, is_full: bool) -> io::Result<u64> {
        let _turn = self.turn()?;
        let used = self.make_room(0, is_full)?;
        // A disk that is read-only or full still serves its blocks.
        let _ = if used > 0 { self.set_used(used) } else { fs::remove_file(self.dir.join(USED)) };
        Ok(used)
    }

    fn turn(&self) -> io::Result<Turn> {
        let dir = match File::open(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => self.prepare().and_then(|()| File::open(&self.dir)),
            opened => opened,
        }?;
        // Without locks, as on some network filesystems, mounts only count less exactly.
        let _ = dir.lock();
        Ok(Turn { _locked: dir })
    }

    fn set_used(&self, bytes: u64) -> io::Result<()> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(self.dir.join(USED))?;
        file.write_all_at(&bytes.to_le_bytes(), 0)
    }

    /// Evicts, so that `coming` bytes fit into the size and the disk has its free share. Returns the bytes left.
    fn make_room(&self, coming: u64, is_full: bool) -> io::Result<u64> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64);
        let own = listing::list(&self.dir, now)?;
        let used = bytes_of(&own.files) + own.unfinished_bytes;
        self.follow_offers();
        let bytes_max = self.bounds().bytes_max;
        let share = |percent| bytes_max - bytes_max / 100 * percent;
        let is_over = used + coming > if coming > 0 { share(FULL_PERCENT) } else { bytes_max };
        let over = if is_over { used + coming - share(SPARE_PERCENT) } else { 0 };
        let lacks = self.lacks(coming);
        let gone = match lacks > over || is_full {
            true => self.free_disk(own.files, over, lacks, now),
            false => eviction::choose(own.files, over),
        };
        remove(&self.dir, &gone)?;
        if lacks > 0 && self.lacks(coming) == 0 {
            *self.waits_until.lock() = Instant::now();
        }
        Ok(used - bytes_of(&gone))
    }

    /// Evicts files of other volumes for the bytes that the disk lacks. Returns the own files that must go as well:
    /// `over` bytes or more.
    fn free_disk(&self, own: Vec<Cached>, over: u64, lacks: u64, now: i64) -> Vec<Cached> {
        let dirs = listing::neighbours(&self.dir);
        let others: Vec<_> = dirs.iter().map(|dir| listing::list(dir, now).unwrap_or_default().files).collect();
        let total = bytes_of(&own) + others.iter().map(|files| bytes_of(files)).sum::<u64>();
        let is_crowded = lacks > total;
        *self.waits_until.lock() = Instant::now() + if is_crowded { CROWDED_PAUSE } else { FREED_WITHIN };
        if !self.is_crowded.swap(is_crowded, Relaxed) && is_crowded {
            let (dir, share) = (self.dir.display(), self.bounds().free_ratio);
            tracing::warn!(%dir, "the cache takes nothing: its disk has less free space than free-space-ratio={share}");
        }
        if is_crowded {
            // Other volumes may have a lower ratio, and their loss would gain this one nothing.
            return own;
        }
        let wanted = lacks + total / 100 * SPARE_PERCENT;
        let mut freed = 0;
        for ((dir, all), gone) in dirs.iter().zip(&others).zip(eviction::choose_of_others(&own, &others, wanted, now)) {
            if gone.is_empty() || remove(dir, &gone).is_err() {
                continue;
            }
            freed += bytes_of(&gone);
            if gone.len() == all.len() {
                // A mount of that volume makes both again.
                let _ = fs::remove_file(dir.join(USED));
                listing::remove_empty(dir);
            }
        }
        eviction::choose(own, over.max(wanted.saturating_sub(freed)))
    }
}

fn used(dir: &Path) -> Option<u64> {
    let mut number = [0; 8];
    File::open(dir.join(USED)).ok()?.read_exact_at(&mut number, 0).ok()?;
    Some(u64::from_le_bytes(number))
}

fn remove(dir: &Path, files: &[Cached]) -> io::Result<()> {
    files.iter().try_for_each(|file| fs::remove_file(listing::path(dir, file.name)).or_else(unless_gone))?;
    if !files.is_empty() {
        let freed = bytes_of(files);
        tracing::debug!(dir = %dir.display(), files = files.len(), freed, "made room in the disk cache");
    }
    Ok(())
}

pub fn unless_gone(error: io::Error) -> io::Result<()> {
    if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
