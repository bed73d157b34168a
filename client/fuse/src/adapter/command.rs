//! Serves the request of a command (proto/control.proto) by the operations of `Vfs`.
//!
//! Invariant: the inodes that a request is about come from the kernel or from a proof. Whatever the command has put
//! into those fields is overwritten.

use super::view::View;
use super::xattr;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::pb::control_reply::Answer;
use holdfast_proto::pb::control_request::Ask;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::{Caller, Fh, RequestContext, Vfs};
use std::sync::Arc;

/// One request whose proofs are checked.
pub(super) struct Command<'a> {
    pub vfs: &'a Arc<Vfs>,
    pub cx: RequestContext<'a>,
    pub view: View,
    pub caller: Caller,
    /// The file or directory through which the request has come.
    pub ino: Ino,
    pub fh: Fh,
    /// A second file or directory that the caller has proven to have open.
    pub source: Option<Ino>,
}

impl Command<'_> {
    pub async fn serve(&self, ask: Ask) -> Result<Answer, ClientError> {
        let Command { vfs, cx, caller, ino, fh, .. } = *self;
        if matches!(ask, Ask::Info(_) | Ask::Compact(_) | Ask::Cached(_)) {
            self.learn_size().await?;
        }
        Ok(match ask {
            Ask::Info(_) => Answer::Info(vfs.info(caller, fh).await?),
            Ask::WhoUses(_) => Answer::WhoUses(vfs.who(caller, ino, fh).await?),
            Ask::OwnQuotas(_) => Answer::Quotas(vfs.own_quotas(caller, ino).await?),
            Ask::Totals(ask) => Answer::Totals(vfs.totals(caller, pb::TotalsQuery { ino: ino.get(), ..ask }).await?),
            Ask::Compact(request) => Answer::Compact(self.compact(request).await?),
            Ask::Cached(request) => Answer::Cached(vfs.cached(fh, request).await?),
            Ask::CacheGroup(_) => {
                Answer::CacheGroup(pb::CacheGroupReply { is_in_group: vfs.data().is_near_in_group() })
            }
            Ask::Pieces(request) => Answer::Pieces(vfs.pieces(fh, request.from).await?),
            Ask::DiffWalk(request) => Answer::Walk(vfs.begin_diff_walk(caller, fh, request).await?),
            Ask::WarmupWalk(request) => {
                vfs.begin_warmup_walk(caller, fh, request).await?;
                Answer::Walk(pb::WalkReply::default())
            }
            Ask::TrashWalk(request) => {
                vfs.begin_trash_walk(caller, fh, request.name).await?;
                Answer::Walk(pb::WalkReply::default())
            }
            Ask::ContinueWalk(request) => Answer::Walk(vfs.continue_walk(fh, request.received_count).await?),
            Ask::Past(request) => Answer::Past(self.past(request).await?),
            Ask::RemoveTree(request) => Answer::RemoveTree(self.remove_tree(request).await?),
            Ask::CloneTree(request) => Answer::CloneTree(self.clone_tree(request).await?),
            Ask::Relink(op) => {
                vfs.relink(cx, caller, pb::RelinkOp { new_parent: ino.get(), ..op }).await?;
                Answer::Done(pb::Empty {})
            }
            Ask::Untrash(op) => Answer::Untrash(self.untrash(op).await?),
            // The adapter answers these without the filesystem.
            Ask::NextPage(_) | Ask::ProveOpen(_) => return Err(FsErrno::Inval.into()),
        })
    }

    /// Asks for the size of a file that an earlier process of the mount has opened.
    async fn learn_size(&self) -> Result<(), ClientError> {
        match self.vfs.known_file(self.fh).await {
            // EBADF: it is a directory.
            Ok(_) | Err(ClientError::Refused(FsErrno::BadF)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn compact(&self, request: pb::CompactRequest) -> Result<pb::CompactReply, ClientError> {
        let next = if self.ino == self.view.map.root {
            self.vfs.compact_volume(&self.caller).await?.then_some(request.from)
        } else {
            self.vfs.compact(self.fh, request.from).await?
        };
        Ok(pb::CompactReply { next })
    }

    /// The reply has the user and group ids of this machine.
    async fn past(&self, request: pb::PastRequest) -> Result<pb::PastReply, ClientError> {
        // A backup is read on the thread that polls, which must not be one that reads the kernel's requests.
        tokio::task::yield_now().await;
        let mut reply = self.vfs.ask_past(self.caller, self.fh, request).await?;
        let ids = self.view.ids;
        if let Some(attr) = reply.entry.as_mut().and_then(|entry| entry.attr.as_mut()) {
            attr.uid = ids.uid_to_local(attr.uid);
            attr.gid = ids.gid_to_local(attr.gid);
        }
        if let Some(found) = &mut reply.xattr {
            found.value = xattr::to_local(ids, &found.name, found.value.clone());
        }
        Ok(reply)
    }

    async fn remove_tree(&self, request: pb::RemoveTreeRequest) -> Result<pb::RemoveTreeReply, ClientError> {
        if request.name.is_empty() {
            return Err(FsErrno::Inval.into());
        }
        match self.vfs.remove_tree(self.cx, self.caller, self.ino, request.name).await {
            Ok(removed) => Ok(pb::RemoveTreeReply { count: removed.count, is_done: removed.is_done }),
            // The last process of the mount has got to the end.
            Err(ClientError::Refused(FsErrno::NoEnt)) if self.cx.is_repeated() => {
                Ok(pb::RemoveTreeReply { count: 0, is_done: true })
            }
            Err(error) => Err(error),
        }
    }

    async fn clone_tree(&self, request: pb::CloneTreeRequest) -> Result<pb::CloneReply, ClientError> {
        let pb::CloneTreeRequest { name, read_only, id } = request;
        let source = self.source.ok_or(FsErrno::Inval)?;
        let op = pb::BeginCloneOp { ino: source.get(), parent: self.ino.get(), name, read_only };
        self.vfs.clone_tree(self.cx, self.caller, op, id).await
    }

    async fn untrash(&self, mut op: pb::UntrashOp) -> Result<pb::UntrashReply, ClientError> {
        op.top = self.ino.get();
        op.source = self.source.map_or(0, Ino::get);
        // A command cannot know the number of the mounted directory.
        for entry in op.entries.iter_mut().filter(|entry| entry.new_parent == 0) {
            entry.new_parent = self.ino.get();
        }
        self.vfs.untrash(self.cx, self.caller, op).await
    }
}
