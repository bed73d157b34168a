//! Pure: the files and subdirectories of one directory, in each order in which programs go through them.

use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb::{DirEntry, FileKind};
use std::collections::HashMap;

/// By name as in the C locale; by name as people sort, with numbers by their value; as readdir(3) lists.
pub(crate) const ORDERS: usize = 3;

#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub ino: Ino,
    /// None: a directory.
    pub size: Option<u64>,
    /// Stands for the end of its name, from the last dot on.
    pub suffix: u32,
}

#[derive(Debug, Default)]
pub struct Listing {
    /// The directory above. 0: none that the mount shows.
    pub parent: Ino,
    /// The directory has more entries than these.
    pub is_cut: bool,
    /// Entries that the cluster has sent, with those that have no bytes to fetch.
    pub listed: usize,
    entries: Vec<Entry>,
    orders: [Vec<u32>; ORDERS],
    places: HashMap<Ino, [u32; ORDERS]>,
}

impl Listing {
    pub fn new(parent: Ino, mut all: Vec<DirEntry>, is_cut: bool) -> Listing {
        let listed = all.len();
        all.retain(|entry| entry.kind() == FileKind::Directory || size_of(entry).is_some());
        let entry = |entry: &DirEntry| Entry { ino: entry.ino(), size: size_of(entry), suffix: suffix(&entry.name) };
        let entries: Vec<Entry> = all.iter().map(entry).collect();
        let mut orders: [Vec<u32>; ORDERS] = std::array::from_fn(|_| (0..all.len() as u32).collect());
        orders[0].sort_unstable_by_key(|at| &all[*at as usize].name);
        orders[1].sort_by_cached_key(|at| natural(&all[*at as usize].name));
        let mut places = HashMap::<Ino, [u32; ORDERS]>::with_capacity(entries.len());
        for (order, sorted) in orders.iter().enumerate() {
            for (place, at) in (0..).zip(sorted) {
                places.entry(entries[*at as usize].ino).or_default()[order] = place;
            }
        }
        Listing { parent, is_cut, listed, entries, orders, places }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn place(&self, ino: Ino, order: usize) -> Option<usize> {
        self.places.get(&ino).map(|places| places[order] as usize)
    }

    pub fn at(&self, order: usize, place: usize) -> Entry {
        self.entries[self.orders[order][place] as usize]
    }
}

/// The size of a regular file that is not empty.
pub fn size_of(entry: &DirEntry) -> Option<u64> {
    entry.attr.filter(|attr| attr.kind() == FileKind::Regular && attr.size > 0).map(|attr| attr.size)
}

fn suffix(name: &[u8]) -> u32 {
    let from = name.iter().rposition(|byte| *byte == b'.').unwrap_or(name.len());
    name[from..].iter().fold(0, |sum: u32, byte| sum.wrapping_mul(257).wrapping_add((*byte).into()))
}

/// A key that ignores case and punctuation, and has the length of each number before its digits.
fn natural(name: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(name.len() + 4);
    for part in name.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
        if part[0].is_ascii_digit() {
            let digits = &part[part.iter().take_while(|digit| **digit == b'0').count()..];
            key.extend([b'0', digits.len() as u8]);
            key.extend(digits);
        } else {
            key.extend(part.iter().filter(|byte| !byte.is_ascii_punctuation()).map(u8::to_ascii_lowercase));
        }
    }
    key
}
