//! Reads that fill the kernel's pages, and writes. `state/transfers.rs` has their rules.

use super::state::{AppendCheck, Fill, Hold, Next, ShortRead, Stall};
use super::{DropGuard, PageCache, Pages, Route, Write, page_bytes};
use crate::RequestContext;
use crate::process::system_call::SystemCall;
use bytes::Bytes;
use futures::future::join_all;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_data::{OpenFile, Rest, Scope};
use holdfast_notes::kinds::LastAppend;
use holdfast_proto::FsErrno;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// A drop that takes longer without a fill waits for the write's own last page.
const DROP_TIMEOUT: Duration = Duration::from_millis(100);

impl PageCache {
    /// Reads for the kernel's pages.
    ///
    /// # Errors
    /// As `Reader::read`. EIO: `ShortRead::Refuse`.
    pub async fn fill(self: &Arc<Self>, file: &OpenFile, fill: Fill) -> Result<Vec<Bytes>, ClientError> {
        let ino = file.ino;
        let offset = fill.range.start;
        let clearable = self.with(ino, |pages, _, _| {
            pages.begin_fill(&fill);
            pages.clearable_from()
        });
        let _open = DropGuard(|| _ = self.with(ino, |pages, _, _| pages.end_fill(&fill)));
        let mut hold = Hold::default();
        let pieces = loop {
            let pieces = self.data.fill(file, fill.range.clone()).await?;
            let end = offset + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
            if end == fill.range.end {
                break pieces;
            }
            match self.hold_short_fill(ino, &fill, end, &mut hold).await {
                Some(ShortRead::ReadAgain) => {}
                Some(ShortRead::DropFrom(start)) => {
                    Box::pin(self.drop_written(ino, Route::Direct, &(start..u64::MAX))).await;
                }
                Some(ShortRead::Answer) | None => break pieces,
                Some(ShortRead::Refuse) => {
                    tracing::warn!(
                        ino = ino.get(),
                        "a read at the new end of a shortened file fails: the kernel keeps the old size"
                    );
                    return Err(FsErrno::Io.into());
                }
            }
        };
        let end = offset + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
        if let Some((from, number)) = clearable.filter(|(from, _)| offset.max(*from) < end) {
            self.with(ino, |pages, _, _| pages.filled_behind_size(offset.max(from)..end, number));
        }
        self.record_pages(ino, &fill.range, &pieces);
        self.bound_bases();
        Ok(pieces)
    }

    /// As `Pages::hold_short_fill`. In an outage, the holder of the inode's lock may be waiting for the cluster or the
    /// store, and not for the fill. So the timeout begins anew.
    async fn hold_short_fill(self: &Arc<Self>, ino: Ino, fill: &Fill, end: u64, hold: &mut Hold) -> Option<ShortRead> {
        loop {
            let decide = |pages: &mut Pages, known, now| {
                let holds_count = pages.holds_count();
                let next = pages.hold_short_fill(fill, end, hold, known, now);
                if pages.holds_count() != holds_count {
                    self.changed.notify_waiters();
                }
                next
            };
            tokio::select! {
                biased;
                verdict = self.run(ino, decide) => return verdict,
                () = self.outages.wait_for_one() => {}
            }
            hold.restart_timeout();
        }
    }

    /// Returns when a read of `Route::Direct` may get its reply.
    pub(crate) async fn end_direct_read(self: &Arc<Self>, ino: Ino) {
        self.run(ino, |pages, _, now| pages.end_direct_read(now)).await;
    }

    /// As `Pages::uncleared_len`.
    pub(crate) fn uncleared_len(&self, ino: Ino, offset: u64, bytes: &[u8]) -> usize {
        self.with(ino, |pages, _, _| pages.uncleared_len(offset, bytes)).unwrap_or(bytes.len())
    }

    /// Commits what a mapping has changed, if munmap(2) may be waiting for it.
    pub(crate) async fn commit_mapped(&self, file: &OpenFile, range: &Range<u64>) {
        let is_one_page = range.end - range.start <= page_bytes();
        if self.with(file.ino, |pages, _, now| pages.begin_write_back(range.start, is_one_page, now)) == Some(true) {
            let _ = self.data.flush_scope(Scope::Batched(file.ino)).await;
        }
        self.with(file.ino, |pages, _, now| pages.end_write_back(range.end, now));
    }

    /// Whether a write goes to the end of the file. Waits for the earlier requests of its system call.
    /// `write.appends` tells only of O_APPEND. The flags of pwritev2(2) need a look at the caller.
    pub(crate) async fn is_append(self: &Arc<Self>, ino: Ino, write: &Write) -> bool {
        let call = match self.with(ino, |pages, _, _| pages.append_check(write)) {
            None => return write.appends,
            Some(AppendCheck::Impossible) => return false,
            Some(AppendCheck::NoLook) => None,
            Some(AppendCheck::LookAtBlockedCaller) => self.callers().blocked_system_call(write.thread).await,
            Some(AppendCheck::Look) => self.callers().system_call(write.thread).await,
        };
        let asks_for_append = match call {
            Some(SystemCall::AppendByFlag) => true,
            Some(SystemCall::NoAppendByFlag) => false,
            _ => write.appends,
        };
        let mut stall = Stall::default();
        asks_for_append && self.run(ino, |pages, _, now| pages.admit_append(write, &mut stall, now)).await == Some(true)
    }

    pub(crate) fn may_have_pages_in(&self, ino: Ino, range: &Range<u64>) -> bool {
        self.with(ino, |pages, _, _| pages.pages_in(range)).flatten().is_some()
    }

    /// Has the kernel write back what mappings have stored in a range. Only a drop of the pages does that.
    pub(crate) async fn write_back_mapped(self: &Arc<Self>, ino: Ino, range: &Range<u64>) {
        let mapped = self.with(ino, |pages, _, _| pages.pages_in(range).filter(|_| pages.has_paged_writer()));
        if let Some(mapped) = mapped.flatten() {
            self.drop_written(ino, Route::Direct, &mapped).await;
        }
    }

    /// Counts a write while the result lives.
    pub fn writing<'a>(&'a self, ino: Ino, write: &'a Write) -> DropGuard<impl FnMut() + use<'a>> {
        self.update(ino, |pages| pages.begin_write(write));
        DropGuard(move || _ = self.with(ino, |pages, _, _| pages.end_write(write)))
    }

    /// `data` has the bytes of a write at `place`. Returns when the kernel may get the reply.
    pub async fn wrote(self: &Arc<Self>, cx: RequestContext<'_>, ino: Ino, write: &Write, place: u64, rest: Rest) {
        self.bound_bases();
        let is_repeated = cx.is_repeated();
        let stale = self.run(ino, |pages, _, _| pages.stale_after_write(write, place, is_repeated)).await;
        match stale.filter(|stale| !stale.range.is_empty()) {
            // A drop waits for the fills of its pages, and those wait for the rest of the append.
            Some(stale) if rest == Rest::Certain => {
                self.update(ino, |pages| pages.repeat_drop_after_next_write(stale.range.clone()));
                let cache = self.clone();
                task::spawn(async move { cache.drop_written(ino, Route::Direct, &stale.range).await });
            }
            Some(stale) if Box::pin(self.drop_written(ino, write.route, &stale.range)).await == Some(true) => {
                self.update(ino, |pages| pages.dropped(&stale.range, stale.fills_count));
            }
            Some(_) | None => {}
        }
        self.with(ino, |pages, known, _| {
            pages.wrote(write, place, known);
            if write.route == Route::Direct && write.appends && pages.has_bypassing_writer() {
                self.notes
                    .put(LastAppend::key(ino.get()), &LastAppend { start: write.range.start, end: write.range.end });
            }
        });
    }

    /// Returns whether all pages of the range are gone. Those that stay have no old bytes: the pages of held fills, and
    /// the write's last page if the kernel keeps it locked.
    async fn drop_written(self: &Arc<Self>, ino: Ino, route: Route, stale: &Range<u64>) -> Option<bool> {
        loop {
            let begin = |pages: &mut Pages, _, _| (pages.begin_range_drops(stale), pages.holds_count());
            let (parts, holds_count) = self.with(ino, begin)?;
            let has_thread = (route == Route::Pages).then_some(self.kernel.get()?).map(|kernel| kernel.next_thread());
            // A drop that still waits for a thread is not blocked by the write's own page.
            let is_blocked = async {
                has_thread?.await;
                self.wait_without_fill(ino, &parts).await;
                Some(())
            };
            let dropped = self.start_drops(ino, &parts);
            let new_hold =
                self.run(
                    ino,
                    |pages, _, _| {
                        if pages.holds_count() == holds_count { Next::Wait(None) } else { Next::Done(()) }
                    },
                );
            tokio::select! {
                biased;
                _ = dropped => return Some(parts.first() == Some(stale)),
                _ = new_hold => {}
                Some(()) = is_blocked => return Some(false),
            }
        }
    }

    /// The drops end also if their caller stops waiting.
    fn start_drops(self: &Arc<Self>, ino: Ino, parts: &[Range<u64>]) -> impl Future + use<> {
        let start = |part: &Range<u64>| {
            let (done, dropped) = oneshot::channel();
            let offset = part.start;
            let len = u32::try_from(part.end - offset).unwrap_or(0);
            self.notify(ino, part.clone(), move |kernel| kernel.drop_pages(ino, offset, len, done));
            dropped
        };
        let drops = join_all(parts.iter().map(start));
        let cache = self.clone();
        task::spawn(async move {
            drops.await;
            cache.with(ino, |pages, _, _| pages.end_range_drops());
        })
    }

    async fn wait_without_fill(&self, ino: Ino, parts: &[Range<u64>]) {
        loop {
            let is_filling = self.with(ino, |pages, _, _| parts.iter().any(|part| pages.is_filling(part)));
            tokio::time::sleep(DROP_TIMEOUT).await;
            if is_filling != Some(true) {
                return;
            }
        }
    }
}
