//! The drain: moves one generation of changes from memory into the image.
//!
//! A kill at any moment leaves the image at the generation's first or last index after the next start, and never in
//! between:
//! 1. All changes go into the journal, which is synced (journal.rs). A kill before this leaves the image untouched.
//! 2. They are written to sled in batches, so that reads go on in between. From here on a kill means that the next
//!    start repeats the journal, while the node serves.
//! 3. The index is written and sled is flushed.
//! 4. The journal is kept for the next checkpoint.

use super::checkpoint::Pair;
use super::image_dir::{BATCH_PAIRS, ImageDir, is_damage};
use super::journal::{self, Span};
use super::run::Format;
use super::sled_image::SledImage;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_rules::store::StoreError;
use holdfast_rules::store::memtable::{Layered, Memtable};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Batches between two flushes of sled, so that a large generation does not end in one long flush.
pub(crate) const FLUSH_BATCHES: usize = 64;
/// Pairs of a checkpoint that are in memory at a time. Each may have 64 KiB.
const LOADED_PAIRS_MAX: usize = 128;

/// Lets a test stop a drain for good, as a kill would.
pub struct Failpoint(AtomicUsize);

impl Failpoint {
    /// Stops after this many steps. None: never.
    pub fn after(steps: Option<usize>) -> Failpoint {
        Failpoint(AtomicUsize::new(steps.unwrap_or(usize::MAX)))
    }

    fn step(&self, name: &'static str) -> Result<(), StoreError> {
        let left = self.0.load(Ordering::Relaxed);
        if left == 0 {
            return Err(StoreError::Poisoned(format!("stopped before: {name}")));
        }
        if left != usize::MAX {
            self.0.store(left - 1, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Writes a generation that ends at log index `to_index`. Counts the pairs that have reached the image in `written`.
///
/// # Errors
/// The disk failed. The image may be incomplete, and the store must stop.
pub fn run(
    dir: &ImageDir,
    to_index: u64,
    generation: &Memtable,
    written: &AtomicUsize,
    failpoint: &Failpoint,
) -> Result<(), StoreError> {
    failpoint.step("write the journal")?;
    let span = Span { from_index: dir.image.index()?, to_index };
    let format = Format::of(&Layered { upper: generation.changes(), lower: &*dir.image })?;
    journal::write(&dir.path(), span, format, generation.changes())?;
    fill(dir, to_index, generation, written, failpoint)?;
    failpoint.step("keep the journal")?;
    dir.keep_journal(span)
}

/// Completes a drain that a crash has interrupted after its journal was written.
///
/// # Errors
/// As `run`.
pub(crate) fn redo(dir: &ImageDir, span: Span, generation: &Memtable, written: &AtomicUsize) -> Result<(), StoreError> {
    crash_point(Point::RedoBegin);
    let done = fill(dir, span.to_index, generation, written, &Failpoint::after(None)).and_then(|()| {
        crash_point(Point::RedoDone);
        tracing::info!(index = span.to_index, "completed an interrupted drain from its journal");
        dir.keep_journal(span)
    });
    // A full disk is no reason to set the image aside.
    if done.as_ref().is_err_and(is_damage) { done } else { done.and(dir.end_opening()) }
}

fn fill(
    dir: &ImageDir,
    to_index: u64,
    generation: &Memtable,
    written: &AtomicUsize,
    failpoint: &Failpoint,
) -> Result<(), StoreError> {
    let mut pairs = generation.changes().iter().map(|(key, value)| (&key[..], value.as_deref())).peekable();
    let mut batches_count = 0;
    while pairs.peek().is_some() {
        failpoint.step("write a batch")?;
        dir.image.write_batch(pairs.by_ref().take(BATCH_PAIRS))?;
        batches_count += 1;
        written.store(batches_count * BATCH_PAIRS, Ordering::Relaxed);
        crash_point(Point::ImageBatch);
        if batches_count % FLUSH_BATCHES == 0 {
            dir.image.flush()?;
        }
    }
    failpoint.step("write the index")?;
    crash_point(Point::ImageWritten);
    dir.image.finish(to_index)?;
    crash_point(Point::ImageFlushed);
    Ok(())
}

/// Writes a whole state into an image that nobody uses yet. To compress and sync the leaves is half of the work, so
/// another thread does that.
///
/// # Errors
/// The disk failed, or `pairs` did.
pub(crate) fn fill_new(image: &SledImage, pairs: &mut dyn Iterator<Item = io::Result<Pair>>) -> Result<(), StoreError> {
    std::thread::scope(|scope| {
        let (flush, flushes) = std::sync::mpsc::sync_channel(0);
        let flusher = scope.spawn(move || flushes.iter().try_for_each(|()| image.flush()));
        for pairs_count in (0..).step_by(LOADED_PAIRS_MAX).skip(1) {
            let batch = pairs.take(LOADED_PAIRS_MAX).collect::<Result<Vec<Pair>, _>>();
            let batch = batch.map_err(|source| StoreError::Io { context: "read a checkpoint".into(), source })?;
            image.write_batch(batch.iter().map(|(key, value)| (&key[..], Some(&value[..]))))?;
            // The flusher ends early only with an error.
            if batch.is_empty() || (pairs_count % (FLUSH_BATCHES * BATCH_PAIRS) == 0 && flush.send(()).is_err()) {
                break;
            }
        }
        drop(flush);
        flusher.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
