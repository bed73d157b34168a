//! The public functions of version 0.2 that metad itself no longer calls. Their files have the format of 0.2.

use super::checkpoint::{self, Head, Pair};
use super::checkpoint_dir::CheckpointDir;
use super::drain::{self, Failpoint};
use super::image_dir::{ImageDir, is_damage, mark_suspect};
use super::journal::{self, Span};
use super::run::Format;
use holdfast_rules::store::StoreError;
use holdfast_rules::store::memtable::{Changes, Memtable};
use std::io;
use std::path::Path;

/// # Errors
/// As `checkpoint::write_as`.
pub fn write_checkpoint(
    path: &Path,
    head: &Head,
    pairs: impl Iterator<Item = io::Result<Pair>>,
    pace: impl FnMut(u64),
) -> io::Result<u64> {
    checkpoint::write_as(path, head, Format::Plain, pairs, pace)
}

/// # Errors
/// As `journal::write_as`.
pub fn write_journal(dir: &Path, span: Span, changes: &Changes) -> Result<(), StoreError> {
    journal::write_as(dir, span, Format::Plain, changes)
}

/// # Errors
/// As `drain::run_counted`.
pub fn run_drain(
    dir: &ImageDir,
    to_index: u64,
    generation: &Memtable,
    failpoint: &Failpoint,
) -> Result<(), StoreError> {
    drain::run_counted(dir, to_index, generation, &0.into(), failpoint)
}

impl ImageDir {
    /// Also completes an interrupted drain.
    ///
    /// # Errors
    /// As `open_unfinished`.
    pub fn open(dir: &Path, cache_bytes: usize) -> Result<ImageDir, StoreError> {
        let (found, interrupted) = ImageDir::open_unfinished(dir, cache_bytes)?;
        match interrupted.map_or(Ok(()), |it| drain::redo(&found, it.span, &it.changes, &0.into())) {
            Err(error) if is_damage(&error) => {
                drop(found);
                mark_suspect(dir, &error);
                Ok(ImageDir::open_unfinished(dir, cache_bytes)?.0)
            }
            done => done.map(|()| found),
        }
    }
}

impl CheckpointDir {
    /// Also removes the journals that are newer than the image.
    ///
    /// # Errors
    /// As `open_with_journals`.
    pub fn open(dir: &Path, image_index: u64) -> Result<CheckpointDir, StoreError> {
        let this = CheckpointDir::open_with_journals(dir)?;
        this.remove_journals_after(image_index).map(|()| this)
    }

    /// # Errors
    /// As `merge_as`.
    pub fn merge(&self, head: &Head) -> Result<bool, StoreError> {
        self.merge_as(head, Format::Plain)
    }
}
