//! `holdfast diff` and `holdfast warmup`: the mount walks a tree by itself, so no name costs a request of the kernel.
//!
//! Invariant: the kernel checks nothing below the top, so the walk checks each directory and file for its caller.
//!
//! These commands have no session, so they fetch the results by ioctl, 8 KiB at a time. For `diff`, the mount sends the
//! digest of each name, and the command merges two such streams. For `warmup`, the mount reads files of up to 4 MiB by
//! itself. It leaves larger files, symbolic links and everything that fails to the command, which opens them as any
//! program does.
//!
//! The mount does not walk in these cases. `diff` then gets one directory at a time, and `warmup` lists directories
//! through the kernel:
//!
//! - The mount or the caller has too many walks already.
//! - The caller is root without `CAP_DAC_OVERRIDE` and `CAP_DAC_READ_SEARCH`, or the mount cannot see it in `/proc`.
//! - For `warmup`, a mount point or another of its paths lies below the directory.
//!
//! A walk ends early if it fails, or if a new server takes the mount over. `diff` then begins another one behind its
//! last name, and `warmup` repeats its pass.

use super::compare::{cookie_before, is_behind, is_compared};
use crate::permissions::privileges::{DAC_OVERRIDE, DAC_READ_SEARCH};
use crate::permissions::{R_OK, X_OK};
use crate::process::{self, Status};
use crate::tree_walks::Records;
use crate::{Caller, Fh, Vfs};
use futures::future::BoxFuture;
use futures::{TryStreamExt, stream};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Aim;
use holdfast_meta::Meta;
use holdfast_meta::walk::{Step, Walk};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind, ListingDetail};
use std::sync::Arc;

/// A warmup leaves larger files to the command, whose reads have read-ahead.
const WARMED_BYTES_MAX: u64 = 4 << 20;
/// Files that a warmup reads at the same time.
const WARMED_FILES_MAX: usize = 128;
/// It also leaves a directory with a longer path to the command, so that each path fits into a reply.
const PATH_BYTES_MAX: usize = 2048;

/// A root that /proc does not show with a capability to read all files.
fn is_weak_root(caller: &Caller) -> bool {
    let status = || process::has_own_proc().then(|| Status::read(caller.pid).ok()).flatten();
    caller.uid == 0 && !caller.has_any(status().as_ref(), DAC_OVERRIDE | DAC_READ_SEARCH)
}

impl Vfs {
    /// Begins a walk over the digests below an open directory. If the mount cannot walk for this caller now, the reply
    /// is a page of the directory's own names.
    ///
    /// # Errors
    /// EBADF, EACCES.
    pub fn begin_diff_walk(
        self: &Arc<Self>,
        caller: Caller,
        fh: Fh,
        request: pb::DiffWalkRequest,
    ) -> BoxFuture<'_, Result<pb::WalkReply, ClientError>> {
        Box::pin(async move {
            let top = self.files.dir(fh)?.ino;
            if !request.wants_page && self.check_walker(caller, top).await.is_ok() {
                let behind = request.behind.clone();
                let walk = Walk::new(self.meta.clone(), caller.creds(), top.get(), ListingDetail::Digests);
                let walk = walk.after(cookie_before(&behind));
                let vfs = self.clone();
                let begun = self.tree_walks.begin(fh, caller.uid, |records| async move {
                    let may_enter = |dir| vfs.may_use(&caller, Some(dir), R_OK | X_OK);
                    list_digests(&vfs.meta, walk, &behind, records, may_enter, |_, _| {}).await
                });
                if begun.is_ok() {
                    return Ok(pb::WalkReply::default());
                }
            }
            self.digests(caller, top, &request.behind).await
        })
    }

    /// Begins a walk that does the small files below an open directory.
    ///
    /// # Errors
    /// EBADF, EACCES, EBUSY. EPERM: only the kernel can tell what this caller may read.
    pub fn begin_warmup_walk(
        self: &Arc<Self>,
        caller: Caller,
        fh: Fh,
        request: pb::WarmupWalkRequest,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let aim = pb::CacheAim::try_from(request.aim).map_err(|_| FsErrno::Inval)?;
            let top = self.files.dir(fh)?.ino;
            self.check_walker(caller, top).await?;
            let walk = Walk::new(self.meta.clone(), caller.creds(), top.get(), ListingDetail::Pieces);
            let warmup = Warmup { vfs: self.clone(), caller, aim: aim.into() };
            let files_max = request.files_max as usize;
            self.tree_walks.begin(fh, caller.uid, |records| async move { warmup.run(walk, files_max, records).await })
        })
    }

    /// # Errors
    /// EACCES: the caller may not list the top. EPERM: only the kernel can tell what this caller may read.
    async fn check_walker(&self, caller: Caller, top: Ino) -> Result<(), ClientError> {
        if is_weak_root(&caller) || self.permissions.cannot_see(&caller) {
            return Err(FsErrno::Perm.into());
        }
        self.access(caller, top, R_OK | X_OK).await
    }

    /// The records that follow those that the command has received.
    ///
    /// # Errors
    /// ESTALE: the walk cannot go on.
    pub fn continue_walk(&self, fh: Fh, received_count: u64) -> BoxFuture<'_, Result<pb::WalkReply, ClientError>> {
        Box::pin(async move { self.tree_walks.take(fh, received_count).await })
    }

    pub(super) async fn may_use(
        &self,
        caller: &Caller,
        attr: Option<pb::Attr>,
        wanted: u32,
    ) -> Result<bool, ClientError> {
        let Some(attr) = attr else { return Ok(false) };
        Ok(caller.uid == 0 || self.permissions.allows(caller, &attr, wanted).await?)
    }
}

/// Sends the digest of each name, except for those of the top up to `behind`. `complete` may add to a digest, and gets
/// the directory of its name.
pub(super) async fn list_digests<F: Future<Output = Result<bool, ClientError>>>(
    meta: &Meta,
    mut walk: Walk,
    behind: &[u8],
    records: Records,
    may_enter: impl Fn(pb::Attr) -> F,
    complete: impl Fn(&mut pb::Digest, u64),
) -> Result<(), ClientError> {
    let failure = |depth, errno: FsErrno| pb::WalkRecord { depth, errno: errno.number(), ..Default::default() };
    while let Some(step) = walk.next_step().await? {
        let open_count = walk.way().len() as u32;
        let entry = match step {
            Step::Entry(_, entry) => entry,
            Step::End { was_removed: false, .. } => continue,
            Step::End { was_removed: true, .. } => {
                records.send(failure(open_count, FsErrno::Stale)).await?;
                continue;
            }
        };
        // Nodes of 0.9 give none to the holder of a token.
        let mut digest = pb::Digest { name: entry.name, ..entry.digest.ok_or(FsErrno::NoData)? };
        if !is_compared(meta, &digest).await? || (open_count == 1 && !is_behind(&digest.name, behind)) {
            continue;
        }
        complete(&mut digest, walk.way().next_back().unwrap_or_default());
        let is_dir = digest.kind() == FileKind::Directory;
        records.send(pb::WalkRecord { depth: open_count - 1, digest: Some(digest), ..Default::default() }).await?;
        if !is_dir {
            continue;
        }
        if let Some(attr) = entry.attr
            && may_enter(attr).await?
        {
            walk.enter(entry.ino);
        } else {
            records.send(failure(open_count, FsErrno::Access)).await?;
        }
    }
    Ok(())
}

/// Does the small files of a tree. All else is left to the command, which also finds the causes of errors.
struct Warmup {
    vfs: Arc<Vfs>,
    caller: Caller,
    aim: Aim,
}

impl Warmup {
    async fn run(&self, walk: Walk, files_max: usize, records: Records) -> Result<(), ClientError> {
        let records = &records;
        let entries = stream::try_unfold(walk, |mut walk| async move {
            Ok::<_, ClientError>(self.next(&mut walk).await?.map(|found| (found, walk)))
        });
        let visit = |(path, entry): (Vec<u8>, pb::ListedEntry)| async move {
            let left = || pb::WalkRecord { left_path: path.into(), ..Default::default() };
            records.send(self.warm(entry).await.unwrap_or_else(left)).await
        };
        entries.try_for_each_concurrent(files_max.clamp(1, WARMED_FILES_MAX), visit).await
    }

    /// The next file, symbolic link, or directory that the walk does not enter.
    async fn next(&self, walk: &mut Walk) -> Result<Option<(Vec<u8>, pb::ListedEntry)>, ClientError> {
        while let Some(step) = walk.next_step().await? {
            let Step::Entry(path, entry) = step else { continue };
            match entry.kind() {
                FileKind::Regular | FileKind::Symlink => return Ok(Some((path, entry))),
                FileKind::Directory
                    if !self.vfs.is_unlisted(&entry.name, entry.kind(), Ino::new(entry.ino)).await? =>
                {
                    if path.len() > PATH_BYTES_MAX || !self.vfs.may_use(&self.caller, entry.attr, R_OK | X_OK).await? {
                        return Ok(Some((path, entry)));
                    }
                    walk.enter(entry.ino);
                }
                _ => {}
            }
        }
        Ok(None)
    }

    /// None: it is left to the command.
    async fn warm(&self, entry: pb::ListedEntry) -> Option<pb::WalkRecord> {
        let pieces = entry.pieces?.all;
        let size = entry.attr?.size;
        if size > WARMED_BYTES_MAX || self.vfs.may_use(&self.caller, entry.attr, R_OK).await != Ok(true) {
            return None;
        }
        let near = self.vfs.data.near_pieces(Ino::new(entry.ino), size, pieces, self.aim).await.ok()?;
        Some(pb::WalkRecord { cached_bytes: near.near, bytes: near.total, ..Default::default() })
    }
}
