//! Pure: checksums of the parts of a block, which are stored behind its bytes. With them, a client reads and checks one
//! part alone. Together they give the checksum of the block, which metadata has, so a wrong one is found as well.
//!
//! Each part of 64 KiB has a checksum of 4 bytes. In the metadata, these would take 64 times as much space as the
//! checksums of blocks. Blocks below 256 KiB, those of JuiceFS, and those of earlier versions have none, and are always
//! read whole.

use crate::body::Body;
use bytes::Bytes;
use crc_fast::CrcAlgorithm::Crc32Iscsi;
use holdfast_common::crc;
use std::sync::LazyLock;

/// Length of a part, bytes. Only the last one of a block may be shorter.
pub const PART_BYTES: u32 = 64 << 10;
/// Smaller blocks have no such checksums, and are always read whole.
pub const BLOCK_BYTES_MIN: u32 = 4 * PART_BYTES;
const SUM_BYTES: usize = 4;

/// CRC32C (Castagnoli). Metadata keeps it for each block.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc::crc32c(bytes)
}

/// The same of both parts of a body in a row.
pub fn of_body(body: &Body) -> u32 {
    let mut digest = crc::digest(Crc32Iscsi);
    [&body.bytes, &body.tail].into_iter().for_each(|part| digest.update(part));
    digest.finalize() as u32
}

/// Length of the checksums behind a block of `block_len` bytes.
pub const fn tail_len(block_len: u32) -> u32 {
    if block_len < BLOCK_BYTES_MIN { 0 } else { block_len.div_ceil(PART_BYTES) * SUM_BYTES as u32 }
}

/// Whether an object of `size` bytes can be a block of `block_len` bytes. Blocks of JuiceFS have no checksums.
pub fn is_size(block_len: u32, size: u64) -> bool {
    size == u64::from(block_len) || size == u64::from(block_len) + u64::from(tail_len(block_len))
}

/// The checksums of all parts of a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sums(Vec<u32>);

impl Sums {
    pub fn of(block: &[u8]) -> Sums {
        Sums(block.chunks(PART_BYTES as usize).map(crc32c).collect())
    }

    /// Reads what is stored behind a block. None if it is not that of a block with this length and checksum.
    pub fn decode(tail: &[u8], block_len: u32, block_crc32c: u32) -> Option<Sums> {
        if tail.is_empty() || tail.len() != tail_len(block_len) as usize {
            return None;
        }
        let (numbers, _) = tail.as_chunks::<SUM_BYTES>();
        let sums = Sums(numbers.iter().map(|bytes| u32::from_le_bytes(*bytes)).collect());
        (sums.of_block(block_len) == block_crc32c).then_some(sums)
    }

    fn encode(&self) -> Bytes {
        self.0.iter().flat_map(|sum| sum.to_le_bytes()).collect()
    }

    /// The checksum of the whole block.
    fn of_block(&self, block_len: u32) -> u32 {
        let Some((last, full)) = self.0.split_last() else { return crc32c(&[]) };
        let before = full.iter().fold(0, |sum, next| after_part(sum) ^ next);
        let last_len = u64::from(block_len) - full.len() as u64 * u64::from(PART_BYTES);
        crc_fast::checksum_combine(Crc32Iscsi, before.into(), (*last).into(), last_len) as u32
    }

    /// Whether `bytes` are the parts from number `first` on.
    pub fn fit(&self, first: u32, bytes: &[u8]) -> bool {
        let wanted = self.0.get(first as usize..).unwrap_or_default();
        let found = bytes.chunks(PART_BYTES as usize).map(crc32c);
        found.len() <= wanted.len() && found.zip(wanted).all(|(found, wanted)| found == *wanted)
    }
}

/// What a checksum contributes to that of a run which is one part longer. This is linear, so the contributions of its
/// 32 bits suffice. The general function of the crate takes as long as the checksum of a part.
fn after_part(sum: u32) -> u32 {
    static OF_BITS: LazyLock<[u32; 32]> = LazyLock::new(|| {
        std::array::from_fn(|bit| crc_fast::checksum_combine(Crc32Iscsi, 1 << bit, 0, PART_BYTES.into()) as u32)
    });
    OF_BITS.iter().enumerate().fold(0, |after, (bit, of_bit)| if sum >> bit & 1 == 1 { after ^ of_bit } else { after })
}

/// The object of a block, and the checksum of the block.
pub fn seal(block: Bytes) -> (Body, u32) {
    if tail_len(block.len() as u32) == 0 {
        let crc32c = crc32c(&block);
        return (block.into(), crc32c);
    }
    let sums = Sums::of(&block);
    let crc32c = sums.of_block(block.len() as u32);
    (Body { bytes: block, tail: sums.encode() }, crc32c)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(len: u32) -> Bytes {
        (0..len).map(|at| ((at / 7) ^ (at >> 13)) as u8).collect()
    }

    #[test]
    fn the_sums_of_the_parts_give_that_of_the_block() {
        for len in [0, 1, BLOCK_BYTES_MIN - 1, BLOCK_BYTES_MIN, BLOCK_BYTES_MIN + 1, 1 << 20, (1 << 20) - 5] {
            let bytes = block(len);
            let (body, sum) = seal(bytes.clone());
            assert_eq!(sum, crc32c(&bytes), "{len}");
            assert_eq!(body.tail.len(), tail_len(len) as usize);
            assert!(is_size(len, body.len() as u64));
            assert_eq!(Sums::decode(&body.tail, len, sum), (len >= BLOCK_BYTES_MIN).then(|| Sums::of(&bytes)));
        }
    }

    #[test]
    fn a_wrong_sum_or_part_is_found() {
        let bytes = block(300_000);
        let (body, sum) = seal(bytes.clone());
        let sums = Sums::decode(&body.tail, 300_000, sum).expect("its own sums");
        for at in 0..body.tail.len() {
            let mut wrong = body.tail.to_vec();
            wrong[at] ^= 1;
            assert_eq!(Sums::decode(&wrong, 300_000, sum), None);
        }
        assert_eq!(Sums::decode(&body.tail[1..], 300_000, sum), None);
        let part = PART_BYTES as usize;
        assert!(sums.fit(0, &bytes) && sums.fit(2, &bytes[2 * part..3 * part]) && sums.fit(4, &bytes[4 * part..]));
        assert!(!sums.fit(1, &bytes[2 * part..3 * part]) && !sums.fit(4, &bytes[4 * part..4 * part + 10]));
        assert!(!sums.fit(4, &bytes[3 * part..]) && !sums.fit(9, &bytes[..1]));
    }
}
