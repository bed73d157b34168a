//! `holdfast untrash`: lists what the trash has from a tree, and takes removals back in batches. The command chooses
//! among them (rules/src/apply/ops/untrash.rs).
//!
//! Invariant: a caller hears only of its own removals from directories below the one that it has open. Of those of
//! others, it hears only the last time. Root hears of those of all users.

use crate::permissions::rights::Rights;
use crate::permissions::{R_OK, X_OK};
use crate::tree_walks::Records;
use crate::{Caller, Fh, RequestContext, Vfs};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_meta::walk::{Step, Walk};
use holdfast_proto::listing::STARTS_MAX;
use holdfast_proto::pb::{self, FileKind, ListingDetail};
use holdfast_proto::xattr::{SKIPPED, skipped_in};
use holdfast_proto::{FsErrno, TRASH_INO};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// A longer path is cut, so that its record fits into a reply. Only people read it.
const PATH_BYTES_MAX: usize = 4096;

impl Vfs {
    /// Begins a walk over the removals below an open directory. With a `name`, it has those of that name in the
    /// directory, and those below them.
    ///
    /// # Errors
    /// EBADF, EACCES, EBUSY. EOPNOTSUPP: the cluster records no removals yet. ENODATA: the volume has no trash. EPERM:
    /// the mount may use only one directory of the volume.
    pub fn begin_trash_walk(
        self: &Arc<Self>,
        caller: Caller,
        fh: Fh,
        name: Bytes,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let top = self.files.dir(fh)?.ino;
            self.access(caller, top, R_OK | X_OK).await?;
            match self.meta.query(&own_creds(), pb::GetattrQuery { ino: TRASH_INO }).await {
                Err(ClientError::Refused(FsErrno::Stale)) => return Err(FsErrno::NoData.into()),
                Err(ClientError::Refused(FsErrno::Access)) => return Err(FsErrno::Perm.into()),
                found => drop(found?),
            }
            let vfs = self.clone();
            let of_all = Rights::of(&caller).reads_all;
            self.tree_walks.begin(fh, caller.uid, |records| async move {
                let mut search = Search { vfs, caller, of_all, records, hours: BTreeSet::new(), paths: HashMap::new() };
                if name.is_empty() {
                    search.below_live(top.get()).await?
                } else {
                    search.below_name(top.get(), name).await?
                }
                search.send_skipped().await
            })
        })
    }

    /// The caller has proven that it has `op.top` and `op.source` open.
    ///
    /// # Errors
    /// EROFS. EDQUOT: the entries together exceed the quota of a user or group, and none is back.
    pub fn untrash<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        op: pb::UntrashOp,
    ) -> BoxFuture<'a, Result<pb::UntrashReply, ClientError>> {
        Box::pin(async move {
            self.writable()?;
            let is_too_long = op.entries.len().max(op.left.len()) > holdfast_proto::limits::UNTRASHES_MAX;
            if is_too_long {
                return Err(FsErrno::Inval.into());
            }
            let op = pb::UntrashOp { of_all: Rights::of(&caller).reads_all, ..op };
            let reply = self.fence.change(cx, &caller, &caller.creds_with_groups(), op.clone()).await?.reply;
            let back = op.entries.iter().zip(&reply.errnos).filter(|(_, errno)| **errno == 0).map(|(entry, _)| entry);
            let back: Vec<_> = back.collect();
            for entry in &back {
                self.pages.drop_attr(Ino::new(entry.ino));
            }
            let names: Vec<_> = back.iter().map(|entry| (Ino::new(entry.new_parent), &entry.new_name[..])).collect();
            self.tell_kernel_of_all(&names).await;
            Ok(reply)
        })
    }
}

/// One walk.
struct Search {
    vfs: Arc<Vfs>,
    caller: Caller,
    of_all: bool,
    records: Records,
    /// Those of the removals that were sent.
    hours: BTreeSet<u64>,
    /// The directories of the present whose removals come next.
    paths: HashMap<u64, Bytes>,
}

impl Search {
    async fn below_name(&mut self, dir: u64, name: Bytes) -> Result<(), ClientError> {
        let mut ask = pb::RemovalsQuery { dirs: vec![dir], name, ..Default::default() };
        let mut tops = Vec::new();
        while !ask.dirs.is_empty() {
            tops.extend(self.send_next(&mut ask).await?);
        }
        self.below(tops).await
    }

    async fn below_live(&mut self, top: u64) -> Result<(), ClientError> {
        let mut walk = Walk::new(self.vfs.meta.clone(), self.caller.creds(), top, ListingDetail::Names);
        self.paths.insert(top, Bytes::new());
        while let Some(step) = walk.next_step().await? {
            self.records.check_wanted()?;
            let Step::Entry(mut path, entry) = step else { continue };
            let is_plain_dir = entry.kind() == FileKind::Directory && entry.attr.is_some_and(|dir| !dir.read_only);
            if !is_plain_dir || !self.vfs.may_use(&self.caller, entry.attr, R_OK | X_OK).await? {
                continue;
            }
            walk.enter(entry.ino);
            path.truncate(PATH_BYTES_MAX);
            self.paths.insert(entry.ino, path.into());
            if self.paths.len() == STARTS_MAX {
                self.below_paths().await?;
            }
        }
        self.below_paths().await
    }

    async fn below_paths(&mut self) -> Result<(), ClientError> {
        self.below(self.paths.keys().copied().collect()).await?;
        self.paths.clear();
        Ok(())
    }

    /// Sends the removals from these directories, and from the directories among those removals.
    async fn below(&mut self, mut waiting: Vec<u64>) -> Result<(), ClientError> {
        let mut ask = pb::RemovalsQuery::default();
        while !ask.dirs.is_empty() || !waiting.is_empty() {
            let room = STARTS_MAX - ask.dirs.len();
            ask.dirs.extend(waiting.drain(waiting.len().saturating_sub(room)..));
            waiting.extend(self.send_next(&mut ask).await?);
        }
        Ok(())
    }

    /// Sends one reply, and leaves in `ask` what follows it. Returns the directories among its removals.
    async fn send_next(&mut self, ask: &mut pb::RemovalsQuery) -> Result<Vec<u64>, ClientError> {
        ask.of_all = self.of_all;
        let reply = self.vfs.meta.query(&self.caller.creds(), ask.clone()).await?.reply;
        ask.dirs.drain(..ask.dirs.len().min(reply.done as usize));
        ask.after = reply.after;
        for removal in &reply.removals {
            self.hours.insert(removal.hour);
            let dir_path = self.paths.remove(&removal.dir);
            let removal = Some(Box::new(removal.clone()));
            self.records.send(pb::WalkRecord { removal, dir_path, ..Default::default() }).await?;
        }
        if reply.withheld.is_some() {
            self.records.send(pb::WalkRecord { withheld: reply.withheld, ..Default::default() }).await?;
        }
        Ok(reply.removals.iter().filter(|it| it.kind() == FileKind::Directory).map(|dir| dir.ino).collect())
    }

    async fn send_skipped(&self) -> Result<(), ClientError> {
        for &hour in &self.hours {
            let dirs =
                match self.vfs.meta.query(&own_creds(), pb::GetXattrQuery { ino: hour, name: SKIPPED.into() }).await {
                    Err(ClientError::Refused(FsErrno::NoData | FsErrno::Stale)) => continue,
                    found => skipped_in(&found?.reply.value),
                };
            let skipped = Some(Box::new(pb::Skipped { hour, dirs }));
            self.records.send(pb::WalkRecord { skipped, ..Default::default() }).await?;
        }
        Ok(())
    }
}
