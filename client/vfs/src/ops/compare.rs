//! `holdfast diff`: what it needs to know of a directory and of a file, without reading data.

use super::readdir::is_unlisted;
use crate::permissions::{R_OK, X_OK};
use crate::{Caller, Fh, Vfs};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::name::{cookie, rank};
use holdfast_proto::pb;

/// Bytes of a file that one question is about.
const RANGE_BYTES: u64 = 64 * CHUNK_BYTES as u64;

/// Snapshots inside a tree are no part of it, and neither is the hidden directory that has them.
pub(super) async fn is_compared(meta: &Meta, entry: &pb::Digest) -> Result<bool, ClientError> {
    Ok(!entry.is_snapshot && !is_unlisted(meta, &entry.name, entry.kind(), Ino::new(entry.ino)).await?)
}

/// The cookie after which a listing must start to have all names behind this one. Others may share its cookie. The
/// empty name lies before all names.
pub(super) fn cookie_before(name: &[u8]) -> u64 {
    if name.is_empty() { 0 } else { cookie(name) - 1 }
}

/// Whether a listing has `name` later than `last`. The empty name lies before all names.
pub(super) fn is_behind(name: &[u8], last: &[u8]) -> bool {
    last.is_empty() || rank(name) > rank(last)
}

impl Vfs {
    /// The next names of an open directory behind a name. Only the last page can be empty.
    ///
    /// # Errors
    /// EACCES.
    pub(super) async fn digests(&self, caller: Caller, dir: Ino, behind: &[u8]) -> Result<pb::WalkReply, ClientError> {
        if caller.uid != 0 {
            self.access(caller, dir, R_OK | X_OK).await?;
        }
        let mut ask = pb::DigestsQuery { ino: dir.get(), after: cookie_before(behind) };
        loop {
            let page = self.meta.query(&caller.creds(), ask).await?.reply;
            let next = page.entries.last().filter(|_| !page.end).map(|last| cookie(&last.name));
            let mut records = Vec::new();
            for digest in page.entries {
                if is_behind(&digest.name, behind) && is_compared(&self.meta, &digest).await? {
                    records.push(pb::WalkRecord { digest: Some(digest), ..Default::default() });
                }
            }
            match next {
                Some(after) if records.is_empty() => ask.after = after,
                _ => return Ok(pb::WalkReply { records, end: next.is_none(), is_page: true }),
            }
        }
    }

    /// Which slices an open file shows from `from` on, and only that.
    ///
    /// # Errors
    /// EBADF.
    pub fn pieces(&self, fh: Fh, from: u64) -> BoxFuture<'_, Result<pb::ReadSlicesReply, ClientError>> {
        Box::pin(async move {
            let ask = pb::ReadSlicesQuery {
                ino: self.files.file(fh)?.ino.get(),
                from,
                to: from.saturating_add(RANGE_BYTES),
                ahead: 0,
            };
            let pb::ReadSlicesReply { slices, end, .. } = self.meta.query(&own_creds(), ask).await?.reply;
            let bare = |pb::Piece { chunk, chunk_offset, len, slice_id, slice_offset, .. }| pb::Piece {
                chunk,
                chunk_offset,
                len,
                slice_id,
                slice_offset,
                ..pb::Piece::default()
            };
            Ok(pb::ReadSlicesReply { slices: slices.into_iter().map(bare).collect(), end, ..Default::default() })
        })
    }
}
