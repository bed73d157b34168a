//! Lists the regular files below a directory of a volume, depth first. Memory grows with the depth alone.

use super::query;
use crate::tree::Tree;
use bytes::Bytes;
use futures::stream::{self, Stream};
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};

const PAGE_BYTES: u32 = 32 << 10;

/// A directory, and how far it is listed.
struct Due {
    ino: u64,
    /// Below the top, with a slash at its end.
    path: Vec<u8>,
    after: u64,
}

/// Pages of files, each with its inode and its path below `top`.
pub fn files(tree: &Tree, top: u64) -> impl Stream<Item = Result<Vec<(u64, Bytes)>, ClientError>> {
    stream::try_unfold(vec![Due { ino: top, path: Vec::new(), after: 0 }], move |mut due| async move {
        let Some(Due { ino, path, after }) = due.pop() else { return Ok(None) };
        let page = match query(tree, pb::ReaddirQuery { ino, after, bytes_max: PAGE_BYTES, with_attrs: false }).await {
            // Somebody has removed it.
            Err(ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt)) => pb::ReaddirReply::default(),
            page => page?,
        };
        let rest = page.entries.last().filter(|_| !page.end);
        due.extend(rest.map(|last| Due { ino, path: path.clone(), after: last.cookie }));
        let of_kind = |kind| page.entries.iter().filter(move |entry| entry.kind() == kind);
        let below = |dir: &pb::DirEntry| Due { ino: dir.ino, path: [&path[..], &dir.name, b"/"].concat(), after: 0 };
        due.extend(of_kind(FileKind::Directory).map(below));
        let files = of_kind(FileKind::Regular).map(|file| (file.ino, [&path[..], &file.name].concat().into()));
        Ok(Some((files.collect(), due)))
    })
}
