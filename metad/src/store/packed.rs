//! Pure: a block of ascending changes, compressed. Things of one sort lie together, because they compress better so.
//!
//! ```text
//!   block      length of the content u32 LE | zstd(content)
//!   content    length of sizes u32 LE | length of keys u32 LE | sizes | keys | values
//!   sizes      for each change, as varints: bytes shared with the key before, further bytes, 1 + value bytes or 0
//! ```

use super::blocks::{BLOCK_BYTES_MAX, damaged};
use super::merge::Change;
use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint};
use std::io::{self, Read};

const ZSTD_LEVEL: i32 = 3;
/// That level never looks further back than 2 MiB. A damaged frame must not ask for a larger window.
const WINDOW_LOG_MAX: u32 = 21;
/// Keys that are read share allocations of this size.
const KEYS_BYTES: usize = 8 << 10;

/// Gathers the changes of one block.
#[derive(Default)]
pub struct Packer {
    sizes: Vec<u8>,
    keys: Vec<u8>,
    values: Vec<u8>,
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
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(&key[shared..]);
    }

    /// Bytes that were gathered, before compression.
    pub fn bytes(&self) -> usize {
        self.sizes.len() + self.keys.len() + self.values.len()
    }

    /// Returns the block before its compression, and begins the next one.
    pub fn take_content(&mut self) -> Vec<u8> {
        let Packer { sizes, keys, values, .. } = std::mem::take(self);
        [&length(&sizes)[..], &length(&keys), &sizes, &keys, &values].concat()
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

fn take_bytes(bytes: &mut Bytes, len: u64) -> io::Result<Bytes> {
    if len > bytes.len() as u64 {
        return Err(damaged("a length in a compressed block is out of bounds"));
    }
    Ok(bytes.split_to(len as usize))
}

impl Unpacker {
    /// # Errors
    /// `InvalidData`: the block is damaged.
    pub fn new(mut block: &[u8]) -> io::Result<Unpacker> {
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
        Unpacker::of_content(content.into())
    }

    /// # Errors
    /// `InvalidData`: the decompressed block is damaged.
    pub fn of_content(mut values: Bytes) -> io::Result<Unpacker> {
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
            let is_whole = self.keys.is_empty() && self.values.is_empty();
            return if is_whole { Ok(None) } else { Err(damaged("a compressed block has bytes after its last pair")) };
        }
        let mut size = || decode_varint(&mut self.sizes).map_err(damaged);
        let (shared, further, value_size) = (size()?, size()?, size()?);
        let (shared, further) = (take_bytes(&mut self.last_key, shared)?, take_bytes(&mut self.keys, further)?);
        if self.room.capacity() < shared.len() + further.len() {
            self.room = BytesMut::with_capacity(KEYS_BYTES);
        }
        self.room.extend_from_slice(&shared);
        self.room.extend_from_slice(&further);
        self.last_key = self.room.split().freeze();
        let value = value_size.checked_sub(1).map(|len| take_bytes(&mut self.values, len)).transpose()?;
        Ok(Some((self.last_key.clone(), value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
