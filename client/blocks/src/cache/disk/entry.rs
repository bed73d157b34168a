//! Entry: one file of the disk cache, with an object or parts of it.
//!
//! `MAGIC | slots | zeros up to a whole page | the object, each byte at its offset`. A slot is `length u32 | CRC32C
//! u32`, little-endian: one for each part of 64 KiB, and one for what is behind the block. Length 0: it is not here.
//!
//! A large block that came whole has one more u32 for each of its pages, from the next whole page of the file on: the
//! CRC32C of the page XOR that of the block. So one page can be read alone, and checked against the metadata.
//!
//! Nothing is synced. After a power loss, a part that does not have its checksum is not here either.

use crate::buffer::AlignedBuf;
use crate::codec::sums::{BLOCK_BYTES_MIN, PART_BYTES, crc32c, tail_len};
use crate::keys::BlockName;
use crate::object::Body;
use bytes::Bytes;
use holdfast_proto::limits::BLOCK_BYTES_MAX;
use nix::fcntl::{FcntlArg, OFlag, PosixFadviseAdvice, fcntl, posix_fadvise};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

const MAGIC: [u8; 8] = *b"HFCACHE1";
const SLOT_BYTES: usize = 8;
const SUM_BYTES: usize = 4;
const PAGE_BYTES: usize = 4096;
const DIRECT_BYTES_MIN: u32 = 1 << 20;

/// What a store is asked for, as numbers of slots.
pub type Slots = Range<usize>;

/// Where things are in the entry of a block.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    len: u32,
    parts: usize,
}

impl Layout {
    /// None: such a block does not exist.
    pub fn of(name: BlockName) -> Option<Layout> {
        (1..=BLOCK_BYTES_MAX)
            .contains(&name.len)
            .then_some(Layout { len: name.len, parts: name.len.div_ceil(PART_BYTES) as usize })
    }

    fn header_len(self) -> usize {
        (MAGIC.len() + (self.parts + 1) * SLOT_BYTES).next_multiple_of(PAGE_BYTES)
    }

    /// Where the checksums of the pages begin.
    fn page_sums_at(self) -> usize {
        (self.header_len() + self.place(self.parts).end).next_multiple_of(PAGE_BYTES)
    }

    /// The most that the file of a whole object takes on a disk.
    pub(crate) fn file_bytes(self) -> u64 {
        let sums = if self.len >= BLOCK_BYTES_MIN { (self.len as usize).div_ceil(PAGE_BYTES) * SUM_BYTES } else { 0 };
        (self.page_sums_at() + sums.next_multiple_of(PAGE_BYTES)) as u64
    }

    /// The bytes of the object in a slot. The last one begins with the last byte of the block, because a store refuses
    /// a range behind the end of an object without checksums.
    fn place(self, slot: usize) -> Range<usize> {
        let len = self.len as usize;
        match slot < self.parts {
            true => slot * PART_BYTES as usize..((slot + 1) * PART_BYTES as usize).min(len),
            false => len - 1..len + tail_len(self.len) as usize,
        }
    }

    /// The slots of a range that this program asks for. None: of another one.
    pub fn slots(self, range: &Range<u64>) -> Option<Slots> {
        let (start, end, part) = (range.start as usize, range.end as usize, PART_BYTES as usize);
        let tail = self.place(self.parts);
        if start == tail.start && end > self.len as usize {
            return Some(self.parts..self.parts + 1);
        }
        let is_whole = start.is_multiple_of(part) && (end.is_multiple_of(part) || end == self.len as usize);
        (is_whole && start < end && end <= self.len as usize).then(|| start / part..end.div_ceil(part))
    }

    /// A header with a slot for each piece of the object. None: the object has another length than its name says.
    fn header(self, body: &Body) -> Option<Vec<u8>> {
        if body.bytes.len() < self.len as usize || body.len() > self.place(self.parts).end {
            return None;
        }
        let (block, rest) = body.bytes.split_at(self.len as usize);
        let tail = [&block[block.len() - 1..], rest, &body.tail].concat();
        let mut header = MAGIC.to_vec();
        for piece in block.chunks(PART_BYTES as usize).chain([&tail[..]]) {
            header.extend(slot(piece));
        }
        header.resize(self.header_len(), 0);
        Some(header)
    }
}

/// The most that some pieces add to a file: their pages, one more if they are not aligned, and the header.
pub fn part_bytes(len: usize) -> u64 {
    (len.next_multiple_of(PAGE_BYTES) + 2 * PAGE_BYTES) as u64
}

fn slot(piece: &[u8]) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    slot[..4].copy_from_slice(&(piece.len() as u32).to_le_bytes());
    slot[4..].copy_from_slice(&crc32c(piece).to_le_bytes());
    slot
}

/// Writes a whole object into an empty file. `is_direct`: past the page cache, for a file that is synced at once.
pub fn write_whole(file: &File, layout: Layout, body: &Body, is_direct: bool) -> io::Result<()> {
    let header = layout.header(body).ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))?;
    let pages = &body.bytes[..body.bytes.len() / PAGE_BYTES * PAGE_BYTES];
    let write_pages = || file.write_all_at(pages, header.len() as u64);
    if is_direct { directly(file, layout, write_pages) } else { write_pages() }?;
    file.write_all_at(&[&body.bytes[pages.len()..], &body.tail].concat(), (header.len() + pages.len()) as u64)?;
    file.write_all_at(&header, 0)
}

/// Adds what `read_pages` needs to the file of a whole object.
pub fn write_page_sums(file: &File, layout: Layout, body: &Body) -> io::Result<()> {
    let block = body.bytes.get(..layout.len as usize).ok_or(io::ErrorKind::InvalidData)?;
    file.write_all_at(&page_sums(block, crc32c(block)), layout.page_sums_at() as u64)
}

fn page_sums(pages: &[u8], block_crc32c: u32) -> Vec<u8> {
    pages.chunks(PAGE_BYTES).flat_map(|page| (crc32c(page) ^ block_crc32c).to_le_bytes()).collect()
}

/// Moves a large block past the page cache, if the filesystem and the buffer allow it. The copy costs more than a fast
/// disk, and the kernel keeps the pages of the mount's files anyway.
fn directly<T>(file: &File, layout: Layout, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    if layout.len >= DIRECT_BYTES_MIN {
        let flags = OFlag::from_bits_retain(fcntl(file, FcntlArg::F_GETFL)?);
        let done =
            fcntl(file, FcntlArg::F_SETFL(flags | OFlag::O_DIRECT)).map_err(io::Error::from).and_then(|_| work());
        fcntl(file, FcntlArg::F_SETFL(flags))?;
        if !done.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput) {
            return done;
        }
    }
    work()
}

/// Adds pieces to a file, which may be empty. Others may do the same.
pub(crate) fn write_some(file: &File, layout: Layout, slots: Slots, bytes: &[u8]) -> io::Result<()> {
    let from = layout.place(slots.start).start;
    file.write_all_at(bytes, (layout.header_len() + from) as u64)?;
    for number in slots {
        let place = layout.place(number);
        let piece = bytes.get(place.start - from..(place.end - from).min(bytes.len())).unwrap_or_default();
        file.write_all_at(&slot(piece), (MAGIC.len() + number * SLOT_BYTES) as u64)?;
    }
    file.write_all_at(&MAGIC, 0)
}

/// Whether there is something in each of these slots.
fn has_slots(header: &[u8], slots: Slots) -> bool {
    let bytes = slots.start * SLOT_BYTES..slots.end * SLOT_BYTES;
    let slots = header.strip_prefix(&MAGIC).and_then(|slots| slots.get(bytes));
    slots.is_some_and(|slots| slots.chunks(SLOT_BYTES).all(|slot| slot[..4] != [0; 4]))
}

/// Whether a file has some pieces of the object, without a look at them.
pub fn has(file: &File, layout: Layout, slots: Slots) -> io::Result<bool> {
    let mut header = vec![0; layout.header_len()];
    Ok(read_up_to(file, &mut header, 0)? == header.len() && has_slots(&header, slots))
}

/// The whole object. None: something is missing or damaged.
pub fn read_whole(file: &File, layout: Layout) -> io::Result<Option<Bytes>> {
    let start = layout.header_len();
    let mut buffer = AlignedBuf::for_reading(layout.page_sums_at());
    let size = file.metadata()?.len().min(buffer.len() as u64);
    // Direct IO may refuse a second read at the end of the file.
    let len = directly(file, layout, || match file.read_at(buffer.as_mut_slice(), 0)? {
        len if len as u64 == size => Ok(len),
        _ => read_up_to(file, buffer.as_mut_slice(), 0),
    })?;
    let Some((header, object)) = buffer.as_slice()[..len].split_at_checked(start) else { return Ok(None) };
    Ok(match check(header, layout, 0..layout.parts + 1, object, 0) {
        // The cache in memory counts only the length of a small object.
        Some(found) if layout.parts == 1 => Some(Bytes::copy_from_slice(&object[..found])),
        found => found.map(|found| buffer.freeze().slice(start..start + found)),
    })
}

/// Some pieces of the object, which follow each other.
pub fn read_some(file: &File, layout: Layout, slots: Slots) -> io::Result<Option<Bytes>> {
    let mut header = vec![0; MAGIC.len() + (layout.parts + 1) * SLOT_BYTES];
    let (start, end) = (layout.place(slots.start).start, layout.place(slots.end - 1).end);
    let mut bytes = vec![0; end - start];
    // Otherwise the kernel reads ahead behind the header. It is only advice.
    let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM);
    if read_up_to(file, &mut header, 0)? < header.len() {
        return Ok(None);
    }
    let len = read_up_to(file, &mut bytes, (layout.header_len() + start) as u64)?;
    let found = check(&header, layout, slots, &bytes[..len], start);
    Ok(found.map(|found| Bytes::from(bytes).slice(..found)))
}

/// Any range of the block that has this checksum. None: its pages are damaged, or have no checksums.
pub fn read_pages(file: &File, layout: Layout, range: Range<u32>, block_crc32c: u32) -> io::Result<Option<Bytes>> {
    if range.is_empty() || range.end > layout.len {
        return Ok(None);
    }
    let (from, to) = (range.start as usize, range.end as usize);
    let pages = from / PAGE_BYTES..to.div_ceil(PAGE_BYTES);
    let (start, end) = (pages.start * PAGE_BYTES, (pages.end * PAGE_BYTES).min(layout.len as usize));
    let (mut sums, mut bytes) = (vec![0; pages.len() * SUM_BYTES], vec![0; end - start]);
    let (sums_at, bytes_at) = (layout.page_sums_at() + pages.start * SUM_BYTES, layout.header_len() + start);
    // So the disk works on both at once, and reads nothing ahead. It is only advice.
    let _ = posix_fadvise(file, bytes_at as i64, bytes.len() as i64, PosixFadviseAdvice::POSIX_FADV_WILLNEED);
    let is_right = read_up_to(file, &mut sums, sums_at as u64)? == sums.len()
        && read_up_to(file, &mut bytes, bytes_at as u64)? == bytes.len()
        && page_sums(&bytes, block_crc32c) == sums;
    Ok(is_right.then(|| Bytes::from(bytes).slice(from - start..to - start)))
}

/// Checks pieces that begin at `start` of the object. Returns their length together.
fn check(header: &[u8], layout: Layout, slots: Slots, bytes: &[u8], start: usize) -> Option<usize> {
    let known = header.strip_prefix(&MAGIC)?;
    let mut end = 0;
    for number in slots {
        let known = known.get(number * SLOT_BYTES..(number + 1) * SLOT_BYTES)?;
        let (place, len) = (layout.place(number), u32::from_le_bytes(*known.first_chunk()?) as usize);
        // Only what is behind the block may be shorter.
        if len == 0 || len > place.len() || (number < layout.parts && len < place.len()) {
            return None;
        }
        let from = place.start - start;
        let piece = bytes.get(from..from + len)?;
        if slot(piece) != known {
            return None;
        }
        end = from + len;
    }
    Some(end)
}

fn read_up_to(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut len = 0;
    while len < buffer.len() {
        match file.read_at(&mut buffer[len..], offset + len as u64) {
            Ok(0) => break,
            Ok(more) => len += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::sums;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};
    use std::io::{Read, Seek, Write};

    fn object(len: u32) -> (Layout, Body, Bytes) {
        let bytes: Bytes = (0..len).map(|at| ((at / 5) ^ (at >> 11)) as u8).collect();
        let (body, _) = sums::seal(bytes);
        let whole = [&body.bytes[..], &body.tail].concat().into();
        (Layout::of(BlockName { slice_id: 7, index: 0, len }).expect("a block"), body, whole)
    }

    fn file() -> File {
        tempfile::tempfile().expect("a file")
    }

    fn whole(file: &mut File, layout: Layout) -> Option<Bytes> {
        file.rewind().expect("seeks");
        read_whole(file, layout).expect("reads")
    }

    #[test]
    fn an_object_comes_back_whole_and_in_parts() {
        for len in [1, 1000, PART_BYTES, 300_000, 1 << 20, (1 << 20) + 1] {
            let (layout, body, bytes) = object(len);
            let mut file = file();
            write_whole(&file, layout, &body, true).expect("writes");
            assert!(whole(&mut file, layout).as_ref() == Some(&bytes), "{len}");
            let tail = u64::from(len) - 1..u64::from(len) + u64::from(tail_len(len)) + 3;
            let first = 0..u64::from(len.min(PART_BYTES));
            for range in [tail, first] {
                let slots = layout.slots(&range).expect("a range that is asked for");
                let found = read_some(&file, layout, slots).expect("reads").expect("is there");
                assert!(found == bytes[range.start as usize..(range.end as usize).min(bytes.len())], "{len} {range:?}");
            }
        }
    }

    #[test]
    fn parts_are_there_when_they_were_written_and_make_a_whole() {
        let (layout, _, bytes) = object(300_000);
        let (part, mut file) = (u64::from(PART_BYTES), file());
        for range in [part..3 * part, 4 * part..300_000, 0..part, 3 * part..4 * part, 299_999..300_020] {
            let slots = layout.slots(&range).expect("a range that is asked for");
            assert_eq!(read_some(&file, layout, slots.clone()).expect("reads"), None);
            assert_eq!(whole(&mut file, layout), None);
            let piece = &bytes[range.start as usize..range.end as usize];
            write_some(&file, layout, slots.clone(), piece).expect("writes");
            assert!(read_some(&file, layout, slots).expect("reads").as_deref() == Some(piece));
        }
        assert!(whole(&mut file, layout) == Some(bytes));
        assert_eq!(layout.slots(&(1..part)), None);
        assert_eq!(layout.slots(&(0..part + 1)), None);
    }

    #[test]
    fn any_range_comes_alone_but_only_from_the_block_that_is_meant() {
        for len in [300_000, 1 << 20, (1 << 20) + 1] {
            let ((layout, body, bytes), mut file) = (object(len), file());
            let sum = crc32c(&body.bytes);
            write_whole(&file, layout, &body, false).expect("writes");
            assert_eq!(read_pages(&file, layout, 0..1, sum).expect("reads"), None);
            write_page_sums(&file, layout, &body).expect("writes");
            assert!(whole(&mut file, layout).as_ref() == Some(&bytes));
            for range in [0..1, 4095..4097, 8192..12_288, 60_000..70_000, len - 2..len] {
                let found = read_pages(&file, layout, range.clone(), sum).expect("reads").expect("is there");
                assert!(found == bytes[range.start as usize..range.end as usize], "{len} {range:?}");
                assert_eq!(read_pages(&file, layout, range, sum ^ 1).expect("reads"), None);
            }
            assert_eq!(read_pages(&file, layout, len - 1..len + 1, sum).expect("reads"), None);
        }
    }

    #[test]
    fn damage_is_never_read() {
        let (layout, body, bytes) = object(300_000);
        let mut good = file();
        write_whole(&good, layout, &body, false).expect("writes");
        write_page_sums(&good, layout, &body).expect("writes");
        let mut stored = Vec::new();
        good.rewind().and_then(|()| good.read_to_end(&mut stored)).expect("reads");
        let mut dice = SmallRng::seed_from_u64(7);
        for _ in 0..300 {
            let mut damaged = stored.clone();
            match dice.random_range(0..3) {
                0 => damaged.truncate(dice.random_range(0..stored.len())),
                1 => {
                    let from = dice.random_range(0..stored.len());
                    damaged[from..].iter_mut().take(4096).for_each(|byte| *byte = 0);
                }
                _ => damaged[dice.random_range(0..stored.len())] ^= 1 << dice.random_range(0..8),
            }
            let mut file = file();
            file.write_all(&damaged).expect("writes");
            assert!(whole(&mut file, layout).is_none_or(|found| found == bytes));
            let pages = read_pages(&file, layout, 0..layout.len, crc32c(&body.bytes)).expect("reads");
            assert!(pages.is_none_or(|found| found == body.bytes));
            for slot in 0..=layout.parts {
                let found = read_some(&file, layout, slot..slot + 1).expect("reads");
                assert!(found.is_none_or(|found| found == bytes[layout.place(slot)]));
            }
        }
    }
}
