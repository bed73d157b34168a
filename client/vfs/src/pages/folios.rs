//! With large folios, a store into a mapping makes the kernel write the neighbours of its page back too. Another
//! machine may have changed those. So the mount keeps a fingerprint of each page that can be mapped for writing, and
//! leaves unchanged pages out.
//!
//! Invariant: a page without a fingerprint counts as changed, so no store is lost.
//!
//! From Linux 7.4 on, a store into a mapping is expected to dirty a folio of up to 1 MiB. Only a `max_read` or
//! `max_write` of one page would keep folios small. The first open for writing through the pages drops the pages that
//! are cached.

use super::{DropGuard, PageCache, page_bytes};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_data::Payload;
use std::collections::BTreeMap;
use std::ops::Range;
use twox_hash::XxHash3_64;

/// For all files of a mount: 4 GiB in pages of 4 KiB, for up to 50 MB of memory.
const PAGES_MAX: usize = 1 << 20;

/// The hash of each page as the kernel last got or sent it, by inode and offset.
#[derive(Debug, Default)]
pub(super) struct Fingerprints(BTreeMap<(Ino, u64), u64>);

impl Fingerprints {
    /// Returns whether the page has changed.
    fn replace(&mut self, ino: Ino, offset: u64, fingerprint: u64) -> bool {
        let has_room = self.0.len() < PAGES_MAX || self.0.contains_key(&(ino, offset));
        !has_room || self.0.insert((ino, offset), fingerprint) != Some(fingerprint)
    }

    /// Forgets each page that has a byte of the range.
    pub fn forget(&mut self, ino: Ino, range: Range<u64>) {
        let keys = (ino, range.start - range.start % page_bytes())..(ino, range.end);
        while let Some((&key, _)) = self.0.range(keys.clone()).next() {
            self.0.remove(&key);
        }
    }
}

/// The pages of `bytes`, each with its offset in the file. The last one may be short.
fn pages_of(offset: u64, bytes: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let page_len = page_bytes() as usize;
    (offset..).step_by(page_len).zip(bytes.chunks(page_len))
}

/// Zeros at the end do not count, so the last page keeps its fingerprint when the file grows.
fn fingerprint(page: &[u8]) -> u64 {
    let len = page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    XxHash3_64::oneshot(&page[..len])
}

impl PageCache {
    pub(super) fn has_large_folios(&self) -> bool {
        self.kernel.get().is_some_and(|kernel| kernel.has_large_folios())
    }

    fn keeps_fingerprints(&self, ino: Ino) -> bool {
        self.has_large_folios() && self.has_paged_writer(ino)
    }

    fn record(&self, ino: Ino, offset: u64, bytes: &[u8]) {
        let hashes: Vec<_> = pages_of(offset, bytes).map(|(at, page)| (at, fingerprint(page))).collect();
        let mut fingerprints = self.fingerprints.lock();
        for (at, hash) in hashes {
            fingerprints.replace(ino, at, hash);
        }
    }

    /// The kernel gets these bytes for a fill.
    pub(crate) fn record_pages(&self, ino: Ino, range: &Range<u64>, pieces: &[Bytes]) {
        if self.keeps_fingerprints(ino) {
            let mut bytes = pieces.concat();
            bytes.resize((range.end - range.start) as usize, 0);
            self.record(ino, range.start, &bytes);
        }
    }

    /// A write(2) has changed pages. The mount sees all bytes only of those that it covers.
    pub(crate) fn record_write(&self, ino: Ino, offset: u64, data: &Payload) {
        if !self.keeps_fingerprints(ino) {
            return;
        }
        let end = offset + data.len() as u64;
        self.fingerprints.lock().forget(ino, offset..end);
        let whole = offset.next_multiple_of(page_bytes())..end - end % page_bytes();
        if !whole.is_empty() {
            let inside = (whole.start - offset) as usize..(whole.end - offset) as usize;
            data.with(|bytes| self.record(ino, whole.start, &bytes[inside]));
        }
    }

    /// Forgets the fingerprints of a range when the result is dropped. The kernel may then clear parts of its pages.
    pub(crate) fn forgetting_pages(&self, ino: Ino, range: Range<u64>) -> DropGuard<impl FnMut()> {
        DropGuard(move || self.fingerprints.lock().forget(ino, range.clone()))
    }

    /// The parts of a write-back that a program has changed, each with its offset.
    pub(crate) fn changed_parts(&self, ino: Ino, offset: u64, data: Payload) -> Vec<(u64, Payload)> {
        if !self.keeps_fingerprints(ino) {
            return vec![(offset, data)];
        }
        let mut parts: Vec<(u64, Vec<u8>)> = Vec::new();
        data.with(|bytes| {
            for (at, page) in pages_of(offset, bytes) {
                let hash = fingerprint(page);
                if !self.fingerprints.lock().replace(ino, at, hash) {
                    continue;
                }
                match parts.last_mut() {
                    Some((start, part)) if *start + part.len() as u64 == at => part.extend_from_slice(page),
                    _ => parts.push((at, page.to_vec())),
                }
            }
        });
        parts.into_iter().map(|(at, part)| (at, Bytes::from(part).into())).collect()
    }
}
