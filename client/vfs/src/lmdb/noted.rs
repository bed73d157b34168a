//! Changes the tables of the guard. Each change is also a note, so the next process of the mount has the same tables.

use super::{FILES_MAX, Lmdb, LockFile};
use bytes::Bytes;
use holdfast_notes::{Found, Notes, kinds};
use std::collections::HashMap;
use std::sync::Arc;

/// The part of a lock file that has its directory, and the name of its data file.
const OF_LOCK: u64 = 0;
/// The part of a data file that has its lock file.
const OF_DATA: u64 = 1;
/// The parts from here on have the pages of a private copy.
const PAGES: u64 = 2;
const PAGE_BYTES: usize = 4096;

impl Lmdb {
    pub fn new(notes: Notes) -> Lmdb {
        Lmdb { notes, ..Lmdb::default() }
    }

    pub fn resume(&self, found: &Found) {
        for ((ino, part), kinds::Lmdb { ino: other, bytes }) in found.all() {
            match part {
                OF_LOCK => self.add_lock_file(&mut self.lock_files.lock(), ino, (other, bytes)),
                OF_DATA => self.add_data_file(ino, other),
                _ => self.private.lock().entry(ino).or_default().extend(bytes),
            }
        }
    }

    pub(super) fn add_lock_file(
        &self,
        files: &mut HashMap<u64, Arc<LockFile>>,
        ino: u64,
        (parent, name): (u64, Bytes),
    ) {
        // The name must not keep the memory of the message or the notes that it came in.
        let file = LockFile { parent, data_name: Bytes::copy_from_slice(&name), turn: Default::default() };
        self.insert(files, (ino, OF_LOCK), Arc::new(file), &kinds::Lmdb { ino: parent, bytes: name });
    }

    pub(super) fn add_data_file(&self, ino: u64, lock_ino: u64) {
        let note = kinds::Lmdb { ino: lock_ino, bytes: Bytes::new() };
        self.insert(&mut self.data_files.lock(), (ino, OF_DATA), lock_ino, &note);
    }

    fn insert<V>(&self, table: &mut HashMap<u64, V>, (ino, part): (u64, u64), value: V, note: &kinds::Lmdb) {
        self.notes.edit(|edit| {
            if table.len() >= FILES_MAX {
                table.drain().for_each(|(ino, _)| edit.remove::<kinds::Lmdb>((ino, part)));
            }
            edit.put((ino, part), note);
        });
        table.insert(ino, value);
    }

    /// `stored`: the file, if there is no private copy yet.
    pub(super) fn change_private(&self, ino: u64, stored: Vec<u8>, (at, data): (usize, &[u8])) {
        let (mut private, end) = (self.private.lock(), at + data.len());
        let noted_len = private.get(&ino).map(Vec::len);
        let bytes = private.entry(ino).or_insert(stored);
        bytes.resize(bytes.len().max(end), 0);
        bytes[at..end].copy_from_slice(data);
        let changed = noted_len.map_or(0..bytes.len(), |len| at.min(len)..end);
        let pages = (PAGES..).zip(bytes.chunks(PAGE_BYTES));
        self.notes.edit(|edit| {
            for (part, page) in pages.take(changed.end.div_ceil(PAGE_BYTES)).skip(changed.start / PAGE_BYTES) {
                edit.put((ino, part), &kinds::Lmdb { ino: 0, bytes: Bytes::copy_from_slice(page) });
            }
        });
    }

    pub(super) fn drop_private(&self, is_void: impl Fn(u64) -> bool) {
        for (ino, bytes) in self.private.lock().extract_if(|ino, _| is_void(*ino)) {
            let parts = (PAGES..).take(bytes.len().div_ceil(PAGE_BYTES));
            self.notes.edit(|edit| parts.for_each(|part| edit.remove::<kinds::Lmdb>((ino, part))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_process_has_the_same_tables() {
        let notes = Notes::create().expect("memory");
        let (first, next) = (Lmdb::new(notes.clone()), Lmdb::new(notes.clone()));
        first.note(1, b"db-lock", 5);
        first.add_data_file(6, 5);
        for ino in [5, 7] {
            first.change_private(ino, vec![1; 9_000], (5_000, b"here"));
            first.change_private(ino, Vec::new(), (20_000, b"far"));
        }
        first.drop_private(|ino| ino == 7);
        next.resume(&notes.read().expect("reads"));
        assert!(*next.private.lock() == *first.private.lock() && next.private.lock()[&5].len() == 20_003);
        let lock_file = next.lock_files.lock()[&5].clone();
        assert_eq!((lock_file.parent, &lock_file.data_name[..], next.data_files.lock()[&6]), (1, &b"db"[..], 5));
    }
}
