//! Moves inline data into the object store: many small pieces, of one file after the other, become one object. The
//! metadata then exchanges the pieces (rules/src/apply/ops/pack.rs). Several mounts may do this at the same time: only
//! one of them gets each piece, and an object without pieces is deleted.
//!
//! The leader asks a mount to pack when a volume has more than 8 MiB of inline data. An object gets up to 1024 pieces,
//! in the order in which their files were made. So a reader, which fetches the 64 KiB around its file, has the
//! neighbours too. A piece that was changed meanwhile stays as it is.

use super::Compactor;
use crate::session_id::SessionId;
use bytes::Bytes;
use holdfast_blocks::cache::BlockId;
use holdfast_common::error::ClientError;
use holdfast_common::metrics::PACKED_BYTES;
use holdfast_meta::own_creds;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::limits::{INLINE_BYTES_MAX, INLINE_KEPT_BYTES, PACK_PIECES_MAX};
use holdfast_proto::pb;

/// With more inline data in the volume, a clone packs first.
const CLONED_INLINE_BYTES_MAX: u64 = 1 << 20;

/// Pieces that show the same range of one slice, as those of clones do. They share its bytes after a rewrite too.
pub(super) type Twins = Vec<pb::FilePiece>;

/// Pieces without their data, and their bytes one after the other.
#[derive(Default)]
pub(super) struct Pack {
    pub pieces: Vec<pb::FilePiece>,
    pub bytes: Vec<u8>,
}

impl Compactor {
    /// Works until half of what may stay is left (nothing, with `pack_eagerly`). Returns the number of pieces. If
    /// another call is at work, returns 0 at once.
    ///
    /// # Errors
    /// The store or the cluster failed. The data stays inline.
    pub async fn pack(&self) -> Result<u64, ClientError> {
        let Ok(_turn) = self.packing.try_lock() else { return Ok(0) };
        self.pack_down_to(if self.config.pack_eagerly { 0 } else { INLINE_KEPT_BYTES / 2 }).await
    }

    /// A clone shares objects but copies inline bytes, and each copy later becomes an object that no cache has.
    ///
    /// # Errors
    /// As `pack`.
    pub async fn pack_for_clone(&self) -> Result<(), ClientError> {
        let _turn = self.packing.lock().await;
        let first = pb::InlineQuery { after: None, bytes_max: 0 };
        if self.meta.query(&own_creds(), first).await?.reply.inline_bytes > CLONED_INLINE_BYTES_MAX {
            self.pack_down_to(0).await?;
        }
        Ok(())
    }

    async fn pack_down_to(&self, kept_bytes: u64) -> Result<u64, ClientError> {
        let (mut after, mut count) = (None, 0);
        while let Some(pack) = self.next_pack(&mut after, kept_bytes).await? {
            count += pack.pieces.len() as u64;
            self.store_pack(pack).await?;
            tracing::debug!("packed inline pieces");
        }
        Ok(count)
    }

    /// Gathers the next pieces, at most one block. None if enough is done.
    async fn next_pack(&self, after: &mut Option<pb::PieceKey>, kept_bytes: u64) -> Result<Option<Pack>, ClientError> {
        let mut pack = Pack::default();
        loop {
            let room = self.config.block_bytes - pack.bytes.len() as u32;
            if room < INLINE_BYTES_MAX || pack.pieces.len() == PACK_PIECES_MAX {
                return Ok(Some(pack));
            }
            let ask = pb::InlineQuery { after: *after, bytes_max: room };
            let reply = self.meta.query(&own_creds(), ask).await?.reply;
            if pack.pieces.is_empty() && reply.inline_bytes <= kept_bytes {
                return Ok(None);
            }
            for mut piece in reply.pieces.into_iter().take(PACK_PIECES_MAX - pack.pieces.len()) {
                let slice = piece.slice.get_or_insert_default();
                self.config.crypt_inline([&mut *slice]);
                pack.bytes.extend_from_slice(&std::mem::take(&mut slice.data));
                *after = piece.key;
                pack.pieces.push(piece);
            }
            if reply.is_end {
                return Ok((!pack.pieces.is_empty()).then_some(pack));
            }
        }
    }

    /// Writes one slice, mostly one object, and exchanges the pieces for parts of it.
    pub(super) async fn store_pack(&self, pack: Pack) -> Result<(), ClientError> {
        let (slice_id, bytes) = (self.slice_ids.next(SessionId::of(&self.meta)), Bytes::from(pack.bytes));
        let mut block_crc32c = Vec::new();
        crash_point(Point::UploadBegin);
        for (index, block) in (0..).zip(bytes.chunks(self.config.block_bytes as usize)) {
            block_crc32c.push(self.uploader.put_packed(slice_id, index, bytes.slice_ref(block)).await?);
            // The next compaction or read of these pieces would download the block.
            self.uploader.cache_copy(BlockId { slice_id, index }, block);
        }
        self.exchange(pack.pieces, slice_id, bytes.len() as u32, block_crc32c).await
    }

    /// Exchanges pieces for parts of a stored slice that has their bytes, one after the other.
    pub(super) async fn exchange(
        &self,
        mut pieces: Vec<pb::FilePiece>,
        slice_id: u64,
        slice_len: u32,
        block_crc32c: Vec<u32>,
    ) -> Result<(), ClientError> {
        // The cluster knows a piece by its slice, and a thousand keys would make the request too large.
        pieces.iter_mut().filter_map(|piece| piece.slice.as_mut()).for_each(|slice| slice.origin = None);
        crash_point(Point::UploadDone);
        metrics::counter!(PACKED_BYTES).increment(u64::from(slice_len));
        let slice = pb::Piece { slice_id, slice_len, block_crc32c, ..Default::default() };
        let op = pb::PackOp { slice: Some(slice), pieces };
        self.meta.mutate(&own_creds(), op).await.map(drop)
    }
}
