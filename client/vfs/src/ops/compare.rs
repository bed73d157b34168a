//! `holdfast diff`: what it needs to know of a directory and of a file, without reading data.

use crate::permissions::{R_OK, X_OK};
use crate::{Caller, Fh, Vfs};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_common::schedule::DIRECTORY;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb;

/// So many fit into the answer to an ioctl.
const PIECES_MAX: usize = 160;
/// Bytes of a file that one question is about.
const RANGE_BYTES: u64 = 64 * CHUNK_BYTES as u64;

/// Snapshots inside a tree are no part of it.
pub fn is_compared(entry: &pb::Digest) -> bool {
    !entry.is_snapshot && entry.name != DIRECTORY
}

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// EACCES, ENOTDIR.
    pub async fn digests(&self, caller: Caller, ino: Ino, after: u64) -> Result<pb::DigestsReply, ClientError> {
        if caller.uid != 0 {
            self.access(caller, ino, R_OK | X_OK).await?;
        }
        Ok(self.meta.query(&caller.creds(), pb::DigestsQuery { ino: ino.get(), after }).await?.reply)
    }

    /// Which slices an open file shows from `from` on, and only that.
    ///
    /// # Errors
    /// EBADF.
    pub async fn pieces(&self, fh: Fh, from: u64) -> Result<pb::ReadSlicesReply, ClientError> {
        let ask = pb::ReadSlicesQuery {
            ino: self.files.file(fh)?.ino.get(),
            from,
            to: from.saturating_add(RANGE_BYTES),
            ahead: 0,
        };
        let pb::ReadSlicesReply { slices, end, .. } = self.meta.query(&own_creds(), ask).await?.reply;
        let start = |piece: &pb::Piece| u64::from(piece.chunk) * u64::from(CHUNK_BYTES) + u64::from(piece.chunk_offset);
        let end = slices.get(PIECES_MAX).map_or(end, start);
        let bare = |pb::Piece { chunk, chunk_offset, len, slice_id, slice_offset, .. }| pb::Piece {
            chunk,
            chunk_offset,
            len,
            slice_id,
            slice_offset,
            ..pb::Piece::default()
        };
        Ok(pb::ReadSlicesReply {
            slices: slices.into_iter().take(PIECES_MAX).map(bare).collect(),
            end,
            ..Default::default()
        })
    }
}
