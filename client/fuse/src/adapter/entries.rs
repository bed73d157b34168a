//! Entries: replies that give the kernel names with attributes. It may cache them for a moment if leases cover them.

use super::Refuse;
use super::names::{self, KernelNames, Sending};
use super::view::View;
use fuser::{Errno, ReplyDirectoryPlus, ReplyEntry};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, NameCache};
use holdfast_proto::pb;
use holdfast_vfs::{Access, Caller, DirItem, NameInDir, Opened, Vfs};
use std::fmt;
use std::sync::{Arc, Weak};

/// So many names in one reply may be cached. The kernel takes them in less time than `thread::Answered` allows.
const CACHED_MAX: usize = 1_024;

/// What the kernel caches under leases: names, and the attributes of open files.
pub struct Recalls<M: MetaApi> {
    pub names: names::Recalls,
    pub vfs: Weak<Vfs<M>>,
}

impl<M: MetaApi> fmt::Debug for Recalls<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.names.fmt(f)
    }
}

impl<M: MetaApi> NameCache for Recalls<M> {
    fn recalled(&self, dirs: &[u64]) -> Option<BoxFuture<'static, ()>> {
        self.vfs.upgrade().inspect(|vfs| vfs.lease_is_recalled());
        self.names.recalled(dirs)
    }
}

/// Replies to a thread that looked up a directory.
pub fn dir<M: MetaApi>(
    (vfs, names): (&Vfs<M>, &Arc<KernelNames>),
    (thread, place): (u32, NameInDir),
    view: View,
    reply: ReplyEntry,
    dir: pb::Attr,
) {
    let sending = names.sending(thread, place.parent, Some(place.name.clone()));
    let sending = sending.inspect(|sending| sending.add_dir(dir.ino)).filter(|_| {
        // Each change of a directory changes its ctime.
        let known = vfs.meta.leased_attr(place.parent, &place.name);
        known.is_some_and(|known| (known.ino, known.ctime) == (dir.ino, dir.ctime))
    });
    view.dir(reply, dir, sending.is_some());
    sending.into_iter().for_each(Sending::sent);
}

/// Opens a file. If that moves its access time, the kernel forgets the old one, which may have come with a listing.
pub async fn open<M: MetaApi>(
    (vfs, names): (&Vfs<M>, &KernelNames),
    caller: Caller,
    ino: u64,
    access: Access,
) -> Result<Opened, ClientError> {
    let opened = vfs.open(caller, ino, access).await?;
    if opened.is_read && names.has_listings() {
        vfs.drop_kernel_attr(ino);
    }
    Ok(opened)
}

/// A part of a listing, with attributes (readdirplus).
pub struct Page<M: MetaApi> {
    vfs: Arc<Vfs<M>>,
    names: Arc<KernelNames>,
    view: View,
    thread: u32,
    dir: u64,
    reply: ReplyDirectoryPlus,
    /// None: the kernel caches no names of it, or there are none yet.
    sending: Option<Sending>,
    count: usize,
}

impl<M: MetaApi> Page<M> {
    pub fn new(
        (vfs, names): (Arc<Vfs<M>>, Arc<KernelNames>),
        view: View,
        (thread, dir): (u32, u64),
        reply: ReplyDirectoryPlus,
    ) -> Page<M> {
        Page { vfs, names, view, thread, dir, reply, sending: None, count: 0 }
    }

    /// True when the buffer is full.
    pub fn add(&mut self, item: &DirItem) -> bool {
        if self.count == 0 {
            self.sending = self.names.sending(self.thread, self.dir, None);
        }
        self.count += 1;
        let sending = self.sending.as_ref().filter(|_| self.count <= CACHED_MAX);
        let leased = sending.and_then(|sending| {
            if item.kind == pb::FileKind::Directory {
                sending.add_dir(item.ino);
            }
            self.vfs.leased_attr(self.dir, item)
        });
        self.view.add_plus(&mut self.reply, item, leased)
    }

    pub fn send(self) {
        self.reply.ok();
        self.sending.into_iter().for_each(Sending::sent);
    }
}

impl<M: MetaApi> Refuse for Page<M> {
    fn refuse(self, errno: Errno) {
        self.reply.error(errno);
    }
}
