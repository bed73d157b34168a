//! Files by path and by name, as one caller sees them. On a mount, the kernel and the programs do this part. The
//! library, the gateway, the CSI driver and the commands all do it here.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_meta::pages::Pages;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_vfs::path::Follow;
use holdfast_vfs::{AskedMode, Caller, NameInDir, RequestContext, Vfs};
use std::time::Duration;

/// How often a path is followed, if somebody keeps replacing what it leads to.
pub(crate) const TRIES_MAX: u32 = 16;
/// Pause while the volume has too many clones under way.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// Bytes of a page of entries.
const PAGE_BYTES: u32 = 256 << 10;
/// The same for a reader whose first entry mostly ends its search.
const FIRST_PAGE_BYTES: u32 = 512;

type Reply<'a, T> = BoxFuture<'a, Result<T, ClientError>>;
/// The entries of a directory, in no useful order.
pub type Entries = BoxStream<'static, Result<pb::DirEntry, ClientError>>;

/// A volume, and the caller whose permissions count.
#[derive(Clone, Copy)]
pub struct Paths<'a> {
    vfs: &'a Vfs,
    caller: Caller,
}

/// None: there is no such name, or its directory is gone.
///
/// # Errors
/// All others.
pub fn or_none<T>(found: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match found {
        Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::Stale)) => Ok(None),
        found => found.map(Some),
    }
}

impl<'a> Paths<'a> {
    pub fn new(vfs: &'a Vfs, caller: Caller) -> Paths<'a> {
        Paths { vfs, caller }
    }

    /// The file or directory at a path that begins at `top`.
    pub fn find(self, top: Ino, names: &'a [Bytes], follow: Follow) -> Reply<'a, pb::Attr> {
        Box::pin(while_stale(move || self.vfs.find(self.caller, top, names, follow)))
    }

    /// The same for a directory. ENOTDIR: it is something else.
    pub fn find_dir(self, top: Ino, names: &'a [Bytes], follow: Follow) -> Reply<'a, Ino> {
        Box::pin(while_stale(move || self.vfs.find_dir(self.caller, top, names, follow)))
    }

    /// None: there is no such name, or its directory is gone.
    pub fn lookup(self, at: NameInDir) -> Reply<'a, Option<pb::Attr>> {
        Box::pin(async move { or_none(self.vfs.lookup(self.caller, at.parent, at.name).await) })
    }

    /// Makes a directory. EEXIST: the name is taken.
    pub fn create_dir(self, at: NameInDir, mode: AskedMode) -> Reply<'a, pb::Attr> {
        self.vfs.mkdir(RequestContext::NONE, self.caller, at.parent, at.name, mode)
    }

    /// Makes a directory if it is missing. Returns it, and whether this call has made it. ENOTDIR: something else has
    /// the name.
    pub fn ensure_dir(self, at: NameInDir, mode: AskedMode) -> Reply<'a, (pb::Attr, bool)> {
        Box::pin(async move {
            loop {
                match self.lookup(at.clone()).await? {
                    Some(found) if found.kind() == FileKind::Directory => return Ok((found, false)),
                    Some(_) => return Err(FsErrno::NotDir.into()),
                    None => {}
                }
                match self.create_dir(at.clone(), mode).await {
                    Err(ClientError::Refused(FsErrno::Exist)) => {}
                    made => return Ok((made?, true)),
                }
            }
        })
    }

    /// Makes the missing directories of a path that begins at `top`, and returns the last one.
    pub fn ensure_dirs(self, top: Ino, names: &'a [Bytes], follow: Follow, mode: AskedMode) -> Reply<'a, Ino> {
        Box::pin(async move {
            let mut parent = top;
            for (count, name) in (1..).zip(names) {
                let path = &names[..count];
                parent = match self.find_dir(top, path, follow).await {
                    Err(ClientError::Refused(FsErrno::NoEnt)) => {
                        match self.create_dir(NameInDir { parent, name: name.clone() }, mode).await {
                            Ok(made) => made.ino(),
                            Err(ClientError::Refused(FsErrno::Exist)) => self.find_dir(top, path, follow).await?,
                            Err(error) => return Err(error),
                        }
                    }
                    found => found?,
                };
            }
            Ok(parent)
        })
    }

    /// `flags`: those of renameat2(2).
    pub fn rename(self, from: NameInDir, to: NameInDir, flags: u32) -> Reply<'a, ()> {
        self.vfs.rename(RequestContext::NONE, self.caller, from, to, flags, None)
    }

    /// Removes an empty directory.
    pub fn remove_dir(self, at: NameInDir) -> Reply<'a, ()> {
        self.vfs.rmdir(RequestContext::NONE, self.caller, at.parent, at.name)
    }

    /// Removes a name with all that is below it, also snapshots. Returns the number of files and directories that this
    /// call has removed. It is no error if somebody else was quicker.
    pub fn remove_all(self, at: NameInDir) -> Reply<'a, u64> {
        Box::pin(async move {
            let mut count = 0;
            loop {
                let step = self.vfs.remove_tree(RequestContext::NONE, self.caller, at.parent, at.name.clone());
                let Some(removed) = or_none(step.await)? else { return Ok(count) };
                count += removed.count;
                if removed.is_done {
                    return Ok(count);
                }
            }
        })
    }

    /// Clones a file or directory, and waits until the copy is whole. EEXIST: the name is taken.
    pub fn clone_tree(self, source: Ino, to: NameInDir, read_only: bool) -> Reply<'a, pb::CloneReply> {
        Box::pin(async move {
            let op = pb::BeginCloneOp { ino: source.get(), parent: to.parent.get(), name: to.name, read_only };
            let mut id = 0;
            loop {
                match self.vfs.clone_tree(RequestContext::NONE, self.caller, op.clone(), id).await {
                    Ok(step) if step.is_whole => return Ok(step),
                    Ok(step) => id = step.id,
                    Err(ClientError::Refused(FsErrno::Busy)) if id == 0 => tokio::time::sleep(BUSY_PAUSE).await,
                    Err(error) => return Err(error),
                }
            }
        })
    }

    /// Lists a directory. One that is gone has no entries. The permission to read it is not checked.
    pub fn entries(self, dir: Ino, with_attrs: bool) -> Entries {
        self.list(Pages::new(dir.get(), PAGE_BYTES, with_attrs))
    }

    /// The same, for a reader that needs only the first few.
    pub fn first_entries(self, dir: Ino) -> Entries {
        self.list(Pages::new(dir.get(), FIRST_PAGE_BYTES, false))
    }

    fn list(self, pages: Pages) -> Entries {
        let start = (self.vfs.meta().clone(), self.caller.creds(), pages);
        let pages = stream::try_unfold(start, |(meta, creds, mut pages)| async move {
            let page = or_none(pages.next(&meta, &creds).await)?.filter(|page| !page.is_empty());
            pages.bytes_max = PAGE_BYTES;
            Ok::<_, ClientError>(page.map(|page| (stream::iter(page.into_iter().map(Ok)), (meta, creds, pages))))
        });
        pages.try_flatten().boxed()
    }
}

/// Repeats a walk that has found an inode and then missed it, as the kernel does.
async fn while_stale<'a, T>(walk: impl Fn() -> Reply<'a, T>) -> Result<T, ClientError> {
    for _ in 1..TRIES_MAX {
        match walk().await {
            Err(ClientError::Refused(FsErrno::Stale)) => {}
            done => return done,
        }
    }
    walk().await
}
