//! Callbacks: fuser::Filesystem over Vfs. A callback decodes, runs and replies, without logic. Requests that this
//! filesystem does not serve (poll, bmap) get ENOSYS, without fuser's warning. The kernel remembers
//! that, and does not ask again.
//!
//! Long, because it is one trait, and a trait has one impl.

use super::agent::{self, Purpose};
use super::call::{Asked, Ioctl};
use super::drive::Needs;
use super::entries::{self, Page};
use super::failed_lookups::LookupReply;
use super::idmap::{Judged, as_allowed, with_checked_group};
use super::job::{Job, Listing};
use super::lock::RawLock;
use super::view::{View, open_flags};
use super::{Adapter, bytes, capabilities, guests, repeats, reply, space, xattr};
use crate::control;
use bytes::Bytes;
use fuser::{
    Errno, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, InitFlags, KernelConfig, LockType, Mode, OpenFlags,
    Owner, ReplyAttr, ReplyCopyFileRange, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty,
    ReplyEntry, ReplyIoctl, ReplyLock, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, Request,
    SecurityContext, SetAttr,
};
use holdfast_common::HasIno;
use holdfast_proto::lease::covering;
use holdfast_proto::limits::NAME_BYTES_MAX;
use holdfast_proto::pb;
use holdfast_vfs::abandoned::{Footprint, Kind};
use holdfast_vfs::locks::LockKind;
use holdfast_vfs::ops::statfs::STATFS_BLOCK_BYTES;
use holdfast_vfs::{
    Access, AclChange, DirItem, Fh, FsUsage, LockOwner, NameInDir, Opened, Payload, RequestState, Route,
    SetattrRequest, Spot, Transfer, Undelivered, Vfs, WriteMode, XattrSetter,
};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

impl Filesystem for Adapter {
    fn init(&mut self, _req: &Request, config: &mut KernelConfig) -> io::Result<()> {
        capabilities::ask(config, self.view.ttl.any() || self.names.is_on(), capabilities::unwanted(&self.vfs));
        self.has_setxattr_ext = config.capabilities().contains(InitFlags::FUSE_SETXATTR_EXT);
        capabilities::avoid_timeout(config);
        if self.may_be_idmapped {
            capabilities::allow_idmap(config);
        }
        Ok(())
    }

    fn destroy(&self) {
        // Nobody listens if the mount failed.
        let _ = self.ended.lock().take().map(|ended| ended.send(()));
    }

    fn before_read(&self) -> Option<Vec<u8>> {
        self.solo.rest();
        self.gate.pass();
        self.repeats.next_passed_on()
    }

    fn dispatched(&self, request: &[u8]) {
        self.repeats.dispatched(request);
    }

    fn lookup(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        if let Some(Purpose::Open { ino, name: wanted }) = agent::purpose_of(req.pid())
            && wanted.as_bytes() == name.as_bytes()
        {
            return self.answer_agent_lookup(req, ino, reply);
        }
        let caller = self.passer_by(req);
        let parent = self.ino(parent);
        let place = NameInDir { parent, name: bytes(name) };
        let failed_lookups = self.failed_lookups.clone();
        let moved_dirs = self.moved_dirs.clone();
        let job = Job::from(Footprint::of(Kind::Observes)).giving(|(_, found): &(_, Option<pb::Attr>)| {
            found.map_or(Undelivered::Nothing, |attr| Undelivered::Attr(attr.ino()))
        });
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let attr = failed_lookups.lookup(&vfs, state.context(), caller, &place).await?;
            if let Some(dir) = attr.filter(|attr| attr.kind() == pb::FileKind::Directory) {
                moved_dirs.looked_up(&vfs, caller.pid, &place, dir.ino()).await;
            }
            Ok((place, attr))
        };
        let replier = self.replier(req);
        let done = move |view, reply: LookupReply, (place, attr)| replier.lookup(view, reply.entry, &place, attr);
        self.run(job, Asked::new(req, "lookup", parent), self.failed_lookups.reply(reply), work, done);
    }

    // Inode numbers are stable, so there is no table to drop them from.
    fn forget(&self, _req: &Request, _ino: INodeNo, _nlookup: u64) {}

    fn getattr(&self, req: &Request, ino: INodeNo, fh: Option<FileHandle>, reply: ReplyAttr) {
        if agent::purpose_of(req.pid()) == Some(Purpose::Stat) {
            return self.answer_agent_stat(req, self.ino(ino), reply);
        }
        let (caller, ino) = (self.passer_by(req), self.ino(ino));
        let job = Job::from(Needs::Names).giving(|attr: &pb::Attr| Undelivered::Attr(attr.ino()));
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            entries::getattr(&vfs, state.context(), caller, ino, fh).await
        };
        self.run(job, Asked::new(req, "getattr", ino), reply, work, self.replier(req).getattr(ino, View::attr));
    }

    fn statx(&self, req: &Request, ino: INodeNo, _fh: Option<FileHandle>, _mask: fuser::StatxMask, reply: ReplyStatx) {
        let (caller, ino) = (self.passer_by(req), self.ino(ino));
        let job = Job::from(Needs::Names).giving(|attr: &pb::Attr| Undelivered::Attr(attr.ino()));
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.getattr(caller, ino).await };
        self.run(job, Asked::new(req, "getattr", ino), reply, work, self.replier(req).getattr(ino, View::statx));
    }

    fn setattr(
        &self,
        req: &Request,
        ino: INodeNo,
        changes: SetAttr,
        fh: Option<FileHandle>,
        kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let (caller, ino) = (self.caller(req), self.ino(ino));
        let SetAttr { mode, uid, gid, size, atime, mtime, .. } = changes;
        let mode = mode.map(|mode| u32::from(mode.bits()));
        let (atime, mtime) = (atime.map(reply::set_time), mtime.map(reply::set_time));
        let (uid, gid) = self.view.owner_to_volume(uid, gid);
        let (by_handle, lacks_fsetid) = (fh.is_some(), kill_suid_gid || caller.squashed);
        let set = SetattrRequest { mode, uid, gid, size, atime, mtime, by_handle, lacks_fsetid };
        let caller = with_checked_group(caller, ino, &set);
        let footprint = Footprint { handles: [fh.map(|fh| Fh(fh.0)), None], ..Footprint::of(Kind::ChangesInode) };
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let change = |caller| vfs.setattr(state.context(), caller, ino, guests::for_cluster(&set));
            as_allowed(&vfs, caller, Judged::Inode(ino), change).await.inspect(|attr| guests::changed(&set, attr))
        };
        self.run_commit(footprint, Asked::new(req, "setattr", ino), reply, work, self.with_lifetime(View::attr));
    }

    fn readlink(&self, req: &Request, ino: INodeNo, reply: ReplyData) {
        let (caller, ino) = (self.caller(req), self.ino(ino));
        let done = |_: View, reply: ReplyData, target: Bytes| reply.data(&target);
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.readlink(caller, ino).await };
        self.run(Needs::Names, Asked::new(req, "readlink", ino), reply, work, done);
    }

    fn mknod(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        umask: Mode,
        rdev: u32,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let (caller, parent, name, asked) =
            (self.maker(req, owner), self.ino(parent), bytes(name), reply::asked_node(kind, mode, umask));
        let named = name.clone();
        let maker = self.with_group(caller, owner);
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            vfs.mknod(state.context(), maker, parent, name, asked, rdev)
                .await
                .inspect(|attr| guests::made(&caller, parent, attr))
        };
        let done = move |view: View, reply, attr| view.of_name(&named).entry(reply, attr);
        self.run(Needs::Names, Asked::new(req, "mknod", parent), reply, work, done);
    }

    fn mkdir(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let (caller, parent, name, asked) =
            (self.maker(req, owner), self.ino(parent), bytes(name), reply::asked_mode(mode, umask));
        let moved_dirs = self.moved_dirs.clone();
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let attr = vfs.mkdir(state.context(), caller, parent, name.clone(), asked).await?;
            guests::made(&caller, parent, &attr);
            moved_dirs.record(&NameInDir { parent, name }, attr.ino());
            Ok(attr)
        };
        self.run(Needs::Names, Asked::new(req, "mkdir", parent), reply, work, View::entry);
    }

    fn unlink(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (caller, parent, name) = (self.caller(req), self.ino(parent), bytes(name));
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let at = [NameInDir { parent, name }];
            as_allowed(&vfs, caller, Judged::Names(&at), |caller| {
                vfs.unlink(state.context(), caller, at[0].clone(), None)
            })
            .await
        };
        self.run(Needs::Names, Asked::new(req, "unlink", parent), reply, work, View::empty);
    }

    fn rmdir(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (caller, parent, name) = (self.caller(req), self.ino(parent), bytes(name));
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let at = [NameInDir { parent, name }];
            as_allowed(&vfs, caller, Judged::Names(&at), |caller| {
                vfs.rmdir(state.context(), caller, parent, at[0].name.clone())
            })
            .await
        };
        self.run(Needs::Names, Asked::new(req, "rmdir", parent), reply, work, View::empty);
    }

    fn symlink(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let (caller, parent, name, target) =
            (self.maker(req, owner), self.ino(parent), bytes(name), bytes(target.as_os_str()));
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            vfs.symlink(state.context(), caller, parent, name, target)
                .await
                .inspect(|attr| guests::made(&caller, parent, attr))
        };
        self.run(Needs::Names, Asked::new(req, "symlink", parent), reply, work, View::entry);
    }

    fn rename(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: fuser::RenameFlags,
        owner: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let from = NameInDir { parent: self.ino(parent), name: bytes(name) };
        let to = NameInDir { parent: self.ino(newparent), name: bytes(newname) };
        let caller = owner.map_or_else(|| self.caller(req), |owner| self.maker(req, owner));
        let (flags, parent) = (flags.bits(), from.parent);
        let moved_dirs = self.moved_dirs.clone();
        let names = self.names.clone();
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let rename = |caller| vfs.rename(state.context(), caller, from.clone(), to.clone(), flags, None);
            as_allowed(&vfs, caller, Judged::Names(&[from.clone(), to.clone()]), rename).await?;
            moved_dirs.renamed(&from, &to, flags & libc::RENAME_EXCHANGE != 0);
            names.renamed(&from, &to, |dir| vfs.meta().has_lease(dir.get())).await;
            Ok(())
        };
        self.run(Needs::Names, Asked::new(req, "rename", parent), reply, work, View::empty);
    }

    fn link(&self, req: &Request, ino: INodeNo, newparent: INodeNo, newname: &OsStr, reply: ReplyEntry) {
        let (caller, ino, parent, name) = (self.caller(req), self.ino(ino), self.ino(newparent), bytes(newname));
        let (names, named) = (self.names.clone(), name.clone());
        let job = Job::from(Needs::Names).giving(|(attr, _): &(pb::Attr, _)| Undelivered::Attr(attr.ino()));
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let attr = vfs.link(state.context(), caller, ino, parent, name).await?;
            if covering(&attr) == 0 {
                names.linked(ino, |dir| vfs.meta().has_lease(dir.get())).await;
            }
            Ok((attr, vfs.validate_kernel_acls(&attr) && vfs.may_cache_attr(&attr)))
        };
        let done = move |view: View, reply, (attr, is_cached)| view.of_name(&named).entry_with(reply, attr, is_cached);
        self.run(job, Asked::new(req, "link", ino), reply, work, done);
    }

    // The kernel truncates by setattr, so an open takes no set-ID bits away.
    fn open(&self, req: &Request, ino: INodeNo, flags: OpenFlags, _kill_suid_gid: bool, reply: ReplyOpen) {
        let (caller, ino, access) = (self.passer_by(req), self.ino(ino), Access::of_flags(flags.0));
        let names = self.names.clone();
        let job = Job::from(Footprint::of(Kind::Opens)).giving(|opened: &Opened| Undelivered::Handle(opened.fh));
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            entries::open(&vfs, state.context(), &names, caller, ino, access).await
        };
        let done = move |_: View, reply: ReplyOpen, opened: Opened| {
            reply.opened(FileHandle(opened.fh.0), open_flags(opened));
        };
        self.run(job, Asked::new(req, "open", ino), reply, work, done);
    }

    fn create(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let (caller, parent, name, asked) = (
            self.maker(req, owner),
            self.ino(parent),
            bytes(name),
            reply::asked_node(FileType::RegularFile, mode, umask),
        );
        let named = name.clone();
        let job = Job::from(Needs::Names).giving(|(_, opened, _): &(_, Opened, _)| Undelivered::Handle(opened.fh));
        let maker = self.with_group(caller, owner);
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let (attr, opened) = vfs.create(state.context(), maker, parent, name, asked, flags.0).await?;
            guests::made(&caller, parent, &attr);
            let is_cached = vfs.may_cache_created(&attr);
            Ok((attr, opened, is_cached))
        };
        let done = move |view: View, reply, (attr, opened, is_cached)| {
            view.of_name(&named).created(reply, attr, opened, is_cached)
        };
        self.run(job, Asked::new(req, "create", parent), reply, work, done);
    }

    fn read(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        size: u32,
        flags: OpenFlags,
        owner: Option<fuser::LockOwner>,
        reply: ReplyData,
    ) {
        self.solo.note_copy(size as usize);
        // Only a direct read or write names an owner.
        let route = if owner.is_some() { Route::Direct } else { Route::Pages };
        let transfer = Transfer { fh: Fh(fh.0), offset, thread: req.pid(), route };
        let keeps_atime = Access::of_flags(flags.0).keeps_atime;
        let job = Job::new(Needs::Data, Footprint::through(Kind::Reads, transfer.fh));
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.read(transfer, size, keeps_atime).await };
        self.run(job, Asked::new(req, "read", self.ino(ino)), reply, work, View::data);
    }

    fn write(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        data: &[u8],
        flags: fuser::WriteFlags,
        open_flags: OpenFlags,
        _lock_owner: Option<fuser::LockOwner>,
        reply: ReplyWrite,
    ) {
        self.solo.note_copy(data.len());
        self.vfs.note_writer(Fh(fh.0), req.pid());
        let route = match flags {
            _ if flags.contains(fuser::WriteFlags::FUSE_WRITE_CACHE) => Route::Mapping,
            _ if flags.contains(fuser::WriteFlags::FUSE_WRITE_LOCKOWNER) => Route::Direct,
            _ => Route::Pages,
        };
        let (transfer, writer) = (Transfer { fh: Fh(fh.0), offset, thread: req.pid(), route }, self.passer_by(req));
        let lacks_fsetid = flags.contains(fuser::WriteFlags::FUSE_WRITE_KILL_SUIDGID);
        let unprivileged = (lacks_fsetid || writer.squashed).then_some(writer);
        let admitted = self.intake.admit(data.len());
        let Access { appends, syncs, .. } = Access::of_flags(open_flags.0);
        let mode = WriteMode { appends, syncs: syncs || (route == Route::Direct && self.sync_flag.is_set()) };
        let kind = if route == Route::Mapping { Kind::WritesBack } else { Kind::ChangesInode };
        let job = Job::new(Needs::Data, Footprint::through(kind, transfer.fh));
        Payload::lend(data, |data| {
            let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
                let _admitted = admitted;
                vfs.write(state.context(), transfer, mode, data, unprivileged).await
            };
            let done = |_: View, reply: ReplyWrite, written: u32| reply.written(written);
            self.run(job, Asked::new(req, "write", self.ino(ino)), reply, work, done);
        });
    }

    fn flush(&self, req: &Request, ino: INodeNo, fh: FileHandle, owner: fuser::LockOwner, reply: ReplyEmpty) {
        let (fh, owner) = (Fh(fh.0), LockOwner::new(owner.0));
        self.vfs.begin_close(fh, req.pid());
        let closing = self.vfs.closing(fh, owner, req.pid());
        let footprint = Footprint::through(Kind::Closes(closing), fh);
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.close(closing).await };
        self.run_commit(footprint, Asked::new(req, "flush", self.ino(ino)), reply, work, View::empty);
    }

    fn fsync(&self, req: &Request, ino: INodeNo, fh: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        let fh = Fh(fh.0);
        let footprint = Footprint::through(Kind::Observes, fh);
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move { vfs.fsync(state.context(), fh).await };
        self.run_commit(footprint, Asked::new(req, "fsync", self.ino(ino)), reply, work, View::empty);
    }

    fn release(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        _flags: OpenFlags,
        _lock_owner: Option<fuser::LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        let fh = Fh(fh.0);
        let job = Job::new(Needs::Data, Footprint::through(Kind::Releases, fh));
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.release(fh).await };
        self.run(job, Asked::new(req, "release", self.ino(ino)), reply, work, View::empty);
    }

    fn getlk(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        owner: fuser::LockOwner,
        start: u64,
        end: u64,
        typ: LockType,
        reply: ReplyLock,
    ) {
        let lock = RawLock { fh, owner, start, end, typ, pid: 0, kind: LockKind::Range }.request();
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.get_lock(lock).await };
        self.run(Needs::Names, Asked::new(req, "get_lock", self.ino(ino)), reply, work, View::lock);
    }

    fn setlk(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        owner: fuser::LockOwner,
        start: u64,
        end: u64,
        typ: LockType,
        pid: u32,
        sleep: bool,
        reply: ReplyEmpty,
    ) {
        let lock = RawLock { fh, owner, start, end, typ, pid, kind: LockKind::Range };
        self.set_lock((req, self.ino(ino)), lock, sleep, reply);
    }

    fn flock(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        owner: fuser::LockOwner,
        typ: LockType,
        pid: u32,
        sleep: bool,
        reply: ReplyEmpty,
    ) {
        // The range that the kernel sends for the whole file.
        let lock = RawLock { fh, owner, start: 0, end: i64::MAX as u64, typ, pid, kind: LockKind::Flock };
        self.set_lock((req, self.ino(ino)), lock, sleep, reply);
    }

    fn opendir(&self, req: &Request, ino: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        let (caller, ino, access) = (self.passer_by(req), self.ino(ino), Access::of_flags(flags.0));
        let job = Job::from(Footprint::of(Kind::Opens)).giving(|fh| Undelivered::Handle(*fh));
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            vfs.opendir(state.context(), caller, ino, access).await
        };
        let done = |_: View, reply: ReplyOpen, fh: Fh| reply.opened(FileHandle(fh.0), FopenFlags::empty());
        self.run(job, Asked::new(req, "opendir", ino), reply, work, done);
    }

    fn readdir(&self, req: &Request, ino: INodeNo, fh: FileHandle, offset: u64, reply: ReplyDirectory) {
        let (caller, fh, map) = (self.passer_by(req), Fh(fh.0), self.view.map);
        let (reply, listing) = Listing::pair(reply);
        let work = move |vfs: Arc<Vfs>, _| async move {
            let mut fill = |item: &DirItem| {
                let kind = reply::file_type(item.kind);
                listing.add(|reply| reply.add(map.to_kernel(item.ino), item.next, kind, OsStr::from_bytes(&item.name)))
            };
            vfs.readdir(caller, fh, offset, &mut fill).await
        };
        self.run(Needs::Names, Asked::new(req, "readdir", self.ino(ino)), reply, work, |_, reply, ()| {
            reply.send(ReplyDirectory::ok)
        });
    }

    fn readdirplus(&self, req: &Request, ino: INodeNo, fh: FileHandle, offset: u64, reply: ReplyDirectoryPlus) {
        let (caller, fh, dir) = (self.passer_by(req), Fh(fh.0), self.ino(ino));
        let page = Page::new(self.vfs.clone(), self.names.clone(), self.view, req.pid(), dir, reply);
        let (reply, listing) = Listing::pair(page);
        let moved_dirs = self.moved_dirs.clone();
        let work = move |vfs: Arc<Vfs>, _| async move {
            vfs.readdir(caller, fh, offset, &mut |item| listing.add(|page| page.add(item, &moved_dirs))).await
        };
        self.run(Needs::Names, Asked::new(req, "readdirplus", dir), reply, work, |_, reply, ()| reply.send(Page::send));
    }

    fn releasedir(&self, _req: &Request, _ino: INodeNo, fh: FileHandle, _flags: OpenFlags, reply: ReplyEmpty) {
        self.vfs.releasedir(Fh(fh.0));
        reply.ok();
    }

    // A quorum has stored all changes already, except what this mount did ahead of the cluster.
    fn fsyncdir(&self, req: &Request, ino: INodeNo, fh: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        let fh = Fh(fh.0);
        let footprint = Footprint::of(Kind::Observes);
        let work =
            move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move { vfs.fsync_dir(state.context(), fh).await };
        self.run(footprint, Asked::new(req, "fsyncdir", self.ino(ino)), reply, work, View::empty);
    }

    fn syncfs(&self, req: &Request, ino: INodeNo, reply: ReplyEmpty) {
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.syncfs().await };
        self.run_commit(
            Footprint::of(Kind::Observes),
            Asked::new(req, "syncfs", self.ino(ino)),
            reply,
            work,
            View::empty,
        );
    }

    fn statfs(&self, req: &Request, ino: INodeNo, reply: ReplyStatfs) {
        let caller = self.caller(req);
        let done = |_: View, reply: ReplyStatfs, usage: FsUsage| {
            let FsUsage { blocks, blocks_free, inodes, inodes_free } = usage;
            let block_bytes = STATFS_BLOCK_BYTES as u32;
            let name_max = NAME_BYTES_MAX as u32;
            reply.statfs(blocks, blocks_free, blocks_free, inodes, inodes_free, block_bytes, name_max, block_bytes);
        };
        let ino = self.ino(ino);
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            vfs.statfs(state.context(), caller, ino).await
        };
        self.run(Needs::Names, Asked::new(req, "statfs", ino), reply, work, done);
    }

    fn access(&self, req: &Request, ino: INodeNo, mask: fuser::AccessFlags, reply: ReplyEmpty) {
        let (caller, ino, wanted) = (self.caller(req), self.ino(ino), mask.bits() as u32);
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.access(caller, ino, wanted).await };
        self.run(Needs::Names, Asked::new(req, "access", ino), reply, work, View::empty);
    }

    fn ioctl(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        _flags: fuser::IoctlFlags,
        command: u32,
        question: &[u8],
        out_size: u32,
        reply: ReplyIoctl,
    ) {
        self.answer_ioctl(req, Ioctl { ino: self.ino(ino), fh: Fh(fh.0), command, question, out_size }, reply);
    }

    fn setxattr(
        &self,
        req: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: fuser::XattrFlags,
        _position: u32,
        kills_sgid: bool,
        reply: ReplyEmpty,
    ) {
        if name.as_bytes() == control::EVENT_XATTR.to_bytes() {
            return reply.ok();
        }
        if name.as_bytes() == control::PERMIT_XATTR.to_bytes() {
            let number = value.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
            self.permits.give(self.ino(ino), number);
            return reply.ok();
        }
        let value = xattr::to_volume(self.view.ids, name, value);
        let (caller, ino, name) = (self.caller(req), self.ino(ino), bytes(name));
        let footprint = Footprint::of(Kind::ChangesInode);
        let acl = match self.has_setxattr_ext.then_some(kills_sgid) {
            Some(true) => AclChange::ClearsSetGid,
            Some(false) => AclChange::KeepsSetGid,
            None => AclChange::Unchecked,
        };
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let set = |caller| {
                vfs.set_xattr(
                    state.context(),
                    XattrSetter { caller, acl },
                    ino,
                    name.clone(),
                    value.clone(),
                    flags.bits() as u32,
                )
            };
            as_allowed(&vfs, caller, Judged::Inode(ino), set).await
        };
        self.run(footprint, Asked::new(req, "setxattr", ino), reply, work, View::empty);
    }

    fn getxattr(&self, req: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        if let Some(value) = xattr::of_mount(name) {
            return xattr::reply(reply, size, value.as_bytes());
        }
        // Only root sees trusted attributes.
        let caller = if name.as_bytes().starts_with(b"trusted.") { self.caller(req) } else { self.passer_by(req) };
        let (ino, name) = (self.ino(ino), bytes(name));
        let asked = name.clone();
        let work = move |vfs: Arc<Vfs>, _| async move {
            vfs.get_xattr(caller, ino, name.clone()).await.map_err(|error| xattr::failure(&name, error))
        };
        let done = move |view: View, reply: ReplyXattr, value: Bytes| {
            xattr::reply(reply, size, &xattr::to_local(view.ids, &asked, value));
        };
        self.run(Needs::Names, Asked::new(req, "getxattr", ino), reply, work, done);
    }

    fn listxattr(&self, req: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        let (caller, ino) = (self.caller(req), self.ino(ino));
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.list_xattr(caller, ino).await };
        let done = move |_: View, reply: ReplyXattr, names: Vec<u8>| xattr::reply(reply, size, &names);
        self.run(Needs::Names, Asked::new(req, "listxattr", ino), reply, work, done);
    }

    fn removexattr(&self, req: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        if name.as_bytes() == agent::LOCK_XATTR.to_bytes() {
            return self.answer_agent_lock(req, self.ino(ino), reply);
        }
        let (caller, ino, name) = (self.caller(req), self.ino(ino), bytes(name));
        let footprint = Footprint::of(Kind::ChangesInode);
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            as_allowed(&vfs, caller, Judged::Inode(ino), |caller| {
                vfs.remove_xattr(state.context(), caller, ino, name.clone())
            })
            .await
        };
        self.run(footprint, Asked::new(req, "removexattr", ino), reply, work, View::empty);
    }

    fn fallocate(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        at: u64,
        len: u64,
        mode: fuser::FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let (caller, fh, mode) = (self.caller(req), Fh(fh.0), mode.bits() as u32);
        let job = Job::new(Needs::Data, Footprint::through(Kind::ChangesInode, fh));
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            vfs.fallocate(state.context(), caller, fh, at, len, mode).await
        };
        self.run(job, Asked::new(req, "fallocate", self.ino(ino)), reply, work, View::empty);
    }

    fn lseek(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        whence: fuser::Whence,
        reply: ReplyLseek,
    ) {
        let (caller, fh, seek) = (self.caller(req), Fh(fh.0), space::seek(whence));
        let job = Job::new(Needs::Data, Footprint::through(Kind::Observes, fh));
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.lseek(caller, fh, offset, seek).await };
        self.run(job, Asked::new(req, "lseek", self.ino(ino)), reply, work, space::offset);
    }

    fn poll(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: fuser::PollEvents,
        _: Option<fuser::PollNotifier>,
        reply: fuser::ReplyPoll,
    ) {
        reply.error(Errno::ENOSYS);
    }

    fn bmap(&self, _: &Request, _: INodeNo, _: u32, _: u64, reply: fuser::ReplyBmap) {
        reply.error(Errno::ENOSYS);
    }

    fn tmpfile(
        &self,
        req: &Request,
        parent: INodeNo,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _: bool,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let (caller, parent, asked) =
            (self.maker(req, owner), self.ino(parent), reply::asked_node(FileType::RegularFile, mode, umask));
        let job = Job::from(Needs::Names).giving(|(_, opened): &(_, Opened)| Undelivered::Handle(opened.fh));
        let maker = self.with_group(caller, owner);
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            vfs.tmpfile(state.context(), maker, parent, asked, flags.0)
                .await
                .inspect(|(attr, _)| guests::made(&caller, parent, attr))
        };
        let done = |view: View, reply, (attr, opened)| view.created(reply, attr, opened, true);
        self.run(job, Asked::new(req, "tmpfile", parent), reply, work, done);
    }

    // If this overtakes the callback of its request, fuser calls it again afterwards.
    fn interrupt(&self, _: &Request, request: fuser::RequestId) -> Result<(), Errno> {
        self.interrupts.interrupt(repeats::first_id(request));
        Ok(())
    }

    fn copy_file_range(
        &self,
        req: &Request,
        _ino_in: INodeNo,
        fh_in: FileHandle,
        offset_in: u64,
        ino_out: INodeNo,
        fh_out: FileHandle,
        offset_out: u64,
        len: u64,
        flags: fuser::CopyFileRangeFlags,
        reply: ReplyCopyFileRange,
    ) {
        let caller = self.caller(req);
        let (from, to) = (Spot { fh: Fh(fh_in.0), offset: offset_in }, Spot { fh: Fh(fh_out.0), offset: offset_out });
        let footprint = Footprint { handles: [Some(from.fh), Some(to.fh)], ..Footprint::of(Kind::ChangesInode) };
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let len = space::copy_len(len, flags)?;
            vfs.copy_file_range(state.context(), caller, from, to, len).await
        };
        self.run_commit(footprint, Asked::new(req, "copy_file_range", self.ino(ino_out)), reply, work, space::copied);
    }
}
