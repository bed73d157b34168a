//! A temporary file of compressed blocks, for a sort that does not fit its memory. A damaged block is an error.
//!
//! ```text
//!   block   len u32 LE | zstd frame with a checksum
//! ```

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::fs::FileExt;
use zstd::zstd_safe::CParameter;

/// No block is longer, compressed or not.
const BLOCK_BYTES_MAX: usize = 1 << 20;

/// Adds a block at the end of the file, and returns its place.
///
/// # Errors
/// The disk is full, or has failed.
pub fn append(mut file: &File, block: &[u8]) -> io::Result<u64> {
    let mut compressor = zstd::bulk::Compressor::new(1)?;
    compressor.set_parameter(CParameter::ChecksumFlag(true))?;
    let (frame, place) = (compressor.compress(block)?, file.stream_position()?);
    file.write_all(&[&(frame.len() as u32).to_le_bytes()[..], &frame].concat())?;
    Ok(place)
}

/// # Errors
/// The disk has failed.
pub fn read(file: &File, place: u64) -> io::Result<Vec<u8>> {
    let mut len = [0; 4];
    file.read_exact_at(&mut len, place)?;
    let mut frame = vec![0; (u32::from_le_bytes(len) as usize).min(BLOCK_BYTES_MAX)];
    file.read_exact_at(&mut frame, place + 4)?;
    zstd::bulk::decompress(&frame, BLOCK_BYTES_MAX)
}
