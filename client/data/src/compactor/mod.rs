//! Compactor: joins what random writes have left in many small pieces of a file, and frees objects of which little is
//! left (repack.rs). The metadata exchanges the pieces like inline ones (pack.rs), and joins neighbours to one piece.
//! Readers and writers go on meanwhile.
//!
//! Invariant: no file shows other bytes afterwards. This mount rewrites one place at a time.
//!
//! Holes of less than 4 KiB between small pieces become zeros. Large pieces stay as they are, so a log that grows line
//! by line is rewritten only a few times. The new objects stay in the cache, so the next compaction does not download
//! them.
//!
//! `schedule.rs` says when a file is compacted, and `effort.rs` how much must be wrong with a place. At rest, a file's
//! objects take at most 1.2 times its size.
//!
//! Some objects belong to no single file: those that several files show, and packed ones whose files were mostly
//! removed. Once a day the leader asks one mount to look through the whole volume for such objects. `holdfast compact`
//! of a mount point does it at once.

mod copy_in;
mod effort;
mod pack;
mod repack;
mod schedule;

use crate::config::DataConfig;
use crate::fetcher::Fetcher;
use crate::files::Files;
use crate::layout::{chunk_of, chunk_start, len_of, range_of};
use crate::patience::Patience;
use crate::slice_ids::SliceIds;
use crate::uploader::Uploader;
use effort::{ASKED, AT_REST, EAGER, Effort};
use holdfast_blocks::read::Manner;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::limits::{CHUNK_BYTES, PACK_PIECES_MAX};
use holdfast_proto::packing::small_hole;
use holdfast_proto::{SETTLED, pb};
use pack::{Pack, Twins};
use parking_lot::Mutex;
use repack::Scope;
use schedule::{Change, Schedule};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Larger pieces stay. So a byte that is appended to a log in small steps is rewritten a few times, and not each time.
const SMALL_BYTES: u32 = 256 << 10;
const PAGE_PIECES: u32 = 4096;
/// How often the mount looks for files that have come to rest.
const RESTS_EVERY: Duration = Duration::from_secs(1);
/// Objects that one request of a user rewrites, so that he sees progress.
const REPACKS_A_CALL: usize = 8;

/// How pieces lie in a new slice.
#[derive(Clone, Copy, Debug)]
struct Layout {
    block_bytes: u32,
    /// It has zeros in place of small holes, so that the pieces around them become one.
    fills_holes: bool,
}

impl Layout {
    /// The zeros between two pieces.
    fn hole(self, before: &pb::FilePiece, next: &pb::FilePiece) -> u32 {
        if self.fills_holes { small_hole(before, next) } else { 0 }
    }
}

/// The first place in some pieces of a file that is worth a rewrite.
struct Choice {
    /// Empty if there is none.
    pieces: Vec<pb::FilePiece>,
    /// Where to go on. None: nothing follows.
    next: Option<u64>,
}

/// Says whether so many bytes of a file may be written again now.
pub type CompactionLimit = Box<dyn Fn(Ino, u64) -> bool + Send + Sync>;

pub struct Compactor {
    meta: Meta,
    config: Arc<DataConfig>,
    files: Arc<Files>,
    slice_ids: Arc<SliceIds>,
    uploader: Arc<Uploader>,
    fetcher: Arc<Fetcher>,
    schedule: Mutex<Schedule>,
    has_timer: AtomicBool,
    limit: OnceLock<CompactionLimit>,
    /// Held during a rewrite of pieces that are in objects.
    compacting: tokio::sync::Mutex<()>,
    /// Held while inline data is packed.
    packing: tokio::sync::Mutex<()>,
    /// Held during a pass over the volume.
    repacking: tokio::sync::Mutex<()>,
}

impl Compactor {
    pub(crate) fn new(
        files: &Arc<Files>,
        config: &Arc<DataConfig>,
        slice_ids: &Arc<SliceIds>,
        uploader: &Arc<Uploader>,
        fetcher: &Arc<Fetcher>,
    ) -> Self {
        Compactor {
            meta: files.meta().clone(),
            config: config.clone(),
            files: files.clone(),
            slice_ids: slice_ids.clone(),
            uploader: uploader.clone(),
            fetcher: fetcher.clone(),
            schedule: Mutex::default(),
            has_timer: AtomicBool::new(false),
            limit: OnceLock::new(),
            compacting: tokio::sync::Mutex::default(),
            packing: tokio::sync::Mutex::default(),
            repacking: tokio::sync::Mutex::default(),
        }
    }

    /// Call it once, before the first compaction.
    pub fn limit_compaction(&self, limit: CompactionLimit) {
        self.limit.get_or_init(|| limit);
    }

    /// Joins the pieces of the first place from `from` on that is worth it, or frees some objects at the end of the
    /// file. Returns where to go on, or None if all is done.
    ///
    /// # Errors
    /// The store or the cluster failed. The file is as it was.
    pub async fn compact(&self, ino: Ino, from: u64) -> Result<Option<u64>, ClientError> {
        self.patiently(|| self.compact_from(ino, from)).await
    }

    async fn compact_from(&self, ino: Ino, from: u64) -> Result<Option<u64>, ClientError> {
        let next = self.join_place(ino, from, ASKED).await?;
        if next.is_none() && self.repack(Scope::File(ino), ASKED, REPACKS_A_CALL).await?.packs == REPACKS_A_CALL {
            return Ok(Some(from));
        }
        Ok(next)
    }

    /// Frees some objects of all files. Returns whether there may be more.
    ///
    /// # Errors
    /// The store or the cluster failed. All data is as it was.
    pub async fn compact_volume(&self) -> Result<bool, ClientError> {
        Ok(self.patiently(|| self.repack(Scope::Volume, ASKED, REPACKS_A_CALL)).await?.packs == REPACKS_A_CALL)
    }

    /// Repeats work that has missed a block, because others write and compact meanwhile.
    async fn patiently<T, F>(&self, work: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut patience = Patience::new(self.config.stage_wait);
        loop {
            let error = match work().await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            if !patience.tries_again(&error).await {
                return Err(error);
            }
        }
    }

    async fn join_place(&self, ino: Ino, from: u64, effort: Effort) -> Result<Option<u64>, ClientError> {
        // Two at a time would each write the same pieces, and waste half of that.
        let _turn = self.compacting.lock().await;
        let order = SETTLED | (from % u64::from(CHUNK_BYTES));
        let after = Some(pb::PieceKey { ino: ino.get(), chunk: chunk_of(from), order });
        let ask = pb::ScanSlicesQuery { after, count_max: PAGE_PIECES, ino: ino.get(), ..Default::default() };
        let reply = self.meta.query(&own_creds(), ask).await?.reply;
        let layout = Layout { block_bytes: self.config.block_bytes, fills_holes: true };
        let Choice { pieces, next } = choose(reply, ino, effort, layout);
        if !pieces.is_empty() {
            self.rewrite_with(pieces.into_iter().map(|piece| vec![piece]).collect(), layout).await?;
            tracing::debug!(ino = ino.get(), "joined small pieces");
        }
        Ok(next)
    }

    /// Writes the bytes of some pieces into a new slice.
    async fn rewrite(&self, ranges: Vec<Twins>) -> Result<(), ClientError> {
        self.rewrite_with(ranges, Layout { block_bytes: self.config.block_bytes, fills_holes: false }).await
    }

    /// Ranges of several files are the volume's upkeep, for which no token pays.
    fn check_limit(&self, ranges: &[Twins]) -> Result<(), ClientError> {
        let pieces = || ranges.iter().filter_map(|twins| twins.first());
        let ino_of = |piece: &pb::FilePiece| piece.key.unwrap_or_default().ino;
        let ino = pieces().next().map(ino_of).filter(|ino| pieces().all(|piece| ino_of(piece) == *ino));
        let bytes = pieces().map(|piece| u64::from(len_of(piece))).sum();
        match self.limit.get().zip(ino) {
            Some((allows, ino)) if !allows(Ino::new(ino), bytes) => Err(holdfast_proto::FsErrno::DQuot.into()),
            _ => Ok(()),
        }
    }

    async fn rewrite_with(&self, mut ranges: Vec<Twins>, layout: Layout) -> Result<(), ClientError> {
        self.check_limit(&ranges)?;
        self.config.crypt_inline(ranges.iter_mut().flatten().filter_map(|piece| piece.slice.as_mut()));
        let mut plan = Vec::new();
        let mut before = None;
        for piece in ranges.iter().filter_map(|twins| twins.first()) {
            let Some((key, slice)) = piece.key.zip(piece.slice.clone()) else { continue };
            self.uploader.note_read(Ino::new(key.ino));
            self.fetcher.reach_sources(Ino::new(key.ino), std::slice::from_ref(&slice)).await?;
            let hole = before.replace(piece).map_or(0, |before| layout.hole(before, piece));
            plan.extend(self.fetcher.plan_of(start_of(piece) - u64::from(hole)..end_of(piece), vec![slice])?);
        }
        let bytes = self.fetcher.gather(plan, Manner::Sparing).await?.concat();
        let mut pieces: Vec<_> = ranges.into_iter().flatten().collect();
        pieces.iter_mut().filter_map(|piece| piece.slice.as_mut()).for_each(|slice| slice.data.clear());
        let mut moved = BTreeMap::<Ino, u64>::new();
        for piece in &pieces {
            *moved.entry(Ino::new(piece.key.unwrap_or_default().ino)).or_default() += u64::from(len_of(piece));
        }
        self.store_pack(Pack { pieces, bytes }).await?;
        for (ino, bytes) in moved {
            self.fetcher.forget_slices(ino);
            if let Some(inode) = self.files.get(ino) {
                inode.state.lock().compacted(bytes);
            }
        }
        Ok(())
    }

    /// Counts a commit, and compacts the file after many.
    pub(crate) fn compact_after_commit(self: &Arc<Self>, ino: Ino, slices: &[pb::Piece], size_before: u64) {
        let hidden_bytes = slices.iter().map(|slice| bytes_before(range_of(slice), size_before)).sum();
        let change = Change { slices: slices.len() as u32, hidden_bytes, size_before };
        self.count(ino, change, self.eager_effort());
    }

    /// `always`: as for `Schedule::changed`.
    fn count(self: &Arc<Self>, ino: Ino, change: Change, always: Option<Effort>) {
        self.start_timer();
        let begins = self.schedule.lock().changed(ino, change, always, Instant::now());
        self.compact_in_background(ino, begins);
    }

    /// The same for a range that is removed. The size of a file that is not open is unknown.
    pub fn compact_after_cut(self: &Arc<Self>, ino: Ino, range: Range<u64>) {
        let size_before = self.files.get(ino).map_or(u64::MAX, |inode| inode.state.lock().size_now());
        let hidden_bytes = bytes_before(range, size_before);
        if (1..size_before).contains(&hidden_bytes) {
            let change = Change { slices: 0, hidden_bytes, size_before };
            self.count(ino, change, None);
        }
    }

    /// Counts the commit of a client that cannot compact, and compacts the file after many.
    pub fn compact_for_other(self: &Arc<Self>, ino: Ino, slices: u32) {
        // The size of the file is unknown, and so are the bytes that the commit has hidden.
        let change = Change { slices, hidden_bytes: 0, size_before: u64::MAX };
        self.count(ino, change, None);
    }

    pub(crate) fn compact_after_close(self: &Arc<Self>, ino: Ino) {
        let effort = self.schedule.lock().closed(ino, self.eager_effort());
        self.compact_in_background(ino, effort);
    }

    fn eager_effort(&self) -> Option<Effort> {
        self.config.pack_eagerly.then_some(EAGER)
    }

    /// Compacts files that have not changed for a while, one at a time, until the mount ends.
    fn start_timer(self: &Arc<Self>) {
        if self.has_timer.swap(true, Relaxed) {
            return;
        }
        let me = Arc::downgrade(self);
        task::spawn(async move {
            while let Some(this) = me.upgrade() {
                let next = this.schedule.lock().next_at_rest(Instant::now());
                if let Some(ino) = next {
                    this.compact_as_scheduled(ino, AT_REST).await;
                } else {
                    drop(this);
                    tokio::time::sleep(RESTS_EVERY).await;
                }
            }
        });
    }

    fn compact_in_background(self: &Arc<Self>, ino: Ino, effort: Option<Effort>) {
        if let Some(effort) = effort {
            let this = self.clone();
            task::spawn(async move { this.compact_as_scheduled(ino, effort).await });
        }
    }

    async fn compact_as_scheduled(&self, ino: Ino, effort: Effort) {
        let compacted = self.compact_all(ino, effort).await;
        if let Err(error) = &compacted {
            tracing::debug!(ino = ino.get(), %error, "compaction failed; it is tried again after more writes");
        }
        self.schedule.lock().ended(ino, compacted.unwrap_or(0) as u32);
    }

    /// Returns how many pieces it has looked at.
    async fn compact_all(&self, ino: Ino, effort: Effort) -> Result<usize, ClientError> {
        let mut from = Some(0);
        while let Some(at) = from {
            let begun = Instant::now();
            from = self.join_place(ino, at, effort).await?;
            effort.pause(begun).await;
        }
        let scope = if self.config.pack_eagerly { Scope::Volume } else { Scope::File(ino) };
        if self.config.pack_eagerly {
            self.pack().await?;
        }
        Ok(self.repack(scope, effort, usize::MAX).await?.looked_at)
    }
}

fn bytes_before(range: Range<u64>, end: u64) -> u64 {
    range.end.min(end).saturating_sub(range.start)
}

/// Where a piece begins in the file.
fn start_of(piece: &pb::FilePiece) -> u64 {
    piece.slice.as_ref().map_or(0, |slice| chunk_start(slice.chunk) + u64::from(slice.chunk_offset))
}

fn end_of(piece: &pb::FilePiece) -> u64 {
    piece.slice.as_ref().map_or(0, |slice| range_of(slice).end)
}

/// Waiting pieces are left out: they are settled by later writes.
fn choose(reply: pb::ScanSlicesReply, ino: Ino, effort: Effort, layout: Layout) -> Choice {
    let count = reply.slices.len();
    // Until it is upgraded, a leader also sends the files behind this one.
    let is_own = |piece: &pb::FilePiece| piece.key.is_some_and(|key| key.ino == ino.get());
    let own: Vec<_> = reply.slices.into_iter().take_while(is_own).collect();
    let is_end = reply.is_end || own.len() < count;
    let is_settled = |piece: &pb::FilePiece| piece.key.is_some_and(|key| key.order & SETTLED != 0);
    let settled: Vec<_> = own.into_iter().filter(is_settled).collect();
    let mut place: Vec<pb::FilePiece> = Vec::new();
    let mut bytes = 0;
    for piece in settled.iter().filter(|piece| (1..SMALL_BYTES.min(layout.block_bytes)).contains(&len_of(piece))) {
        bytes += place.last().map_or(0, |last| layout.hole(last, piece)) + len_of(piece);
        if bytes > layout.block_bytes || !is_near(&place, piece, layout) {
            if is_fragmented(&place, effort, layout) {
                break;
            }
            place.clear();
            bytes = len_of(piece);
        }
        place.push(piece.clone());
    }
    let begins_page = place.first().map(start_of) == settled.first().map(start_of);
    let is_cut = !is_end && !begins_page && place.last().map(end_of) == settled.last().map(end_of);
    match () {
        // The next page has the rest of it.
        () if is_cut => Choice { next: place.first().map(start_of), pieces: Vec::new() },
        () if is_fragmented(&place, effort, layout) => Choice { next: place.last().map(end_of), pieces: place },
        () if is_end => Choice { next: None, pieces: Vec::new() },
        () => Choice { next: settled.last().map(end_of), pieces: Vec::new() },
    }
}

/// Whether one operation can take the place and this piece, and they are near each other.
fn is_near(place: &[pb::FilePiece], piece: &pb::FilePiece, layout: Layout) -> bool {
    let range = end_of(piece) - place.first().map_or(start_of(piece), start_of);
    range <= 2 * u64::from(layout.block_bytes) && place.len() < PACK_PIECES_MAX
}

fn is_fragmented(place: &[pb::FilePiece], effort: Effort, layout: Layout) -> bool {
    let runs = place.chunk_by(|a, b| end_of(a) + u64::from(layout.hole(a, b)) == start_of(b)).count();
    place.len() >= effort.small_min && runs <= place.len() / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: u32 = 1 << 20;

    /// Pieces of (start, length) of file 3.
    fn page(pieces: &[(u32, u32)], is_end: bool) -> pb::ScanSlicesReply {
        let piece = |&(chunk_offset, len): &(u32, u32)| {
            let key = pb::PieceKey { ino: 3, chunk: 0, order: SETTLED | u64::from(chunk_offset + len) };
            let slice_id = 1 << 32 | u64::from(chunk_offset + 1);
            let slice = pb::Piece { chunk_offset, len, slice_id, slice_len: len, ..Default::default() };
            pb::FilePiece { key: Some(key), slice: Some(slice) }
        };
        pb::ScanSlicesReply { slices: pieces.iter().map(piece).collect(), is_end, piece_counts: Vec::new() }
    }

    fn chosen(pieces: &[(u32, u32)], is_end: bool) -> (usize, Option<u64>) {
        let choice = choose(page(pieces, is_end), Ino::new(3), ASKED, Layout { block_bytes: BLOCK, fills_holes: true });
        (choice.pieces.len(), choice.next)
    }

    #[test]
    fn many_small_neighbours_are_worth_a_rewrite_and_others_are_not() {
        let run = |from: u32, count: u32| (0..count).map(move |n| (from + n * 4096, 4096)).collect::<Vec<_>>();
        assert_eq!(chosen(&run(0, 20), true), (20, Some(20 * 4096)));
        assert_eq!(chosen(&run(0, 15), true), (0, None));
        let apart: Vec<_> = (0..50).map(|n| (n * 8192, 4096)).collect();
        assert_eq!(chosen(&apart, true), (0, None), "nothing would be joined");
        let column: Vec<_> = (0..500).map(|n| (n * 4096, 4)).collect();
        assert_eq!(chosen(&column, true), (256, Some(255 * 4096 + 4)), "small holes count towards the block");
        let large = [vec![(0, BLOCK)], run(BLOCK, 300)].concat();
        assert_eq!(chosen(&large, true), (256, Some(2 * u64::from(BLOCK))), "one block at a time");
        assert_eq!(chosen(&[], true), (0, None));
    }

    #[test]
    fn a_place_that_a_page_cuts_comes_with_the_next_one() {
        let pieces: Vec<_> = [(0, BLOCK)].into_iter().chain((0..100).map(|n| (BLOCK + n * 4096, 4096))).collect();
        assert_eq!(chosen(&pieces, false), (0, Some(u64::from(BLOCK))));
        assert_eq!(chosen(&pieces[1..], false), (100, Some(u64::from(BLOCK) + 100 * 4096)), "it fills the page");
    }
}
