//! `holdfast rmr`: removes a directory with all that is in it. The mount does it by itself, many names at a time, so no
//! name costs a request of the kernel.

use crate::permissions::{R_OK, W_OK, X_OK};
use crate::{Caller, NameInDir, RequestContext, Vfs};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_meta::MetaApi;
use holdfast_meta::pages::Pages;
use holdfast_proto::FsErrno;
use holdfast_proto::limits::UNLINKS_MAX;
use holdfast_proto::pb::{self, FileKind};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// One call takes about so long, and longer only until it has removed something. Then the caller can show how far it
/// is, and can be stopped.
const CALL_MAX: Duration = Duration::from_millis(500);
/// Directories and, in each of them, names at the same time.
const DIRS_MAX: usize = 8;
const NAMES_MAX: usize = 32;
/// Batches of files that are removed from one directory at the same time.
const BATCHES_MAX: usize = 2;
/// Directories that one call takes at each depth. After FOUND_MAX in all, it takes only NAMES_MAX.
const LEVEL_MAX: usize = 1_000;
const FOUND_MAX: usize = 100_000;
const PAGE_BYTES: u32 = 256 << 10;

/// What one call has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    pub count: u64,
    /// Nothing is left.
    pub is_done: bool,
}

struct Call {
    began: Instant,
    count: AtomicU64,
}

impl Call {
    fn removed(&self, count: usize) {
        self.count.fetch_add(count as u64, Relaxed);
    }

    /// Never before there is progress. Otherwise no call would get to the end of a deep tree.
    fn is_over(&self) -> bool {
        self.began.elapsed() > CALL_MAX && self.count.load(Relaxed) > 0
    }
}

#[derive(Clone, Debug)]
struct Dir {
    parent: Ino,
    name: Bytes,
    ino: Ino,
}

/// None: somebody else has removed the name, or its directory.
fn unless_gone<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt)) => Ok(None),
        result => result.map(Some),
    }
}

impl<M: MetaApi> Vfs<M> {
    /// Removes as much of a tree as can be done in one call.
    ///
    /// # Errors
    /// ENOENT. EACCES, EPERM: something in it is not the caller's. EROFS.
    pub async fn remove_tree(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        parent: Ino,
        name: Bytes,
    ) -> Result<Removed, ClientError> {
        self.writable()?;
        let call = &Call { began: Instant::now(), count: AtomicU64::new(0) };
        // The kernel does not see these operations, so it has checked nothing.
        if !self.permissions.allows(&caller, &self.attributes.fresh_attr(&caller, parent).await?, W_OK | X_OK).await? {
            return Err(FsErrno::Access.into());
        }
        let top = self.lookup(caller, parent, name.clone()).await?;
        if top.kind() != FileKind::Directory {
            self.unlink(cx, caller, NameInDir { parent, name }, None).await?;
            return Ok(Removed { count: 1, is_done: true });
        }
        let (mut levels, mut found) = (vec![vec![Dir { parent, name: name.clone(), ino: Ino::new(top.ino) }]], 0);
        while let Some(level) = levels.last().filter(|level| !level.is_empty()).cloned() {
            let emptied = stream::iter(level).map(|dir| self.remove_files(cx, caller, dir, call));
            let below: Vec<Vec<Dir>> = emptied.buffer_unordered(DIRS_MAX).try_collect().await?;
            // Never none: only the deepest directories can go.
            let room = if found < FOUND_MAX { LEVEL_MAX } else { NAMES_MAX };
            let below: Vec<Dir> = below.into_iter().flatten().take(room).collect();
            found += below.len();
            levels.push(below);
        }
        let mut is_done = false;
        for dir in levels.into_iter().rev().map(stream::iter) {
            let removals = dir.map(|dir| self.remove_empty(cx, caller, dir, call));
            let removed: Vec<bool> = removals.buffer_unordered(NAMES_MAX).try_collect().await?;
            is_done = removed.iter().all(|is_gone| *is_gone);
        }
        if is_done {
            self.tell_kernel_of(parent, &name).await;
        }
        Ok(Removed { count: call.count.load(Relaxed), is_done })
    }

    /// Removes what is in a directory, without its directories, and returns those. A snapshot goes as a whole.
    async fn remove_files(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        dir: Dir,
        call: &Call,
    ) -> Result<Vec<Dir>, ClientError> {
        let (Dir { parent, name, ino }, mut dirs) = (dir, Vec::new());
        if call.is_over() {
            return Ok(dirs);
        }
        let Some(attr) = unless_gone(self.attributes.fresh_attr(&caller, ino).await)? else { return Ok(dirs) };
        if attr.read_only {
            return unless_gone(
                self.remove_name(cx, &caller, pb::RemoveSnapshotOp { parent: parent.get(), name }).await,
            )
            .map(|_| dirs);
        }
        if !self.permissions.allows(&caller, &attr, R_OK | W_OK | X_OK).await? {
            // An empty one goes without these rights.
            return match unless_gone(self.rmdir(cx, caller, parent, name).await) {
                Err(ClientError::Refused(FsErrno::NotEmpty)) => Err(FsErrno::Access.into()),
                removed => removed.map(|_| dirs),
            };
        }
        let mut pages = Pages::new(ino.get(), PAGE_BYTES, false);
        loop {
            let Some(page) = unless_gone(pages.next(&*self.meta, &caller.creds()).await)? else { return Ok(dirs) };
            let (below, files): (Vec<_>, Vec<_>) =
                page.into_iter().partition(|entry| entry.kind() == FileKind::Directory);
            dirs.extend(below.into_iter().map(|entry| Dir { parent: ino, ino: entry.ino(), name: entry.name }));
            let removals: Vec<_> =
                files.chunks(UNLINKS_MAX).map(|some| self.unlink_all(cx, caller, ino, some, call)).collect();
            stream::iter(removals).buffer_unordered(BATCHES_MAX).try_collect::<()>().await?;
            if pages.is_over() || dirs.len() >= LEVEL_MAX || call.is_over() {
                return Ok(dirs);
            }
        }
    }

    /// Others may remove the same names meanwhile.
    async fn unlink_all(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        parent: Ino,
        mut files: &[pb::DirEntry],
        call: &Call,
    ) -> Result<(), ClientError> {
        while !files.is_empty() {
            let done = if let [file] = files {
                self.unlink(cx, caller, NameInDir { parent, name: file.name.clone() }, None).await.map(|()| 1)
            } else {
                let op = pb::UnlinkManyOp {
                    parent: parent.get(),
                    names: files.iter().map(|file| file.name.clone()).collect(),
                };
                self.remove_names(cx, &caller, op, |reply| reply.orphans.clone()).await.map(|reply| reply.done as usize)
            };
            let done = unless_gone(done)?.unwrap_or(1).clamp(1, files.len());
            call.removed(done);
            files = &files[done..];
        }
        Ok(())
    }

    /// False: something is in it. The next call finds it.
    async fn remove_empty(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        dir: Dir,
        call: &Call,
    ) -> Result<bool, ClientError> {
        match unless_gone(self.rmdir(cx, caller, dir.parent, dir.name).await) {
            Ok(_) => {
                call.removed(1);
                Ok(true)
            }
            Err(ClientError::Refused(FsErrno::NotEmpty)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VfsOptions;
    use crate::test_meta::{Call, FakeMeta, say, say_attr, vfs};
    use holdfast_proto::pb::{mutation::Op as WireOp, query::Ask as WireAsk};

    /// Above the directory `t`, whose number is one higher, and so on down.
    const ABOVE: u64 = 100;
    const DEPTH: u64 = 12;

    #[tokio::test]
    async fn a_tree_that_another_client_removes_meanwhile_is_no_error() {
        for gone_at in 0..4 {
            let calls = AtomicU64::new(0);
            let attr = |ino| say_attr(pb::Attr { ino, kind: FileKind::Directory as i32, ..pb::Attr::default() });
            let meta = FakeMeta::new(move |call| match call {
                Call::Ask(WireAsk::Getattr(ask)) if ask.ino == ABOVE => attr(ABOVE),
                Call::Ask(WireAsk::Lookup(_)) => attr(ABOVE + 1),
                _ if calls.fetch_add(1, Relaxed) >= gone_at => Err(FsErrno::Stale.into()),
                Call::Ask(WireAsk::Getattr(ask)) => attr(ask.ino),
                Call::Ask(WireAsk::Readdir(_)) => {
                    let entries = ["a", "b", "c"].map(|name| pb::DirEntry { name: name.into(), ..Default::default() });
                    say(&pb::ReaddirReply { entries: entries.into(), end: true })
                }
                Call::Op(WireOp::UnlinkMany(_)) => say(&pb::UnlinkManyReply { done: 1, orphans: vec![] }),
                other => unreachable!("{other:?}"),
            });
            let removed = vfs(&meta, VfsOptions::default())
                .remove_tree(RequestContext::NONE, Caller::ROOT, Ino::new(ABOVE), "t".into())
                .await;
            assert_eq!(removed.map(|removed| removed.is_done), Ok(true), "request {gone_at}");
        }
    }

    #[tokio::test]
    async fn each_call_removes_something_of_a_wide_tree() {
        let (top, width) = (ABOVE + 1, 10_000);
        let attr = |ino| say_attr(pb::Attr { ino, kind: FileKind::Directory as i32, ..pb::Attr::default() });
        let meta = FakeMeta::new(move |call| match call {
            Call::Ask(WireAsk::Getattr(ask)) => attr(ask.ino),
            Call::Ask(WireAsk::Lookup(_)) => attr(top),
            Call::Ask(WireAsk::Readdir(ask)) => {
                // Each directory in the top has an empty one.
                let below = if ask.ino == top { 1..=width } else { width..=width * u64::from(ask.ino <= top + width) };
                let (name, kind) = (Bytes::from_static(b"t"), FileKind::Directory as i32);
                let entry = |step| pb::DirEntry { ino: ask.ino + step, name: name.clone(), kind, ..Default::default() };
                say(&pb::ReaddirReply { entries: below.map(entry).collect(), end: true })
            }
            Call::Op(WireOp::Rmdir(op)) if op.parent > top => say(&pb::RemovedReply::default()),
            Call::Op(WireOp::Rmdir(_)) => Err(FsErrno::NotEmpty.into()),
            other => unreachable!("{other:?}"),
        });
        let removed = vfs(&meta, VfsOptions::default())
            .remove_tree(RequestContext::NONE, Caller::ROOT, Ino::new(ABOVE), "t".into())
            .await;
        assert_eq!(removed, Ok(Removed { count: LEVEL_MAX as u64, is_done: false }));
    }

    #[tokio::test]
    async fn a_tree_too_deep_for_the_time_of_a_call_is_removed_all_the_same() {
        let deepest = AtomicU64::new(ABOVE + DEPTH);
        let attr = |ino| say_attr(pb::Attr { ino, kind: FileKind::Directory as i32, ..pb::Attr::default() });
        let meta = FakeMeta::new(move |call| match call {
            Call::Ask(WireAsk::Getattr(ask)) => attr(ask.ino),
            Call::Ask(WireAsk::Lookup(ask)) => attr(ask.parent + 1),
            Call::Ask(WireAsk::Readdir(ask)) => {
                std::thread::sleep(CALL_MAX / (DEPTH as u32 - 4));
                let (ino, name, kind) = (ask.ino + 1, Bytes::from_static(b"t"), FileKind::Directory as i32);
                let below =
                    (ino <= deepest.load(Relaxed)).then(|| pb::DirEntry { ino, name, kind, cookie: 3, attr: None });
                say(&pb::ReaddirReply { entries: below.into_iter().collect(), end: true })
            }
            Call::Op(WireOp::Rmdir(op)) if op.parent + 1 == deepest.load(Relaxed) => {
                deepest.fetch_sub(1, Relaxed);
                say(&pb::RemovedReply::default())
            }
            Call::Op(WireOp::Rmdir(_)) => Err(FsErrno::NotEmpty.into()),
            other => unreachable!("{other:?}"),
        });
        let vfs = vfs(&meta, VfsOptions::default());
        let removed =
            vfs.remove_tree(RequestContext::NONE, Caller::ROOT, Ino::new(ABOVE), Bytes::from_static(b"t")).await;
        assert_eq!(removed, Ok(Removed { count: DEPTH, is_done: true }));
    }
}
