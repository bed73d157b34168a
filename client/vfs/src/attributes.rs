//! Attributes that leave this mount. They include what was written here and is not committed yet, and they are never
//! older than a change by this mount. The kernel takes the size for the end of the file, also for O_APPEND, so a stale
//! size would damage data.

use crate::{Caller, DirItem, Vfs, attr_of};
use holdfast_common::error::ClientError;
use holdfast_data::Shown;
use holdfast_meta::MetaApi;
use holdfast_proto::pb::{self, FileKind};
use std::time::Instant;

impl<M: MetaApi> Vfs<M> {
    /// Asks the server for the attributes of an inode.
    pub(crate) async fn fresh_attr(&self, caller: &Caller, ino: u64) -> Result<pb::Attr, ClientError> {
        let mut quiet = None;
        loop {
            let answer = self.meta.query(&caller.creds(), pb::GetattrQuery { ino }).await?;
            if let Some(attr) = self.received(attr_of(answer.reply)?, quiet.is_some()) {
                return Ok(attr);
            }
            drop(quiet.take());
            quiet = self.data.flusher.quiet(ino).await;
        }
    }

    /// The same for the answer to a change. Times that wait for data go on waiting: the kernel asks again for a stat.
    pub(crate) async fn attr_after_change(&self, caller: &Caller, ino: u64) -> Result<pb::Attr, ClientError> {
        if self.data.files.has_times(ino) {
            let answer = self.meta.query(&caller.creds(), pb::GetattrQuery { ino }).await?;
            if let Some(attr) = self.received(attr_of(answer.reply)?, true) {
                return Ok(attr);
            }
        }
        self.fresh_attr(caller, ino).await
    }

    /// Attributes that came with another answer. Asks again only if they are stale.
    pub(crate) async fn checked_attr(&self, caller: &Caller, attr: pb::Attr) -> Result<pb::Attr, ClientError> {
        let ino = attr.ino;
        match self.received(attr, false) {
            Some(attr) => Ok(attr),
            None => self.fresh_attr(caller, ino).await,
        }
    }

    /// Attributes that the kernel may cache together with the name. None: leases do not cover them, or they may change
    /// through this mount without the kernel's knowledge.
    pub fn leased_attr(&self, parent: u64, item: &DirItem) -> Option<pb::Attr> {
        let attr = self.meta.leased_attr(parent, &item.name).filter(|attr| attr.ino == item.ino)?;
        let has_set_id = attr.mode & (libc::S_ISUID | libc::S_ISGID) != 0;
        let may_change = attr.kind() == FileKind::Regular && (has_set_id || self.inodes.is_open(attr.ino));
        if may_change { None } else { self.received(attr, false).filter(|attr| self.pages.show_closed(attr)) }
    }

    /// Makes the kernel ask for the attributes of a file again.
    pub fn drop_kernel_attr(&self, ino: u64) {
        self.pages.drop_attr(ino);
    }

    /// Whether a reply may give attributes a lifetime. fstat(2) does not ask while that lasts, so those of an open file
    /// need a lease or the leader's invalidations.
    pub fn may_cache_attr(&self, attr: &pb::Attr) -> bool {
        let may_be_old = attr.ino == self.root() && self.last_known.is_in_use();
        !may_be_old && self.pages.may_cache_attr(attr.ino, || self.is_covered(attr) && !self.pages.awaits_read(attr))
    }

    /// The same for the reply to a create, which also gives the kernel a name for the file.
    pub fn may_cache_created(&self, attr: &pb::Attr) -> bool {
        self.validate_kernel_acls(attr) && self.may_cache_attr(attr)
    }

    /// Whether the kernel must ask for the size of an empty file, so that the mount learns of a read.
    pub fn awaits_read(&self, attr: &pb::Attr) -> bool {
        self.pages.awaits_read(attr)
    }

    pub(crate) fn is_covered(&self, attr: &pb::Attr) -> bool {
        self.options.kernel_caches || attr.read_only || self.meta.covers(attr)
    }

    /// Call it before the recall of a lease is confirmed.
    pub fn lease_is_recalled(&self) {
        if !self.options.kernel_caches {
            self.pages.drop_open_attrs();
        }
    }

    /// Returns when the descriptors of an open file show all commits before the call. `attr`: of an answer since then.
    pub(crate) async fn catch_up(&self, ino: u64, attr: Option<pb::Attr>) -> Result<(), ClientError> {
        let seen = match attr {
            Some(attr) => self.checked_attr(&Caller::ROOT, attr).await,
            None => self.fresh_attr(&Caller::ROOT, ino).await,
        };
        match seen {
            // Nobody changes a file that is gone.
            Ok(_) | Err(ClientError::Refused(_)) => self.pages.refresh(ino).await,
            Err(error) => return Err(error),
        }
        // The kernel takes the attributes of a create or a link even after their invalidation, so `pages` cannot know.
        self.kernel().inspect(|kernel| kernel.drop_attr(ino));
        Ok(())
    }

    /// None if the server read these attributes before a change by this mount, or if a commit is about to change them.
    /// `is_quiet`: no commit is under way (`Flusher::quiet`).
    fn received(&self, mut attr: pb::Attr, is_quiet: bool) -> Option<pb::Attr> {
        self.hide_trash(&mut attr);
        let mut mtime_is_set = false;
        let is_file = attr.kind() == FileKind::Regular;
        if is_file {
            self.data.files.observe(&attr);
            mtime_is_set = self.data.files.show_times(&mut attr);
        }
        self.inodes.received(&mut attr, Instant::now());
        // A mapping may have filled a hole, and only the kernel knows. Programs that see holes do not read them.
        if attr.holes > 0 && self.handles.has_writer(attr.ino) {
            attr.holes = 0;
        }
        if !is_file {
            return Some(attr);
        }
        // Dirty data is looked at first, the version second: a commit removes the one and brings the other in one step.
        match self.data.files.show_uncommitted(&mut attr, mtime_is_set, is_quiet) {
            Shown::Uncommitted => return Some(attr),
            Shown::Unsure => return None,
            Shown::Committed => {}
        }
        let is_stale = self.data.files.version(attr.ino).is_some_and(|known| known > attr.data_version)
            || self.inodes.is_stale(attr.ino, attr.data_version);
        (!is_stale).then_some(attr)
    }

    /// This mount has changed an inode, and these are its new attributes.
    pub(crate) fn changed_here(&self, attr: &mut pb::Attr) {
        self.hide_trash(attr);
        self.data.files.observe(attr);
        let mtime_is_set = self.data.files.show_times(attr);
        self.inodes.changed_here(attr, Instant::now());
        self.data.files.show_uncommitted(attr, mtime_is_set, true);
    }
}
