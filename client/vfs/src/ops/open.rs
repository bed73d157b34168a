//! open(2) of an existing file, and opendir(3). One linearizable read and no commit: the handle sees all that any
//! client has committed before (close-to-open).

use crate::atimes::clock;
use crate::locks::directories::Intent;
use crate::permissions::{R_OK, W_OK, check_flags};
use crate::writer::Closing;
use crate::{Access, Caller, Fh, FileHandle, Opened, Owners, RequestContext, Vfs, attr_of, internal};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::{FsErrno, pb};
use std::time::Instant;

impl Vfs {
    /// The kernel has checked permissions. It sends O_TRUNC later, as a setattr of size 0.
    ///
    /// # Errors
    /// ENOENT, ESTALE (the inode is gone), EROFS. EIO: the file has lost written data, and is still open.
    pub fn open<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        ino: Ino,
        access: Access,
    ) -> BoxFuture<'a, Result<Opened, ClientError>> {
        Box::pin(async move {
            if let Some(kind) = internal::Kind::of_ino(ino) {
                return Ok(self.internal.open(&caller, kind, access)?);
            }
            if access.writes {
                self.writable()?;
                self.writer.refuse_if(Closing::RefusesOpens)?;
            }
            self.directory_locks.wait_for_directory_locks(cx, caller.pid, Intent::Read).await?;
            if caller.squashed {
                let wanted = if access.reads { R_OK } else { 0 } | if access.writes { W_OK } else { 0 };
                self.permissions.admit(&caller, ino, wanted).await?;
            }
            if access.keeps_atime {
                self.permissions.admit_owner(&caller, ino).await?;
            }
            // An open that comes again may have its handle already, and only the kernel can release that.
            if !cx.is_repeated() {
                self.writer.check_file(ino).await?;
            }
            let opening = self.files.opening(ino);
            let attr = match self.inodes.last_opened(ino, Instant::now()) {
                Some(attr) => attr,
                None => match self.meta.query(&caller.creds(), pb::OpenQuery { ino: ino.get() }).await {
                    Ok(answer) => {
                        let attr = attr_of(answer.reply)?;
                        self.inodes.opened(&attr, Instant::now());
                        attr
                    }
                    // The file is removed, and still in use here: through /proc/self/fd it can be opened again.
                    Err(ClientError::Refused(FsErrno::Stale)) => self.orphans.reopen(&caller, ino).await?,
                    Err(error) => return Err(error),
                },
            };
            if access.writes && attr.read_only {
                return Err(FsErrno::ROFs.into());
            }
            check_flags(&attr, access)?;
            opening.keep();
            let opened = self.opened(cx, caller.pid, &attr, access, false).await;
            if planted(Bug::OpenWithoutRefresh) {
                return Ok(opened);
            }
            // Appends that wait here get their place behind what others have committed.
            if self.pages.is_ahead(ino) || self.data.is_displaced(ino) {
                let seen = Box::pin(self.attributes.catch_up(ino, None)).await;
                if seen.is_err() {
                    Box::pin(self.release(opened.fh)).await?;
                }
                seen?;
            }
            if access.reads && access.writes {
                self.pages.keep_or_drop_old_pages(&self.files.file(opened.fh)?.file).await;
            }
            self.pages.refresh(ino).await;
            if !self.attributes.is_covered(&attr) || self.pages.awaits_read(&attr) {
                self.pages.drop_attr(ino);
            }
            Ok(opened)
        })
    }

    /// As `opened`, for a create. It has no refresh: its reply gives the kernel the inode and the size.
    pub(crate) async fn opened_by_create(
        &self,
        cx: RequestContext<'_>,
        thread: u32,
        attr: &pb::Attr,
        access: Access,
        is_new: bool,
    ) -> Opened {
        self.pages.show_created(attr);
        let opened = self.opened(cx, thread, attr, access, is_new).await;
        if let Some(handle) = self.files.file(opened.fh).ok().filter(|_| access.reads && access.writes) {
            self.pages.keep_or_drop_old_pages(&handle.file).await;
        }
        self.pages.drop_stale(attr.ino()).await;
        opened
    }

    /// Makes the handle of an open that is counted already. `is_new`: the open has made the file.
    async fn opened(
        &self,
        cx: RequestContext<'_>,
        thread: u32,
        attr: &pb::Attr,
        access: Access,
        is_new: bool,
    ) -> Opened {
        self.data.observe(attr);
        let opened =
            self.files.opened_earlier(cx, attr).unwrap_or_else(|| self.new_handle(cx, thread, attr, access, is_new));
        if access.reads && access.writes {
            self.fence.fence_mappings(thread, attr.ino()).await;
        }
        opened
    }

    /// Through its pages, the kernel parts an append in two requests, and other machines may append in between. But a
    /// direct append drops the page that a follower here may be reading, which is the only risk while nobody else
    /// writes.
    fn is_better_appended_directly(&self, ino: Ino) -> bool {
        self.pages.maps_direct_files() && (self.pages.is_resized_by_others(ino) || !self.files.has_paged_reader(ino))
    }

    fn new_handle(&self, cx: RequestContext<'_>, thread: u32, attr: &pb::Attr, access: Access, is_new: bool) -> Opened {
        let file = self.data.open(attr);
        if access.reads && access.writes && self.pages.kernel().is_some() {
            self.data.allow_mappings(&file);
        }
        let appends_directly = access.writes && access.appends && self.is_better_appended_directly(attr.ino());
        let keep_cache = self.pages.open(attr.ino(), true);
        self.pages.update(attr.ino(), |pages| {
            pages.confirm_replies_to(thread);
            pages.generation = attr.generation;
            pages.has_direct_writer |= appends_directly || access.bypasses_pages(is_new);
        });
        let mut shown = *attr;
        self.inodes.received(&mut shown, Instant::now());
        let is_empty = attr.size == 0;
        let due = access.reads && !(is_empty && access.keeps_atime) && self.options.atime.is_due(&shown, clock().sec);
        // The mount never hears of a read that the kernel answers, so the open counts as the read. But before a read
        // of an empty file, the kernel asks for the size, unless it caches that.
        let asks_for_size = is_empty && !self.options.kernel_caches;
        if due && asks_for_size && !access.writes {
            self.pages.update(attr.ino(), |pages| pages.awaits_read = true);
        }
        let may_read_unseen = self.pages.may_answer_reads(attr.ino()) && !asks_for_size;
        let is_read = due && !access.keeps_atime && may_read_unseen && self.reader.note_read(&shown);
        let mut handle = FileHandle::new(file, Owners::of(attr), access, is_new, due);
        handle.bypasses_pages |= appends_directly;
        handle.bypasses_pages |= !access.writes && self.pages.is_better_bypassed(attr.ino());
        self.mappings.guard_open(&handle);
        let bypasses_pages = handle.bypasses_pages;
        let fh = self.files.insert_file(cx, handle);
        if let Ok(handle) = self.files.file(fh) {
            self.pages.add_use(fh, &handle, !keep_cache);
        }
        self.files.note_opener(fh, thread);
        if access.reads && !attr.read_only && self.pages.kernel().is_some() {
            self.files.followed().opened(attr.ino());
        }
        Opened { fh, keep_cache, bypasses_pages, is_read }
    }

    /// Sends no request: the kernel has just looked the directory up, and the server is asked for each page of a
    /// listing.
    ///
    /// # Errors
    /// EACCES for a squashed root. EBUSY: as `wait_for_directory_locks`.
    pub fn opendir<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        ino: Ino,
        access: Access,
    ) -> BoxFuture<'a, Result<Fh, ClientError>> {
        Box::pin(async move {
            self.permissions.admit(&caller, ino, R_OK).await?;
            if access.keeps_atime {
                self.permissions.admit_owner(&caller, ino).await?;
            }
            self.directory_locks.wait_for_directory_locks(cx, caller.pid, Intent::Read).await?;
            let fh = self.files.insert_dir(cx, ino, access, self.meta.losses());
            self.directory_locks.watch_directory(fh, ino, caller.pid);
            Ok(fh)
        })
    }

    pub fn releasedir(&self, fh: Fh) {
        self.files.remove_dir(fh);
        self.directory_locks.close(fh);
        self.tree_walks.end(fh);
        self.moments.end(fh);
    }
}
