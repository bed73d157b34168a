//! open(2) of an existing file, and opendir(3). One linearizable read and no commit: the handle sees all that any
//! client has committed before (close-to-open).

use crate::atimes::clock;
use crate::ops::access::{R_OK, W_OK};
use crate::ops::flags::check_flags;
use crate::{Access, Caller, Fh, FileHandle, Opened, Vfs, attr_of, internal};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_notes::{kinds, request};
use holdfast_proto::{FsErrno, pb};
use std::time::Instant;

impl<M: MetaApi> Vfs<M> {
    /// The kernel has checked permissions. It sends O_TRUNC later, as a setattr of size 0.
    ///
    /// # Errors
    /// ENOENT, ESTALE (the inode is gone), EROFS. EIO: the file has lost written data, and is still open.
    pub async fn open(&self, caller: Caller, ino: u64, access: Access) -> Result<Opened, ClientError> {
        if let Some(kind) = internal::Kind::of_ino(ino) {
            return Ok(self.internal.open(&caller, kind, access)?);
        }
        if access.writes {
            self.writable()?;
        }
        if caller.squashed {
            let wanted = if access.reads { R_OK } else { 0 } | if access.writes { W_OK } else { 0 };
            self.admit(&caller, ino, wanted).await?;
        }
        // An open that comes again may have its handle already, and only the kernel can release that.
        if !request::is_repeated() {
            self.check_file(ino).await?;
        }
        let opening = self.opening(ino);
        let attr = match self.inodes.last_opened(ino, Instant::now()) {
            Some(attr) => attr,
            None => match self.meta.query(&caller.creds(), pb::OpenQuery { ino }).await {
                Ok(answer) => {
                    let attr = attr_of(answer.reply)?;
                    self.inodes.opened(&attr, Instant::now());
                    attr
                }
                // The file is removed, and still in use here: through /proc/self/fd it can be opened again.
                Err(ClientError::Refused(FsErrno::Stale)) => self.reopen_orphan(&caller, ino).await?,
                Err(error) => return Err(error),
            },
        };
        if access.writes && attr.read_only {
            return Err(FsErrno::ROFs.into());
        }
        check_flags(&attr, access)?;
        let opened = self.opened(&attr, access, false).await;
        opening.keep();
        Ok(opened)
    }

    /// Makes the handle of an open that is counted already. `is_new`: it has made the file.
    pub(crate) async fn opened(&self, attr: &pb::Attr, access: Access, is_new: bool) -> Opened {
        if let Some(opened) = self.opened_earlier(attr) {
            return opened;
        }
        self.data.observe(attr);
        let own = self.data.settled_versions(attr.ino).await.unwrap_or(attr.data_version..=attr.data_version);
        let file = self.data.open(attr);
        let mut shown = *attr;
        self.inodes.received(&mut shown, Instant::now());
        let keep_cache = self.inodes.has_pages_among(attr.ino, &own);
        let due = access.reads && self.config.atime.is_due(&shown, clock().sec);
        // The kernel does not ask for pages that it has, so the open counts as the read.
        let is_read = due && keep_cache && !access.keeps_atime && self.note_read(&shown);
        let new_pages = self.inodes.new_pages((!keep_cache).then_some(*own.end()));
        let handle = FileHandle::new(file, (attr.uid, attr.gid), access, is_new, due, new_pages);
        self.opened_for_lmdb(&handle);
        let (bypasses_pages, note) = (handle.bypasses_pages, self.note_of(&handle));
        let fh = self.handles.insert_file(handle);
        if access.reads && !attr.read_only && self.kernel().is_some() {
            self.followed.opened(attr.ino);
        }
        self.notes.put((fh.0, 0), &note);
        Opened { fh, keep_cache, bypasses_pages, is_read }
    }

    /// Sends no request: the kernel has just looked the directory up, and the server is asked for each page of a
    /// listing.
    ///
    /// # Errors
    /// EACCES for a squashed root.
    pub async fn opendir(&self, caller: Caller, ino: u64, access: Access) -> Result<Fh, ClientError> {
        self.admit(&caller, ino, R_OK).await?;
        let losses = self.meta.losses();
        let fh = self.handles.insert_dir(ino, access, losses);
        self.notes.put((fh.0, 0), &kinds::Dir { ino, keeps_atime: access.keeps_atime, losses });
        Ok(fh)
    }

    pub fn releasedir(&self, fh: Fh) {
        self.handles.remove_dir(fh);
        self.notes.remove::<kinds::Dir>((fh.0, 0));
    }
}
