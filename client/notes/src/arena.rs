//! The arena: shared memory for written data, so that the data outlives the process. Blocks are written here and
//! uploaded from here, without a further copy.
//!
//! Invariant: a process only allocates behind all that earlier processes have used. So their bytes stay as they are
//! until they are freed.
//!
//! Large blocks get huge pages by `MADV_COLLAPSE`, because most kernels give shared memory none by themselves.

use bytes::Bytes;
use holdfast_daemon::process::memory;
use memmap2::{MmapMut, MmapOptions, MmapRaw};
use nix::fcntl::{FallocateFlags, fallocate};
use nix::libc;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Weak};

pub(crate) const PAGE_BYTES: usize = 4096;
const HUGE_BYTES: usize = 2 << 20;
/// The arena grows by segments. Each has extents of one size, a power of two from a page up to the whole segment.
const SEGMENT_BYTES: usize = 32 << 20;
const SIZES_COUNT: usize = (SEGMENT_BYTES / PAGE_BYTES).ilog2() as usize + 1;
/// Free extents keep so many pages for the next ones. A new page costs ten times as much as filling it.
const WARM_BYTES_MAX: usize = 64 << 20;
/// madvise(2), since Linux 6.1. It gives shared memory huge pages also where the kernel would not do so by itself.
const MADV_COLLAPSE: libc::c_int = 25;

/// Clones are the same arena.
#[derive(Clone, Debug)]
pub struct Arena(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    file: Arc<File>,
    table: Mutex<Table>,
}

// No panic leaves the table half changed.
impl UnwindSafe for Shared {}
impl RefUnwindSafe for Shared {}

/// The first byte of an extent, in the file and in this process.
#[derive(Clone, Copy, Debug)]
struct Spot {
    at: u64,
    address: usize,
}

/// The free extents of one size.
#[derive(Debug, Default)]
struct Free {
    with_pages: Vec<Spot>,
    without_pages: Vec<Spot>,
}

#[derive(Debug, Default)]
struct Table {
    /// Each with its offset in the file.
    segments: Vec<(u64, MmapMut)>,
    free: [Free; SIZES_COUNT],
    warm_bytes: usize,
    /// Extents in use, by address.
    used: BTreeMap<usize, (Range<u64>, Weak<Extent>)>,
}

/// It is free when the last reference is dropped.
#[derive(Debug)]
struct Extent {
    arena: Arena,
    spot: Spot,
    len: usize,
    /// Of an extent that an earlier process has written.
    inherited: Option<Arc<MmapRaw>>,
}

/// Memory to write into. It may have the bytes of an earlier block.
#[derive(Debug)]
pub struct Buffer(Arc<Extent>);

/// Bytes in the arena. They stay there as long as this lives.
#[derive(Clone, Debug)]
pub struct Kept {
    extent: Arc<Extent>,
    offset: usize,
    len: usize,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the extent is mapped while it lives, and only this buffer changes it.
        unsafe { std::slice::from_raw_parts(self.0.spot.address as *const u8, self.0.len) }
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above. A `Kept` of a buffer is never read.
        unsafe { std::slice::from_raw_parts_mut(self.0.spot.address as *mut u8, self.0.len) }
    }
}

/// Nobody changes the bytes of an earlier process.
struct Inherited(Kept);

impl AsRef<[u8]> for Inherited {
    fn as_ref(&self) -> &[u8] {
        let Kept { extent, offset, len } = &self.0;
        // SAFETY: the range lies in the extent, which is mapped while it lives.
        unsafe { std::slice::from_raw_parts((extent.spot.address + offset) as *const u8, *len) }
    }
}

impl Kept {
    /// Where the bytes are in the file of the notes.
    pub fn at(&self) -> u64 {
        self.extent.spot.at + self.offset as u64
    }

    /// None: this process has written them.
    pub(crate) fn inherited(&self) -> Option<Bytes> {
        self.extent.inherited.is_some().then(|| Bytes::from_owner(Inherited(self.clone())))
    }
}

/// Gives memory back, to the end of its last page. If that fails, it stays in use.
pub(crate) fn free(file: &File, range: Range<u64>) {
    let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    let len = range.end.next_multiple_of(PAGE_BYTES as u64).saturating_sub(range.start);
    let _ = fallocate(file, hole, range.start as i64, len as i64);
}

fn size_index(len: usize) -> usize {
    (len / PAGE_BYTES).ilog2() as usize
}

impl Arena {
    pub(crate) fn new(file: Arc<File>) -> Arena {
        Arena(Arc::new(Shared { file, table: Mutex::default() }))
    }

    /// At least `len` bytes, which begin at a page. None: the process may map no more memory.
    pub fn buffer(&self, len: usize) -> Option<Buffer> {
        let len = Some(len.max(PAGE_BYTES).next_power_of_two()).filter(|len| *len <= SEGMENT_BYTES)?;
        let mut table = self.0.table.lock();
        let warm = table.free[size_index(len)].with_pages.pop().inspect(|_| table.warm_bytes -= len);
        let spot = warm.or_else(|| self.cold_spot(&mut table, len))?;
        let mut buffer = Buffer(self.extent(&mut table, spot, len, None));
        drop(table);
        if warm.is_none() && len >= HUGE_BYTES {
            // The kernel collapses only ranges that have a page. If it refuses, the pages are small.
            buffer.as_mut().chunks_mut(HUGE_BYTES).for_each(|huge| huge[0] = 0);
            // SAFETY: the range is mapped, and keeps its bytes.
            unsafe { libc::madvise(spot.address as *mut libc::c_void, len, MADV_COLLAPSE) };
        }
        Some(buffer)
    }

    /// These very bytes, if they lie in the arena.
    pub fn find(&self, bytes: &[u8]) -> Option<Kept> {
        let address = bytes.as_ptr() as usize;
        let table = self.0.table.lock();
        let (start, (range, extent)) = table.used.range(..=address).next_back()?;
        let (offset, len) = (address - start, bytes.len());
        (offset + len <= (range.end - range.start) as usize).then_some(())?;
        Some(Kept { extent: extent.upgrade()?, offset, len })
    }

    /// These bytes where they are, or else a copy. None: as `buffer`.
    pub fn keep(&self, bytes: &[u8]) -> Option<Kept> {
        self.find(bytes).or_else(|| {
            let mut copy = self.buffer(bytes.len())?;
            copy.as_mut()[..bytes.len()].copy_from_slice(bytes);
            Some(Kept { extent: copy.0, offset: 0, len: bytes.len() })
        })
    }

    fn extent(&self, table: &mut Table, spot: Spot, len: usize, inherited: Option<Arc<MmapRaw>>) -> Arc<Extent> {
        let extent = Arc::new(Extent { arena: self.clone(), spot, len, inherited });
        table.used.insert(spot.address, (spot.at..spot.at + len as u64, Arc::downgrade(&extent)));
        extent
    }

    fn cold_spot(&self, table: &mut Table, len: usize) -> Option<Spot> {
        if table.free[size_index(len)].without_pages.is_empty() {
            let complain = |error: &io::Error| tracing::warn!(%error, "no shared memory for written data");
            let Spot { at, address } = self.add_segment(table).inspect_err(complain).ok()?;
            let spots = (0..SEGMENT_BYTES).step_by(len).rev().map(|n| Spot { at: at + n as u64, address: address + n });
            table.free[size_index(len)].without_pages.extend(spots);
        }
        table.free[size_index(len)].without_pages.pop()
    }

    fn add_segment(&self, table: &mut Table) -> io::Result<Spot> {
        // A huge page must be aligned in the file and in the process. So the file replaces a part of a larger mapping.
        let mut map = MmapOptions::new().len(SEGMENT_BYTES + HUGE_BYTES).no_reserve_swap().map_anon()?;
        let address = (map.as_mut_ptr() as usize).next_multiple_of(HUGE_BYTES);
        let (at, fd) = (self.grow(table, SEGMENT_BYTES as u64)?, self.0.file.as_raw_fd());
        let (rights, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED | libc::MAP_FIXED);
        // SAFETY: the range lies in `map`, to which nothing refers yet, and in the file, which never becomes shorter.
        let mapped = unsafe { libc::mmap(address as *mut libc::c_void, SEGMENT_BYTES, rights, flags, fd, at as i64) };
        if mapped == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        table.segments.push((at, map));
        Ok(Spot { at, address })
    }

    /// The table's lock keeps two threads from getting the same range.
    fn grow(&self, _: &mut Table, len: u64) -> io::Result<u64> {
        let at = self.0.file.metadata()?.len().next_multiple_of(HUGE_BYTES as u64);
        self.0.file.set_len(at + len).map(|()| at)
    }

    /// The offset of a new range of the file, which no extent will use.
    pub(crate) fn reserve(&self, len: u64) -> io::Result<u64> {
        self.grow(&mut self.0.table.lock(), len)
    }

    /// Maps ranges of the file that an earlier process has written. They must be sorted, and may overlap.
    pub(crate) fn inherit(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Kept>> {
        let page = PAGE_BYTES as u64;
        let mut extents: Vec<Range<u64>> = Vec::new();
        for range in ranges {
            let (start, end) = (range.start / page * page, range.end.next_multiple_of(page));
            match extents.last_mut().filter(|last| start < last.end) {
                Some(last) => last.end = last.end.max(end),
                None => extents.push(start..end),
            }
        }
        // All are mapped first: an extent that is dropped after an error would free its bytes.
        let mut mapped = Vec::new();
        for near in extents.chunk_by(|a, b| a.start / SEGMENT_BYTES as u64 == b.start / SEGMENT_BYTES as u64) {
            let (start, end) = (near[0].start, near[near.len() - 1].end);
            let map = MmapOptions::new().offset(start).len((end - start) as usize).map_raw_read_only(&*self.0.file)?;
            mapped.push((start, Arc::new(map), near));
        }
        let (mut table, mut made) = (self.0.table.lock(), Vec::new());
        for (start, map, near) in mapped {
            for range in near {
                let spot = Spot { at: range.start, address: map.as_ptr() as usize + (range.start - start) as usize };
                made.push(self.extent(&mut table, spot, (range.end - range.start) as usize, Some(map.clone())));
            }
        }
        drop(table);
        let kept = |range: &Range<u64>| {
            let extent = made[made.partition_point(|extent| extent.spot.at <= range.start) - 1].clone();
            Kept { offset: (range.start - extent.spot.at) as usize, len: (range.end - range.start) as usize, extent }
        };
        Ok(ranges.iter().map(kept).collect())
    }

    /// The ranges from an offset on that this process will never use, without `also_used`.
    pub(crate) fn unused(&self, mut from: u64, also_used: Option<Range<u64>>) -> Vec<Range<u64>> {
        let table = self.0.table.lock();
        let end = self.0.file.metadata().map_or(from, |file| file.len());
        let segments = table.segments.iter().map(|(at, _)| *at..at + SEGMENT_BYTES as u64);
        let extents = table.used.values().map(|(range, _)| range.clone());
        let mut used: Vec<_> = segments.chain(extents).chain(also_used).chain(Some(end..end)).collect();
        drop(table);
        used.sort_unstable_by_key(|range| range.start);
        let mut unused = Vec::new();
        for range in used {
            unused.extend((from < range.start).then_some(from..range.start));
            from = from.max(range.end.next_multiple_of(PAGE_BYTES as u64));
        }
        unused
    }
}

impl Table {
    /// A free extent that must lose its pages, with its length. It is of the size that has most.
    fn surplus(&mut self) -> Option<(Spot, usize)> {
        (self.warm_bytes > memory::fitted(WARM_BYTES_MAX)).then_some(())?;
        let (index, free) =
            self.free.iter_mut().enumerate().max_by_key(|(index, free)| free.with_pages.len() << index)?;
        let (spot, len) = (free.with_pages.pop()?, PAGE_BYTES << index);
        self.warm_bytes -= len;
        Some((spot, len))
    }
}

impl Drop for Extent {
    fn drop(&mut self) {
        let Shared { file, table } = &*self.arena.0;
        let free_pages = |spot: Spot, len: usize| free(file, spot.at..spot.at + len as u64);
        let mut table = table.lock();
        table.used.remove(&self.spot.address);
        if self.inherited.is_some() {
            drop(table);
            return free_pages(self.spot, self.len);
        }
        table.free[size_index(self.len)].with_pages.push(self.spot);
        table.warm_bytes += self.len;
        while let Some((spot, len)) = table.surplus() {
            parking_lot::MutexGuard::unlocked(&mut table, || free_pages(spot, len));
            table.free[size_index(len)].without_pages.push(spot);
        }
    }
}
