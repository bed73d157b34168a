//! Pure: lays slices over each other, oldest first, and cuts a range of a file into spans of blocks, memory and holes.

use super::layout::{overlap, range_of};
use bytes::Bytes;
use holdfast_blocks::cache::BlockId;
use holdfast_blocks::read::{Block, Manner};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::overlay::Overlay;
use holdfast_proto::pb;
use std::ops::Range;

/// A piece that shows at most this share of a block is read without the rest.
const PART_SHARE: u32 = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Zeros.
    Hole,
    /// A block, from this offset on.
    Block(Block, u32),
    /// The same for a piece that shows only a small part of the block, as pieces of packed slices do.
    Part(Block, u32),
    Memory(Bytes),
}

impl Source {
    /// `len` bytes of it, after the first `skip` ones.
    pub fn part(&self, skip: u64, len: u64) -> Source {
        match self {
            Source::Hole => Source::Hole,
            Source::Block(block, offset) => Source::Block(*block, offset + skip as u32),
            Source::Part(block, offset) => Source::Part(*block, offset + skip as u32),
            Source::Memory(bytes) => Source::Memory(bytes.slice(skip as usize..(skip + len) as usize)),
        }
    }
}

/// A range of the file, and the source of its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    pub range: Range<u64>,
    pub source: Source,
}

impl Span {
    /// The same with a copy of its bytes, so that it can outlive the memory for written data.
    pub fn detached(mut self) -> Span {
        if let Source::Memory(bytes) = &mut self.source {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        self
    }

    /// Its part in a range that lies within it.
    pub fn part(&self, range: Range<u64>) -> Span {
        Span { source: self.source.part(range.start - self.range.start, range.end - range.start), range }
    }

    /// Its block, its place in that, and how a reader of this manner fetches it. None: it needs no block.
    pub fn in_block(&self, manner: Manner) -> Option<(Block, Range<u32>, Manner)> {
        let (block, from, manner) = match (&self.source, manner) {
            (Source::Part(block, from), Manner::Whole) => (*block, *from, Manner::Sparing),
            (Source::Part(block, from) | Source::Block(block, from), _) => (*block, *from, manner),
            (Source::Hole | Source::Memory(_), _) => return None,
        };
        Some((block, from..from + (self.range.end - self.range.start) as u32, manner))
    }

    /// Its block, if all bytes of that lie in this range of the file.
    pub fn block_within(&self, range: &Range<u64>) -> Option<BlockId> {
        let Source::Block(block, from) = self.source else { return None };
        let start = self.range.start.checked_sub(from.into())?;
        (range.start <= start && start + u64::from(block.len) <= range.end).then_some(block.id)
    }
}

/// A visible part of one slice, in the file.
#[derive(Clone, Copy, Debug)]
struct Extent {
    start: u64,
    end: u64,
    slice: usize,
    /// Bytes between the beginning of the slice's piece and this part.
    skip: u32,
}

/// The committed slices of a range of a file. They are laid over each other once, for many reads.
#[derive(Clone, Debug)]
pub struct SliceMap {
    range: Range<u64>,
    slices: Vec<pb::Piece>,
    extents: Vec<Extent>,
    /// Memory of the slices that it was made of.
    bytes: usize,
}

impl SliceMap {
    /// `slices`: all slices of the range. A later one hides an earlier one.
    ///
    /// # Errors
    /// The list, which came over the network, is impossible.
    pub fn new(range: Range<u64>, mut slices: Vec<pb::Piece>, block_bytes: u32) -> Result<Self, String> {
        let mut overlay = Overlay::default();
        // A copy, because the bytes are a part of the whole answer, which would stay in memory.
        for slice in slices.iter_mut().filter(|slice| slice.is_inline()) {
            slice.data = Bytes::copy_from_slice(&slice.data);
        }
        for origin in slices.iter_mut().filter_map(|slice| slice.origin.as_mut()) {
            origin.key = Bytes::copy_from_slice(&origin.key);
        }
        for (index, slice) in slices.iter().enumerate() {
            check(slice, block_bytes)?;
            overlay.paint(range_of(slice), index);
        }
        let extents = overlay
            .into_spans()
            .map(|span| Extent { start: span.range.start, end: span.range.end, slice: span.of, skip: span.skip as u32 })
            .collect();
        let bytes = slices.iter().map(|slice| super::slice_lists::bytes_of(slice) + size_of::<Extent>()).sum();
        Ok(SliceMap { range, slices, extents, bytes })
    }

    /// A range without slices.
    pub fn of_hole(range: Range<u64>) -> Self {
        SliceMap { range, slices: Vec::new(), extents: Vec::new(), bytes: 0 }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The known range reaches at least up to `end`. What is new is a hole.
    pub fn extend(&mut self, end: u64) {
        // A slice may reach beyond what is known: another one that hides its end was not asked for.
        let known = self.range.end;
        self.extents.truncate(self.extents.partition_point(|extent| extent.start < known));
        if let Some(last) = self.extents.last_mut() {
            last.end = last.end.min(known);
        }
        self.range.end = known.max(end);
    }

    /// Lays a slice of this mount over the others.
    pub fn add(&mut self, slice: &pb::Piece) {
        let Range { start, end } = range_of(slice);
        let first = self.extents.partition_point(|extent| extent.end <= start);
        let behind = self.extents.partition_point(|extent| extent.start < end);
        let hidden = &self.extents[first..behind];
        let before =
            hidden.first().filter(|extent| extent.start < start).map(|extent| Extent { end: start, ..*extent });
        let after = hidden.last().filter(|extent| extent.end > end).map(|extent| Extent {
            start: end,
            skip: extent.skip + (end - extent.start) as u32,
            ..*extent
        });
        let new = Extent { start, end, slice: self.slices.len(), skip: 0 };
        self.extents.splice(first..behind, before.into_iter().chain([new]).chain(after));
        // A copy, because the bytes are a part of the memory for written data.
        self.slices.push(pb::Piece { data: Bytes::copy_from_slice(&slice.data), ..slice.clone() });
    }

    /// The known range.
    pub fn range(&self) -> &Range<u64> {
        &self.range
    }

    /// The slices that are visible in a range.
    pub fn slices_in(&self, range: Range<u64>) -> impl Iterator<Item = &pb::Piece> {
        let first = self.extents.partition_point(|extent| extent.end <= range.start);
        let visible = self.extents[first..].iter().take_while(move |extent| extent.start < range.end);
        visible.map(|extent| &self.slices[extent.slice])
    }

    pub fn slice_ids(&self) -> impl Iterator<Item = u64> {
        self.slices_in(self.range.clone()).map(|slice| slice.slice_id)
    }

    /// Appends the pieces of a part of the known range, without gaps.
    pub fn pieces(&self, range: Range<u64>, block_bytes: u32, out: &mut Vec<Span>) {
        let mut at = range.start;
        let first = self.extents.partition_point(|extent| extent.end <= range.start);
        for extent in &self.extents[first..] {
            if extent.start >= range.end {
                break;
            }
            let from = extent.start.max(at);
            let to = extent.end.min(range.end);
            if from > at {
                out.push(Span { range: at..from, source: Source::Hole });
            }
            self.blocks(extent, from..to, block_bytes, out);
            at = to;
        }
        if at < range.end {
            out.push(Span { range: at..range.end, source: Source::Hole });
        }
    }

    fn blocks(&self, extent: &Extent, range: Range<u64>, block_bytes: u32, out: &mut Vec<Span>) {
        let slice = &self.slices[extent.slice];
        if slice.slice_id == 0 {
            out.push(Span { range, source: Source::Hole });
            return;
        }
        if slice.is_inline() {
            let from = extent.skip as usize + (range.start - extent.start) as usize;
            let bytes = slice.data.slice(from..from + (range.end - range.start) as usize);
            out.push(Span { range, source: Source::Memory(bytes) });
            return;
        }
        let shift = slice.slice_offset + extent.skip;
        let mut at = range.start;
        while at < range.end {
            let in_slice = shift + (at - extent.start) as u32;
            let index = in_slice / block_bytes;
            let offset = in_slice % block_bytes;
            let len = block_bytes.min(slice.slice_len - index * block_bytes);
            let end = range.end.min(at + u64::from(len - offset));
            let crc32c = slice.checksum(index, block_bytes);
            let block = Block { id: BlockId { slice_id: slice.slice_id, index }, len, crc32c };
            let is_part = slice.len <= len / PART_SHARE;
            let source = if is_part { Source::Part(block, offset) } else { Source::Block(block, offset) };
            out.push(Span { range: at..end, source });
            at = end;
        }
    }
}

fn check(slice: &pb::Piece, block_bytes: u32) -> Result<(), String> {
    let in_chunk = u64::from(slice.chunk_offset) + u64::from(slice.len) <= u64::from(CHUNK_BYTES);
    let in_slice = slice.slice_id == 0
        || (slice.is_inline() && slice.data.len() == slice.len as usize)
        || (u64::from(slice.slice_offset) + u64::from(slice.len) <= u64::from(slice.slice_len)
            && slice.slice_len <= CHUNK_BYTES
            && slice.is_checked(block_bytes));
    match in_chunk && in_slice {
        true => Ok(()),
        false => Err(format!("slice {} of chunk {} does not fit its own bounds", slice.slice_id, slice.chunk)),
    }
}

/// Lays the pieces `over`, oldest first, on `base`, which covers `range` without gaps.
pub fn overlay(range: &Range<u64>, base: Vec<Span>, over: Vec<Span>) -> Vec<Span> {
    if over.is_empty() {
        return base;
    }
    let mut overlay = Overlay::default();
    for piece in base.into_iter().chain(over) {
        let Some(visible) = overlap(&piece.range, range) else { continue };
        let skip = visible.start - piece.range.start;
        let source = piece.source.part(skip, visible.end - visible.start);
        overlay.paint(visible, source);
    }
    overlay
        .into_spans()
        .map(|span| {
            let source = span.of.part(span.skip, span.range.end - span.range.start);
            Span { range: span.range, source }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    const BLOCK: u32 = 16;

    fn slice(id: u64, chunk_offset: u32, len: u32, slice_offset: u32, slice_len: u32) -> pb::Piece {
        let count = if id == 0 { 0 } else { slice_len.div_ceil(BLOCK) };
        let block_crc32c = (0..count).collect();
        pb::Piece {
            chunk: 0,
            chunk_offset,
            len,
            slice_id: id,
            slice_offset,
            slice_len,
            block_crc32c,
            data: Bytes::new(),
            origin: None,
        }
    }

    /// What byte `at` of slice `id` is, in these tests.
    fn byte(id: u64, at: u32) -> u8 {
        if id == 0 { 0 } else { (id as u32 * 31 + at * 7 + 1) as u8 | 1 }
    }

    fn bytes_of(pieces: &[Span]) -> Vec<u8> {
        let mut out = Vec::new();
        for piece in pieces {
            for n in 0..(piece.range.end - piece.range.start) as u32 {
                out.push(match &piece.source {
                    Source::Hole => 0,
                    Source::Block(block, offset) | Source::Part(block, offset) => {
                        assert!(offset + n < block.len, "inside the block");
                        assert_eq!(block.crc32c, Some(block.id.index), "the block's own checksum");
                        byte(block.id.slice_id, block.id.index * BLOCK + offset + n)
                    }
                    Source::Memory(bytes) => bytes[n as usize],
                });
            }
        }
        out
    }

    #[test]
    fn random_slices_read_as_if_written_one_after_the_other() {
        for seed in 0..300 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut model = vec![0_u8; 400];
            let mut slices = Vec::new();
            for id in 1..rng.random_range(1..30_u64) {
                let slice_len = rng.random_range(1..100_u32);
                let slice_offset = rng.random_range(0..slice_len);
                let len = rng.random_range(1..=slice_len - slice_offset);
                let at = rng.random_range(0..400 - len);
                let id = if rng.random_bool(0.2) { 0 } else { id };
                slices.push(slice(id, at, len, slice_offset, slice_len));
                for n in 0..len {
                    model[(at + n) as usize] = byte(id, slice_offset + n);
                }
            }
            // Later slices may also come as commits of this mount.
            let own = slices.split_off(rng.random_range(0..=slices.len()));
            let mut map = SliceMap::new(0..400, slices, BLOCK).expect("slices are well formed");
            own.iter().for_each(|slice| map.add(slice));
            for _ in 0..20 {
                let start = rng.random_range(0..399_u32);
                let end = rng.random_range(start + 1..=400);
                let mut base = Vec::new();
                map.pieces(start.into()..end.into(), BLOCK, &mut base);
                assert_eq!(bytes_of(&base), model[start as usize..end as usize], "seed {seed}, {start}..{end}");
                check_overlay(&mut rng, u64::from(start)..u64::from(end), base, &model, seed);
            }
        }
    }

    fn check_overlay(rng: &mut StdRng, range: Range<u64>, base: Vec<Span>, model: &[u8], seed: u64) {
        let mut model = model.to_vec();
        let mut over = Vec::new();
        for _ in 0..rng.random_range(0..6) {
            let start = rng.random_range(0..390_u64);
            let end = rng.random_range(start + 1..=400);
            let fill: Vec<u8> = (start..end).map(|_| rng.random()).collect();
            model[start as usize..end as usize].copy_from_slice(&fill);
            over.push(Span { range: start..end, source: Source::Memory(fill.into()) });
        }
        let pieces = overlay(&range, base, over);
        assert_eq!(pieces.first().map(|piece| piece.range.start), Some(range.start));
        assert!(pieces.windows(2).all(|pair| pair[0].range.end == pair[1].range.start), "no gaps");
        assert_eq!(bytes_of(&pieces), model[range.start as usize..range.end as usize], "seed {seed}");
    }

    #[test]
    fn a_map_that_grows_shows_a_hole() {
        let mut map = SliceMap::new(0..10, vec![slice(1, 0, 20, 0, 20)], BLOCK).expect("is well formed");
        map.extend(30);
        let mut pieces = Vec::new();
        map.pieces(5..30, BLOCK, &mut pieces);
        let bytes = bytes_of(&pieces);
        assert!(bytes[..5].iter().all(|byte| *byte != 0) && bytes[5..] == [0; 20]);
    }

    #[test]
    fn a_slice_that_contradicts_itself_is_an_error() {
        let mut wrong = slice(1, 0, 20, 0, 20);
        wrong.block_crc32c.pop();
        assert!(SliceMap::new(0..20, vec![wrong], BLOCK).is_err());
        assert!(SliceMap::new(0..20, vec![slice(1, 0, 20, 5, 20)], BLOCK).is_err());
        assert!(SliceMap::new(0..20, vec![slice(0, CHUNK_BYTES - 1, 2, 0, 0)], BLOCK).is_err());
    }
}
