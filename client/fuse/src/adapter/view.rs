//! View: turns values of vfs into replies: inode numbers and ids as the kernel knows them, cache timeouts, open flags.

use super::reply::{self, InoMap};
use super::{guests, idmap, names};
use bytes::Bytes;
use fuser::{Errno, FileAttr, FileHandle, FopenFlags, Generation, INodeNo, StatxAttr};
use fuser::{ReplyAttr, ReplyCreate, ReplyData, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyStatx};
use holdfast_common::HasIno;
use holdfast_proto::{pb, stat};
use holdfast_vfs::ids::IdMap;
use holdfast_vfs::{DirItem, Opened, Vfs, internal, mappings};
use std::ffi::OsStr;
use std::io::IoSlice;
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// How long the kernel may cache attributes and names. Zero keeps metadata linearizable.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheTtl {
    pub attr: Duration,
    pub entry: Duration,
}

impl CacheTtl {
    pub fn any(&self) -> bool {
        !self.attr.is_zero() || !self.entry.is_zero()
    }
}

/// Attributes stay valid for the system call that asked for them, also without caching. Otherwise the kernel would ask
/// again after each lookup, and for each permission check on a directory: two round trips for each part of a path.
/// Every later call by name looks the name up anew. A directory gets this time only under a lease (entries.rs).
const TTL_MIN: Duration = Duration::from_millis(1);

/// A process has one mount.
static SHOWS_SOURCES: AtomicBool = AtomicBool::new(false);

/// From now on, stat(2) of what is in a snapshot has the inode number of its source.
pub fn show_source_inodes() {
    SHOWS_SOURCES.store(true, Relaxed);
}

/// The number that stat(2) shows, if it is not the one by which the kernel names the inode. A reply to a lookup has
/// room for only one of them. So the kernel may not cache such attributes, and asks for each stat.
fn source_of(attr: &pb::Attr) -> Option<INodeNo> {
    stat::source_ino(attr.generation).filter(|_| SHOWS_SOURCES.load(Relaxed)).map(INodeNo)
}

/// What a reply needs besides the value.
#[derive(Clone, Copy)]
pub struct View {
    pub map: InoMap,
    pub ttl: CacheTtl,
    pub ids: &'static IdMap,
}

impl View {
    fn shown(self, attr: &pb::Attr) -> FileAttr {
        idmap::tell(attr);
        let mut shown = reply::file_attr(self.map, attr);
        let owners = guests::owners_of(attr);
        shown.uid = self.ids.uid_to_local(owners.uid);
        shown.gid = self.ids.gid_to_local(owners.gid);
        shown
    }

    /// The kernel makes the root by itself, with generation 0. Older kernels give the whole mount up if they hear of
    /// another one, as when an NFS server asks for the parent of a directory.
    fn generation(self, attr: &pb::Attr) -> Generation {
        Generation(if attr.ino() == self.map.root { 0 } else { attr.generation })
    }

    /// Owner and group of a chown(2), as the volume knows them.
    pub(crate) fn owner_to_volume(self, uid: Option<u32>, gid: Option<u32>) -> (Option<u32>, Option<u32>) {
        (uid.map(|uid| self.ids.uid_to_volume(uid)), gid.map(|gid| self.ids.gid_to_volume(gid)))
    }

    /// For the reply that gives the kernel this name.
    pub(super) fn of_name(self, name: &[u8]) -> View {
        let entry = if mappings::is_guarded(name) { Duration::ZERO } else { self.ttl.entry };
        View { ttl: CacheTtl { entry, ..self.ttl }, ..self }
    }

    /// For a reply that has only these attributes.
    pub(super) fn of_attr(self, vfs: &Vfs, attr: &pb::Attr) -> View {
        let attr = if self.ttl.attr.is_zero() || !vfs.may_cache_attr(attr) { Duration::ZERO } else { self.ttl.attr };
        View { ttl: CacheTtl { attr, ..self.ttl }, ..self }
    }

    /// Lets the kernel cache attributes for the rest of the system call at least.
    pub(super) fn for_this_call(self) -> View {
        View { ttl: CacheTtl { attr: self.ttl.attr.max(TTL_MIN), ..self.ttl }, ..self }
    }

    pub fn entry(self, reply: ReplyEntry, attr: pb::Attr) {
        self.entry_with(reply, attr, true);
    }

    /// `is_cached`: as `Attributes::may_cache_attr`.
    pub(super) fn entry_with(self, reply: ReplyEntry, attr: pb::Attr, is_cached: bool) {
        let shown = self.shown(&attr);
        let view = if attr.kind() == pb::FileKind::Directory { self } else { self.for_this_call() };
        let attr_ttl = if is_cached { view.attr_ttl(&attr) } else { Duration::ZERO };
        reply.entry_with_ttls(&attr_ttl, &self.ttl.entry, &shown, self.generation(&attr));
    }

    /// The same for a directory. `is_leased`: the kernel may cache it.
    pub fn dir(self, reply: ReplyEntry, attr: pb::Attr, is_leased: bool) {
        let CacheTtl { attr: attr_ttl, entry } = self.ttl;
        let leased = CacheTtl { attr: attr_ttl.max(names::TTL), entry: entry.max(names::TTL) };
        View { ttl: if is_leased { leased } else { self.ttl }, ..self }.entry(reply, attr);
    }

    /// The kernel may cache that a name does not exist: as an entry without an inode.
    pub(crate) fn entry_or_none(self, reply: ReplyEntry, attr: Option<pb::Attr>) {
        match attr {
            // The next caller may want to create this name.
            Some(attr) if internal::Kind::of_ino(attr.ino()).is_some() => {
                View { ttl: CacheTtl::default(), ..self }.entry(reply, attr)
            }
            Some(attr) => self.entry(reply, attr),
            None if self.ttl.entry.is_zero() => reply.error(Errno::ENOENT),
            None => {
                let mut nothing = reply::file_attr(self.map, &pb::Attr::default());
                nothing.ino = INodeNo(0);
                reply.entry_with_ttls(&self.ttl.attr, &self.ttl.entry, &nothing, Generation(0));
            }
        }
    }

    pub fn attr(self, reply: ReplyAttr, attr: pb::Attr) {
        reply.attr(&self.attr_ttl(&attr), &self.of_stat(&attr));
    }

    /// The same with the time of birth, which only statx(2) shows.
    pub fn statx(self, reply: ReplyStatx, attr: pb::Attr) {
        let shown = self.of_stat(&attr);
        reply.statx(&self.attr_ttl(&attr), &StatxAttr { btime: Some(shown.crtime), ..shown.into() });
    }

    fn of_stat(self, attr: &pb::Attr) -> FileAttr {
        let shown = self.shown(attr);
        FileAttr { ino: source_of(attr).unwrap_or(shown.ino), ..shown }
    }

    fn attr_ttl(self, attr: &pb::Attr) -> Duration {
        source_of(attr).map_or(self.ttl.attr, |_| Duration::ZERO)
    }

    pub fn empty(self, reply: ReplyEmpty, (): ()) {
        reply.ok();
    }

    /// `is_cached`: the kernel may cache the attributes.
    pub(super) fn created(self, reply: ReplyCreate, attr: pb::Attr, opened: Opened, is_cached: bool) {
        let shown = self.shown(&attr);
        let (generation, fh) = (self.generation(&attr), FileHandle(opened.fh.0));
        // After the create, open(2) still checks permission.
        let attr_ttl = if is_cached { self.ttl.attr.max(TTL_MIN) } else { Duration::ZERO };
        reply.created_with_ttls(&attr_ttl, &self.ttl.entry, &shown, generation, fh, open_flags(opened));
    }

    /// True when the buffer is full. `leased`: attributes that the kernel may cache with the name. `is_cached`: it may
    /// cache both.
    pub(super) fn add_plus(
        self,
        reply: &mut ReplyDirectoryPlus,
        item: &DirItem,
        leased: Option<pb::Attr>,
        is_cached: bool,
    ) -> bool {
        let name = OsStr::from_bytes(&item.name);
        let (attr, ttl) = match (leased, item.attr) {
            (Some(attr), _) => (attr, names::TTL),
            (None, Some(attr)) => (attr, self.ttl.entry.min(self.ttl.attr)),
            (None, None) => {
                let kind = reply::file_type(item.kind);
                return reply.add_without_attr(self.map.to_kernel(item.ino), item.next, kind, name);
            }
        };
        let is_cached = is_cached && !mappings::is_guarded(&item.name) && source_of(&attr).is_none();
        let ttl = if is_cached { ttl } else { Duration::ZERO };
        let (shown, generation) = (self.shown(&attr), self.generation(&attr));
        reply.add(item.next, name, &ttl, &shown, generation)
    }

    pub fn data(self, reply: ReplyData, pieces: Vec<Bytes>) {
        match &pieces[..] {
            [one] => reply.data(one),
            many => reply.data_vectored(&Vec::from_iter(many.iter().map(|piece| IoSlice::new(piece)))),
        }
    }
}

/// The kernel keeps its cached pages if they are still current. Each close must reach us, since it may end locks: so no
/// FOPEN_NOFLUSH.
pub(crate) fn open_flags(opened: Opened) -> FopenFlags {
    let mut shown = FopenFlags::empty();
    shown.set(FopenFlags::FOPEN_KEEP_CACHE, opened.keep_cache);
    shown.set(FopenFlags::FOPEN_DIRECT_IO, opened.bypasses_pages);
    shown
}
