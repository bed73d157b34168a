//! The regular files of a tree, for commands that work on many of them at a time.

use crate::volume::tree::Tree;
use bytes::Bytes;
use futures::stream::{self, Stream};
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_meta::walk::{Step, Walk};
use holdfast_proto::limits::IMPORTS_MAX;
use holdfast_proto::pb::{FileKind, ListingDetail};

/// The regular files below a directory, in batches, each with its inode and its path.
pub fn files(tree: &Tree, top: u64) -> impl Stream<Item = Result<Vec<(u64, Bytes)>, ClientError>> {
    let walk = Walk::new(tree.meta.clone().into(), (*own_creds()).clone(), top, ListingDetail::Names);
    stream::try_unfold(walk, async |mut walk| {
        let mut files = Vec::new();
        while files.len() < IMPORTS_MAX
            && let Some(step) = walk.next_step().await?
        {
            let Step::Entry(path, entry) = step else { continue };
            match entry.kind() {
                FileKind::Directory => walk.enter(entry.ino),
                FileKind::Regular => files.push((entry.ino, path.into())),
                _ => {}
            }
        }
        Ok((!files.is_empty()).then_some((files, walk)))
    })
}
