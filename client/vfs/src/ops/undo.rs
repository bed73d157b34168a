//! `holdfast undo`: shows a past moment to a command, which has no key of the store. The command changes the present
//! with ordinary system calls. The mount only fills the files that the command has opened for writing
//! (undo_data.rs).

use super::walk::list_digests;
use crate::moments::{Moment, PastState, Present, Refusal, Source, WINDOW_BYTES};
use crate::permissions::rights::{Rights, may_be_idmapped};
use crate::{Caller, Fh, RequestContext, Vfs, process};
use futures::future::{BoxFuture, try_join_all};
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_meta::walk::Walk;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::past_request::Ask;
use holdfast_proto::pb::{self, ListingDetail};
use std::sync::Arc;

const MASKED: &str = "something is mounted on it or below it, and may hide files from you: see `findmnt`, and name a \
                      path without mounts";
const UNSEEN: &str = "the mount cannot find it in your mount table, so it cannot tell which files are hidden from you: \
                      run undo outside of a chroot, and in the mount's pid namespace";

impl Vfs {
    /// `fh`: the open file or directory through which the request has come.
    ///
    /// # Errors
    /// EACCES: the caller could not read that then, or may not read it now. EBUSY: the mount has too many moments or
    /// walks. ESTALE: the moment has ended.
    pub fn ask_past(
        &self,
        caller: Caller,
        fh: Fh,
        request: pb::PastRequest,
    ) -> BoxFuture<'_, Result<pb::PastReply, ClientError>> {
        Box::pin(async move {
            let moment = || self.moments.get(request.moment, caller.uid);
            let file = request.file.unwrap_or_default();
            let mut reply = pb::PastReply::default();
            match request.ask.ok_or(FsErrno::Inval)? {
                Ask::Open(open) => reply.opened = Some(self.open_past(caller, fh, open).await?),
                Ask::Walk(_) => self.walk_past(moment()?, caller, fh, file).await?,
                Ask::Entry(_) => reply.entry = Some(moment()?.entry(file).await?),
                Ask::Xattr(ask) => reply.xattr = moment()?.xattr(file, ask.index).await?,
                Ask::Copy(ask) => reply.step = Some(self.copy_past(&*moment()?, caller, fh, file, ask).await?),
                Ask::Compare(ask) => reply.step = Some(self.compare_past(&*moment()?, caller, fh, file, ask).await?),
                Ask::Existed(ask) => {
                    let moment = &*moment()?;
                    let select = |ino| async move { Ok(moment.had(ino).await?.then_some(ino)) };
                    reply.inodes = Some(selected(ask.inos, select).await?);
                }
                Ask::Unchanged(ask) => {
                    let moment = &*moment()?;
                    let select = |file| async move { moment.unchanged_source(&moment.readable(file).await?).await };
                    reply.inodes = Some(selected(ask.files, select).await?);
                }
                Ask::Quota(_) => self.restore_quota(&*moment()?, caller, fh, file).await?,
                Ask::Saved(_) => {
                    let moment = moment()?;
                    // A listing of the backups takes memory too.
                    let _room = moment.reserve(WINDOW_BYTES).await?;
                    reply.saved = Some(self.moments.history()?.saved().await?);
                }
            }
            Ok(reply)
        })
    }

    async fn open_past(&self, caller: Caller, fh: Fh, open: pb::PastOpen) -> Result<pb::PastOpened, ClientError> {
        let refused = |why: &str| Ok(pb::PastOpened { refusal: why.to_owned(), ..Default::default() });
        let dir = self.files.dir(fh)?.ino;
        if may_be_idmapped(&caller) {
            return refused("an idmapped mount does not say who you are: run undo on the host's own mount");
        }
        let Some(namespace) = self.namespace_of(&caller).await? else { return refused(UNSEEN) };
        if !namespace.shows_all(self.root()) && !namespace.shows_dir(&self.meta, self.root(), dir.get()).await? {
            return refused(UNSEEN);
        }
        if namespace.meets_mounts(&self.meta, dir.get(), &open.path).await? {
            return refused(MASKED);
        }
        let present = Present::new(self.meta.clone(), Rights::of(&caller), namespace);
        let dir = self.attributes.fresh_attr(&caller, dir).await?;
        let source = match open.is_snapshot {
            true if !dir.read_only => return refused("--at names a directory that is no snapshot"),
            true => Source::Snapshot(PastState {
                meta: self.meta.clone(),
                data: self.data.clone(),
                time: dir.ctime.unwrap_or_default().sec,
                gap: None,
                close: Box::pin(async {}),
            }),
            false => Source::Backups { at: open.at, accepts_earlier: open.accepts_earlier },
        };
        // The walk of a stopped command keeps its moment in use.
        let opened = self.moments.open(fh, caller.uid, present, source).await;
        let moment = match opened.inspect_err(|_| self.tree_walks.end_idle())? {
            Ok(moment) => moment,
            Err(Refusal::TooEarly(_)) if open.accepts_earlier => return Err(FsErrno::NoEnt.into()),
            Err(Refusal::TooEarly(why) | Refusal::Other(why)) => return refused(&why),
        };
        if !open.accepts_earlier {
            // `undo` compares committed data, and a backup can keep only that. A file that cannot be saved stays
            // unsaved, and its writer gets the error.
            let _ = self.data.flush_scope(Scope::All).await;
        }
        let (top, changed) = moment.find(self.root(), &dir, &open.path).await?;
        Ok(pb::PastOpened {
            refusal: String::new(),
            moment: moment.id,
            time: moment.time,
            top,
            changed,
            is_root: caller.uid == 0,
            sees_trusted: moment.rights().sees_trusted,
            uid_map: id_map_of(&caller, "uid_map"),
            gid_map: id_map_of(&caller, "gid_map"),
        })
    }

    async fn walk_past(
        &self,
        moment: Arc<Moment>,
        caller: Caller,
        fh: Fh,
        top: pb::PastFile,
    ) -> Result<(), ClientError> {
        self.files.dir(fh)?;
        let top = moment.readable(top).await?.ino;
        let walk = Walk::new(moment.meta.clone(), moment.rights().for_xattrs(), top, ListingDetail::Digests);
        self.tree_walks.begin(fh, caller.uid, |records| async move {
            let moment = &*moment;
            let may_enter = |dir: pb::Attr| async move { moment.may_read(&dir, None).await };
            let complete = |digest: &mut pb::Digest, dir| moment.issue_ticket(digest, dir);
            list_digests(&moment.meta, walk, b"", records, may_enter, complete).await
        })
    }

    /// Only the new directory itself needs to count in the quota, because it is empty.
    async fn restore_quota(
        &self,
        moment: &Moment,
        caller: Caller,
        fh: Fh,
        dir: pb::PastFile,
    ) -> Result<(), ClientError> {
        if !moment.rights().is_administrator() {
            return Err(FsErrno::Perm.into());
        }
        let ino = self.files.dir(fh)?.ino;
        let limits = moment.quota_limits(&moment.readable(dir).await?).await?.ok_or(FsErrno::NoData)?;
        let op = pb::SetQuotaOp { ino: ino.get(), limits: Some(limits) };
        self.fence.change(RequestContext::NONE, &caller, &caller.creds(), op).await.map(drop)
    }
}

/// As `PastOpened::uid_map`.
fn id_map_of(caller: &Caller, map: &str) -> String {
    let own = process::id_map(std::process::id(), map).ok();
    process::id_map(caller.pid, map).ok().filter(|theirs| Some(theirs) != own.as_ref()).unwrap_or_default()
}

/// The inodes that `select` names for some items, which it examines side by side.
async fn selected<T, F>(items: Vec<T>, select: impl Fn(T) -> F) -> Result<pb::PastInodes, ClientError>
where
    F: Future<Output = Result<Option<u64>, ClientError>>,
{
    let found = try_join_all(items.into_iter().map(select)).await?;
    Ok(pb::PastInodes { inos: found.into_iter().flatten().collect() })
}
