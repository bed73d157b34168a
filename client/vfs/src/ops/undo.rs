//! `holdfast undo`: shows a past moment to a command, which has no key of the store. The command changes the present
//! with ordinary system calls. The mount only fills the files that the command has opened for writing.

use super::walk::list_digests;
use crate::moments::{Moment, Present, WINDOW_BYTES, extents};
use crate::permissions::R_OK;
use crate::permissions::rights::{Rights, may_be_idmapped};
use crate::{Caller, Fh, RequestContext, Transfer, Vfs, WriteMode};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_data::Seek;
use holdfast_meta::MetaApi;
use holdfast_meta::walk::Walk;
use holdfast_proto::FsErrno;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::past_request::Ask;
use holdfast_proto::pb::{self, FileKind, ListingDetail};
use std::sync::Arc;

/// As the largest write of a kernel.
const WRITE_BYTES_MAX: usize = 1 << 20;
/// One request compares so much. Most files that differ do so at once.
const COMPARED_BYTES: u64 = 4 << 20;

const MASKED: &str = "something is mounted on it or below it, and may hide files from you: see `findmnt`, and name a \
                      path without mounts";
const UNSEEN: &str = "the mount cannot find it in your mount table, so it cannot tell which files are hidden from you: \
                      run undo outside of a chroot, and in the mount's pid namespace";

impl<M: MetaApi> Vfs<M> {
    /// `fh`: the open file or directory through which the request has come.
    ///
    /// # Errors
    /// EACCES: the caller could not read that then, or may not read it now. EBUSY: the mount has too many moments or
    /// walks. ESTALE: the moment has ended.
    pub async fn ask_past(
        &self,
        caller: Caller,
        fh: Fh,
        request: pb::PastRequest,
    ) -> Result<pb::PastReply, ClientError> {
        let moment = || self.moments.get(request.moment, caller.uid);
        let file = request.file.unwrap_or_default();
        let mut reply = pb::PastReply::default();
        match request.ask.ok_or(FsErrno::Inval)? {
            Ask::Open(open) => reply.opened = Some(self.open_past(caller, fh, open).await?),
            Ask::Walk(_) => self.walk_past(moment()?, fh, file).await?,
            Ask::Entry(_) => reply.entry = Some(moment()?.entry(file).await?),
            Ask::Xattr(ask) => reply.xattr = moment()?.xattr(file, ask.index).await?,
            Ask::CopyFrom(from) => reply.step = Some(self.copy_past(&*moment()?, caller, fh, file, from).await?),
            Ask::Compare(ask) => reply.step = Some(self.compare_past(&*moment()?, caller, fh, file, ask).await?),
            Ask::Saved(_) => {
                let moment = moment()?;
                // A listing of the backups takes memory too.
                let _room = moment.reserve(WINDOW_BYTES).await?;
                reply.saved = Some(self.moments.history()?.saved().await?);
            }
        }
        Ok(reply)
    }

    async fn open_past(&self, caller: Caller, fh: Fh, open: pb::PastOpen) -> Result<pb::PastOpened, ClientError> {
        let refused = |why: &str| Ok(pb::PastOpened { refusal: why.to_owned(), ..Default::default() });
        let dir = self.files.dir(fh)?.ino;
        if !Feature::Removals.is_at(self.meta.level()) {
            return refused("undo needs version 0.9 on all metadata nodes: finish the upgrade");
        }
        if may_be_idmapped(&caller) {
            return refused("an idmapped mount does not say who you are: run undo on the host's own mount");
        }
        let Some(namespace) = self.namespace_of(&caller).await? else { return refused(UNSEEN) };
        if !namespace.shows_all(self.root()) && !namespace.shows_dir(&*self.meta, self.root(), dir.get()).await? {
            return refused(UNSEEN);
        }
        if namespace.meets_mounts(&*self.meta, dir.get(), &open.path).await? {
            return refused(MASKED);
        }
        let present = Present::new(self.meta.clone(), Rights::of(&caller), namespace);
        let moment = match self.moments.open(fh, caller.uid, present, open.at).await? {
            Ok(moment) => moment,
            Err(why) => return refused(&why),
        };
        let dir = self.attributes.fresh_attr(&caller, dir).await?;
        Ok(pb::PastOpened {
            refusal: String::new(),
            moment: moment.id,
            time: moment.time,
            top: moment.find(self.root(), &dir, &open.path).await?,
            is_root: caller.uid == 0,
            sees_trusted: moment.rights().sees_trusted,
        })
    }

    async fn walk_past(&self, moment: Arc<Moment<M>>, fh: Fh, top: pb::PastFile) -> Result<(), ClientError> {
        self.files.dir(fh)?;
        let top = moment.readable(top).await?.ino;
        let walk = Walk::new(moment.meta.clone(), moment.rights().for_xattrs(), top, ListingDetail::Digests);
        self.tree_walks.begin(fh, |records| async move {
            let moment = &*moment;
            let may_enter = |dir: pb::Attr| async move { moment.may_read(&dir, None).await };
            list_digests(walk, b"", records, may_enter, |digest, dir| moment.issue_ticket(digest, dir)).await
        })
    }

    /// Copies the next window with data. Holes stay holes.
    async fn copy_past(
        &self,
        moment: &Moment<M>,
        caller: Caller,
        fh: Fh,
        file: pb::PastFile,
        from: u64,
    ) -> Result<pb::PastStep, ClientError> {
        let past = moment.readable(file).await?;
        // The kernel would not hear of a new size.
        if past.kind() != FileKind::Regular || self.known_file(fh).await?.file.size() != past.size {
            return Err(FsErrno::Inval.into());
        }
        let Some(start) = moment.next_data(&past, from).await? else { return Ok(pb::PastStep::default()) };
        let end = past.size.min(start + WINDOW_BYTES);
        let _room = moment.reserve(end - start).await?;
        let pieces = moment.pieces(&past, start..end).await?;
        let window = start..end.min(pieces.end);
        let bytes = moment.read(&past, window.clone()).await?;
        for extent in extents(&pieces.slices, &window) {
            let data = bytes.slice((extent.start - start) as usize..(extent.end - start) as usize);
            self.write_all(caller, Transfer { thread: caller.pid, ..Transfer::at(fh, extent.start) }, data).await?;
        }
        Ok(pb::PastStep { next: Some(window.end).filter(|next| *next < past.size), differs: false })
    }

    async fn write_all(&self, caller: Caller, mut transfer: Transfer, mut data: Bytes) -> Result<(), ClientError> {
        let unprivileged = (caller.uid != 0).then_some(caller);
        while !data.is_empty() {
            let part = data.slice(..data.len().min(WRITE_BYTES_MAX)).into();
            let len = self.write(RequestContext::NONE, transfer, WriteMode::default(), part, unprivileged).await?;
            if len == 0 {
                return Err(FsErrno::NoSpc.into());
            }
            data = data.slice(len as usize..);
            transfer.offset += u64::from(len);
        }
        Ok(())
    }

    /// Compares the next window in which one of the two files has data.
    async fn compare_past(
        &self,
        moment: &Moment<M>,
        caller: Caller,
        fh: Fh,
        file: pb::PastFile,
        ask: pb::PastCompare,
    ) -> Result<pb::PastStep, ClientError> {
        let past = moment.readable(file).await?;
        let handle = self.known_file(fh).await?;
        let live = self.attributes.fresh_attr(&caller, handle.ino).await?;
        // The descriptor may be one for writing alone.
        if !self.permissions.allows(&caller, &live, R_OK).await? {
            return Err(FsErrno::Access.into());
        }
        let version = |attr: &pb::Attr| (attr.ino, attr.generation, attr.data_version, attr.size);
        let is_same_version = version(&past) == version(&live) && self.data.dirty_size(handle.ino).is_none();
        // After a restore, another write may have got the same version. With another time, the bytes decide.
        if is_same_version && past.mtime == live.mtime {
            return Ok(pb::PastStep::default());
        }
        if (ask.only_version && !is_same_version) || past.kind() != FileKind::Regular || past.size != live.size {
            return Ok(pb::PastStep { next: None, differs: true });
        }
        let live_data = match self.data.seek(&handle.file, ask.from, Seek::Data).await {
            Err(ClientError::Refused(FsErrno::NxIo)) => None,
            found => Some(found?),
        };
        let start = moment.next_data(&past, ask.from).await?.into_iter().chain(live_data).min();
        let Some(start) = start.filter(|start| *start < past.size) else { return Ok(pb::PastStep::default()) };
        let end = past.size.min(start + COMPARED_BYTES);
        let _room = moment.reserve(2 * (end - start)).await?;
        let now = self.data.read(&handle.file, start, (end - start) as u32);
        let (then, now) = tokio::try_join!(moment.read(&past, start..end), now)?;
        let differs = then != now.concat();
        Ok(pb::PastStep { next: Some(end).filter(|next| *next < past.size && !differs), differs })
    }
}
