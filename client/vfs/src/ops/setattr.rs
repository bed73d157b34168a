//! chmod(2), chown(2), truncate(2) and utimensat(2). The server and the kernel check permission. This file keeps the
//! order of earlier writes.

use crate::permissions::privileges::{CHOWN, DAC_OVERRIDE, FOWNER, FSETID};
use crate::writer::Closing;
use crate::{Caller, RequestContext, Vfs, attr_of};
use futures::future::{BoxFuture, join};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{Scope, Times};
use holdfast_meta::cork::corked;
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::xattr::mark;
use holdfast_proto::{FsErrno, pb};
use std::pin::pin;
use std::time::Instant;

/// The attributes to change.
#[derive(Clone, Debug, Default)]
pub struct SetattrRequest {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub size: Option<u64>,
    pub atime: Option<pb::SetTime>,
    pub mtime: Option<pb::SetTime>,
    /// ftruncate(2): the descriptor is open for writing, so the mode does not count.
    pub by_handle: bool,
    /// The caller lacks CAP_FSETID: a change of the size clears set-ID bits.
    pub lacks_fsetid: bool,
}

impl SetattrRequest {
    /// Whether a request that sets only rights would change nothing but the ctime.
    fn is_idle(&self, attr: &pb::Attr) -> bool {
        let clears_set_id = attr.mode & (libc::S_ISUID | libc::S_ISGID) != 0;
        !clears_set_id
            && self.mode.is_none_or(|mode| mode & 0o7777 == attr.mode & 0o7777)
            && self.uid.is_none_or(|uid| uid == attr.uid)
            && self.gid.is_none_or(|gid| gid == attr.gid)
    }

    /// The times, if the request sets nothing else, and none to the cluster's clock.
    fn only_times(&self, creds: pb::Creds) -> Option<Times> {
        let SetattrRequest { mode: None, uid: None, gid: None, size: None, atime, mtime, .. } = self else {
            return None;
        };
        let is_now = |time: &Option<pb::SetTime>| time.as_ref().is_some_and(|time| time.now);
        let time = |time: &Option<pb::SetTime>| time.as_ref().and_then(|time| time.time);
        let times = Times { creds, atime: time(atime), mtime: time(mtime) };
        let is_set = times.atime.is_some() || times.mtime.is_some();
        (is_set && !is_now(atime) && !is_now(mtime)).then_some(times)
    }

    /// The capabilities of which one lets anybody do this.
    fn privileges(&self) -> u64 {
        let is_given = |time: &Option<pb::SetTime>| time.as_ref().is_some_and(|time| !time.now);
        match self {
            _ if self.uid.is_some() || self.gid.is_some() => CHOWN,
            _ if self.mode.is_some() || is_given(&self.atime) || is_given(&self.mtime) => FOWNER | FSETID,
            _ => FOWNER | DAC_OVERRIDE,
        }
    }

    /// The size, if the request is a plain ftruncate(2).
    fn only_size(&self) -> Option<u64> {
        let SetattrRequest { mode: None, uid: None, gid: None, atime: None, by_handle: true, size, mtime, .. } = self
        else {
            return None;
        };
        size.filter(|_| mtime.is_none_or(|time| time.now))
    }

    fn sets_only_rights(&self) -> bool {
        self.size.is_none() && self.atime.is_none() && self.mtime.is_none()
    }

    fn into_op(self, ino: Ino) -> pb::SetattrOp {
        let SetattrRequest { mode, uid, gid, size, atime, mtime, by_handle, lacks_fsetid: _ } = self;
        let mode = mode.map(|mode| mode & 0o7777);
        pb::SetattrOp {
            ino: ino.get(),
            mode,
            uid,
            gid,
            size,
            atime,
            mtime,
            by_handle,
            kill_priv: false,
            expected_version: None,
        }
    }
}

impl Vfs {
    /// # Errors
    /// EPERM, EACCES, EROFS, EFBIG, ENOSPC, EINVAL. EIO: earlier writes could not be made durable.
    pub fn setattr<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        ino: Ino,
        set: SetattrRequest,
    ) -> BoxFuture<'a, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            if set.size.is_none() {
                return self.pages.keeping_size(cx, ino, caller.pid, || self.change_attr(cx, caller, ino, set)).await;
            }
            self.writer.refuse_if(Closing::RefusesOpens)?;
            let _resizing = self.pages.resizing(ino).await;
            let mut attr = self.change_attr(cx, caller, ino, set).await?;
            self.pages.truncated(caller.pid, &mut attr);
            Ok(attr)
        })
    }

    /// The same as a part of another request.
    pub(crate) async fn change_attr(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        ino: Ino,
        set: SetattrRequest,
    ) -> Result<pb::Attr, ClientError> {
        self.writable()?;
        self.fence.may_change_file(cx, caller.pid, ino).await?;
        // The cluster lets anybody clear set-ID bits, as a write does.
        if set.mode.is_some() {
            self.permissions.admit_owner(&caller, ino).await?;
        }
        if set.size.is_some_and(|size| size > FILE_BYTES_MAX) {
            return Err(FsErrno::FBig.into());
        }
        if set.size.is_some() && !set.by_handle {
            self.writer.check_file(ino).await?;
        }
        if set.size.is_some() {
            self.mappings.guard_resize(cx, ino).await?;
        }
        if let Some(attr) = self.idle_setattr(&caller, ino, &set).await {
            return Ok(attr);
        }
        if let Some(attr) = self.leave_size_to_commit(&caller, ino, &set).await {
            return Ok(attr);
        }
        if let Some(attr) = self.set_times_later(&caller, ino, &set).await {
            self.inodes.stamped(ino, Instant::now());
            return Ok(attr);
        }
        // Earlier writes are committed first. A later commit would restore truncated data, overwrite the new times, and
        // clear the new set-ID bits.
        let (resizes, lacks_fsetid) = (set.size.is_some(), set.lacks_fsetid);
        let sets_id = set.mode.is_some_and(|mode| mode & (libc::S_ISUID | libc::S_ISGID) != 0);
        let sets_times = set.atime.is_some() || set.mtime.is_some();
        if set.atime.is_some() {
            self.inodes.atime_is_set(ino);
        }
        let (creds, op) = (self.permissions.creds_over(&caller, ino, set.privileges()).await, set.into_op(ino));
        // Earlier times must not arrive after these.
        let keeps_order = !sets_times || !self.data.has_times(ino);
        let together = !resizes && !sets_id && keeps_order && self.data.has_one_commit(ino);
        let done = if together { self.set_with_data(cx, &caller, &creds, op).await? } else { None };
        let mut attr = match done {
            Some(attr) => attr,
            None => {
                let cut = match op.size {
                    Some(_) if self.data.may_grow_unflushed(&op) => None,
                    Some(size) => Box::pin(self.data.begin_cut(ino, size..u64::MAX)).await?,
                    None if sets_id || sets_times => self.data.flush_scope(Scope::File(ino)).await.map(|()| None)?,
                    None => None,
                };
                let op = pb::SetattrOp { size: cut.as_ref().map(|cut| cut.size).or(op.size), ..op };
                let attr = attr_of(self.fence.change_file(cx, &caller, &creds, ino, op).await?.reply)?;
                self.data.observe(&attr);
                self.data.cut(cut).await;
                attr
            }
        };
        self.attributes.changed_here(&mut attr);
        self.inodes.stamped(ino, Instant::now());
        if resizes {
            self.note_truncation(ino, attr.size);
        }
        if resizes && lacks_fsetid {
            self.attributes.drop_set_id(cx, &caller, &mut attr).await?;
        }
        Ok(attr)
    }

    fn note_truncation(&self, ino: Ino, size: u64) {
        self.inodes.sized_here(ino);
        self.data.changed_by_request(ino, size..u64::MAX);
        if size == 0 {
            self.data.busy_stage().inspect(|stage| stage.emptied(ino.get()));
            self.data.losses().clear_unreported_loss(ino);
        }
    }

    /// A truncation to the size that the file has changes only its times, and the commit of its dirty data sets those.
    /// None: it must be sent. So must the first one of an existing file, which cuts off the data of killed writers.
    async fn leave_size_to_commit(&self, caller: &Caller, ino: Ino, set: &SetattrRequest) -> Option<pb::Attr> {
        let size = set.only_size()?;
        if self.data.dirty_size(ino) != Some(size) || !self.inodes.is_sized_here(ino) {
            return None;
        }
        // Another client may have extended the file. Mostly a lease answers.
        let mut attr = self.attributes.fresh_attr(caller, ino).await.ok()?;
        let is_plain = attr.xattrs & mark::FLAGS == 0 && attr.mode & (libc::S_ISUID | libc::S_ISGID) == 0;
        let may_wait = is_plain && attr.size == size && self.data.may_overtake(ino, None, false);
        if !may_wait || !self.data.touch_with_commit(ino, 0) {
            return None;
        }
        self.attributes.changed_here(&mut attr);
        Some(attr)
    }

    /// Sends small written data together with the change: tar and cp change the mode of each new file before they close
    /// it. None: the data came second, and has overwritten the times.
    async fn set_with_data(
        &self,
        cx: RequestContext<'_>,
        caller: &Caller,
        creds: &pb::Creds,
        op: pb::SetattrOp,
    ) -> Result<Option<pb::Attr>, ClientError> {
        let sets_times = op.atime.is_some() || op.mtime.is_some();
        let (flushed, set) = corked(pin!(join(
            self.data.flush_scope(Scope::File(Ino::new(op.ino))),
            self.fence.change_file(cx, caller, creds, Ino::new(op.ino), op)
        )))
        .await;
        // Other changes do not depend on the data. Its own next flush tells what is wrong.
        if sets_times {
            flushed?;
        }
        let attr = attr_of(set?.reply)?;
        let is_overtaken = self.data.version(Ino::new(op.ino)).is_some_and(|written| written > attr.data_version);
        Ok((!sets_times || !is_overtaken).then_some(attr))
    }

    /// Leaves times to the commit of written data, which comes at the next close or fsync. None: they must be set now.
    async fn set_times_later(&self, caller: &Caller, ino: Ino, set: &SetattrRequest) -> Option<pb::Attr> {
        let times = set.only_times(caller.creds())?;
        if caller.squashed || !self.data.has_one_commit(ino) {
            return None;
        }
        let mut attr = self.attributes.fresh_attr(caller, ino).await.ok()?;
        let may_set = caller.uid == 0 || caller.uid == attr.uid;
        if !may_set || !self.data.set_times(ino, &times) {
            return None;
        }
        if times.atime.is_some() {
            self.inodes.atime_is_set(ino);
        }
        self.attributes.changed_here(&mut attr);
        Some(attr)
    }

    /// Programs set owner and mode of a file that they have just made, mostly to what they are. That costs no commit:
    /// the ctime is exact enough. None: the request changes something.
    async fn idle_setattr(&self, caller: &Caller, ino: Ino, set: &SetattrRequest) -> Option<pb::Attr> {
        let may_be_idle = self.options.leases && !caller.squashed && set.sets_only_rights();
        if !may_be_idle || !self.inodes.is_just_stamped(ino, Instant::now()) {
            return None;
        }
        let attr = self.attributes.attr_after_change(caller, ino).await.ok()?;
        (set.is_idle(&attr) && self.inodes.is_just_stamped(ino, Instant::now())).then_some(attr)
    }
}
