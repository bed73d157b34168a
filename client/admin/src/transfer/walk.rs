//! Walks a tree of a volume, depth first. It holds one page of each directory on the way down, and enters only the
//! directories that its user asks for.

use crate::volume::tree::Tree;
use bytes::Bytes;
use futures::stream::{self, Stream};
use holdfast_common::error::ClientError;
use holdfast_meta::pages::Pages;
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::FsErrno;
use holdfast_proto::limits::IMPORTS_MAX;
use holdfast_proto::pb::{self, FileKind};

const PAGE_BYTES: u32 = 32 << 10;

/// Paths begin below the top.
#[allow(clippy::large_enum_variant, reason = "nearly every step is an entry")]
pub enum Step {
    /// Its path has no slash at the end.
    Entry(Vec<u8>, pb::DirEntry),
    /// A directory is done. Its path ends with a slash, unless it is the top.
    End { path: Vec<u8>, was_removed: bool },
}

struct Directory {
    pages: Pages,
    path: Vec<u8>,
    page: std::vec::IntoIter<pb::DirEntry>,
}

pub struct Walk<'a> {
    meta: &'a MetaClient,
    creds: pb::Creds,
    with_attrs: bool,
    open: Vec<Directory>,
}

impl<'a> Walk<'a> {
    pub fn new(meta: &'a MetaClient, creds: pb::Creds, top: u64, with_attrs: bool) -> Walk<'a> {
        let mut walk = Walk { meta, creds, with_attrs, open: Vec::new() };
        walk.enter(top, Vec::new());
        walk
    }

    /// The entries of this directory come next. `path` ends with a slash.
    pub(crate) fn enter(&mut self, ino: u64, path: Vec<u8>) {
        self.open.push(Directory {
            pages: Pages::new(ino, PAGE_BYTES, self.with_attrs),
            path,
            page: Vec::new().into_iter(),
        });
    }

    /// The directories from the top down to that of the last entry.
    pub fn way(&self) -> impl Iterator<Item = u64> {
        self.open.iter().map(|dir| dir.pages.ino)
    }

    pub async fn next(&mut self) -> Result<Option<Step>, ClientError> {
        let Some(dir) = self.open.last_mut() else { return Ok(None) };
        let mut was_removed = false;
        if dir.page.len() == 0 {
            match dir.pages.next(self.meta, &self.creds).await {
                Err(ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt)) => was_removed = true,
                page => dir.page = page?.into_iter(),
            }
        }
        Ok(match dir.page.next() {
            Some(entry) => Some(Step::Entry([&dir.path[..], &entry.name].concat(), entry)),
            None => self.open.pop().map(|dir| Step::End { path: dir.path, was_removed }),
        })
    }
}

/// The regular files below a directory, in batches, each with its inode and its path.
pub fn files(tree: &Tree, top: u64) -> impl Stream<Item = Result<Vec<(u64, Bytes)>, ClientError>> {
    stream::try_unfold(Walk::new(&tree.meta, (*own_creds()).clone(), top, false), async |mut walk| {
        let mut files = Vec::new();
        while files.len() < IMPORTS_MAX
            && let Some(step) = walk.next().await?
        {
            let Step::Entry(path, entry) = step else { continue };
            match entry.kind() {
                FileKind::Directory => walk.enter(entry.ino, [&path[..], b"/"].concat()),
                FileKind::Regular => files.push((entry.ino, path.into())),
                _ => {}
            }
        }
        Ok((!files.is_empty()).then_some((files, walk)))
    })
}
