//! The reader: gets the bytes of open files for programs and for the kernel's pages. It tells the prefetcher of each
//! read, keeps access times, and follows the files that stay open.
//!
//! Invariant: a read sends no mutation, and waits for no prefetch but that of its own bytes.

mod atimes;
mod follow;

use crate::atimes::{AtimePolicy, clock};
use crate::attributes::Attributes;
use crate::base::Base;
use crate::inodes::Inodes;
use crate::open_files::OpenFiles;
use crate::pages::{Fill, PageCache, page_bytes};
use crate::prefetch::DirectoryPrefetcher;
use crate::{Caller, Fh, FileHandle, Route, Transfer, VfsOptions, process};
use bytes::Bytes;
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_data::Data;
use holdfast_meta::Meta;
use holdfast_proto::pb;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// All that a client knows about its reads.
pub struct Reader {
    meta: Meta,
    data: Arc<Data>,
    options: VfsOptions,
    inodes: Arc<Inodes>,
    pages: Arc<PageCache>,
    files: Arc<OpenFiles>,
    attributes: Arc<Attributes>,
    prefetcher: Arc<DirectoryPrefetcher>,
}

impl Reader {
    pub(crate) fn new(base: &Base, attributes: Arc<Attributes>) -> Self {
        Reader {
            meta: base.meta.clone(),
            data: base.data.clone(),
            options: base.options.clone(),
            inodes: base.inodes.clone(),
            pages: base.pages.clone(),
            files: base.files.clone(),
            attributes,
            prefetcher: DirectoryPrefetcher::new(base.meta.clone(), &base.data, base.options.root),
        }
    }

    /// As `Vfs::read`.
    pub(crate) async fn read(
        &self,
        handle: &FileHandle,
        transfer: Transfer,
        len: u32,
        keeps_atime: bool,
    ) -> Result<Vec<Bytes>, ClientError> {
        let Transfer { fh, offset, thread, route } = transfer;
        let end = offset.saturating_add(len.into());
        let counts = match self.options.atime {
            _ if keeps_atime => false,
            AtimePolicy::Noatime => false,
            AtimePolicy::Strictatime => true,
            AtimePolicy::Relatime => handle.atime_due.swap(false, Relaxed),
        };
        if counts && !self.options.read_only {
            self.inodes.read(handle.ino, Instant::now(), clock());
        }
        self.prefetcher.on_read(&self.data, &handle.file, offset, len);
        if route == Route::Pages {
            if u64::from(len) == page_bytes() {
                self.data.count_lone_page(&handle.file, move || process::waits_in_fault(thread));
            }
            return self.pages.fill(&handle.file, Fill { fh, thread, range: offset..end }).await;
        }
        // For other handles, the kernel asks whether the file has grown.
        if handle.bypasses_pages && end > handle.file.size() {
            Box::pin(self.attributes.fresh_attr(&Caller::ROOT, handle.ino)).await?;
        }
        let pieces = self.data.read(&handle.file, offset, len).await;
        self.pages.end_direct_read(handle.ino).await;
        pieces
    }

    /// The kernel has asked for the attributes of an open file. For an empty one, that is the only sign of a read.
    pub fn note_size_request(&self, fh: Fh, attr: &mut pb::Attr) {
        // A write causes the same request.
        let is_first_read = || self.files.file(fh).is_ok_and(|it| !it.writable && it.atime_due.swap(false, Relaxed));
        if attr.size == 0 && is_first_read() {
            self.note_read(attr);
            self.inodes.received(attr, Instant::now());
            self.pages.update(attr.ino(), |pages| pages.awaits_read = false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fh;
    use crate::test_meta::{Call, FakeMeta, base, file_attr, handle, say, say_attr};
    use holdfast_common::Ino;

    #[tokio::test]
    async fn reads_cost_no_commit_and_their_access_time_is_sent_once() {
        let meta = FakeMeta::new(|call| match call {
            Call::Ask(_) => say_attr(file_attr(Ino::new(7), 0, 1)),
            Call::Op(_) => say(&pb::Empty {}),
        });
        let base = base(&meta, VfsOptions::default());
        let reader = Reader::new(&base, Arc::new(Attributes::new(&base)));
        let handle = handle(&base, &file_attr(Ino::new(7), 0, 1), libc::O_RDONLY);
        let commits_count = || meta.take_calls().iter().filter(|call| matches!(call, Call::Op(_))).count();
        for (keeps_atime, sent_count) in [(true, 0), (false, 1), (false, 0)] {
            reader.read(&handle, Transfer::at(Fh(1), 0), 10, keeps_atime).await.expect("reads");
            assert_eq!(commits_count(), 0);
            reader.send_atimes().await;
            assert_eq!(commits_count(), sent_count);
        }
    }
}
