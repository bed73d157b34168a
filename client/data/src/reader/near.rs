//! Near: how much of a file is in the caches of this machine, or in its cache group, for `holdfast warmup`.

use super::Reader;
use crate::fetcher::View;
use crate::open_file::OpenFile;
use crate::read_plan::{Source, Span};
use futures::StreamExt;
use holdfast_blocks::codec::sums::PART_BYTES;
use holdfast_blocks::group::Verb;
use holdfast_blocks::read::{Block, Manner};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{CacheAim, Piece};
use std::collections::HashSet;
use std::ops::Range;

/// Pieces about which a cache group is asked at a time.
const ASKED_MAX: usize = 32;

/// A part of a file. Holes and inline data do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Near {
    /// Where the next part begins. None: this was the last one.
    pub next: Option<u64>,
    /// Bytes in the cache, before they were dropped. The memory counts only for a mount without a cache on disk.
    pub near: u64,
    /// Bytes that can be in a cache.
    pub total: u64,
}

/// What to do with the part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    Check,
    Evict,
    /// It was just read. The disk gets what it has missed because it was busy, or because the memory had the bytes.
    Complete,
}

impl From<CacheAim> for Aim {
    fn from(aim: CacheAim) -> Aim {
        match aim {
            CacheAim::Check => Aim::Check,
            CacheAim::Evict => Aim::Evict,
            CacheAim::Complete => Aim::Complete,
        }
    }
}

/// The block of a piece, the whole parts of it that the piece needs, and the length of the piece.
fn stored(piece: &Span) -> Option<(Block, Range<u32>, u64)> {
    let (Source::Block(block, offset) | Source::Part(block, offset)) = piece.source else { return None };
    let len = piece.range.end - piece.range.start;
    let end = offset + len as u32;
    Some((block, offset / PART_BYTES * PART_BYTES..end.next_multiple_of(PART_BYTES).min(block.len), len))
}

impl Reader {
    /// Whether `near` is about a cache group, whose members fetch what they lack.
    pub fn is_near_in_group(&self) -> bool {
        self.fetcher.store().leaves_to_group()
    }

    /// Returns the bytes that the group has, and all.
    async fn near_in_group(&self, plan: &[Span], aim: Aim) -> (u64, u64) {
        let store = self.fetcher.store();
        let look = |(block, parts, len): (Block, Range<u32>, u64)| async move {
            let verb = if aim == Aim::Complete { Verb::Warm } else { Verb::Has(parts.start.into()..parts.end.into()) };
            (if store.ask_group(verb, block.name()).await.is_some() { len } else { 0 }, len)
        };
        let pieces: Vec<_> = plan.iter().filter_map(stored).collect();
        let looks = futures::stream::iter(pieces.clone()).map(look).buffer_unordered(ASKED_MAX);
        let found = looks.fold((0, 0), |sums, more| std::future::ready((sums.0 + more.0, sums.1 + more.1))).await;
        if aim == Aim::Evict {
            let forget = |(block, ..): (Block, _, _)| async move {
                self.fetcher.evict(block);
                store.ask_group(Verb::Forget, block.name()).await;
            };
            futures::stream::iter(pieces).for_each_concurrent(ASKED_MAX, forget).await;
        }
        found
    }

    /// Looks at one chunk of a file, from an offset on. A warmup names each file that it wants, so what this handle
    /// reads afterwards brings no neighbours.
    pub async fn near(&self, file: &OpenFile, from: u64, aim: Aim) -> Result<Near, ClientError> {
        if from == 0 {
            // The next open reads the objects that the cluster names.
            self.fetcher.forget_slices(file.ino);
        }
        let (plan, size) = self.plan(&file.inode, from..from.saturating_add(CHUNK_BYTES.into()), View::Dirty).await?;
        file.stop_counting(size);
        let next = plan.last().map(|span| span.range.end).filter(|next| *next < size);
        Ok(Near { next, ..self.near_plan(&plan, aim).await? })
    }

    /// The same for all pieces of a small file that is not open. `Aim::Complete` reads them first.
    pub async fn near_pieces(
        &self,
        ino: Ino,
        size: u64,
        mut pieces: Vec<Piece>,
        aim: Aim,
    ) -> Result<Near, ClientError> {
        if pieces.is_empty() {
            return Ok(Near::default());
        }
        self.fetcher.forget_slices(ino);
        self.config.crypt_inline(&mut pieces);
        self.fetcher.reach_sources(ino, &pieces).await?;
        let plan = self.fetcher.plan_of(0..size, pieces)?;
        if aim == Aim::Complete && !self.is_near_in_group() {
            self.fetcher.gather(plan.clone(), Manner::Whole).await?;
        }
        self.near_plan(&plan, aim).await
    }

    async fn near_plan(&self, plan: &[Span], aim: Aim) -> Result<Near, ClientError> {
        let store = self.fetcher.store();
        if self.is_near_in_group() {
            let (near, total) = self.near_in_group(plan, aim).await;
            return Ok(Near { next: None, near, total });
        }
        if let Some(disk) = store.disk_cache.as_ref().filter(|_| aim == Aim::Complete) {
            // Or the rest of the warmup would evict these blocks first, as data that nobody has read again.
            plan.iter().filter_map(stored).for_each(|(block, ..)| disk.note_use(block.name()));
            store.catch_up().await?;
        }
        let mut found = Near::default();
        // A disk that is full does not keep them.
        let mut brought = HashSet::new();
        for (block, parts, len) in plan.iter().filter_map(stored) {
            let is_on_disk = || store.is_on_disk(block.name(), parts.start.into()..parts.end.into());
            let mut on_disk = is_on_disk().await;
            if aim == Aim::Complete && !on_disk && brought.insert(block.id) {
                store.bring_to_disk(block.name()).await?;
                store.catch_up().await?;
                on_disk = is_on_disk().await;
            }
            found.total += len;
            let is_near = if store.disk_cache.is_some() { on_disk } else { self.fetcher.has_in_memory(block, &parts) };
            found.near += if is_near { len } else { 0 };
            if aim == Aim::Evict {
                self.fetcher.evict(block);
            }
        }
        if aim == Aim::Evict {
            store.catch_up().await?;
        }
        Ok(found)
    }
}
