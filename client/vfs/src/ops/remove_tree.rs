//! `holdfast rmr`: removes a directory with all that is in it. The mount does it by itself, many names at a time, so no
//! name costs a request of the kernel.

use crate::permissions::{R_OK, W_OK, X_OK};
use crate::{Caller, NameInDir, RequestContext, Vfs};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::walk::{Page, Search};
use holdfast_proto::FsErrno;
use holdfast_proto::limits::UNLINKS_MAX;
use holdfast_proto::pb::{self, FileKind, ListingDetail};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// One call takes about so long, and longer only until it has removed something. Then the caller can show how far it
/// is, and can be stopped.
const CALL_MAX: Duration = Duration::from_millis(500);
/// Requests in flight, and the names in them.
const REQUESTS_MAX: usize = 128;
const NAMES_MAX: usize = 16 * UNLINKS_MAX;

/// What one call has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    pub count: u64,
    /// Nothing is left.
    pub is_done: bool,
}

/// A directory that is being emptied.
struct Dir {
    at: NameInDir,
    /// Its subdirectories, and one more until it is listed to the end.
    awaited_count: usize,
}

struct Call<'a> {
    vfs: &'a Vfs,
    cx: RequestContext<'a>,
    caller: Caller,
    keeps_snapshots: bool,
    count: AtomicU64,
    names: Semaphore,
}

/// None: somebody else has removed the name, or its directory.
fn unless_gone<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt)) => Ok(None),
        result => result.map(Some),
    }
}

impl Vfs {
    /// Removes as much of a tree as can be done in one call.
    ///
    /// # Errors
    /// ENOENT. EACCES, EPERM: something in it is not the caller's. EROFS.
    pub fn remove_tree<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        parent: Ino,
        name: Bytes,
    ) -> BoxFuture<'a, Result<Removed, ClientError>> {
        Box::pin(async move { Call::new(self, cx, caller).run(NameInDir { parent, name }).await })
    }

    /// The same, but a snapshot is refused with EROFS.
    ///
    /// # Errors
    /// Those of `remove_tree`.
    pub fn remove_tree_without_snapshots(
        &self,
        caller: Caller,
        at: NameInDir,
    ) -> BoxFuture<'_, Result<Removed, ClientError>> {
        Box::pin(async move {
            Call { keeps_snapshots: true, ..Call::new(self, RequestContext::NONE, caller) }.run(at).await
        })
    }
}

impl<'a> Call<'a> {
    fn new(vfs: &'a Vfs, cx: RequestContext<'a>, caller: Caller) -> Self {
        Call { vfs, cx, caller, keeps_snapshots: false, count: AtomicU64::new(0), names: Semaphore::new(NAMES_MAX) }
    }

    async fn run(&self, at: NameInDir) -> Result<Removed, ClientError> {
        let Call { vfs, cx, caller, .. } = *self;
        vfs.writable()?;
        // The kernel does not see these operations, so it has checked nothing.
        if !vfs.permissions.allows(&caller, &vfs.attributes.fresh_attr(&caller, at.parent).await?, W_OK | X_OK).await? {
            return Err(FsErrno::Access.into());
        }
        let top = vfs.lookup(caller, at.parent, at.name.clone()).await?;
        if top.kind() != FileKind::Directory {
            vfs.unlink(cx, caller, at, None).await?;
            return Ok(Removed { count: 1, is_done: true });
        }
        let is_done = !self.must_empty(&at, &top).await? || self.remove_below(at.clone(), top.ino).await?;
        if is_done {
            vfs.tell_kernel_of(at.parent, &at.name).await;
        }
        Ok(Removed { count: self.count.load(Relaxed), is_done })
    }

    /// True: the top is gone too.
    async fn remove_below(&self, at: NameInDir, top: u64) -> Result<bool, ClientError> {
        let began = Instant::now();
        let mut search = Search::new(self.vfs.meta.clone(), self.caller.creds(), top, ListingDetail::Names);
        let mut dirs = HashMap::from([(top, Dir { at, awaited_count: 1 })]);
        // Never before there is progress. Otherwise no call would get to the end of a deep tree.
        while (began.elapsed() < CALL_MAX || self.count.load(Relaxed) == 0)
            && let Some(pages) = search.next().await?
        {
            self.unlink_files(&pages).await?;
            for (page, entry) in self.subdirectories(&pages).await? {
                // One that has moved meanwhile may come twice.
                if dirs.contains_key(&entry.ino) {
                    continue;
                }
                dirs.insert(entry.ino, Dir { at: place(page, entry), awaited_count: 1 });
                dirs.entry(page.dir).and_modify(|above| above.awaited_count += 1);
                search.enter(entry.ino, page.depth + 1);
            }
            let mut done: Vec<u64> = pages.iter().filter(|page| page.is_last).map(|page| page.dir).collect();
            while !done.is_empty() {
                let empty: Vec<_> = done.into_iter().filter_map(|ino| count_down(&mut dirs, ino)).collect();
                let removals: Vec<_> = empty.iter().map(|(_, at)| self.remove_empty(at)).collect();
                let are_gone: Vec<bool> = stream::iter(removals).buffered(REQUESTS_MAX).try_collect().await?;
                let gone = || empty.iter().zip(&are_gone).filter(|(_, is_gone)| **is_gone).map(|(dir, _)| dir);
                if gone().any(|(ino, _)| *ino == top) {
                    return Ok(true);
                }
                done = gone().map(|(_, at)| at.parent.get()).collect();
            }
        }
        Ok(false)
    }

    /// The directories on these pages that must be emptied.
    async fn subdirectories<'p>(&self, pages: &'p [Page]) -> Result<Vec<(&'p Page, &'p pb::ListedEntry)>, ClientError> {
        let mut looks = Vec::new();
        for page in pages {
            for entry in page.entries.iter().filter(|entry| entry.kind() == FileKind::Directory) {
                looks.push(async move {
                    let attr =
                        entry.attr.ok_or_else(|| ClientError::Protocol("a directory has no attributes".into()))?;
                    Ok::<_, ClientError>(self.must_empty(&place(page, entry), &attr).await?.then_some((page, entry)))
                });
            }
        }
        let found: Vec<_> = stream::iter(looks).buffer_unordered(REQUESTS_MAX).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// False: the directory is gone. A snapshot goes as a whole, and an empty directory needs no rights.
    async fn must_empty(&self, at: &NameInDir, attr: &pb::Attr) -> Result<bool, ClientError> {
        let Call { vfs, cx, caller, .. } = *self;
        if attr.read_only && self.keeps_snapshots {
            return Err(FsErrno::ROFs.into());
        }
        if attr.read_only {
            let op = pb::RemoveSnapshotOp { parent: at.parent.get(), name: at.name.clone() };
            unless_gone(vfs.remove_name(cx, &caller, op).await)?;
            self.removed(1);
            return Ok(false);
        }
        if unless_gone(vfs.permissions.allows(&caller, attr, R_OK | W_OK | X_OK).await)? == Some(true) {
            return Ok(true);
        }
        if self.remove_empty(at).await? { Ok(false) } else { Err(FsErrno::Access.into()) }
    }

    async fn unlink_files(&self, pages: &[Page]) -> Result<(), ClientError> {
        let mut removals = Vec::new();
        for page in pages {
            let files = page.entries.iter().filter(|entry| entry.kind() != FileKind::Directory);
            let names: Vec<Bytes> = files.map(|file| file.name.clone()).collect();
            removals.extend(names.chunks(UNLINKS_MAX).map(|some| self.unlink_all(Ino::new(page.dir), some.to_vec())));
        }
        stream::iter(removals).buffer_unordered(REQUESTS_MAX).try_collect().await
    }

    /// Others may remove the same names meanwhile.
    async fn unlink_all(&self, parent: Ino, mut names: Vec<Bytes>) -> Result<(), ClientError> {
        let Call { vfs, cx, caller, .. } = *self;
        let _share = self.names.acquire_many(names.len() as u32).await;
        while !names.is_empty() {
            let done = if let [name] = &names[..] {
                vfs.unlink(cx, caller, NameInDir { parent, name: name.clone() }, None).await.map(|()| 1)
            } else {
                let op = pb::UnlinkManyOp { parent: parent.get(), names: names.clone(), remover: vfs.remover(&caller) };
                vfs.remove_names(cx, &caller, op, |reply| reply.orphans.clone()).await.map(|reply| reply.done as usize)
            };
            let done = unless_gone(done)?.unwrap_or(1).clamp(1, names.len());
            self.removed(done);
            names.drain(..done);
        }
        Ok(())
    }

    /// False: something is in it. The next call finds it.
    async fn remove_empty(&self, at: &NameInDir) -> Result<bool, ClientError> {
        match unless_gone(self.vfs.rmdir(self.cx, self.caller, at.parent, at.name.clone()).await) {
            Ok(_) => {
                self.removed(1);
                Ok(true)
            }
            Err(ClientError::Refused(FsErrno::NotEmpty)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn removed(&self, count: usize) {
        self.count.fetch_add(count as u64, Relaxed);
    }
}

fn place(page: &Page, entry: &pb::ListedEntry) -> NameInDir {
    NameInDir { parent: Ino::new(page.dir), name: entry.name.clone() }
}

/// A directory awaits one thing less. Returns it if that was the last one.
fn count_down(dirs: &mut HashMap<u64, Dir>, ino: u64) -> Option<(u64, NameInDir)> {
    let dir = dirs.get_mut(&ino)?;
    dir.awaited_count -= 1;
    if dir.awaited_count == 0 { dirs.remove(&ino).map(|dir| (ino, dir.at)) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VfsOptions;
    use crate::test_meta::{Call, FakeMeta, Said, say, say_attr, vfs};
    use holdfast_proto::pb::{mutation::Op as WireOp, query::Ask as WireAsk};

    /// Above the directory `t`, whose number is one higher, and so on down.
    const ABOVE: u64 = 100;
    const DEPTH: u64 = 12;

    /// Each of the directories has these subdirectories.
    fn say_dirs<I: IntoIterator<Item = u64>>(ask: &pb::ListingsQuery, below: impl Fn(u64) -> I) -> Said {
        let kind = FileKind::Directory as i32;
        let attr = |ino| Some(pb::Attr { ino, kind, ..Default::default() });
        let entry = |ino| pb::ListedEntry { ino, name: "t".into(), kind, attr: attr(ino), ..Default::default() };
        let page = |dir| pb::Listing { entries: below(dir).into_iter().map(entry).collect(), end: true };
        say(&pb::ListingsReply { listings: ask.starts.iter().map(|start| page(start.ino)).collect() })
    }

    #[tokio::test]
    async fn a_tree_that_another_client_removes_meanwhile_is_no_error() {
        for gone_at in 0..4 {
            let calls = AtomicU64::new(0);
            let attr = |ino| say_attr(pb::Attr { ino, kind: FileKind::Directory as i32, ..pb::Attr::default() });
            let meta = FakeMeta::new(move |call| match call {
                Call::Ask(WireAsk::Getattr(ask)) if ask.ino == ABOVE => attr(ABOVE),
                Call::Ask(WireAsk::Lookup(_)) => attr(ABOVE + 1),
                _ if calls.fetch_add(1, Relaxed) >= gone_at => Err(FsErrno::Stale.into()),
                Call::Ask(WireAsk::Listings(_)) => {
                    let entry = |name: &'static str| pb::ListedEntry { name: name.into(), ..Default::default() };
                    let page = pb::Listing { entries: ["a", "b", "c"].map(entry).into(), end: true };
                    say(&pb::ListingsReply { listings: vec![page] })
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
            // Each directory in the top has an empty one.
            Call::Ask(WireAsk::Listings(ask)) => say_dirs(ask, |dir| {
                let steps = if dir == top { 1..=width } else { width..=width * u64::from(dir <= top + width) };
                steps.map(move |step| dir + step)
            }),
            Call::Op(WireOp::Rmdir(op)) if op.parent > top => say(&pb::RemovedReply::default()),
            Call::Op(WireOp::Rmdir(_)) => Err(FsErrno::NotEmpty.into()),
            other => unreachable!("{other:?}"),
        });
        let removed = vfs(&meta, VfsOptions::default())
            .remove_tree(RequestContext::NONE, Caller::ROOT, Ino::new(ABOVE), "t".into())
            .await;
        assert!(matches!(removed, Ok(Removed { count: 1.., is_done: false })), "{removed:?}");
    }

    #[tokio::test]
    async fn a_tree_too_deep_for_the_time_of_a_call_is_removed_all_the_same() {
        let deepest = AtomicU64::new(ABOVE + DEPTH);
        let attr = |ino| say_attr(pb::Attr { ino, kind: FileKind::Directory as i32, ..pb::Attr::default() });
        let meta = FakeMeta::new(move |call| match call {
            Call::Ask(WireAsk::Getattr(ask)) => attr(ask.ino),
            Call::Ask(WireAsk::Lookup(ask)) => attr(ask.parent + 1),
            Call::Ask(WireAsk::Listings(ask)) => {
                std::thread::sleep(CALL_MAX / (DEPTH as u32 - 4));
                say_dirs(ask, |dir| Some(dir + 1).filter(|below| *below <= deepest.load(Relaxed)))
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
