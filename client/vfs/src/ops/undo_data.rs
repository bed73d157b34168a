//! Compares a file that `holdfast undo` has open with one of the past, and gives it the past's data.
//!
//! Invariant: only data that the volume no longer has is stored again. Ranges with the same slices are not even read.

use super::fallocate::PUNCH_HOLE;
use crate::moments::{Moment, Unshared, WINDOW_BYTES, unshared};
use crate::permissions::R_OK;
use crate::{Caller, Fh, RequestContext, Transfer, Vfs, WriteMode};
use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_common::error::ClientError;
use holdfast_data::{OpenFile, Scope, Seek};
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::FsErrno;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{self, FileKind};
use std::ops::Range;

/// As the largest write of a kernel.
const WRITE_BYTES_MAX: usize = 1 << 20;
/// One request compares so much. Most files that differ do so at once.
const COMPARED_BYTES: u64 = 4 << 20;
/// One request looks at the slices of so much of a file.
const SURVEYED_BYTES: u64 = 16 * CHUNK_BYTES as u64;
/// A compaction gives equal bytes other slices. So the bytes are compared, and written in parts of this size.
const PART_BYTES: usize = 64 << 10;

/// The ranges of one request.
#[derive(Default)]
struct Window {
    unshared: Vec<Unshared>,
    /// Where the next request begins.
    end: u64,
}

impl Window {
    /// Keeps the ranges within `len` bytes of the first one.
    fn cut(&mut self, len: u64) {
        let Some(first) = self.unshared.first() else { return };
        self.end = self.end.min(first.range.start + len);
        self.unshared.retain(|part| part.range.start < self.end);
        self.unshared.iter_mut().for_each(|part| part.range.end = part.range.end.min(self.end));
    }

    /// From the first range to the last one.
    fn span(&self) -> Option<Range<u64>> {
        Some(self.unshared.first()?.range.start..self.unshared.last()?.range.end)
    }
}

fn step_to(end: u64, past: &pb::Attr) -> pb::PastStep {
    pb::PastStep { next: Some(end).filter(|next| *next < past.size), differs: false }
}

/// The runs of parts in which two buffers of one length differ.
fn differing(then: &[u8], now: &[u8]) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    for start in (0..then.len()).step_by(PART_BYTES) {
        let part = start..then.len().min(start + PART_BYTES);
        match runs.last_mut() {
            _ if now.get(part.clone()) == Some(&then[part.clone()]) => {}
            Some(last) if last.end == start => last.end = part.end,
            _ => runs.push(part),
        }
    }
    runs
}

impl<M: MetaApi> Vfs<M> {
    /// The next ranges in which two files of one size may differ. Without `live`, the second one has only holes.
    async fn next_window(
        &self,
        moment: &Moment<M>,
        past: &pb::Attr,
        live: Option<&OpenFile>,
        from: u64,
    ) -> Result<Window, ClientError> {
        let mut start = moment.next_data(past, from).await?.unwrap_or(past.size);
        if let Some(live) = live {
            match self.data.seek(live, from, Seek::Data).await {
                Err(ClientError::Refused(FsErrno::NxIo)) => {}
                found => start = start.min(found?),
            }
        }
        if start >= past.size {
            return Ok(Window { end: past.size, ..Window::default() });
        }
        let to = past.size.min(start + SURVEYED_BYTES);
        let then = moment.pieces(past, start..to).await?;
        let now = match live {
            Some(live) => {
                let ask = pb::ReadSlicesQuery { ino: live.ino.get(), from: start, to, ahead: 0 };
                self.meta.query(&own_creds(), ask).await?.reply
            }
            None => pb::ReadSlicesReply { end: to, ..Default::default() },
        };
        let end = to.min(then.end).min(now.end);
        if end <= start {
            // Another program has cut the file.
            return Err(FsErrno::Inval.into());
        }
        Ok(Window { unshared: unshared(&then.slices, &now.slices, &(start..end)), end })
    }

    /// Makes the next window of an open file as it was.
    pub(super) async fn copy_past(
        &self,
        moment: &Moment<M>,
        caller: Caller,
        fh: Fh,
        file: pb::PastFile,
        ask: pb::PastCopy,
    ) -> Result<pb::PastStep, ClientError> {
        let past = moment.readable(file).await?;
        let handle = self.known_file(fh).await?;
        // The kernel would not hear of a new size.
        if past.kind() != FileKind::Regular || handle.file.size() != past.size {
            return Err(FsErrno::Inval.into());
        }
        if !handle.writable {
            return Err(FsErrno::BadF.into());
        }
        let live = (!ask.is_empty).then_some(&*handle.file);
        if live.is_some() && ask.from == 0 {
            self.data.flush_scope(Scope::File(handle.ino)).await?;
        }
        let mut window = self.next_window(moment, &past, live, ask.from).await?;
        let Some(span) = window.span() else { return Ok(step_to(window.end, &past)) };
        let end = match self.share(moment, caller, &past, fh, span).await {
            Ok(Some(end)) => Ok(end),
            Ok(None) => {
                window.cut(WINDOW_BYTES);
                self.rewrite(moment, caller, &past, fh, &window).await.map(|()| window.end)
            }
            Err(error) => Err(error),
        };
        if live.is_some() {
            // The kernel has seen none of these changes.
            self.pages.kernel_has_missed(handle.ino, true);
            self.pages.refresh(handle.ino).await;
        }
        Ok(step_to(end?, &past))
    }

    /// Lets a file show the slices of a range, if the present still has them in the past's inode. Returns how far it
    /// has come. None: the present does not have them.
    async fn share(
        &self,
        moment: &Moment<M>,
        caller: Caller,
        past: &pb::Attr,
        fh: Fh,
        range: Range<u64>,
    ) -> Result<Option<u64>, ClientError> {
        let target = self.known_file(fh).await?;
        if past.ino == target.ino.get() || !moment.is_still_there(past).await? {
            return Ok(None);
        }
        self.data.flush_scope(Scope::File(target.ino)).await?;
        let len = range.end - range.start;
        let op = pb::CopyFileRangeOp {
            ino_in: past.ino,
            offset_in: range.start,
            ino_out: target.ino.get(),
            offset_out: range.start,
            len,
        };
        let done = match self.change_range(RequestContext::NONE, &caller, target.ino, op, len).await {
            Ok(0) | Err(ClientError::Refused(FsErrno::Stale | FsErrno::Access)) => return Ok(None),
            done => done?,
        };
        self.data.changed_by_request(target.ino, 0..0);
        if !moment.is_still_there(past).await? {
            // The source has changed just now, so the copy may have newer bytes. The next request reads the past.
            self.fallocate(RequestContext::NONE, caller, fh, range.start, done, PUNCH_HOLE).await?;
            return Ok(Some(range.start));
        }
        Ok(Some(range.start + done))
    }

    /// Reads a window of the past, and writes the parts of it that differ.
    async fn rewrite(
        &self,
        moment: &Moment<M>,
        caller: Caller,
        past: &pb::Attr,
        fh: Fh,
        window: &Window,
    ) -> Result<(), ClientError> {
        let handle = self.known_file(fh).await?;
        let _room = moment.reserve(window.span().map_or(0, |span| span.end - span.start)).await?;
        let read = |part: Unshared| async move {
            if part.past_has_data { moment.read(past, part.range).await.map(Some) } else { Ok(None) }
        };
        let contents = try_join_all(window.unshared.clone().into_iter().map(read)).await?;
        for (part, then) in window.unshared.iter().zip(contents) {
            let Range { start, end } = part.range;
            let Some(then) = then else {
                self.fallocate(RequestContext::NONE, caller, fh, start, end - start, PUNCH_HOLE).await?;
                continue;
            };
            let mut now = Vec::new();
            if part.present_has_data {
                // Data that cannot be read is overwritten, which is how undo repairs a damaged file.
                now = self.data.read(&handle.file, start, then.len() as u32).await.unwrap_or_default().concat();
            }
            for run in differing(&then, &now) {
                let transfer = Transfer { thread: caller.pid, ..Transfer::at(fh, start + run.start as u64) };
                self.write_all(caller, transfer, then.slice(run)).await?;
            }
        }
        Ok(())
    }

    async fn write_all(&self, caller: Caller, mut transfer: Transfer, mut data: Bytes) -> Result<(), ClientError> {
        let unprivileged = (caller.uid != 0).then_some(caller);
        while !data.is_empty() {
            let part = data.slice(..data.len().min(WRITE_BYTES_MAX)).into();
            let len = self.write(RequestContext::NONE, transfer, WriteMode::default(), part, unprivileged).await?;
            if len == 0 {
                return Err(FsErrno::NoSpc.into());
            }
            data = data.slice(len as usize..);
            transfer.offset += u64::from(len);
        }
        Ok(())
    }

    /// Compares the next window in which the two files show different slices.
    pub(super) async fn compare_past(
        &self,
        moment: &Moment<M>,
        caller: Caller,
        fh: Fh,
        file: pb::PastFile,
        ask: pb::PastCompare,
    ) -> Result<pb::PastStep, ClientError> {
        let past = moment.readable(file).await?;
        let handle = self.known_file(fh).await?;
        let live = self.attributes.fresh_attr(&caller, handle.ino).await?;
        // The descriptor may be one for writing alone.
        if !self.permissions.allows(&caller, &live, R_OK).await? {
            return Err(FsErrno::Access.into());
        }
        let differs = pb::PastStep { next: None, differs: true };
        if past.kind() != FileKind::Regular || past.size != live.size || self.data.dirty_size(handle.ino).is_some() {
            return Ok(differs);
        }
        let mut window = self.next_window(moment, &past, Some(&handle.file), ask.from).await?;
        window.cut(COMPARED_BYTES);
        let Some(span) = window.span() else { return Ok(step_to(window.end, &past)) };
        let version = |attr: &pb::Attr| (attr.ino, attr.generation, attr.data_version);
        let is_same_version = version(&past) == version(&live);
        // After a restore, another write may have got the same version. With another time, the bytes decide.
        if is_same_version && past.mtime == live.mtime {
            return Ok(pb::PastStep::default());
        }
        if ask.only_version && !is_same_version {
            return Ok(differs);
        }
        let len = span.end - span.start;
        let _room = moment.reserve(2 * len).await?;
        let now = self.data.read(&handle.file, span.start, len as u32);
        let (then, now) = tokio::try_join!(moment.read(&past, span), now)?;
        Ok(if then == now.concat() { step_to(window.end, &past) } else { differs })
    }
}
