//! Pure: a set of numbers that lie close together, with one bit for each.

use std::collections::HashMap;

const PAGE_WORDS: u64 = 512;

/// In pages of 4 KiB.
#[derive(Debug, Default)]
pub struct Bits(HashMap<u64, Box<[u64; PAGE_WORDS as usize]>>);

/// Page, word and bit.
fn place(number: u64) -> (u64, usize, u64) {
    (number / 64 / PAGE_WORDS, (number / 64 % PAGE_WORDS) as usize, 1 << (number % 64))
}

impl Bits {
    /// Returns whether the number is new.
    pub fn insert(&mut self, number: u64) -> bool {
        let (page, word, bit) = place(number);
        let word = &mut self.0.entry(page).or_insert_with(|| Box::new([0; _]))[word];
        std::mem::replace(word, *word | bit) & bit == 0
    }

    pub fn contains(&self, number: u64) -> bool {
        let (page, word, bit) = place(number);
        self.0.get(&page).is_some_and(|page| page[word] & bit != 0)
    }
}
