//! `holdfast info`, `compact` and `warmup` of one open file: its pieces and their objects, and its bytes in the caches.

use crate::{Caller, Fh, Vfs};
use futures::future::BoxFuture;
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_proto::{FsErrno, pb};

/// A layout lists this many pieces, and only counts the others. The file of a database has tens of thousands.
const LISTED_PIECES_MAX: usize = 1000;

impl Vfs {
    /// Describes an open file or directory.
    ///
    /// # Errors
    /// EBADF. EIO: the cluster does not answer.
    pub fn info(&self, caller: Caller, fh: Fh) -> BoxFuture<'_, Result<pb::InfoReply, ClientError>> {
        Box::pin(async move {
            if let Ok(dir) = self.files.dir(fh) {
                let attr = self.attributes.fresh_attr(&caller, dir.ino).await?;
                return Ok(pb::InfoReply { ino: attr.ino, read_only: attr.read_only, layout: None });
            }
            let handle = self.files.file(fh)?;
            let attr = self.attributes.fresh_attr(&caller, handle.ino).await?;
            self.data.forget_slices(handle.ino);
            let mut layout = self.layout(&caller, &attr).await?;
            layout.compacted_bytes = handle.file.compacted_bytes();
            Ok(pb::InfoReply { ino: attr.ino, read_only: attr.read_only, layout: Some(layout) })
        })
    }

    /// Compacts the next place of an open file. Returns where to go on, if anything follows.
    ///
    /// # Errors
    /// EBADF: not open for writing. EIO: the store or the cluster failed.
    pub fn compact(&self, fh: Fh, from: u64) -> BoxFuture<'_, Result<Option<u64>, ClientError>> {
        Box::pin(async move {
            let handle = self.files.file(fh)?;
            if !handle.writable {
                return Err(FsErrno::BadF.into());
            }
            self.data.compact(handle.ino, from).await
        })
    }

    /// How much of a part of an open file is in the caches of this machine.
    ///
    /// # Errors
    /// EBADF. EIO: the cluster does not answer.
    pub fn cached(&self, fh: Fh, request: pb::CachedRequest) -> BoxFuture<'_, Result<pb::CachedReply, ClientError>> {
        Box::pin(async move {
            let aim = pb::CacheAim::try_from(request.aim).map_err(|_| FsErrno::Inval)?;
            let near = self.data.near(&self.files.file(fh)?.file, request.from, aim.into()).await?;
            Ok(pb::CachedReply { next: near.next, cached_bytes: near.near, bytes: near.total })
        })
    }

    /// Frees some objects that files share, and of which little is left. Returns whether there may be more.
    ///
    /// # Errors
    /// EPERM: the caller is not root. EIO: the store or the cluster failed.
    pub fn compact_volume<'a>(&'a self, caller: &'a Caller) -> BoxFuture<'a, Result<bool, ClientError>> {
        Box::pin(async move {
            if caller.uid != 0 {
                return Err(FsErrno::Perm.into());
            }
            self.data.compact_volume().await
        })
    }

    async fn layout(&self, caller: &Caller, attr: &pb::Attr) -> Result<pb::FileLayout, ClientError> {
        let mut layout = pb::FileLayout {
            size: attr.size,
            nlink: attr.nlink,
            data_version: attr.data_version,
            ..Default::default()
        };
        let mut from = 0;
        while from < attr.size {
            let ask = pb::ReadSlicesQuery { ino: attr.ino, from, to: attr.size, ..Default::default() };
            let reply = self.meta.query(&caller.creds(), ask).await?.reply;
            if reply.end <= from {
                return Err(ClientError::Protocol(format!("no slices of inode {} from {from} on", attr.ino)));
            }
            from = reply.end;
            self.data.reach_sources(attr.ino(), &reply.slices).await?;
            for piece in reply.slices {
                layout.piece_count += 1;
                if let Some(origin) = &piece.origin {
                    *layout.imported_bytes.entry(self.source_of(origin)).or_default() += u64::from(piece.len);
                }
                if layout.pieces.len() < LISTED_PIECES_MAX {
                    layout.pieces.push(self.layout_of_piece(piece));
                }
            }
        }
        Ok(layout)
    }

    fn source_of(&self, origin: &pb::Origin) -> String {
        self.data.source_url(origin.source).unwrap_or_else(|| format!("unknown source {:016x}", origin.source))
    }

    fn layout_of_piece(&self, piece: pb::Piece) -> pb::PieceLayout {
        let mut layout = pb::PieceLayout::default();
        match &piece.origin {
            Some(origin) => layout.source_url = self.source_of(origin),
            None => layout.objects = self.data.object_keys(&piece),
        }
        // The caller may have the file open for writing alone, so it gets no inline data and no checksums.
        layout.piece = Some(pb::Piece { data: Default::default(), block_crc32c: Vec::new(), ..piece });
        layout
    }
}
