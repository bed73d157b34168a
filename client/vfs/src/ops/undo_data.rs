//! Compares a file that `holdfast undo` has open with one of the past, and gives it the past's data.
//!
//! Invariant: only data that the volume no longer has is stored again. Ranges with the same slices are not even read.
//!
//! A file that other programs may use is changed only by operations that name the data version which they expect. So
//! the cluster refuses them after any other change. Data that others have not saved yet is committed later, and wins.

use crate::moments::{Moment, Unshared, WINDOW_BYTES, unshared};
use crate::permissions::R_OK;
use crate::{Caller, Fh, FileHandle, RequestContext, Transfer, Vfs, WriteMode, attr_of};
use bytes::{Bytes, BytesMut};
use futures::future::try_join_all;
use holdfast_common::error::ClientError;
use holdfast_data::loose_pieces::holes;
use holdfast_data::{OpenFile, Scope, Seek};
use holdfast_meta::own_creds;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{CHUNK_BYTES, COMMIT_SLICES_MAX};
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::{FsErrno, Op};
use std::ops::Range;

/// As the largest write of a kernel.
const WRITE_BYTES_MAX: usize = 1 << 20;
/// One request compares so much. Most files that differ do so at once.
const COMPARED_BYTES: u64 = 4 << 20;
/// One request looks at the slices of so much of a file.
const SURVEYED_BYTES: u64 = 16 * CHUNK_BYTES as u64;
/// A compaction gives equal bytes other slices. So the bytes are compared, and written in parts of this size.
const PART_BYTES: usize = 64 << 10;

/// The open file that gets the data of the past.
struct Target<'a> {
    caller: Caller,
    fh: Fh,
    handle: &'a FileHandle,
    /// The data version that the next change expects. None: the file is new, so no other program uses it.
    version: Option<u64>,
}

impl Target<'_> {
    fn changed_to(&mut self, attr: &pb::Attr) {
        self.version = self.version.and(Some(attr.data_version));
    }
}

/// What a file gets in one range.
enum Content {
    Hole(Range<u64>),
    /// With their offset.
    Bytes(u64, Bytes),
}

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
    pb::PastStep { next: Some(end).filter(|next| *next < past.size), ..Default::default() }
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

impl Vfs {
    /// The next ranges in which two files of one size may differ. Without `live`, the second one has only holes.
    async fn next_window(
        &self,
        moment: &Moment,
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
            return Err(FsErrno::Again.into());
        }
        Ok(Window { unshared: unshared(&then.slices, &now.slices, &(start..end)), end })
    }

    /// Makes the next window of an open file as it was.
    ///
    /// # Errors
    /// EAGAIN: another program has changed the file.
    pub(super) async fn copy_past(
        &self,
        moment: &Moment,
        caller: Caller,
        fh: Fh,
        file: pb::PastFile,
        ask: pb::PastCopy,
    ) -> Result<pb::PastStep, ClientError> {
        let past = moment.readable(file).await?;
        let handle = self.known_file(fh).await?;
        if past.kind() != FileKind::Regular || (ask.version.is_none() && handle.file.size() != past.size) {
            return Err(FsErrno::Inval.into());
        }
        if !handle.writable {
            return Err(FsErrno::BadF.into());
        }
        let mut target = Target { caller, fh, handle: &handle, version: ask.version };
        let end = self.copy_window(moment, &past, &mut target, ask.from).await;
        if target.version != ask.version {
            // The kernel has seen none of these changes.
            self.pages.kernel_has_missed(handle.ino, true);
            self.pages.refresh(handle.ino).await;
        }
        Ok(pb::PastStep { version: target.version, ..step_to(end?, &past) })
    }

    /// Returns where the next window begins.
    async fn copy_window(
        &self,
        moment: &Moment,
        past: &pb::Attr,
        target: &mut Target<'_>,
        from: u64,
    ) -> Result<u64, ClientError> {
        let live = target.version.map(|_| &*target.handle.file);
        if live.is_some() {
            self.resize(target, past.size).await?;
        }
        let mut window = self.next_window(moment, past, live, from).await?;
        let Some(span) = window.span() else { return Ok(window.end) };
        if let Some(end) = self.share(moment, past, target, span).await? {
            return Ok(end);
        }
        window.cut(WINDOW_BYTES);
        let _room = moment.reserve(window.span().map_or(0, |span| span.end - span.start)).await?;
        let read = |part| self.content_of(moment, past, &target.handle.file, part);
        let contents = try_join_all(window.unshared.into_iter().map(read)).await?.into_iter().flatten().collect();
        self.put(target, contents).await?;
        Ok(window.end)
    }

    /// Also checks that no other program has written, because a window without differences has no other operation.
    async fn resize(&self, target: &mut Target<'_>, size: u64) -> Result<(), ClientError> {
        let ino = target.handle.ino;
        let live = self.attributes.attr_after_change(&target.caller, ino).await?;
        if Some(live.data_version) != target.version || self.data.dirty_size(ino).is_some() {
            return Err(FsErrno::Again.into());
        }
        if live.size == size {
            return Ok(());
        }
        let expected_version = self.expected_version(target);
        let op =
            pb::SetattrOp { ino: ino.get(), size: Some(size), by_handle: true, expected_version, ..Default::default() };
        self.change_target(target, op).await
    }

    /// Below that feature level, only the check before the operation remains.
    fn expected_version(&self, target: &Target<'_>) -> Option<u64> {
        target.version.filter(|_| Feature::ExpectedVersions.is_at(self.meta.level()))
    }

    async fn change_target<O: Op<Reply = pb::EntryReply>>(
        &self,
        target: &mut Target<'_>,
        op: O,
    ) -> Result<(), ClientError> {
        let caller = &target.caller;
        let reply =
            match self.fence.change_file(RequestContext::NONE, caller, &caller.creds(), target.handle.ino, op).await {
                Err(ClientError::Refused(FsErrno::Stale)) => return Err(FsErrno::Again.into()),
                answer => answer?.reply,
            };
        let mut attr = attr_of(reply)?;
        target.changed_to(&attr);
        self.attributes.changed_here(&mut attr);
        Ok(())
    }

    /// Lets a file show the slices of a range, if the present still has them in the past's inode. Returns how far it
    /// has come. None: the present does not have them.
    async fn share(
        &self,
        moment: &Moment,
        past: &pb::Attr,
        target: &mut Target<'_>,
        range: Range<u64>,
    ) -> Result<Option<u64>, ClientError> {
        let ino = target.handle.ino;
        if past.ino == ino.get() || !moment.is_still_there(past).await? {
            return Ok(None);
        }
        self.data.flush_scope(Scope::File(ino)).await?;
        let op = pb::CopyFileRangeOp {
            ino_in: past.ino,
            offset_in: range.start,
            ino_out: ino.get(),
            offset_out: range.start,
            len: range.end - range.start,
            expected_version: self.expected_version(target),
        };
        let caller = &target.caller;
        let (mut attr, done) =
            match self.fence.change_file(RequestContext::NONE, caller, &caller.creds(), ino, op).await {
                // If the target has changed, the commit of its data is refused too.
                Err(ClientError::Refused(FsErrno::Stale | FsErrno::Access)) => return Ok(None),
                answer => answer.map(|answer| (answer.reply.attr.unwrap_or_default(), answer.reply.done))?,
            };
        if done == 0 {
            return Ok(None);
        }
        target.changed_to(&attr);
        self.attributes.changed_here(&mut attr);
        if !moment.is_still_there(past).await? {
            // The source has changed just now, so the copy may have newer bytes. The next request reads the past.
            self.commit(target, holes(range.start..range.start + done)).await?;
            return Ok(Some(range.start));
        }
        Ok(Some(range.start + done))
    }

    /// Reads a range of the past, and returns the parts of it that differ.
    async fn content_of(
        &self,
        moment: &Moment,
        past: &pb::Attr,
        live: &OpenFile,
        part: Unshared,
    ) -> Result<Vec<Content>, ClientError> {
        if !part.past_has_data {
            return Ok(vec![Content::Hole(part.range)]);
        }
        let start = part.range.start;
        let then = moment.read(past, part.range).await?;
        let mut now = Vec::new();
        if part.present_has_data {
            // Data that cannot be read is overwritten, which is how undo repairs a damaged file.
            now = self.data.read(live, start, then.len() as u32).await.unwrap_or_default().concat();
        }
        let content = |run: Range<usize>| Content::Bytes(start + run.start as u64, then.slice(run));
        Ok(differing(&then, &now).into_iter().map(content).collect())
    }

    /// A new file is written as by any program, so its uploads overlap with the next request.
    async fn put(&self, target: &mut Target<'_>, contents: Vec<Content>) -> Result<(), ClientError> {
        let mut pieces = Vec::new();
        let mut parts: Vec<(u64, BytesMut)> = Vec::new();
        for content in contents {
            match content {
                Content::Hole(range) => pieces.extend(holes(range)),
                Content::Bytes(offset, bytes) if target.version.is_some() => match parts.last_mut() {
                    // Each part becomes an object.
                    Some((start, part)) if *start + part.len() as u64 == offset => part.extend_from_slice(&bytes),
                    _ => parts.push((offset, bytes.into())),
                },
                Content::Bytes(offset, bytes) => {
                    let transfer = Transfer { thread: target.caller.pid, ..Transfer::at(target.fh, offset) };
                    self.write_all(target.caller, transfer, bytes).await?;
                }
            }
        }
        if !parts.is_empty() {
            pieces.extend(self.data.loose_pieces().store(parts).await?);
        }
        self.commit(target, pieces).await
    }

    async fn commit(&self, target: &mut Target<'_>, mut pieces: Vec<pb::Piece>) -> Result<(), ClientError> {
        while !pieces.is_empty() {
            let count = pieces.len().min(COMMIT_SLICES_MAX);
            let op = pb::CommitWriteOp {
                ino: target.handle.ino.get(),
                slices: pieces[..count].to_vec(),
                kill_priv: target.caller.uid != 0,
                is_late: target.version.is_some(),
                found_version: target.version.unwrap_or_default(),
                ..Default::default()
            };
            let committed = self.change_target(target, op).await;
            if matches!(committed, Err(ClientError::Refused(FsErrno::Again))) {
                self.data.loose_pieces().delete(&pieces).await;
            }
            committed?;
            pieces.drain(..count);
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
        moment: &Moment,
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
        let differs = pb::PastStep { differs: true, ..Default::default() };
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
