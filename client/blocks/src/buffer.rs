//! Buffers that start at a page boundary, so that a directory store can read and write them without the page
//! cache (O_DIRECT).

mod pages;

use bytes::Bytes;
use holdfast_common::memory;
use holdfast_notes::{Arena, Buffer};
use pages::Pages;
use std::sync::LazyLock;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Direct IO needs addresses, offsets and lengths that are multiples of this: the largest logical block of common
/// disks.
pub(crate) const ALIGN: usize = 4096;
/// Smaller buffers are not aligned: they are not worth the padding.
const ALIGNED_MIN: usize = 64 << 10;
/// Buffers that have a whole block before they need it. The bound of written data counts only their bytes.
const ROOMY_MAX: usize = 16;

static ROOMY: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(memory::fitted(ROOMY_MAX)));

/// Memory that never grows, so it never moves.
#[derive(Debug)]
enum Room {
    /// The buffer begins `pad` bytes into it.
    Heap {
        bytes: Vec<u8>,
        pad: usize,
    },
    Pages {
        pages: Pages,
        len: usize,
    },
    /// It outlives the process.
    Kept {
        buffer: Buffer,
        len: usize,
    },
}

#[derive(Debug)]
pub struct AlignedBuf {
    room: Room,
    capacity: usize,
    /// Where it grows.
    arena: Option<Arena>,
    _roomy: Option<SemaphorePermit<'static>>,
}

/// For bytes, `align_offset` is always exact. If it were not, the buffer would only be unaligned.
fn pad_of(bytes: &[u8]) -> usize {
    bytes.as_ptr().align_offset(ALIGN).min(ALIGN)
}

impl AlignedBuf {
    pub fn with_capacity(capacity: usize) -> Self {
        if capacity < ALIGNED_MIN {
            let room = Room::Heap { bytes: Vec::with_capacity(capacity), pad: 0 };
            return AlignedBuf::of(room, capacity);
        }
        if let Some(pages) = Pages::take(capacity) {
            return AlignedBuf::of(Room::Pages { pages, len: 0 }, capacity);
        }
        let mut bytes = Vec::with_capacity(capacity + ALIGN);
        bytes.resize(pad_of(&bytes), 0);
        AlignedBuf::of(Room::Heap { pad: bytes.len(), bytes }, capacity)
    }

    /// A buffer in the arena of a mount, as long as that has room.
    pub fn in_arena(arena: Option<&Arena>, capacity: usize) -> Self {
        let buffer = match arena.filter(|_| capacity > 0).and_then(|arena| arena.buffer(capacity)) {
            Some(buffer) => AlignedBuf::of(Room::Kept { buffer, len: 0 }, capacity),
            None => AlignedBuf::with_capacity(capacity),
        };
        AlignedBuf { arena: arena.cloned(), ..buffer }
    }

    fn of(room: Room, capacity: usize) -> Self {
        AlignedBuf { room, capacity, arena: None, _roomy: None }
    }

    /// Makes room for a whole block, which spares the copies of growing. Only a few buffers at a time get it.
    pub fn prepare_for(&mut self, block_bytes: usize) {
        if self.capacity < block_bytes
            && let Ok(place) = ROOMY.try_acquire()
        {
            *self = AlignedBuf { _roomy: Some(place), ..self.copy(block_bytes) };
        }
    }

    /// A buffer of `len` bytes, to read into. It may have data of other files: pass on only what was read.
    pub fn for_reading(len: usize) -> Self {
        let room = match Pages::take(len) {
            Some(pages) => Room::Pages { pages, len },
            None => {
                let mut bytes = vec![0; len + ALIGN];
                let pad = pad_of(&bytes);
                bytes.truncate(pad + len);
                Room::Heap { bytes, pad }
            }
        };
        AlignedBuf::of(room, len)
    }

    pub fn len(&self) -> usize {
        self.as_slice().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends bytes. If the buffer is too small, moves everything to one of `grown` bytes.
    pub fn extend(&mut self, more: &[u8], grown: usize) {
        if self.len() + more.len() > self.capacity {
            *self = self.copy(grown.max(self.len() + more.len()));
        }
        let (room, len) = match &mut self.room {
            Room::Heap { bytes, .. } => return bytes.extend_from_slice(more),
            Room::Pages { pages, len } => (pages.as_mut(), len),
            Room::Kept { buffer, len } => (buffer.as_mut(), len),
        };
        room[*len..][..more.len()].copy_from_slice(more);
        *len += more.len();
    }

    fn copy(&self, capacity: usize) -> AlignedBuf {
        let mut copy = AlignedBuf::in_arena(self.arena.as_ref(), capacity);
        copy.extend(self.as_slice(), 0);
        copy
    }

    pub fn as_slice(&self) -> &[u8] {
        match &self.room {
            Room::Heap { bytes, pad } => &bytes[*pad..],
            Room::Pages { pages, len } => &pages.as_ref()[..*len],
            Room::Kept { buffer, len } => &buffer.as_ref()[..*len],
        }
    }

    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        match &mut self.room {
            Room::Heap { bytes, pad } => &mut bytes[*pad..],
            Room::Pages { pages, len } => &mut pages.as_mut()[..*len],
            Room::Kept { buffer, len } => &mut buffer.as_mut()[..*len],
        }
    }

    /// Copies a buffer that is at most half full, because its unused memory would be kept as long as the bytes.
    pub fn freeze(self) -> Bytes {
        // The arena has nothing smaller than a page.
        let is_smallest = matches!(self.room, Room::Kept { .. }) && self.capacity <= ALIGN;
        let tight = if is_smallest || self.len() * 2 > self.capacity { self } else { self.copy(self.len()) };
        match tight.room {
            Room::Heap { bytes, pad } => Bytes::from(bytes).slice(pad..),
            Room::Pages { pages, len } => Bytes::from_owner(pages).slice(..len),
            Room::Kept { buffer, len } => Bytes::from_owner(buffer).slice(..len),
        }
    }
}

pub(crate) fn is_aligned(bytes: &[u8]) -> bool {
    bytes.as_ptr().align_offset(ALIGN) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_buffers_start_at_a_page_border_and_stay_there() {
        let mut buffer = AlignedBuf::with_capacity(100);
        for n in 0..200_u8 {
            buffer.extend(&[n; 1000], 200_000);
        }
        assert_eq!((buffer.len(), buffer.capacity), (200_000, 200_000));
        let bytes = buffer.freeze();
        assert!(is_aligned(&bytes));
        assert!((0..200).all(|n| bytes[n * 1000..][..1000] == [n as u8; 1000]));
        assert!(is_aligned(AlignedBuf::for_reading(123_456).as_slice()));
    }

    #[test]
    fn a_block_shows_nothing_of_the_one_that_had_its_memory() {
        for (fill, len) in [(1, 4 << 20), (2, 3 << 20), (3, 5)] {
            let mut buffer = AlignedBuf::with_capacity(4 << 20);
            buffer.extend(&vec![fill; len], 0);
            assert!(is_aligned(buffer.as_slice()));
            assert!(buffer.freeze() == vec![fill; len]);
        }
    }

    #[test]
    fn few_unfilled_buffers_have_a_whole_block() {
        let mut buffers: Vec<_> = (0..200).map(|_| AlignedBuf::with_capacity(0)).collect();
        for buffer in &mut buffers {
            buffer.prepare_for(4 << 20);
            buffer.extend(&[1], ALIGN);
        }
        assert!(buffers.iter().filter(|buffer| buffer.capacity > ALIGN).count() <= ROOMY_MAX);
    }

    #[test]
    fn slack_is_not_kept() {
        let mut buffer = AlignedBuf::with_capacity(1 << 20);
        buffer.extend(&[7; 100_000], 0);
        let bytes = buffer.freeze();
        assert!(is_aligned(&bytes) && bytes[..] == [7; 100_000]);
    }
}
