//! The bytes of one key. Only keys with long names need a heap allocation. keys.rs says which keys there are.

use bytes::Bytes;
use std::ops::Deref;

/// Longest key without a heap allocation. Only keys with long names are longer.
const SHORT_BYTES: usize = 56;
/// Longest key, except for notes of clones: volume, kind, parent, hash and a name of 255 bytes.
const KEY_BYTES_MAX: usize = 4 + 1 + 8 + 8 + 255;

/// A key, to be built or looked up.
#[derive(Clone)]
pub struct Key {
    len: usize,
    short: [u8; SHORT_BYTES],
    /// The whole key if it does not fit `short`, else empty.
    long: Vec<u8>,
}

impl Key {
    #[inline]
    pub(super) fn new(volume: u32, kind: u8) -> Key {
        let mut key = Key { len: 0, short: [0; SHORT_BYTES], long: Vec::new() };
        key.push(&volume.to_be_bytes());
        key.push(&[kind]);
        key
    }

    /// A key that was read from the store.
    pub fn from_stored(bytes: &[u8]) -> Key {
        Key { len: 0, short: [0; SHORT_BYTES], long: Vec::new() }.with(bytes)
    }

    #[inline(always)]
    fn push(&mut self, part: &[u8]) {
        let end = self.len + part.len();
        if self.long.is_empty() && end <= SHORT_BYTES {
            self.short[self.len..end].copy_from_slice(part);
        } else {
            self.push_long(part);
        }
        self.len = end;
    }

    #[cold]
    fn push_long(&mut self, part: &[u8]) {
        if self.long.is_empty() {
            self.long.reserve(KEY_BYTES_MAX.max(self.len + part.len()));
            self.long.extend_from_slice(&self.short[..self.len]);
        }
        self.long.extend_from_slice(part);
    }

    #[inline]
    pub(super) fn with_u64(mut self, value: u64) -> Key {
        self.push(&value.to_be_bytes());
        self
    }

    #[inline]
    pub(super) fn with_u32(mut self, value: u32) -> Key {
        self.push(&value.to_be_bytes());
        self
    }

    #[inline]
    pub(super) fn with(mut self, part: &[u8]) -> Key {
        self.push(part);
        self
    }

    pub fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(self)
    }

    /// The first key after all keys with this prefix.
    pub fn end(&self) -> Key {
        let mut end = self.clone();
        while let Some(last) = end.len.checked_sub(1) {
            let byte = if end.long.is_empty() { &mut end.short[last] } else { &mut end.long[last] };
            if *byte < 0xff {
                *byte += 1;
                break;
            }
            end.long.truncate(last);
            end.len = last;
        }
        end
    }
}

impl Deref for Key {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        if self.long.is_empty() { &self.short[..self.len] } else { &self.long }
    }
}
