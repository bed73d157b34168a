//! unlink(2): removes one name. The data of the file stays until its last close, on whichever client.

use crate::permissions::privileges::FOWNER;
use crate::permissions::{W_OK, X_OK};
use crate::{Caller, NameInDir, RequestContext, Vfs, wire_name};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Sharing;
use holdfast_proto::limits::UNWRITTEN_MAX;
use holdfast_proto::{FsErrno, Op, pb};

impl Vfs {
    /// The cluster checks from feature level 8 on that the name has the `expected` file.
    ///
    /// # Errors
    /// ENOENT, EISDIR, EPERM or EACCES (sticky directory), EROFS. ESTALE: the name has another file or version.
    pub fn unlink<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        NameInDir { parent, name }: NameInDir,
        expected: Option<pb::FileVersion>,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            self.writable()?;
            self.permissions.admit(&caller, parent, W_OK | X_OK).await?;
            let unwritten = self.unwritten_files(parent).into_iter().map(Ino::get).collect();
            let remover = self.remover(&caller);
            let op =
                pb::UnlinkOp { parent: parent.get(), name: wire_name(name.clone())?, unwritten, expected, remover };
            self.remove_names_at(cx, &caller, op, &[&NameInDir { parent, name }]).await
        })
    }

    /// Who removes a name, for the record in the trash.
    pub(super) fn remover(&self, caller: &Caller) -> Option<pb::Remover> {
        Some(self.removers.of(caller.pid))
    }

    /// The empty files of a directory that are open for writing, newest first. Naming them all saves a lookup.
    fn unwritten_files(&self, dir: Ino) -> Vec<Ino> {
        let mut writers = self.files.writers_in(dir);
        writers.retain(|(fh, handle)| handle.file.size() == 0 && !self.files.was_closed(*fh));
        writers.sort_unstable_by_key(|(fh, _)| fh.0);
        writers.iter().rev().take(UNWRITTEN_MAX).map(|(_, handle)| handle.ino).collect()
    }

    /// Sends an operation that removes a name, and notes the inode that it orphans.
    pub(crate) async fn remove_name<O>(&self, cx: RequestContext<'_>, caller: &Caller, op: O) -> Result<(), ClientError>
    where
        O: Op<Reply = pb::RemovedReply>,
    {
        self.remove_names(cx, caller, op, |reply| reply.orphaned.then_some(reply.ino)).await.map(drop)
    }

    /// The same for any operation. `orphans` finds them in its reply.
    pub(crate) async fn remove_names<O: Op, Inos: IntoIterator<Item = u64>>(
        &self,
        cx: RequestContext<'_>,
        caller: &Caller,
        op: O,
        orphans: fn(&O::Reply) -> Inos,
    ) -> Result<O::Reply, ClientError> {
        let _ticket = self.orphans.begin_change();
        let reply = self.fence.change(cx, caller, &caller.creds(), op).await.map(|answer| answer.reply);
        for ino in reply.iter().flat_map(orphans).map(Ino::new) {
            self.inodes.removed_here(ino);
            self.writer.note_nameless(ino, Sharing::Removed);
        }
        reply
    }

    /// As `remove_name`. Few directories are sticky, so privileges are looked for only after a refusal.
    pub(crate) async fn remove_names_at<O>(
        &self,
        cx: RequestContext<'_>,
        caller: &Caller,
        op: O,
        places: &[&NameInDir],
    ) -> Result<(), ClientError>
    where
        O: Op<Reply = pb::RemovedReply> + Clone,
    {
        let removed = self.remove_name(cx, caller, op.clone()).await;
        if removed != Err(FsErrno::Perm.into()) || !caller.has_any(caller.status().as_ref(), FOWNER) {
            return removed;
        }
        for NameInDir { parent, name } in places {
            match self.lookup(*caller, *parent, name.clone()).await {
                Ok(attr) if caller.reaches(&attr) => {}
                Err(ClientError::Refused(FsErrno::NoEnt)) => {}
                _ => return removed,
            }
        }
        self.remove_name(cx, &Caller { pid: caller.pid, ..Caller::ROOT }, op).await
    }
}
