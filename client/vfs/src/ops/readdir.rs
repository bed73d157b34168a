//! readdir(3): a listing in pages. A cookie says where each page begins, so the server keeps no state, and concurrent
//! changes neither hide nor repeat other entries.

use crate::attributes::is_in_trash;
use crate::dir_stream::{DirItem, DirStream, OFFSET_DOT, OFFSET_DOTDOT};
use crate::{Caller, DirHandle, Fh, Vfs, attr_of, narrow};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::schedule::{DIRECTORY, HIDDEN};
use holdfast_common::{HasIno, Ino};
use holdfast_meta::{Meta, own_creds, pages};
use holdfast_proto::pb::{self, DirEntry, FileKind};
use std::time::Instant;

/// Size of a page from the server, bytes. The kernel takes it in many pieces.
const PAGE_BYTES: u32 = 128 << 10;
/// The same with attributes. About what the kernel takes at once, because attributes must not wait here.
const PAGE_BYTES_WITH_ATTRS: u32 = 16 << 10;

/// Whether an entry is the hidden directory of snapshots, in any state of a volume.
pub(super) async fn is_unlisted(meta: &Meta, name: &[u8], kind: FileKind, ino: Ino) -> Result<bool, ClientError> {
    if name != DIRECTORY.as_bytes() || kind != FileKind::Directory {
        return Ok(false);
    }
    match meta.query(&own_creds(), pb::GetXattrQuery { ino: ino.get(), name: HIDDEN.into() }).await {
        Err(ClientError::Refused(_)) => Ok(false),
        found => found.map(|_| true),
    }
}

impl Vfs {
    /// Gives entries from `offset` on to `fill`, until the page ends, or `fill` returns true: its buffer is full, and
    /// it has not taken the entry. At the end of the directory `fill` is not called.
    ///
    /// # Errors
    /// EBADF. ENOENT: the directory was removed.
    pub fn readdir<'a>(
        &'a self,
        caller: Caller,
        fh: Fh,
        offset: u64,
        fill: &'a mut (dyn FnMut(&DirItem) -> bool + Send),
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let dir = self.files.dir(fh)?;
            self.directory_locks.note_use(fh);
            let mut stream = dir.stream.lock().await;
            let mut fresh = false;
            let mut parent = None;
            // Offset 0 means an open or a rewinddir(3), which must see new entries.
            if offset < OFFSET_DOTDOT || !stream.stands_at(offset) {
                parent = self.fetch(&caller, &dir, &mut stream, offset).await?;
                fresh = true;
            }
            if let Some(parent) = parent
                && !fill_dots(dir.ino, parent, offset, fill)
            {
                return Ok(());
            }
            while let Some(mut item) = stream.peek() {
                if self.prepare_attr(&caller, &mut item, fresh).await? && fill(&item) {
                    break;
                }
                stream.advance();
            }
            if self.options.kernel_caches {
                stream.drop_rest();
            }
            Ok(())
        })
    }

    /// Fetches the page after `offset`. At the start of a listing it also returns the inode of "..", unless the
    /// directory was removed: then it has no entries at all, as on a local disk.
    async fn fetch(
        &self,
        caller: &Caller,
        dir: &DirHandle,
        stream: &mut DirStream,
        offset: u64,
    ) -> Result<Option<Ino>, ClientError> {
        let after = DirStream::cookie_before(offset);
        if offset >= OFFSET_DOTDOT {
            let (entries, end) = self.page(caller, dir.ino, after).await?;
            stream.refill(offset, entries, end);
            return Ok(None);
        }
        let creds = own_creds();
        let getattr = async { attr_of(self.meta.query(&creds, pb::GetattrQuery { ino: dir.ino.get() }).await?.reply) };
        let ((entries, end), attr) = futures::try_join!(self.page(caller, dir.ino, after), getattr)?;
        stream.refill(OFFSET_DOTDOT, entries, end);
        if !dir.keeps_atime {
            let mut shown = attr;
            self.inodes.received(&mut shown, Instant::now());
            self.reader.note_read(&shown);
        }
        let parent = if dir.ino == self.options.root { dir.ino } else { Ino::new(attr.parent) };
        Ok((attr.nlink > 0 && !is_in_trash(&attr)).then_some(parent))
    }

    async fn page(&self, caller: &Caller, ino: Ino, after: u64) -> Result<(Vec<DirEntry>, bool), ClientError> {
        let (for_kernel, is_narrow) = (self.options.kernel_caches, self.options.compat32);
        let after = if is_narrow { narrow::cookie_before(after) } else { after };
        let bytes_max = if for_kernel { PAGE_BYTES_WITH_ATTRS } else { PAGE_BYTES };
        let ask = pb::ReaddirQuery { ino: ino.get(), after, bytes_max, with_attrs: for_kernel || self.options.leases };
        let mut reply = self.listed(caller, ask).await?;
        if is_narrow {
            narrow::page(&mut reply.entries, reply.end);
        }
        if !for_kernel {
            reply.entries.iter_mut().for_each(|entry| entry.attr = None);
        }
        Ok((reply.entries, reply.end))
    }

    /// A page of a directory for a program without a kernel, with attributes as `getattr` has them.
    ///
    /// # Errors
    /// ENOTDIR, ESTALE.
    pub fn list(&self, caller: Caller, ino: Ino, after: u64) -> BoxFuture<'_, Result<pb::ReaddirReply, ClientError>> {
        Box::pin(async move {
            let ask = pb::ReaddirQuery { ino: ino.get(), after, bytes_max: PAGE_BYTES, with_attrs: true };
            let mut reply = self.listed(&caller, ask).await?;
            for attr in reply.entries.iter_mut().filter_map(|entry| entry.attr.as_mut()) {
                if self.inodes.is_open(attr.ino()) {
                    *attr = self.attributes.checked_attr(&caller, *attr).await.unwrap_or(*attr);
                }
            }
            Ok(reply)
        })
    }

    /// Without a hidden `.snapshots`. Only the last page is empty.
    async fn listed(&self, caller: &Caller, mut ask: pb::ReaddirQuery) -> Result<pb::ReaddirReply, ClientError> {
        loop {
            let mut reply = self.meta.query(&caller.creds(), ask).await?.reply;
            pages::next_cookie(&reply)?;
            let is_snapshots = |entry: &DirEntry| entry.name == DIRECTORY;
            if let Some(at) = reply.entries.iter().position(is_snapshots)
                && self.is_unlisted(&reply.entries[at].name, reply.entries[at].kind(), reply.entries[at].ino()).await?
            {
                ask.after = reply.entries.remove(at).cookie;
            }
            if !reply.entries.is_empty() || reply.end {
                return Ok(reply);
            }
        }
    }

    /// Whether listings leave an entry out. Its name still leads to it.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub fn is_unlisted<'a>(
        &'a self,
        name: &'a [u8],
        kind: FileKind,
        ino: Ino,
    ) -> BoxFuture<'a, Result<bool, ClientError>> {
        Box::pin(async move { is_unlisted(&self.meta, name, kind, ino).await })
    }

    /// Brings the attributes of an entry up to date. Those that have waited here are fetched again. False: the inode is
    /// gone.
    async fn prepare_attr(&self, caller: &Caller, item: &mut DirItem, fresh: bool) -> Result<bool, ClientError> {
        let Some(attr) = item.attr.take() else { return Ok(true) };
        self.attributes.looked_up(&attr);
        let checked = if fresh {
            self.attributes.checked_attr(caller, attr).await
        } else {
            self.attributes.fresh_attr(caller, attr.ino()).await
        };
        match checked {
            Ok(attr) => item.attr = self.pages.show_closed(&attr).then_some(attr),
            Err(ClientError::Refused(_)) => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(true)
    }
}

/// Gives "." and ".." to `fill`, if they come after `offset`. False: the buffer is full.
fn fill_dots(ino: Ino, parent: Ino, offset: u64, fill: &mut (dyn FnMut(&DirItem) -> bool + Send)) -> bool {
    let dot = |name: &'static [u8], ino, next| DirItem {
        name: Bytes::from_static(name),
        ino,
        kind: FileKind::Directory,
        attr: None,
        next,
    };
    if offset < OFFSET_DOT && fill(&dot(b".", ino, OFFSET_DOT)) {
        return false;
    }
    !fill(&dot(b"..", parent, OFFSET_DOTDOT))
}
