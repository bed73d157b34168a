//! Reader: serves the reads of programs: committed slices, with the dirty data of this mount over them.
//!
//! Invariant: a read returns no bytes that a commit may still move or merge. It flushes those first.

mod near;
#[cfg(test)]
mod reader_test;

pub use near::{Aim, Near};

use crate::config::DataConfig;
use crate::fetcher::{Attempt, Fetcher, View};
use crate::flusher::Flusher;
use crate::inode::Inode;
use crate::open_file::OpenFile;
use crate::patience::Patience;
use crate::read_ahead::ReadAhead;
use crate::read_plan::Span;
use crate::uploader::Uploader;
use bytes::Bytes;
use holdfast_blocks::read::Manner;
use holdfast_common::error::ClientError;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

pub struct Reader {
    config: Arc<DataConfig>,
    fetcher: Arc<Fetcher>,
    read_ahead: Arc<ReadAhead>,
    flusher: Arc<Flusher>,
    uploader: Arc<Uploader>,
}

impl Reader {
    pub(crate) fn new(
        config: Arc<DataConfig>,
        fetcher: Arc<Fetcher>,
        read_ahead: Arc<ReadAhead>,
        flusher: Arc<Flusher>,
        uploader: Arc<Uploader>,
    ) -> Self {
        Reader { config, fetcher, read_ahead, flusher, uploader }
    }

    /// Bytes [offset, offset + len) in pieces, fewer at the end of the file. Includes all earlier writes of this mount.
    pub async fn read(&self, file: &OpenFile, offset: u64, len: u32) -> Result<Vec<Bytes>, ClientError> {
        self.read_view(file, offset..offset.saturating_add(len.into()), View::Settled).await
    }

    /// The same for the kernel's pages.
    pub async fn fill(&self, file: &OpenFile, range: Range<u64>) -> Result<Vec<Bytes>, ClientError> {
        self.read_view(file, range, View::Pages).await
    }

    async fn read_view(
        &self,
        file: &OpenFile,
        mut range: Range<u64>,
        mut view: View,
    ) -> Result<Vec<Bytes>, ClientError> {
        let inode = &file.inode;
        inode.check()?;
        self.uploader.note_read(file.ino);
        let is_unsettled = inode.state.lock().is_unsettled(&range);
        if is_unsettled && let Err(error) = Box::pin(self.flusher.flush_inode(inode)).await {
            tracing::warn!(ino = inode.ino.get(), %error, "a read returns data whose commit may still change it");
            view = if view == View::Pages { View::DirtyPages } else { View::Dirty };
        }
        let mut pieces = Vec::new();
        loop {
            let read = self.read_start(file, range.clone(), view).await;
            let (more, end) = inode.check().and(read)?;
            let len: u64 = more.iter().map(|piece| piece.len() as u64).sum();
            range.start += len;
            pieces.extend(more);
            if len == 0 || range.start >= range.end.min(end) {
                return Ok(pieces);
            }
        }
    }

    /// Reads as much of a range as one plan has. Also returns the end of the file in this view.
    async fn read_start(
        &self,
        file: &OpenFile,
        range: Range<u64>,
        view: View,
    ) -> Result<(Vec<Bytes>, u64), ClientError> {
        let inode = &file.inode;
        let offset = range.start;
        let (plan, size) = self.plan(inode, range.clone(), view).await?;
        let Some(end) = plan.last().map(|piece| piece.range.end) else { return Ok((Vec::new(), size)) };
        let manner = self.read_ahead.on_read(file, &plan, offset..end, size);
        let (attempt, began) = (self.fetcher.imported_attempt(&plan), Instant::now());
        let gathered = self.fetcher.gather(plan, manner).await;
        self.read_ahead.count_wait(inode.ino, &(offset..end), began.elapsed());
        let pieces = match gathered {
            Err(ClientError::Object(_))
                if let Some(attempt) = &attempt
                    && self.may_go_better(inode, attempt).await =>
            {
                self.read_again(inode, range, view).await
            }
            Err(error @ ClientError::Object(_)) if attempt.is_some() => {
                tracing::error!(ino = inode.ino.get(), offset, %error, "cannot read an imported file");
                Err(error)
            }
            Err(ClientError::Damaged(_)) if attempt.is_some() => self.read_again(inode, range, view).await,
            Err(ClientError::Damaged(reason)) => {
                let ino = inode.ino;
                tracing::warn!(
                    ino = ino.get(),
                    offset,
                    reason,
                    "a block is damaged or gone, asking metadata for the newest list"
                );
                self.read_again(inode, range, view).await
            }
            Err(ClientError::NotUploaded(_)) => self.read_again(inode, range, view).await,
            other => other,
        };
        Ok((pieces?, size))
    }

    /// Others may have overwritten a range and deleted its blocks since the list of slices was fetched. So a missing
    /// block is damage only if the newest list names it, and its writer has had the time to upload it.
    async fn read_again(&self, inode: &Arc<Inode>, range: Range<u64>, view: View) -> Result<Vec<Bytes>, ClientError> {
        let mut patience = Patience::new(self.config.stage_wait);
        let result = loop {
            self.fetcher.forget_slices(inode.ino);
            let (plan, _) = self.plan(inode, range.clone(), view).await?;
            match self.fetcher.gather(plan, Manner::Whole).await {
                Err(error) if patience.tries_again(&error).await => {}
                Err(error) if patience.outlasts_denial(&error, self.fetcher.store().bucket.denial_wait()).await => {}
                result => break result,
            }
        };
        if let Err(error) = &result {
            tracing::error!(ino = inode.ino.get(), offset = range.start, %error, "cannot read");
        }
        result
    }

    /// After a source has failed: whether the bytes were copied into the volume meanwhile, or credentials are new.
    async fn may_go_better(&self, inode: &Arc<Inode>, attempt: &Attempt) -> bool {
        // A proxy finds both out by itself. And its masked pieces differ with the range of each query.
        if self.fetcher.store().imports.reads_from_proxy() {
            return false;
        }
        let Some(range) = attempt.range() else { return false };
        self.fetcher.forget_slices(inode.ino);
        let again = self.plan(inode, range, View::Dirty).await;
        again.is_ok_and(|(plan, _)| self.fetcher.differs(attempt, &plan))
    }

    async fn plan(&self, inode: &Arc<Inode>, range: Range<u64>, view: View) -> Result<(Vec<Span>, u64), ClientError> {
        self.fetcher.plan(inode, range, view, || self.flusher.find_place(inode)).await
    }
}
