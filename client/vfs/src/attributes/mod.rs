//! The attributes that leave this mount, and how long the kernel may cache them.
//!
//! Invariant: they include what was written here and is not committed yet, and they are never older than a change by
//! this mount. The kernel takes the size for the end of the file, also for O_APPEND, so a stale size would damage data.

mod acl_cache;
mod busy_dirs;
mod last_known;
mod set_id;
mod trash;

pub(crate) use trash::is_in_trash;

use crate::base::Base;
use crate::inodes::Inodes;
use crate::open_files::OpenFiles;
use crate::pages::PageCache;
use crate::{Caller, DirItem, VfsOptions, attr_of};
use acl_cache::AclCache;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_data::{Data, Shown};
use holdfast_meta::Meta;
use holdfast_notes::Found;
use holdfast_proto::pb::{self, FileKind};
use last_known::LastKnown;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;
use trash::Visited;

/// The source of all attributes in replies.
pub struct Attributes {
    meta: Meta,
    data: Arc<Data>,
    options: VfsOptions,
    inodes: Arc<Inodes>,
    pages: Arc<PageCache>,
    files: Arc<OpenFiles>,
    acl_cache: Mutex<AclCache>,
    last_known: LastKnown,
    visited: Visited,
}

impl Attributes {
    pub(crate) fn new(base: &Base) -> Self {
        Attributes {
            meta: base.meta.clone(),
            data: base.data.clone(),
            options: base.options.clone(),
            inodes: base.inodes.clone(),
            pages: base.pages.clone(),
            files: base.files.clone(),
            acl_cache: Mutex::default(),
            last_known: LastKnown::new(base.notes.clone()),
            visited: Visited::default(),
        }
    }

    /// Takes over from an earlier process of the mount.
    pub(crate) fn resume(&self, found: &Found) {
        self.acl_cache.lock().may_have_acls = true;
        self.last_known.resume(found);
    }

    /// Asks the server for the attributes of an inode.
    pub(crate) async fn fresh_attr(&self, caller: &Caller, ino: Ino) -> Result<pb::Attr, ClientError> {
        let mut quiet = None;
        loop {
            let answer = self.meta.query(&caller.creds(), pb::GetattrQuery { ino: ino.get() }).await?;
            if let Some(attr) = self.received(attr_of(answer.reply)?, quiet.is_some()) {
                return Ok(attr);
            }
            drop(quiet.take());
            quiet = self.data.quiet(ino).await;
        }
    }

    /// The same for the answer to a change. Times that wait for data go on waiting: the kernel asks again for a stat.
    pub(crate) async fn attr_after_change(&self, caller: &Caller, ino: Ino) -> Result<pb::Attr, ClientError> {
        if self.data.has_times(ino) {
            let answer = self.meta.query(&caller.creds(), pb::GetattrQuery { ino: ino.get() }).await?;
            if let Some(attr) = self.received(attr_of(answer.reply)?, true) {
                return Ok(attr);
            }
        }
        self.fresh_attr(caller, ino).await
    }

    /// Attributes that came with another answer. Asks again only if they are stale.
    pub(crate) async fn checked_attr(&self, caller: &Caller, attr: pb::Attr) -> Result<pb::Attr, ClientError> {
        let ino = attr.ino();
        match self.received(attr, false) {
            Some(attr) => Ok(attr),
            None => self.fresh_attr(caller, ino).await,
        }
    }

    /// Attributes that the kernel may cache together with the name. None: leases do not cover them, or they may change
    /// through this mount without the kernel's knowledge.
    pub fn leased_attr(&self, parent: Ino, item: &DirItem) -> Option<pb::Attr> {
        let attr = self.meta.leased_attr(parent.get(), &item.name).filter(|attr| attr.ino() == item.ino)?;
        let has_set_id = attr.mode & (libc::S_ISUID | libc::S_ISGID) != 0;
        let may_change = attr.kind() == FileKind::Regular && (has_set_id || self.inodes.is_open(attr.ino()));
        if may_change { None } else { self.received(attr, false).filter(|attr| self.pages.show_closed(attr)) }
    }

    /// Whether a reply may give attributes a lifetime. fstat(2) does not ask while that lasts, so those of an open file
    /// need a lease or the leader's invalidations.
    pub fn may_cache_attr(&self, attr: &pb::Attr) -> bool {
        let may_be_old = attr.ino() == self.options.root && self.last_known.is_in_use();
        !may_be_old && self.pages.may_cache_attr(attr.ino(), || self.is_covered(attr) && !self.pages.awaits_read(attr))
    }

    /// The same for the reply to a create, which also gives the kernel a name for the file.
    pub fn may_cache_created(&self, attr: &pb::Attr) -> bool {
        self.validate_kernel_acls(attr) && self.may_cache_attr(attr)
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
    pub(crate) async fn catch_up(&self, ino: Ino, attr: Option<pb::Attr>) -> Result<(), ClientError> {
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
        self.pages.kernel().inspect(|kernel| kernel.drop_attr(ino));
        Ok(())
    }

    /// None if the server read these attributes before a change by this mount, or if a commit is about to change them.
    /// `is_quiet`: no commit is under way (`Flusher::quiet`).
    fn received(&self, mut attr: pb::Attr, is_quiet: bool) -> Option<pb::Attr> {
        self.hide_trash(&mut attr);
        let mut mtime_is_set = false;
        let is_file = attr.kind() == FileKind::Regular;
        if is_file {
            self.data.observe(&attr);
            mtime_is_set = self.data.show_times(&mut attr);
        }
        self.inodes.received(&mut attr, Instant::now());
        // A mapping may have filled a hole, and only the kernel knows. Programs that see holes do not read them.
        if attr.holes > 0 && self.files.has_writer(attr.ino()) {
            attr.holes = 0;
        }
        if !is_file {
            return Some(attr);
        }
        // Dirty data is looked at first, the version second: a commit removes the one and brings the other in one step.
        match self.data.show_uncommitted(&mut attr, mtime_is_set, is_quiet) {
            Shown::Uncommitted => return Some(attr),
            Shown::Unsure => return None,
            Shown::Committed => {}
        }
        let is_stale = self.data.version(attr.ino()).is_some_and(|known| known > attr.data_version)
            || self.inodes.is_stale(attr.ino(), attr.data_version);
        (!is_stale).then_some(attr)
    }

    /// This mount has changed an inode, and these are its new attributes.
    pub(crate) fn changed_here(&self, attr: &mut pb::Attr) {
        self.hide_trash(attr);
        self.data.observe(attr);
        let mtime_is_set = self.data.show_times(attr);
        self.inodes.changed_here(attr, Instant::now());
        self.data.show_uncommitted(attr, mtime_is_set, true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_meta::{FakeMeta, base, file_attr, say_attr};
    use holdfast_proto::TRASH_INO;

    fn attributes(meta: &Arc<FakeMeta>) -> Attributes {
        Attributes::new(&base(meta, VfsOptions::default()))
    }

    #[tokio::test]
    async fn an_answer_from_before_an_own_change_is_replaced() {
        let meta = FakeMeta::new(|_| say_attr(file_attr(Ino::new(7), 100, 4)));
        let attributes = attributes(&meta);
        let old = file_attr(Ino::new(7), 0, 3);
        assert_eq!(attributes.checked_attr(&Caller::ROOT, old).await, Ok(old));
        assert_eq!(meta.call_count(), 0);
        attributes.changed_here(&mut file_attr(Ino::new(7), 100, 4));
        assert_eq!(attributes.checked_attr(&Caller::ROOT, old).await, Ok(file_attr(Ino::new(7), 100, 4)));
    }

    #[tokio::test]
    async fn a_file_in_the_trash_has_no_link_unless_it_was_looked_up_there() {
        let removed = pb::Attr { nlink: 1, parent: TRASH_INO + 1, ..file_attr(Ino::new(7), 0, 1) };
        let attributes = attributes(&FakeMeta::new(move |_| say_attr(removed)));
        let links = async || attributes.fresh_attr(&Caller::ROOT, Ino::new(7)).await.expect("answers").nlink;
        assert_eq!(links().await, 0);
        attributes.looked_up(&removed);
        assert_eq!(links().await, 1);
    }
}
