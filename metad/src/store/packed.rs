//! Pure: a block of ascending changes, compressed. Things of one sort lie together, because they compress better so.
//!
//! ```text
//!   block      length of the content u32 LE | zstd(content)
//!   content    length of sizes u32 LE | length of keys u32 LE | sizes | keys | values, as columns.rs has them
//!   sizes      for each change, as varints: bytes shared with the key before, further bytes, 1 + value bytes or 0
//! ```

use super::blocks::{BLOCK_BYTES_MAX, damaged};
use super::columns;
use super::merge::Change;
use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint};
use std::io::{self, Read};

/// Level 3 saves 2 % more, and takes nearly twice as long.
const ZSTD_LEVEL: i32 = 1;
/// Neither level looks further back than 2 MiB. A damaged frame must not ask for a larger window.
const WINDOW_LOG_MAX: u32 = 21;
/// Keys that are read share allocations of this size.
const KEYS_BYTES: usize = 8 << 10;

/// Gathers the changes of one block.
#[derive(Default)]
pub struct Packer {
    sizes: Vec<u8>,
    keys: Vec<u8>,
    values: Vec<u8>,
    lengths: Vec<usize>,
    last_key: Vec<u8>,
}

fn length(bytes: &[u8]) -> [u8; 4] {
    (bytes.len() as u32).to_le_bytes()
}

impl Packer {
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        let shared = key.iter().zip(&self.last_key).take_while(|(new, old)| new == old).count();
        for size in [shared, key.len() - shared, value.map_or(0, |value| value.len() + 1)] {
            encode_varint(size as u64, &mut self.sizes);
        }
        self.keys.extend_from_slice(&key[shared..]);
        self.values.extend_from_slice(value.unwrap_or_default());
        self.lengths.extend(value.map(<[u8]>::len));
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(&key[shared..]);
    }

    /// Bytes that were gathered, before compression.
    pub fn bytes(&self) -> usize {
        self.sizes.len() + self.keys.len() + self.values.len()
    }

    /// Returns the block before its compression, and begins the next one.
    pub fn take_content(&mut self) -> Vec<u8> {
        let Packer { sizes, keys, values, lengths, last_key } = self;
        let content = [&length(sizes)[..], &length(keys), sizes, keys, &columns::of_values(values, lengths)].concat();
        [sizes, keys, values, last_key].into_iter().for_each(Vec::clear);
        lengths.clear();
        content
    }

    /// Returns the block, and begins the next one.
    ///
    /// # Errors
    /// The changes are too long for a block.
    pub fn take(&mut self) -> io::Result<Vec<u8>> {
        let content = self.take_content();
        if content.len() > BLOCK_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "block is too long"));
        }
        Ok([&length(&content)[..], &zstd::bulk::compress(&content, ZSTD_LEVEL)?].concat())
    }
}

/// The changes of one block that are not read yet.
#[derive(Default)]
pub struct Unpacker {
    sizes: Bytes,
    keys: Bytes,
    values: Bytes,
    last_key: Bytes,
    room: BytesMut,
}

fn take_length(bytes: &mut impl Buf) -> io::Result<u64> {
    bytes.try_get_u32_le().map(u64::from).map_err(|_| damaged("a compressed block is cut"))
}

fn out_of_bounds() -> io::Error {
    damaged("a length in a compressed block is out of bounds")
}

fn take_bytes(bytes: &mut Bytes, len: u64) -> io::Result<Bytes> {
    if len > bytes.len() as u64 { Err(out_of_bounds()) } else { Ok(bytes.split_to(len as usize)) }
}

/// The sizes of one change. Most take one byte each.
#[inline]
fn take_sizes(sizes: &mut &[u8]) -> io::Result<[u64; 3]> {
    if let Some((short, rest)) = sizes.split_first_chunk::<3>().filter(|([a, b, c], _)| (a | b | c) < 0x80) {
        *sizes = rest;
        return Ok(short.map(u64::from));
    }
    let mut size = || decode_varint(sizes).map_err(damaged);
    Ok([size()?, size()?, size()?])
}

fn decompress(mut block: &[u8]) -> io::Result<Bytes> {
    let len = take_length(&mut block)?;
    if len > BLOCK_BYTES_MAX as u64 {
        return Err(damaged(format!("a compressed block claims {len} bytes")));
    }
    let mut decoder = zstd::stream::read::Decoder::with_buffer(block)?;
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    // The length is not verified yet, so it reserves little.
    let mut content = Vec::with_capacity((len as usize).min(1 << 20) + 1);
    decoder.take(len + 1).read_to_end(&mut content).map_err(damaged)?;
    if content.len() as u64 != len {
        return Err(damaged("a compressed block has another length than it claims"));
    }
    Ok(content.into())
}

/// Finds the damage that an `Unpacker` would find, but does not put the values together. `visit` gets each key, and
/// whether it has a value.
///
/// # Errors
/// `InvalidData`: the block is damaged. Or `visit` failed.
pub(crate) fn skim(block: &[u8], mut visit: impl FnMut(&[u8], bool) -> io::Result<()>) -> io::Result<()> {
    let parts = Unpacker::without_columns(block)?;
    let (mut sizes, mut keys, mut values, mut key) = (&parts.sizes[..], &parts.keys[..], &parts.values[..], Vec::new());
    while !sizes.is_empty() {
        let [shared, further, value_size] = take_sizes(&mut sizes)?.map(|size| size as usize);
        let further = keys.split_off(..further).filter(|_| shared <= key.len()).ok_or_else(out_of_bounds)?;
        values.split_off(..value_size.saturating_sub(1)).ok_or_else(out_of_bounds)?;
        key.truncate(shared);
        key.extend_from_slice(further);
        visit(&key, value_size > 0)?;
    }
    check_end(keys, values)
}

fn check_end(keys: &[u8], values: &[u8]) -> io::Result<()> {
    let is_whole = keys.is_empty() && values.is_empty();
    if is_whole { Ok(()) } else { Err(damaged("a compressed block has bytes after its last pair")) }
}

impl Unpacker {
    /// # Errors
    /// `InvalidData`: the block is damaged.
    pub fn new(block: &[u8]) -> io::Result<Unpacker> {
        Unpacker::of_content(decompress(block)?)
    }

    /// For a block that has one value after the other.
    ///
    /// # Errors
    /// `InvalidData`: the block is damaged.
    pub(crate) fn without_columns(block: &[u8]) -> io::Result<Unpacker> {
        Unpacker::split(decompress(block)?)
    }

    /// # Errors
    /// `InvalidData`: the decompressed block is damaged.
    pub fn of_content(content: Bytes) -> io::Result<Unpacker> {
        let parts = Unpacker::split(content)?;
        let (mut sizes, mut lengths) = (&parts.sizes[..], Vec::new());
        while !sizes.is_empty() {
            lengths.extend(take_sizes(&mut sizes)?[2].checked_sub(1).map(|len| len as usize));
        }
        let values = columns::to_values(&parts.values, &lengths).ok_or_else(out_of_bounds)?.into();
        Ok(Unpacker { values, ..parts })
    }

    fn split(mut values: Bytes) -> io::Result<Unpacker> {
        let (sizes_len, keys_len) = (take_length(&mut values)?, take_length(&mut values)?);
        let (sizes, keys) = (take_bytes(&mut values, sizes_len)?, take_bytes(&mut values, keys_len)?);
        Ok(Unpacker { sizes, keys, values, ..Unpacker::default() })
    }

    /// The next change. None at the end of the block.
    ///
    /// # Errors
    /// `InvalidData`: the block is damaged.
    pub fn next_change(&mut self) -> io::Result<Option<Change>> {
        if self.sizes.is_empty() {
            return check_end(&self.keys, &self.values).map(|()| None);
        }
        let mut sizes = &self.sizes[..];
        let [shared, further, value_size] = take_sizes(&mut sizes)?;
        self.sizes.advance(self.sizes.len() - sizes.len());
        let parts = self.last_key.get(..shared as usize).zip(self.keys.get(..further as usize));
        let (shared, further) = parts.ok_or_else(out_of_bounds)?;
        if self.room.capacity() < shared.len() + further.len() {
            self.room = BytesMut::with_capacity(KEYS_BYTES);
        }
        self.room.extend_from_slice(shared);
        self.room.extend_from_slice(further);
        self.keys.advance(further.len());
        self.last_key = self.room.split().freeze();
        let value = value_size.checked_sub(1).map(|len| take_bytes(&mut self.values, len)).transpose()?;
        Ok(Some((self.last_key.clone(), value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_read_with_columns_and_without() {
        let block = |values: &str| {
            let content = [&[6, 0, 0, 0, 2, 0, 0, 0, 0, 1, 3, 1, 1, 3][..], b"kl", values.as_bytes()].concat();
            [&length(&content)[..], &zstd::bulk::compress(&content, 3).expect("compresses")].concat()
        };
        for read in [Unpacker::new(&block("aAbB")), Unpacker::without_columns(&block("abAB"))] {
            let mut read = read.expect("opens");
            let changes = Vec::from_iter(std::iter::from_fn(|| read.next_change().expect("reads")));
            assert_eq!(changes, [("k".into(), Some("ab".into())), ("kl".into(), Some("AB".into()))]);
        }
    }

    #[test]
    fn skimming_finds_the_same_keys_and_the_same_damage_as_reading() {
        let mut packer = Packer::default();
        packer.push(b"a", Some(b""));
        packer.push(b"ab", None);
        packer.push(b"abc", Some(&[7; 127]));
        let whole = packer.take_content();
        for (at, byte) in (0..22).flat_map(|at| [0, 1, 2, 3, 9, 0x7f, 0x80, 0xff].map(|byte| (at, byte))) {
            let content = [&whole[..at], &[byte], &whole[at + 1..]].concat();
            let block = [&length(&content)[..], &zstd::bulk::compress(&content, 1).expect("compresses")].concat();
            let read = Unpacker::new(&block).and_then(|mut read| {
                let changes = std::iter::from_fn(|| read.next_change().transpose());
                changes.map(|change| change.map(|(key, value)| (key.to_vec(), value.is_some()))).collect()
            });
            let mut keys = Vec::new();
            let skimmed = skim(&block, |key, has_value| {
                keys.push((key.to_vec(), has_value));
                Ok(())
            });
            assert_eq!(skimmed.ok().map(|()| keys), read.ok(), "{byte} at {at}");
        }
    }

    #[test]
    fn a_length_that_is_wrong_is_damage() {
        let mut packer = Packer::default();
        packer.push(b"key", Some(&[7; 5000]));
        let block = packer.take().expect("packs");
        assert!(Unpacker::new(&block).is_ok());
        for claim in [0, 100, BLOCK_BYTES_MAX as u32, u32::MAX] {
            let wrong = [&claim.to_le_bytes()[..], &block[4..]].concat();
            assert_eq!(Unpacker::new(&wrong).err().map(|error| error.kind()), Some(io::ErrorKind::InvalidData));
        }
    }
}
