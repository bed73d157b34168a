//! Frees objects of which little is left: writes their last pieces into new objects. First looks through the pieces of
//! a file, or of all files, and counts how much of each slice they show. A slice that others show as well is left
//! alone.

use super::Data;
use super::effort::{AT_REST, Effort};
use super::layout::len_of;
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::PACK_PIECES_MAX;
use holdfast_proto::pb;
use std::collections::HashMap;
use std::time::Instant;

/// Slices that one look remembers, about 30 MiB. A longer list is looked through in several parts.
const LOOKED_MAX: usize = 1 << 19;
const PAGE_PIECES: u32 = 4096;

/// Whose pieces are looked at.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    File(u64),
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
}

impl Shown {
    fn is_little(&self, percent: u64) -> bool {
        self.found == self.count && self.bytes * 100 < u64::from(self.slice_len) * percent
    }
}

type PageOfPieces = Vec<(pb::PieceKey, pb::FilePiece, u64)>;

impl Scope {
    /// 0 stands for all files.
    fn ino(self) -> u64 {
        match self {
            Scope::File(ino) => ino,
            Scope::Volume => 0,
        }
    }
}

impl<M: MetaApi> Data<M> {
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
                done.packs += self.rewrite_slices(scope, (begin, end), &sparse, effort, packs_max - done.packs).await?;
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
                shown.bytes += u64::from(slice.len);
                shown.found += 1;
            }
        }
        shown.retain(|_, shown| shown.is_little(effort.shown_min));
        Ok((shown, at, looked_at))
    }

    /// Writes all pieces of these slices anew. Returns the number of new slices.
    async fn rewrite_slices(
        &self,
        scope: Scope,
        (begin, end): (pb::PieceKey, Option<pb::PieceKey>),
        sparse: &HashMap<u64, Shown>,
        effort: Effort,
        packs_max: usize,
    ) -> Result<usize, ClientError> {
        let order = |key: &pb::PieceKey| (key.ino, key.chunk, key.order);
        let (mut pieces, mut bytes, mut packs, mut at) = (Vec::new(), 0, 0, Some(begin));
        while let Some(after) = at {
            let mut page = self.pieces_after(scope, after).await?;
            page.retain(|(key, ..)| end.is_none_or(|end| order(key) <= order(&end)));
            at = page.last().map(|(key, ..)| *key);
            let is_wanted =
                |piece: &pb::FilePiece| piece.slice.as_ref().is_some_and(|s| sparse.contains_key(&s.slice_id));
            for (_, piece, _) in page.into_iter().filter(|(_, piece, _)| is_wanted(piece)) {
                let is_full = bytes + len_of(&piece) > self.config.block_bytes || pieces.len() == PACK_PIECES_MAX;
                if is_full && !pieces.is_empty() {
                    self.rewrite_in_turn(std::mem::take(&mut pieces), effort).await?;
                    (bytes, packs) = (0, packs + 1);
                    if packs == packs_max {
                        return Ok(packs);
                    }
                }
                bytes += len_of(&piece);
                pieces.push(piece);
            }
        }
        if !pieces.is_empty() {
            self.rewrite_in_turn(pieces, effort).await?;
            packs += 1;
        }
        Ok(packs)
    }

    async fn rewrite_in_turn(&self, pieces: Vec<pb::FilePiece>, effort: Effort) -> Result<(), ClientError> {
        let begun = Instant::now();
        {
            let _turn = self.compacting.lock().await;
            self.rewrite(pieces).await?;
        }
        tracing::debug!("repacked objects of which little was left");
        effort.pause(begun).await;
        Ok(())
    }

    /// The next pieces of the scope, each with the number of pieces of its slice (0: it is the whole slice). Empty at
    /// the end.
    async fn pieces_after(&self, scope: Scope, after: pb::PieceKey) -> Result<PageOfPieces, ClientError> {
        let ask =
            pb::ScanSlicesQuery { after: Some(after), count_max: PAGE_PIECES, count_pieces: true, ino: scope.ino() };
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
        let shown = Shown { bytes: 40, slice_len: 100, found: 2, count: 2 };
        assert!(shown.is_little(50) && !shown.is_little(40));
        assert!(!Shown { count: 3, ..shown }.is_little(50), "another file shows it, too");
    }
}
