//! Lets a reader see the image of one moment for as long as it needs, while drains go on. Before a drain changes a key,
//! it saves the old value in the reader's own small database. So a long reader costs disk space and no memory.
//!
//! The reader looks at the image first, and at the saved values second. A key that is not saved by then had not changed
//! when it was read.

use super::cursor::Cursor;
use super::freeing;
use super::sled_image::SledImage;
use bytes::Bytes;
use holdfast_rules::store::memtable::Changes;
use holdfast_rules::store::{KvRead, StoreError, Visit};
use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::OnceLock;

/// First byte of a saved value: whether the key existed.
const ABSENT: u8 = 0;
const PRESENT: u8 = 1;
/// Old values that are in memory at a time. Each may have 64 KiB.
const BATCH_PAIRS: usize = 64;

/// An error that ends a reader, and says nothing about the state.
pub fn interrupted(why: impl std::fmt::Display) -> StoreError {
    let source = io::Error::new(io::ErrorKind::Interrupted, why.to_string());
    StoreError::Io { context: "the state was not read to its end".into(), source }
}

/// The old values of all keys that have changed since one moment.
pub struct Undo {
    dir: PathBuf,
    cache_bytes: usize,
    /// Made by the first drain.
    saved: OnceLock<SledImage>,
    /// Why that moment cannot be shown any more.
    lost: OnceLock<String>,
}

impl Undo {
    pub fn new(dir: PathBuf, cache_bytes: usize) -> Undo {
        Undo { dir, cache_bytes, saved: OnceLock::new(), lost: OnceLock::new() }
    }

    /// Must be called before the image gets these changes. A failure ends the reader, and not the drain.
    pub(crate) fn save(&self, image: &SledImage, changes: &Changes) {
        if self.lost.get().is_none()
            && let Err(error) = self.try_save(image, changes)
        {
            self.lose(holdfast_rules::query::verify::describe(&error));
        }
    }

    fn try_save(&self, image: &SledImage, changes: &Changes) -> Result<(), StoreError> {
        let saved = match self.saved.get() {
            Some(saved) => saved,
            None => {
                let created = SledImage::create(&self.dir, self.cache_bytes)?;
                self.saved.get_or_init(|| created)
            }
        };
        // Each key comes once, so the cursor need not see what is saved here.
        let (mut keys, image, earlier) = (changes.keys().peekable(), Cursor::new(image), Cursor::new(saved));
        while keys.peek().is_some() {
            let mut batch = Vec::new();
            for key in keys.by_ref().take(BATCH_PAIRS) {
                if earlier.get(key)?.is_none() {
                    batch.push((key, image.get(key)?.map_or(vec![ABSENT], |old| [&[PRESENT], &old[..]].concat())));
                }
            }
            saved.write_batch(batch.iter().map(|(key, old)| (&key[..], Some(&old[..]))))?;
        }
        Ok(())
    }

    /// Ends the reader at its next read.
    pub fn lose(&self, why: String) {
        self.lost.get_or_init(|| why);
    }

    fn saved(&self) -> Result<Option<&SledImage>, StoreError> {
        self.lost.get().map_or(Ok(self.saved.get()), |why| Err(interrupted(why)))
    }

    /// The value that a key had. `now` is what the image has just answered.
    ///
    /// # Errors
    /// The moment is lost.
    pub fn get(&self, key: &[u8], now: Option<Bytes>) -> Result<Option<Bytes>, StoreError> {
        let old = self.saved()?.map(|saved| saved.get(key)).transpose().map_err(interrupted)?;
        Ok(old.flatten().map_or(now, |old| old_value(&old).map(|value| old.slice_ref(value))))
    }

    /// Visits the pairs that [start, end) had. `now` is what the image has just answered for that range.
    ///
    /// # Errors
    /// The moment is lost.
    pub fn scan<'a>(
        &self,
        (start, end): (&[u8], &[u8]),
        now: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        visit: &mut Visit<'_>,
    ) -> Result<ControlFlow<()>, StoreError> {
        let (mut now, mut flow) = (now.peekable(), ControlFlow::Continue(()));
        if let Some(saved) = self.saved()? {
            let mut visit_up_to = |key: &[u8], old: &[u8]| {
                while let Some((unchanged, value)) = now.next_if(|(found, _)| *found < key) {
                    visit(unchanged, value)?;
                }
                now.next_if(|(found, _)| *found == key);
                old_value(old).map_or(ControlFlow::Continue(()), |value| visit(key, value))
            };
            let scanned = saved.scan(start, end, &mut |key, old| {
                flow = visit_up_to(key, old);
                flow
            });
            scanned.map_err(interrupted)?;
        }
        Ok(if flow.is_break() { flow } else { now.try_for_each(|(key, value)| visit(key, value)) })
    }
}

fn old_value(saved: &[u8]) -> Option<&[u8]> {
    saved.strip_prefix(&[PRESENT])
}

impl Drop for Undo {
    fn drop(&mut self) {
        drop(self.saved.take());
        // It exists only after a drain. If it cannot be removed now, the next start does it.
        drop(freeing::remove(&self.dir));
    }
}
