//! What the guard knows of files. Each change is also a note, so the next process of the mount knows the same.

use crate::inodes::Inodes;
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use holdfast_notes::{Found, Notes, kinds};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// Beside those that are open. A closed file is needed only between its lookup and its open.
const FILES_MAX: usize = 16_384;
/// A resize is needed only until the set-up of its database has ended.
const RESIZED_MAX: usize = 4096;
/// The parts of a `kinds::Lmdb` from here on have the pages of a private copy.
const PAGES: u64 = 2;
const PAGE_BYTES: usize = 4096;

/// The numbers are parts of a `kinds::Lmdb`.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub(super) enum Kind {
    LmdbLock = 0,
    LmdbData = 1,
    Sqlite,
}

#[derive(Debug, Default)]
pub(super) struct File {
    /// The directory of an `LmdbLock`, or the lock file of an `LmdbData`.
    pub other: Ino,
    /// Of an `LmdbLock`.
    pub data_name: Bytes,
    /// Requests to attach come one after the other, so that each finds what those before it have left.
    pub turn: tokio::sync::Mutex<()>,
    /// When a process of this mount has last begun to set an `LmdbLock` up.
    pub set_up_since: Mutex<Option<Instant>>,
}

fn kind_of(name: &[u8]) -> Option<(Kind, &[u8])> {
    let data_name = if name == b"lock.mdb" { Some(&b"data.mdb"[..]) } else { name.strip_suffix(b"-lock") };
    data_name.map(|name| (Kind::LmdbLock, name)).or(name.ends_with(b"-shm").then_some((Kind::Sqlite, b"")))
}

/// The kernel must not cache such a name: it opens and locks by inode, so the guard needs a lookup before each open.
pub fn is_guarded(name: &[u8]) -> bool {
    kind_of(name).is_some()
}

#[derive(Debug)]
pub(super) struct Table {
    files: Mutex<Lru<(Ino, Kind), Arc<File>, FILES_MAX>>,
    /// Lock files of LMDB as the readers of this mount have changed them.
    pub(super) private: Mutex<HashMap<Ino, Vec<u8>>>,
    /// The files that programs have resized last, and when. A data file is known as such only after its set-up.
    pub(super) resized: Mutex<Lru<Ino, Instant, RESIZED_MAX>>,
    inodes: Arc<Inodes>,
    notes: Notes,
}

impl Table {
    pub fn new(inodes: Arc<Inodes>, notes: Notes) -> Table {
        Table { files: Mutex::default(), private: Mutex::default(), resized: Mutex::default(), inodes, notes }
    }

    /// After the handles are open again.
    pub fn resume(&self, found: &Found) {
        for ((ino, part), kinds::Lmdb { ino: other, bytes }) in found.all() {
            let (ino, other) = (Ino::new(ino), Ino::new(other));
            match [Kind::LmdbLock, Kind::LmdbData].get(part as usize) {
                Some(kind) => self.add((ino, *kind), other, &bytes),
                None => self.private.lock().entry(ino).or_default().extend(bytes),
            }
        }
        found
            .all::<kinds::SharedMemory>()
            .for_each(|((ino, _), _)| self.add((Ino::new(ino), Kind::Sqlite), Ino::NONE, b""));
    }

    /// The kernel learns to which inode a name leads.
    pub fn note(&self, parent: Ino, name: &[u8], ino: Ino) {
        if let Some((kind, data_name)) = kind_of(name) {
            self.add((ino, kind), if kind == Kind::LmdbLock { parent } else { Ino::NONE }, data_name);
        }
    }

    pub(super) fn get(&self, ino: Ino, kind: Kind) -> Option<Arc<File>> {
        self.files.lock().get(&(ino, kind)).cloned()
    }

    pub(super) fn add(&self, key @ (ino, kind): (Ino, Kind), other: Ino, data_name: &[u8]) {
        let mut files = self.files.lock();
        if files.get(&key).is_some_and(|known| known.other == other && known.data_name == data_name) {
            return;
        }
        let data_name = Bytes::copy_from_slice(data_name);
        match kind {
            Kind::Sqlite => self.notes.put((ino.get(), 0), &kinds::SharedMemory {}),
            _ => self.notes.put((ino.get(), kind as u64), &kinds::Lmdb { ino: other.get(), bytes: data_name.clone() }),
        }
        let file = File { other, data_name, ..File::default() };
        for ((ino, kind), old) in files.insert_weighed(key, Arc::new(file), 1) {
            match kind {
                _ if self.inodes.is_open(ino) => drop(files.insert_weighed((ino, kind), old, 0)),
                Kind::Sqlite => self.notes.edit(|edit| edit.remove::<kinds::SharedMemory>((ino.get(), 0))),
                _ => self.notes.edit(|edit| edit.remove::<kinds::Lmdb>((ino.get(), kind as u64))),
            }
        }
    }

    /// `stored`: the file, if there is no private copy yet.
    pub(super) fn change_private(&self, ino: Ino, stored: Vec<u8>, at: usize, data: &[u8]) {
        let (mut private, end) = (self.private.lock(), at + data.len());
        let noted_len = private.get(&ino).map(Vec::len);
        let bytes = private.entry(ino).or_insert(stored);
        bytes.resize(bytes.len().max(end), 0);
        bytes[at..end].copy_from_slice(data);
        let changed = noted_len.map_or(0..bytes.len(), |len| at.min(len)..end);
        let pages = (PAGES..).zip(bytes.chunks(PAGE_BYTES));
        self.notes.edit(|edit| {
            for (part, page) in pages.take(changed.end.div_ceil(PAGE_BYTES)).skip(changed.start / PAGE_BYTES) {
                edit.put((ino.get(), part), &kinds::Lmdb { ino: 0, bytes: Bytes::copy_from_slice(page) });
            }
        });
    }

    pub(super) fn drop_private(&self, is_void: impl Fn(Ino) -> bool) {
        for (ino, bytes) in self.private.lock().extract_if(|ino, _| is_void(*ino)) {
            let parts = (PAGES..).take(bytes.len().div_ceil(PAGE_BYTES));
            self.notes.edit(|edit| parts.for_each(|part| edit.remove::<kinds::Lmdb>((ino.get(), part))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(notes: &Notes) -> Table {
        Table::new(Arc::new(Inodes::new(std::time::Duration::ZERO)), notes.clone())
    }

    #[test]
    fn open_files_stay_guarded_among_many_others() {
        let notes = Notes::create().expect("memory");
        let table = table(&notes);
        table.inodes.opening(Ino::new(5));
        (5..3 * FILES_MAX as u64).for_each(|ino| table.note(Ino::new(1), b"a.db-shm", Ino::new(ino)));
        table.note(Ino::new(1), b"a.db", Ino::new(4));
        assert_eq!([4, 5, 6].map(|ino| table.get(Ino::new(ino), Kind::Sqlite).is_some()), [false, true, false]);
        assert_eq!(notes.read().expect("reads").all::<kinds::SharedMemory>().count(), FILES_MAX + 1);
    }

    #[test]
    fn the_next_process_has_the_same_tables() {
        let notes = Notes::create().expect("memory");
        let (first, next) = (table(&notes), table(&notes));
        first.note(Ino::new(1), b"db-lock", Ino::new(5));
        first.add((Ino::new(6), Kind::LmdbData), Ino::new(5), b"");
        for ino in [5, 7] {
            first.change_private(Ino::new(ino), vec![1; 9_000], 5_000, b"here");
            first.change_private(Ino::new(ino), Vec::new(), 20_000, b"far");
        }
        first.drop_private(|ino| ino == Ino::new(7));
        next.resume(&notes.read().expect("reads"));
        assert!(*next.private.lock() == *first.private.lock() && next.private.lock()[&Ino::new(5)].len() == 20_003);
        let [lock, data] =
            [(5, Kind::LmdbLock), (6, Kind::LmdbData)].map(|(ino, kind)| next.get(Ino::new(ino), kind).expect("known"));
        assert_eq!((lock.other.get(), &lock.data_name[..], data.other.get()), (1, &b"db"[..], 5));
    }
}
