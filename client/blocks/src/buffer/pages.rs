//! Pages: the memory of one large block. Fresh memory costs a page fault for each 4 KiB, which is more than a fast disk
//! needs to fill it. So these are huge pages where the kernel has them, and the next block gets those of a dropped one.

use holdfast_common::memory;
use memmap2::{Advice, MmapMut};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const HUGE_BYTES: usize = 2 << 20;
/// What a header and checksums add to a block. It is in ordinary pages.
const EXTRA_BYTES_MAX: usize = 64 << 10;
/// Memory that waits for the next blocks.
const SPARE_BYTES_MAX: usize = 64 << 20;
/// Each block takes two of the 65 530 mappings that Linux allows a process (vm.max_map_count).
const TAKEN_MAX: usize = 4096;

static TAKEN: AtomicUsize = AtomicUsize::new(0);
static SPARE: Mutex<Vec<MmapMut>> = Mutex::new(Vec::new());

/// They still have the bytes of an earlier block. None only while they are dropped.
#[derive(Debug)]
pub struct Pages(Option<MmapMut>);

impl Pages {
    /// At least `len` bytes. None: huge pages would waste memory for this length, or there are none left.
    pub fn take(len: usize) -> Option<Pages> {
        let huge = len / HUGE_BYTES * HUGE_BYTES;
        if huge == 0 || len - huge > EXTRA_BYTES_MAX || TAKEN.load(Relaxed) >= TAKEN_MAX {
            return None;
        }
        // Linux aligns a mapping for huge pages only if its length is a multiple of them.
        let mapped = huge + HUGE_BYTES;
        let mut spare = SPARE.lock();
        if let Some(at) = spare.iter().rposition(|map| map.len() == mapped) {
            return Some(Pages::of(spare.remove(at)));
        }
        drop(spare);
        let map = MmapMut::map_anon(mapped).ok()?;
        // A kernel without huge pages refuses both.
        let _ = map.advise_range(Advice::HugePage, 0, huge);
        let _ = map.advise_range(Advice::NoHugePage, huge, HUGE_BYTES);
        Some(Pages::of(map))
    }

    fn of(map: MmapMut) -> Pages {
        TAKEN.fetch_add(1, Relaxed);
        Pages(Some(map))
    }
}

impl AsRef<[u8]> for Pages {
    fn as_ref(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl AsMut<[u8]> for Pages {
    fn as_mut(&mut self) -> &mut [u8] {
        self.0.as_deref_mut().unwrap_or_default()
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        TAKEN.fetch_sub(1, Relaxed);
        let mut spare = SPARE.lock();
        spare.extend(self.0.take());
        let mut oldest = Vec::new();
        // The last huge page of a mapping is hardly touched.
        while spare.iter().map(|map| map.len() - HUGE_BYTES).sum::<usize>() > memory::fitted(SPARE_BYTES_MAX) {
            oldest.push(spare.remove(0));
        }
        // To unmap them takes time.
        drop(spare);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_blocks_get_pages_and_few_are_kept() {
        assert!(Pages::take(1 << 20).is_none() && Pages::take(3 << 20).is_none());
        let lens = [2 << 20, (4 << 20) + 8192, 16 << 20].repeat(20);
        let taken: Vec<_> = lens.iter().map(|len| Pages::take(*len).expect("maps")).collect();
        assert!(taken.iter().zip(lens).all(|(pages, len)| pages.as_ref().len() >= len));
        drop(taken);
        assert!(SPARE.lock().iter().map(|map| map.len() - HUGE_BYTES).sum::<usize>() <= SPARE_BYTES_MAX);
    }
}
