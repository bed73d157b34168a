//! Frees objects of which little is left: writes their last pieces into new objects. First looks through the pieces of
//! a file, or of all files, and counts how much of each slice they show. A slice that others show as well is left
//! alone. A range that several clones show counts once, and is written once.

use super::Compactor;
use super::effort::{AT_REST, Effort};
use super::pack::Twins;
use crate::layout::len_of;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::limits::PACK_PIECES_MAX;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Instant;

/// Slices that one look remembers, about 30 MiB. A longer list is looked through in several parts.
const LOOKED_MAX: usize = 1 << 19;
/// Ranges that one look remembers, about 15 MiB. Further ones count once for each piece.
const RANGES_MAX: usize = 1 << 19;
/// Pieces of clones that one scan gathers, about 30 MiB.
const GATHERED_MAX: u64 = 1 << 17;
const PAGE_PIECES: u32 = 4096;

/// Whose pieces are looked at.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    File(Ino),
    Volume,
}

/// What a call has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Repacked {
    /// New slices, mostly one object each.
    pub packs: usize,
    /// Pieces that were looked at.
    pub looked_at: usize,
}

/// What pieces show of a slice.
#[derive(Clone, Copy, Debug, Default)]
struct Shown {
    bytes: u64,
    slice_len: u32,
    found: u64,
    /// Pieces in all files.
    count: u64,
    has_twins: bool,
}

impl Shown {
    fn is_little(&self, percent: u64) -> bool {
        self.found == self.count && self.is_below(percent)
    }

    fn is_below(&self, percent: u64) -> bool {
        self.bytes * 100 < u64::from(self.slice_len) * percent
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SliceRange {
    slice_id: u64,
    offset: u32,
    len: u32,
}

impl SliceRange {
    fn of(piece: &pb::Piece) -> SliceRange {
        SliceRange { slice_id: piece.slice_id, offset: piece.slice_offset, len: piece.len }
    }

    fn all_of(slice_id: u64) -> std::ops::RangeInclusive<SliceRange> {
        SliceRange { slice_id, offset: 0, len: 0 }..=SliceRange { slice_id, offset: u32::MAX, len: u32::MAX }
    }
}

/// The pieces of a scope between two keys.
#[derive(Clone, Copy)]
struct Span {
    scope: Scope,
    /// None: all pages were read.
    after: Option<pb::PieceKey>,
    /// Inclusive. None: the end of the scope.
    end: Option<pb::PieceKey>,
}

/// Fills new slices, and writes each when it is full.
struct Packer<'a> {
    compactor: &'a Compactor,
    effort: Effort,
    /// When this is 0, further pieces are left as they are.
    packs_left: usize,
    ranges: Vec<Twins>,
    bytes: u32,
    piece_count: usize,
}

impl Packer<'_> {
    async fn add(&mut self, twins: Twins) -> Result<(), ClientError> {
        let len = twins.first().map_or(0, len_of);
        if self.bytes + len > self.compactor.config.block_bytes || self.piece_count + twins.len() > PACK_PIECES_MAX {
            self.flush().await?;
        }
        self.bytes += len;
        self.piece_count += twins.len();
        self.ranges.push(twins);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), ClientError> {
        let ranges = std::mem::take(&mut self.ranges);
        self.bytes = 0;
        self.piece_count = 0;
        if ranges.is_empty() || self.packs_left == 0 {
            return Ok(());
        }
        self.packs_left -= 1;
        self.compactor.rewrite_in_turn(ranges, self.effort).await
    }

    /// Takes the pieces of slices without twins in the order of their files, so that neighbours become one piece.
    async fn add_unshared(&mut self, mut span: Span, slices: &HashMap<u64, Shown>) -> Result<(), ClientError> {
        while span.after.is_some() && self.packs_left > 0 && !slices.is_empty() {
            for piece in self.compactor.next_pieces(&mut span, slices).await? {
                self.add(vec![piece]).await?;
            }
        }
        // The cluster would take equal ranges that follow each other for twins, if the same pack had real ones.
        self.flush().await
    }

    /// The cluster lets twins share their bytes only if they follow each other in one operation.
    async fn add_shared(&mut self, mut span: Span, slices: &HashMap<u64, Shown>) -> Result<(), ClientError> {
        let mut gathered = BTreeMap::<SliceRange, Twins>::new();
        while span.after.is_some() && self.packs_left > 0 {
            for piece in self.compactor.next_pieces(&mut span, slices).await? {
                let Some(range) = piece.slice.as_ref().map(SliceRange::of) else { continue };
                gathered.entry(range).or_default().push(piece);
            }
        }
        for slice_id in slices.keys().collect::<BTreeSet<_>>() {
            // Twins that do not fit into one operation need another copy.
            let copies = gathered.range(SliceRange::all_of(*slice_id)).flat_map(|(_, all)| all.chunks(PACK_PIECES_MAX));
            let copies: Vec<Twins> = copies.map(<[_]>::to_vec).collect();
            let bytes = copies.iter().map(|twins| u64::from(len_of(&twins[0]))).sum();
            if (Shown { bytes, ..slices[slice_id] }).is_below(self.effort.shown_min) {
                for twins in copies {
                    self.add(twins).await?;
                }
            }
        }
        Ok(())
    }
}

type PageOfPieces = Vec<(pb::PieceKey, pb::FilePiece, u64)>;

impl Scope {
    /// 0 stands for all files.
    fn ino(self) -> Ino {
        match self {
            Scope::File(ino) => ino,
            Scope::Volume => Ino::NONE,
        }
    }
}

impl Compactor {
    /// Frees objects of all files of the volume. Returns the number of new objects. If another call is at work, returns
    /// 0 at once.
    ///
    /// # Errors
    /// The store or the cluster failed. All data is as it was.
    pub async fn repack_volume(&self) -> Result<u64, ClientError> {
        let Ok(_turn) = self.repacking.try_lock() else { return Ok(0) };
        Ok(self.patiently(|| self.repack(Scope::Volume, AT_REST, usize::MAX)).await?.packs as u64)
    }

    /// Writes at most `packs_max` new slices.
    pub(super) async fn repack(&self, scope: Scope, effort: Effort, packs_max: usize) -> Result<Repacked, ClientError> {
        let mut done = Repacked::default();
        let mut next = Some(pb::PieceKey::default());
        while let Some(begin) = next
            && done.packs < packs_max
        {
            let (sparse, end, looked_at) = self.look(scope, begin, effort).await?;
            done.looked_at += looked_at;
            if !sparse.is_empty() {
                let span = Span { scope, after: Some(begin), end };
                done.packs += self.rewrite_slices(span, sparse, effort, packs_max - done.packs).await?;
            }
            next = end;
        }
        Ok(done)
    }

    /// Finds slices of which little is shown. Also returns where the look ended, if anything follows, and how many
    /// pieces it saw.
    async fn look(
        &self,
        scope: Scope,
        begin: pb::PieceKey,
        effort: Effort,
    ) -> Result<(HashMap<u64, Shown>, Option<pb::PieceKey>, usize), ClientError> {
        let (mut shown, mut at, mut looked_at) = (HashMap::<u64, Shown>::new(), Some(begin), 0);
        // Of the slices that may still turn out to be sparse.
        let mut ranges = BTreeSet::new();
        while let Some(after) = at
            && shown.len() < LOOKED_MAX
        {
            let page = self.pieces_after(scope, after).await?;
            at = page.last().map(|(key, ..)| *key);
            looked_at += page.len();
            for (_, piece, count) in page.iter().filter(|(.., count)| *count > 0) {
                let Some(slice) = &piece.slice else { continue };
                let shown = shown.entry(slice.slice_id).or_default();
                (shown.slice_len, shown.count) = (slice.slice_len, *count);
                shown.found += 1;
                let range = SliceRange::of(slice);
                if ranges.contains(&range) {
                    shown.has_twins = true;
                } else {
                    shown.bytes += u64::from(slice.len);
                }
                if shown.found >= shown.count || !shown.is_below(effort.shown_min) {
                    ranges.extract_if(SliceRange::all_of(slice.slice_id), |_| true).for_each(drop);
                } else if shown.count <= GATHERED_MAX && ranges.len() < RANGES_MAX {
                    ranges.insert(range);
                }
            }
        }
        shown.retain(|_, shown| shown.is_little(effort.shown_min));
        Ok((shown, at, looked_at))
    }

    /// Writes all pieces of these slices anew. Returns the number of new slices.
    async fn rewrite_slices(
        &self,
        span: Span,
        mut sparse: HashMap<u64, Shown>,
        effort: Effort,
        packs_max: usize,
    ) -> Result<usize, ClientError> {
        let mut shared: Vec<_> = sparse.extract_if(|_, shown| shown.has_twins).collect();
        shared.sort_unstable_by_key(|(slice_id, _)| *slice_id);
        let mut packer =
            Packer { compactor: self, effort, packs_left: packs_max, ranges: Vec::new(), bytes: 0, piece_count: 0 };
        packer.add_unshared(span, &sparse).await?;
        while !shared.is_empty() {
            let mut batch = HashMap::new();
            let mut piece_count = 0;
            while let Some((slice_id, shown)) =
                shared.pop_if(|(_, it)| piece_count == 0 || piece_count + it.count <= GATHERED_MAX)
            {
                piece_count += shown.count;
                batch.insert(slice_id, shown);
            }
            packer.add_shared(span, &batch).await?;
        }
        packer.flush().await?;
        Ok(packs_max - packer.packs_left)
    }

    /// The pieces of these slices in the next page of the span.
    async fn next_pieces(
        &self,
        span: &mut Span,
        slices: &HashMap<u64, Shown>,
    ) -> Result<Vec<pb::FilePiece>, ClientError> {
        let order = |key: &pb::PieceKey| (key.ino, key.chunk, key.order);
        let mut page = self.pieces_after(span.scope, span.after.unwrap_or_default()).await?;
        page.retain(|(key, ..)| span.end.is_none_or(|end| order(key) <= order(&end)));
        span.after = page.last().map(|(key, ..)| *key);
        let is_wanted =
            |piece: &pb::FilePiece| piece.slice.as_ref().is_some_and(|it| slices.contains_key(&it.slice_id));
        Ok(page.into_iter().map(|(_, piece, _)| piece).filter(is_wanted).collect())
    }

    async fn rewrite_in_turn(&self, ranges: Vec<Twins>, effort: Effort) -> Result<(), ClientError> {
        let begun = Instant::now();
        {
            let _turn = self.compacting.lock().await;
            self.rewrite(ranges).await?;
        }
        tracing::debug!("repacked objects of which little was left");
        effort.pause(begun).await;
        Ok(())
    }

    /// The next pieces of the scope, each with the number of pieces of its slice (0: it is the whole slice). Empty at
    /// the end.
    async fn pieces_after(&self, scope: Scope, after: pb::PieceKey) -> Result<PageOfPieces, ClientError> {
        let ask = pb::ScanSlicesQuery {
            after: Some(after),
            count_max: PAGE_PIECES,
            count_pieces: true,
            ino: scope.ino().get(),
        };
        let reply = self.meta.query(&own_creds(), ask).await?.reply;
        let pieces = reply.slices.into_iter().zip(reply.piece_counts);
        Ok(pieces.filter_map(|(piece, count)| Some((piece.key?, piece, count))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_counts_as_little_only_if_all_its_pieces_were_seen() {
        let shown = Shown { bytes: 40, slice_len: 100, found: 2, count: 2, has_twins: false };
        assert!(shown.is_little(50) && !shown.is_little(40));
        assert!(!Shown { count: 3, ..shown }.is_little(50), "another file shows it, too");
    }
}
