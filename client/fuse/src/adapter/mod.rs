//! Adapter: runs the work of a FUSE callback on the right runtime, and replies with its value or its errno.
//!
//! Older kernels treat some replies differently. This follows `fs/fuse` of Debian's Linux 5.10 and 6.1:
//!
//! - After an error to the lookup of a cached name, they unmount all below that name (failed_lookups.rs). They do the
//!   same after EINTR to unlink, rmdir or rename, so the mount never sends that.
//! - Another generation or file type makes a known inode bad, with EIO from then on. So no inode number is used twice,
//!   and the root has generation 0.
//! - With `FOPEN_DIRECT_IO` they refuse shared mappings with ENODEV. So the mount bypasses the pages of a file only if
//!   the kernel can still map it.
//! - They discard attributes that an invalidation has overtaken, and check permissions by the older ones. So at a
//!   recall, the mount lets the attributes of a directory expire, and does not invalidate them.

pub(crate) mod agent;
mod call;
mod callbacks;
pub(crate) mod capabilities;
mod command;
pub mod drive;
mod entries;
mod failed_lookups;
mod flags;
pub(crate) mod gate;
mod guests;
pub(crate) mod idmap;
mod intake;
mod ioctl;
mod job;
pub mod lock;
mod moved_dirs;
pub mod names;
pub(crate) mod notify;
mod pauses;
mod permits;
mod pool;
pub(crate) mod repeats;
pub(crate) mod reply;
pub(crate) mod solo;
mod space;
pub(crate) mod sync_flag;
mod thread;
pub mod view;
mod visibility;
mod xattr;

use self::call::{Asked, Call};
use self::drive::Runtimes;
use self::failed_lookups::FailedLookups;
use self::gate::Gate;
use self::names::KernelNames;
use self::permits::Permits;
use self::repeats::Repeats;
use self::solo::Solo;
use self::view::View;
use crate::control::pages::LongReplies;
use bytes::Bytes;
use fuser::{Errno, INodeNo, Request};
use fuser::{
    ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyIoctl,
};
use fuser::{ReplyCopyFileRange, ReplyLock, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_notes::Found;
use holdfast_proto::pb;
use holdfast_vfs::interrupt::Interrupts;
use holdfast_vfs::{Caller, Maker, Vfs};
use parking_lot::Mutex;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The filesystem as fuser sees it.
pub struct Adapter {
    pub(super) vfs: Arc<Vfs>,
    pub(super) runtimes: Runtimes,
    pub(super) view: View,
    /// The kernel's cache of names.
    pub(super) names: Arc<KernelNames>,
    failed_lookups: Arc<FailedLookups>,
    pub(super) permits: Permits,
    /// Sources of clones. Nobody may clone what he cannot open.
    pub(super) sources: Permits,
    long_replies: Arc<LongReplies>,
    pub(super) repeats: Arc<Repeats>,
    pub(super) gate: Arc<Gate>,
    interrupts: Arc<Interrupts>,
    moved_dirs: Arc<moved_dirs::MovedDirs>,
    solo: Solo,
    intake: Arc<intake::Intake>,
    pub(crate) sync_flag: Arc<sync_flag::SyncFlag>,
    /// A new mount asks the kernel to allow idmapped mounts of it.
    pub(crate) may_be_idmapped: bool,
    /// The connection has `FUSE_SETXATTR_EXT`: the kernel says whether a new ACL clears set-group-ID.
    pub(crate) has_setxattr_ext: bool,
    /// Fires when the kernel has ended the connection.
    pub(super) ended: Mutex<Option<oneshot::Sender<()>>>,
}

/// Replies that can carry an errno.
pub(super) trait Refuse: Send + 'static {
    fn refuse(self, errno: Errno);
}
macro_rules! refuse {
    ($($reply:ty),*) => { $(impl Refuse for $reply { fn refuse(self, errno: Errno) { self.error(errno) } })* };
}
refuse!(ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyIoctl);
refuse!(ReplyCopyFileRange, ReplyLock, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr);

impl Adapter {
    pub fn new(vfs: Arc<Vfs>, runtimes: Runtimes, view: View, ended: oneshot::Sender<()>) -> Self {
        visibility::log_limits();
        if visibility::hidden_by_proc().is_some() {
            idmap::remember_owners();
        }
        if let Some(user) = vfs.options().token_user {
            guests::begin(user, vfs.notes().clone());
        }
        // With --entry-cache, the kernel caches all names. With root_squash, each lookup checks permissions.
        let names = KernelNames::new(view.ttl.entry.is_zero() && view.ids.squash.is_none() && thread::are_visible());
        vfs.meta().set_name_cache(Box::new(entries::Recalls {
            names: names::Recalls(names.clone()),
            vfs: Arc::downgrade(&vfs),
        }));
        let permits = |are_sources| Permits::new(vfs.notes().clone(), are_sources, &Found::default());
        Adapter {
            failed_lookups: Arc::new(FailedLookups::for_this_kernel()),
            permits: permits(false),
            sources: permits(true),
            long_replies: Arc::default(),
            repeats: Arc::new(Repeats::new(vfs.notes().clone())),
            gate: Arc::default(),
            interrupts: Interrupts::watched(),
            moved_dirs: Arc::default(),
            solo: Solo::default(),
            intake: Arc::default(),
            sync_flag: Arc::default(),
            may_be_idmapped: false,
            has_setxattr_ext: false,
            vfs,
            runtimes,
            view,
            names,
            ended: Mutex::new(Some(ended)),
        }
    }

    /// Goes on where an earlier process of the mount has ended.
    pub(crate) fn after(self, found: &Found, parcel: Option<&Found>) -> Self {
        guests::resume(found);
        let permits = |are_sources| Permits::new(self.vfs.notes().clone(), are_sources, found);
        let repeats = Arc::new(Repeats::after(self.vfs.notes().clone(), parcel));
        Adapter { permits: permits(false), sources: permits(true), repeats, ..self }
    }

    /// Replies with attributes that last as long as `Attributes::may_cache_attr` allows.
    fn with_lifetime<R>(&self, done: fn(View, R, pb::Attr)) -> impl FnOnce(View, R, pb::Attr) + Send + use<R> {
        let vfs = self.vfs.clone();
        move |view, reply, attr| done(view.of_attr(&vfs, &attr), reply, attr)
    }

    /// What is needed to reply to this request with attributes that the kernel may cache.
    fn replier(&self, req: &Request) -> entries::Replier {
        entries::Replier {
            vfs: self.vfs.clone(),
            names: self.names.clone(),
            failed_lookups: self.failed_lookups.clone(),
            thread: req.pid(),
        }
    }

    fn begin(&self, asked: Asked<'_>) -> Call {
        self.solo.note(asked.request.pid());
        // The kernel's own requests have no thread either, but they are root's.
        if asked.request.pid() == 0 && asked.request.uid() != Some(0) {
            idmap::remember_owners();
        }
        Call::begin(asked)
    }

    pub(super) fn caller(&self, req: &Request) -> Caller {
        self.passer_by(req).identified()
    }

    /// The caller of a request that makes an inode, as its mount maps it.
    pub(super) fn maker(&self, req: &Request, owner: fuser::Owner) -> Caller {
        Caller::local(owner.uid, owner.gid, req.pid(), self.view.ids)
    }

    fn with_group(&self, caller: Caller, owner: fuser::Owner) -> Maker {
        Maker { caller, group: owner.supplementary_gid.map(|gid| self.view.ids.gid_to_volume(gid)) }
    }

    /// For frequent requests whose answer is the same for everybody. The kernel may not have named the caller.
    pub(super) fn passer_by(&self, req: &Request) -> Caller {
        if req.uid().is_none() {
            idmap::begin();
        }
        let (uid, gid) = call::ids(req);
        Caller::local(uid, gid, req.pid(), self.view.ids)
    }

    pub(super) fn ino(&self, ino: INodeNo) -> Ino {
        self.view.map.to_volume(ino)
    }
}

fn refuse(call: &Call, reply: impl Refuse, error: &ClientError) {
    let errno = reply::errno(call.op, error);
    call.end(Some(errno));
    reply.refuse(errno);
}

pub(super) fn bytes(name: &OsStr) -> Bytes {
    Bytes::copy_from_slice(name.as_bytes())
}
