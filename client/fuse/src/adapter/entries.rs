//! Entries: replies that give the kernel names with attributes. It may cache them for a moment if leases cover them.

use super::Refuse;
use super::failed_lookups::FailedLookups;
use super::moved_dirs::MovedDirs;
use super::names::{self, KernelNames, Sending};
use super::view::View;
use fuser::{Errno, ReplyDirectoryPlus, ReplyEntry};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_meta::NameCache;
use holdfast_proto::pb;
use holdfast_vfs::{Access, Caller, DirItem, Fh, NameInDir, Opened, RequestContext, Vfs};
use std::fmt;
use std::sync::{Arc, Weak};

/// So many names in one reply may be cached. The kernel takes them in less time than `thread::Answered` allows.
const CACHED_MAX: usize = 1_024;

/// What the kernel caches under leases: names, and the attributes of open files.
pub struct Recalls {
    pub names: names::Recalls,
    pub vfs: Weak<Vfs>,
}

impl fmt::Debug for Recalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.names.fmt(f)
    }
}

impl NameCache for Recalls {
    fn recalled(&self, dirs: &[u64]) -> Option<BoxFuture<'static, ()>> {
        self.vfs.upgrade().inspect(|vfs| vfs.lease_is_recalled());
        self.names.recalled(dirs)
    }
}

/// Replies to one thread, and decides for how long the kernel may cache the reply.
///
/// Programs reach a directory also without a lookup: as the mount's root, as a working directory, or by a descriptor.
/// So the kernel may cache the attributes of a directory only under a lease, and a recall waits until they expire.
pub(super) struct Replier {
    pub vfs: Arc<Vfs>,
    pub names: Arc<KernelNames>,
    pub failed_lookups: Arc<FailedLookups>,
    pub thread: u32,
}

impl Replier {
    pub fn lookup(&self, view: View, reply: ReplyEntry, place: &NameInDir, found: Option<pb::Attr>) {
        match found {
            Some(attr) if self.failed_lookups.is_deferred(attr.ino()) => view.entry_with(reply, attr, false),
            Some(attr) if !self.vfs.validate_kernel_acls(&attr) => {
                view.of_name(&place.name).entry_with(reply, attr, false)
            }
            Some(dir) if dir.kind() == pb::FileKind::Directory => self.dir(view, reply, place, dir),
            Some(file) if !self.vfs.may_cache_attr(&file) => view.of_name(&place.name).entry_with(reply, file, false),
            found => view.of_name(&place.name).entry_or_none(reply, found),
        }
    }

    fn dir(&self, view: View, reply: ReplyEntry, place: &NameInDir, dir: pb::Attr) {
        // Each change of a directory changes its ctime.
        let is_current =
            |known: Option<pb::Attr>| known.is_some_and(|known| (known.ino, known.ctime) == (dir.ino, dir.ctime));
        let is_name_leased = || is_current(self.vfs.meta().leased_attr(place.parent.get(), &place.name));
        let with_name = self.names.sending(self.thread, place.parent, Some(place.name.clone()));
        let with_name = with_name.filter(|sending| sending.add_dir(dir.ino()) && is_name_leased());
        let caches_name = with_name.is_some();
        let sending = with_name.or_else(|| {
            let sending = self.sending_attr(view, dir.ino());
            sending.filter(|_| is_current(self.vfs.meta().leased_dir(dir.ino)) || is_name_leased())
        });
        let Some(sending) = sending else { return view.dir(reply, dir, false) };
        view.for_this_call().dir(reply, dir, caches_name);
        sending.sent();
    }

    /// Returns the function that replies. Call it before the query: a later lease may not cover the answer.
    pub fn getattr<R>(self, ino: Ino, send: fn(View, R, pb::Attr)) -> impl FnOnce(View, R, pb::Attr) + Send + use<R> {
        self.vfs.kernel_dropped_acls(ino);
        let was_leased = self.vfs.meta().has_lease(ino.get());
        move |view, reply, attr| {
            let may_cache = was_leased && !self.failed_lookups.is_deferred(ino) && !self.vfs.awaits_read(&attr);
            let sending = if may_cache { self.sending_attr(view, ino) } else { None };
            let view = view.of_attr(&self.vfs, &attr);
            match sending.filter(|_| self.vfs.meta().has_lease(ino.get())) {
                Some(sending) => {
                    send(view.for_this_call(), reply, attr);
                    sending.sent();
                }
                None => send(view, reply, attr),
            }
        }
    }

    /// With `--attr-cache`, the kernel caches attributes anyway, and no recall waits for it.
    fn sending_attr(&self, view: View, dir: Ino) -> Option<Sending> {
        if view.ttl.attr.is_zero() { self.names.sending_attr(self.thread, dir) } else { None }
    }
}

/// Opens a file. If that moves its access time, the kernel forgets the old one, which may have come with a listing.
pub async fn open(
    vfs: &Vfs,
    cx: RequestContext<'_>,
    names: &KernelNames,
    caller: Caller,
    ino: Ino,
    access: Access,
) -> Result<Opened, ClientError> {
    let opened = vfs.open(cx, caller, ino, access).await?;
    if opened.is_read && names.has_listings() {
        vfs.drop_attr(ino);
    }
    Ok(opened)
}

pub async fn getattr(
    vfs: &Vfs,
    cx: RequestContext<'_>,
    caller: Caller,
    ino: Ino,
    fh: Option<fuser::FileHandle>,
) -> Result<pb::Attr, ClientError> {
    let mut attr = vfs.getattr_for_kernel(cx, caller, ino, fh.map(|fh| Fh(fh.0))).await?;
    if let Some(fh) = fh {
        vfs.note_size_request(Fh(fh.0), &mut attr);
    }
    Ok(attr)
}

/// A part of a listing, with attributes (readdirplus).
pub struct Page {
    vfs: Arc<Vfs>,
    names: Arc<KernelNames>,
    view: View,
    thread: u32,
    dir: Ino,
    reply: ReplyDirectoryPlus,
    /// None: the kernel caches no names of it, or there are none yet.
    sending: Option<Sending>,
    count: usize,
}

impl Page {
    pub fn new(
        vfs: Arc<Vfs>,
        names: Arc<KernelNames>,
        view: View,
        thread: u32,
        dir: Ino,
        reply: ReplyDirectoryPlus,
    ) -> Page {
        Page { vfs, names, view, thread, dir, reply, sending: None, count: 0 }
    }

    /// True when the buffer is full.
    pub fn add(&mut self, item: &DirItem, moved_dirs: &MovedDirs) -> bool {
        if self.count == 0 {
            self.sending = self.names.sending(self.thread, self.dir, None);
        }
        self.count += 1;
        let sending = self.sending.as_ref().filter(|_| self.count <= CACHED_MAX);
        let is_added = sending.is_some_and(|sending| match item.kind {
            pb::FileKind::Directory => sending.add_dir(item.ino),
            _ => sending.add_file(item.ino),
        });
        let leased = if is_added { self.vfs.leased_attr(self.dir, item) } else { None };
        let is_cached = leased.or(item.attr).is_some_and(|attr| self.vfs.validate_kernel_acls(&attr));
        let is_full = self.view.add_plus(&mut self.reply, item, leased, is_cached);
        if !is_full && item.kind == pb::FileKind::Directory && leased.or(item.attr).is_some() {
            moved_dirs.record(&NameInDir { parent: self.dir, name: item.name.clone() }, item.ino);
        }
        is_full
    }

    pub fn send(self) {
        self.reply.ok();
        self.sending.into_iter().for_each(Sending::sent);
    }
}

impl Refuse for Page {
    fn refuse(self, errno: Errno) {
        self.reply.error(errno);
    }
}
