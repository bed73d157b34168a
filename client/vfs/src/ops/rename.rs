//! rename(2), and renameat2(2) with NOREPLACE, EXCHANGE or WHITEOUT. One commit.

use super::two_steps;
use crate::mappings::is_guarded;
use crate::permissions::{W_OK, X_OK};
use crate::{Caller, NameInDir, RequestContext, Vfs, wire_name};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_data::Scope;
use holdfast_proto::{FsErrno, pb};

const FLAGS_KNOWN: u32 = libc::RENAME_NOREPLACE | libc::RENAME_EXCHANGE | libc::RENAME_WHITEOUT;

impl Vfs {
    /// The cluster checks a `condition` from feature level 8 on.
    ///
    /// # Errors
    /// ENOENT, EEXIST (NOREPLACE), ENOTEMPTY, EISDIR, ENOTDIR, EINVAL (a directory into itself, or unknown or
    /// contradictory flags), EPERM or EACCES (sticky directory), EROFS, ENAMETOOLONG. ESTALE: the condition does not
    /// hold. EIO, ENOSPC: the data of a file that would replace another one cannot be saved.
    pub fn rename<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        from: NameInDir,
        to: NameInDir,
        flags: u32,
        condition: Option<pb::RenameCondition>,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            self.writable()?;
            let exchanges = flags & libc::RENAME_EXCHANGE != 0;
            if flags & !FLAGS_KNOWN != 0 || (exchanges && flags != libc::RENAME_EXCHANGE) {
                return Err(FsErrno::Inval.into());
            }
            self.permissions.admit(&caller, from.parent, W_OK | X_OK).await?;
            self.permissions.admit(&caller, to.parent, W_OK | X_OK).await?;
            if caller.squashed && from.parent != to.parent {
                for place in std::iter::once(&from).chain(exchanges.then_some(&to)) {
                    Box::pin(self.admit_move(&caller, place)).await?;
                }
            }
            if two_steps::are_planted() && !exchanges {
                return self.rename_in_two_steps(cx, caller, from, to).await;
            }
            self.save_replacement(caller, &from, &to).await?;
            if exchanges {
                self.save_replacement(caller, &to, &from).await?;
            }
            let condition = condition.filter(|it| *it != pb::RenameCondition::default());
            let op = pb::RenameOp {
                parent: from.parent.get(),
                name: wire_name(from.name.clone())?,
                new_parent: to.parent.get(),
                new_name: wire_name(to.name.clone())?,
                flags,
                condition: condition.map(Box::new),
            };
            if flags & libc::RENAME_WHITEOUT != 0 {
                // The whiteout must be the caller's.
                self.remove_name(cx, &caller, op).await?;
            } else {
                self.remove_names_at(cx, &caller, op, &[&from, &to]).await?;
            }
            for place in std::iter::once(&to).chain(exchanges.then_some(&from)) {
                Box::pin(self.guard_rename(caller, place)).await;
            }
            Ok(())
        })
    }

    /// A file whose data only this machine has must not replace another one. Other machines would see an empty file,
    /// and a failure of this one would take both versions. After a failed close that holds for each new name, because
    /// `mv -b` has moved the old file away first.
    async fn save_replacement(&self, caller: Caller, from: &NameInDir, to: &NameInDir) -> Result<(), ClientError> {
        if !self.data.has_unsaved() && self.data.busy_stage().is_none() {
            return Ok(());
        }
        let find = async |place: &NameInDir| {
            let query = pb::LookupQuery { parent: place.parent.get(), name: wire_name(place.name.clone())? };
            match self.meta.query(&caller.creds(), query).await {
                // The rename gives the right refusal.
                Err(ClientError::Refused(_)) => Ok(None),
                found => found.map(|answer| answer.reply.attr.map(|attr| attr.ino())),
            }
        };
        let is_unsaved = |ino: &Ino| self.data.dirty_size(*ino).is_some() || self.data.has_staged(*ino);
        if let Some(ino) = find(from).await?.filter(is_unsaved)
            && (self.data.has_failed_close(ino) || find(to).await?.is_some())
        {
            Box::pin(self.data.flush_scope(Scope::File(ino))).await?;
            if self.data.has_staged(ino) {
                self.data.drain_stage(Some(ino)).await?;
            }
        }
        Ok(())
    }

    /// A directory that gets another parent must be writable, because its entry `..` changes.
    ///
    /// # Errors
    /// EACCES.
    async fn admit_move(&self, caller: &Caller, place: &NameInDir) -> Result<(), ClientError> {
        match self.lookup(*caller, place.parent, place.name.clone()).await {
            Ok(attr) if attr.kind() == pb::FileKind::Directory => {
                self.permissions.admit(caller, attr.ino(), W_OK).await
            }
            // The rename gives the right refusal, or the answer that an earlier process of the mount has got.
            Ok(_) | Err(ClientError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The kernel moves the name that it has cached, so no lookup would tell the guard of the new one.
    async fn guard_rename(&self, caller: Caller, to: &NameInDir) {
        let Some(kernel) = self.pages.kernel().filter(|_| is_guarded(&to.name)) else { return };
        // For an open that overtakes the drop.
        if self.lookup(caller, to.parent, to.name.clone()).await.is_ok_and(|to| to.kind() == pb::FileKind::Regular) {
            kernel.drop_name(to.parent, &to.name);
        }
    }
}
