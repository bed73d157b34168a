//! Stores bytes as pieces that are no part of any open file. The caller commits them by itself, with a condition of its
//! own. To this mount, such a commit is like that of another client.

use crate::session_id::SessionId;
use crate::slice_ids::SliceIds;
use crate::uploader::Uploader;
use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, try_join_all};
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_blocks::keys::slice_blocks;
use holdfast_common::error::ClientError;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb;
use std::ops::Range;

/// Parts that are uploaded at the same time.
const PARTS_MAX: usize = 8;

/// Holes over a range of a file, one in each of its chunks.
pub fn holes(range: Range<u64>) -> Vec<pb::Piece> {
    let chunk_bytes = u64::from(CHUNK_BYTES);
    let hole_in = |chunk: u64| {
        let start = range.start.max(chunk * chunk_bytes);
        let end = range.end.min((chunk + 1) * chunk_bytes);
        let chunk_offset = (start % chunk_bytes) as u32;
        pb::Piece { chunk: chunk as u32, chunk_offset, len: (end - start) as u32, ..Default::default() }
    };
    (range.start / chunk_bytes..range.end.div_ceil(chunk_bytes)).map(hole_in).collect()
}

pub struct LoosePieces<'a> {
    pub(crate) uploader: &'a Uploader,
    pub(crate) slice_ids: &'a SliceIds,
    pub(crate) session: SessionId,
}

/// The futures are boxed, so that other crates do not compile them again.
impl LoosePieces<'_> {
    /// Each part has its offset in the file. Returns when all are durable.
    pub fn store(&self, parts: Vec<(u64, BytesMut)>) -> BoxFuture<'_, Result<Vec<pb::Piece>, ClientError>> {
        let uploads = stream::iter(parts).map(|(offset, bytes)| self.store_part(offset, bytes.freeze()));
        Box::pin(uploads.buffered(PARTS_MAX).try_concat())
    }

    async fn store_part(&self, offset: u64, mut bytes: Bytes) -> Result<Vec<pb::Piece>, ClientError> {
        self.slice_ids.check_left()?;
        let mut pieces = holes(offset..offset + bytes.len() as u64);
        for piece in &mut pieces {
            let slice = bytes.split_to(piece.len as usize);
            let slice_id = self.slice_ids.next(self.session);
            let blocks = (0..).zip(slice.chunks(self.uploader.block_bytes() as usize));
            let uploads =
                blocks.map(|(index, block)| self.uploader.put_packed(slice_id, index, slice.slice_ref(block)));
            piece.block_crc32c = try_join_all(uploads).await?;
            piece.slice_id = slice_id;
            piece.slice_len = piece.len;
        }
        Ok(pieces)
    }

    /// Only for pieces that no commit has taken.
    pub fn delete(&self, pieces: &[pb::Piece]) -> BoxFuture<'_, ()> {
        let blocks_of = |piece: &pb::Piece| slice_blocks(piece.slice_id, piece.slice_len, self.uploader.block_bytes());
        let names: Vec<_> = pieces.iter().flat_map(blocks_of).collect();
        Box::pin(async move { self.uploader.delete_unnamed(&names).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_piece_crosses_the_border_of_a_chunk() {
        let chunk = u64::from(CHUNK_BYTES);
        let places = |range| holes(range).iter().map(|it| (it.chunk, it.chunk_offset, it.len)).collect::<Vec<_>>();
        assert_eq!(places(5..chunk), [(0, 5, CHUNK_BYTES - 5)]);
        assert_eq!(places(chunk - 1..2 * chunk + 3), [(0, CHUNK_BYTES - 1, 1), (1, 0, CHUNK_BYTES), (2, 0, 3)]);
    }
}
