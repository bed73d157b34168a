//! The flags of chattr(1): immutable, append-only and no-trash. The cluster enforces them. The kernel does not know
//! them, so this mount refuses opens and writes whose commit would be refused.

use crate::privileges::{FOWNER, LINUX_IMMUTABLE};
use crate::{Access, Caller, FileHandle, Vfs, attr_of};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_meta::MetaApi;
use holdfast_proto::xattr::{APPEND_ONLY, IMMUTABLE, NO_TRASH, mark};
use holdfast_proto::{FsErrno, pb};

/// # Errors
/// EPERM: the file may not be opened in this way.
pub(crate) fn check_flags(attr: &pb::Attr, access: Access) -> Result<(), FsErrno> {
    if access.writes && forbids(attr.xattrs, access.appends) { Err(FsErrno::Perm) } else { Ok(()) }
}

fn forbids(marks: u32, appends: bool) -> bool {
    marks & if appends { mark::IMMUTABLE } else { mark::FLAGS } != 0
}

impl<M: MetaApi> Vfs<M> {
    /// The marks of the flags that an inode has.
    ///
    /// # Errors
    /// ESTALE: the inode is gone.
    pub async fn flags(&self, caller: Caller, ino: u64) -> Result<u32, ClientError> {
        Ok(self.getattr(caller, ino).await?.xattrs & (mark::FLAGS | mark::NO_TRASH))
    }

    /// # Errors
    /// EPERM without CAP_LINUX_IMMUTABLE, but the owner may change no-trash.
    pub async fn set_flags(&self, caller: Caller, ino: u64, marks: u32) -> Result<(), ClientError> {
        self.writable()?;
        let old = self.flags(caller, ino).await?;
        if marks == old {
            return Ok(());
        }
        // What was written before must not be refused.
        self.data.flusher.flush(Scope::File(ino)).await?;
        let privilege = if marks ^ old == mark::NO_TRASH { FOWNER } else { LINUX_IMMUTABLE };
        let creds = self.creds_over(&caller, ino, privilege).await;
        let among = |marks: u32| {
            let all = [(mark::IMMUTABLE, IMMUTABLE), (mark::APPEND_ONLY, APPEND_ONLY), (mark::NO_TRASH, NO_TRASH)];
            all.into_iter()
                .filter(move |(mark, _)| marks & mark != 0)
                .map(|(_, name)| Bytes::from_static(name))
                .collect::<Vec<_>>()
        };
        // New flags come first, so that the file is never unprotected in between.
        for name in among(marks & !old) {
            let set = pb::SetXattrOp { ino, name, ..pb::SetXattrOp::default() };
            self.changed_here(&mut attr_of(self.change_file(&caller, &creds, ino, set).await?.reply)?);
        }
        for name in among(old & !marks) {
            self.changed_here(&mut attr_of(
                self.change_file(&caller, &creds, ino, pb::RemoveXattrOp { ino, name }).await?.reply,
            )?);
        }
        Ok(())
    }

    /// For a flag that was set after the open. Asks the cluster only if the last attributes had one.
    pub(super) async fn check_flags_of_write(&self, handle: &FileHandle, appends: bool) -> Result<(), ClientError> {
        let is_forbidden = forbids(self.inodes.marks(handle.ino), appends)
            && forbids(self.attr_after_change(&Caller::ROOT, handle.ino).await?.xattrs, appends);
        if is_forbidden { Err(FsErrno::Perm.into()) } else { Ok(()) }
    }
}
