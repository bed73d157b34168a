//! A run: changes in ascending order of keys, in a file of checksummed blocks. Checkpoints and compressed journals are
//! runs. Writing and reading one needs memory for one block.
//!
//! ```text
//!   block 0    the head: checkpoint.rs, journal.rs
//!   blocks     01 | pairs: key len u32 LE | value len u32 LE | key | value         plain, and without deletions
//!              03 | packed.rs, but one value after the other                       only read
//!              04 | packed.rs                                                      compressed
//!   last block 02 | changes u64 LE
//! ```

use super::blocks::{BlockReader, BlockWriter, damaged};
use super::merge::Change;
use super::packed::{self, Packer, Unpacker};
use bytes::{Buf, BufMut, Bytes};
use holdfast_proto::features::Feature;
use holdfast_rules::store::{KvRead, StoreError, read};
use std::fs::File;
use std::io::{self, BufReader, Seek, SeekFrom};
use std::os::fd::AsRawFd;

const PAIRS: u8 = 1;
const END: u8 = 2;
const PACKED_WITHOUT_COLUMNS: u8 = 3;
const PACKED: u8 = 4;
/// A block ends when it has this many bytes. Compressed ones are smaller, because a merge reads many runs at once.
const PAIRS_BYTES: usize = 1 << 20;
const PACKED_BYTES: usize = 128 << 10;
/// Bytes between two write-backs. The log shares the disk and the filesystem's journal, so its sync must never wait for
/// more than this.
pub(crate) const WRITE_BACK_BYTES: u64 = 1 << 20;
const READ_BUFFER_BYTES: usize = 64 << 10;

/// How checkpoints and journals are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// All versions read it.
    Plain,
    Compressed,
}

impl Format {
    /// The format for files of this state: the best one that all nodes of its feature level read.
    ///
    /// # Errors
    /// Storage failed.
    pub fn of(view: &dyn KvRead) -> Result<Format, StoreError> {
        Ok(if Feature::CompressedCheckpoints.is_at(read::level(view)?) { Format::Compressed } else { Format::Plain })
    }
}

pub struct Writer {
    out: BlockWriter<File>,
    format: Format,
    pairs: Vec<u8>,
    packer: Packer,
    count: u64,
    /// Bytes that have reached the disk.
    pub written_back: u64,
}

impl Writer {
    /// # Errors
    /// The disk failed.
    pub fn new(file: File, head: &[u8], format: Format) -> io::Result<Writer> {
        let mut out = BlockWriter::new(file);
        out.put(head)?;
        Ok(Writer { out, format, pairs: vec![PAIRS], packer: Packer::default(), count: 0, written_back: 0 })
    }

    /// # Errors
    /// The disk failed, or a plain run is given a deletion.
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        self.count += 1;
        match (self.format, value) {
            (Format::Compressed, _) => self.packer.push(key, value),
            (Format::Plain, Some(value)) => {
                self.pairs.put_u32_le(key.len() as u32);
                self.pairs.put_u32_le(value.len() as u32);
                self.pairs.put_slice(key);
                self.pairs.put_slice(value);
            }
            (Format::Plain, None) => return Err(io::Error::other("a plain run has no deletions")),
        }
        if self.pairs.len() >= PAIRS_BYTES || self.packer.bytes() >= PACKED_BYTES {
            self.end_block()?;
            if self.out.bytes - self.written_back >= WRITE_BACK_BYTES {
                write_back(self.out.get_ref(), self.written_back, self.out.bytes)?;
                self.written_back = self.out.bytes;
            }
        }
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.pairs.len() > 1 {
            self.out.put(&self.pairs)?;
            self.pairs.truncate(1);
        }
        if self.packer.bytes() > 0 {
            self.out.put(&[&[PACKED][..], &self.packer.take()?].concat())?;
        }
        Ok(())
    }

    /// Writes the end. Returns the file, which is not synced yet, and its length.
    ///
    /// # Errors
    /// The disk failed.
    pub fn finish(mut self) -> io::Result<(File, u64)> {
        self.end_block()?;
        self.out.put(&[&[END][..], &self.count.to_le_bytes()].concat())?;
        Ok((self.out.get_ref().try_clone()?, self.out.bytes))
    }
}

/// Writes these bytes back to the disk and waits for it: sync_file_range(2). This makes nothing durable. But it does
/// not commit the filesystem's journal, for which every writer of the disk would have to wait.
pub(crate) fn write_back(file: &File, from: u64, to: u64) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: takes no pointers.
    let done = unsafe { libc::sync_file_range(file.as_raw_fd(), from as i64, (to - from) as i64, flags) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The blocks of a file, from its beginning.
///
/// # Errors
/// The disk failed.
pub(crate) fn blocks_of(file: &File) -> io::Result<BlockReader<BufReader<File>>> {
    let mut file = file.try_clone()?;
    file.seek(SeekFrom::Start(0))?;
    Ok(BlockReader::new(BufReader::with_capacity(READ_BUFFER_BYTES, file)))
}

/// Reads changes one by one. Each comes from a block with a correct checksum. Only the end proves that the file is
/// whole.
pub struct Reader {
    blocks: BlockReader<BufReader<File>>,
    pairs: Bytes,
    packed: Unpacker,
    seen: Seen,
    ended: bool,
}

/// The changes that were read so far.
#[derive(Default)]
struct Seen {
    count: u64,
    last_key: Vec<u8>,
    has_deletions: bool,
}

impl Seen {
    fn add(&mut self, key: &[u8], has_value: bool) -> io::Result<()> {
        if self.count > 0 && *self.last_key >= *key {
            return Err(damaged("keys do not ascend"));
        }
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.count += 1;
        self.has_deletions |= !has_value;
        Ok(())
    }
}

impl Reader {
    /// Starts at the beginning of the file, and returns its head too.
    ///
    /// # Errors
    /// `InvalidData` if the head is damaged.
    pub fn open(file: &File) -> io::Result<(Bytes, Reader)> {
        let mut blocks = blocks_of(file)?;
        let head = blocks.next_block()?.ok_or_else(|| damaged("the file is empty"))?;
        let (pairs, packed, seen) = <_>::default();
        Ok((head, Reader { blocks, pairs, packed, seen, ended: false }))
    }

    /// Bytes read so far.
    pub fn bytes(&self) -> u64 {
        self.blocks.bytes
    }

    /// The next change; None at the end.
    ///
    /// # Errors
    /// `InvalidData` where it is damaged.
    pub fn next_change(&mut self) -> io::Result<Option<Change>> {
        self.advance(false)
    }

    /// Checks the rest of the file as `next_change` would, but faster. Returns whether the run has deletions.
    ///
    /// # Errors
    /// `InvalidData` where it is damaged.
    pub fn verify(mut self) -> io::Result<bool> {
        while self.advance(true)?.is_some() {}
        Ok(self.seen.has_deletions)
    }

    /// `skims`: the changes of compressed blocks are only checked.
    fn advance(&mut self, skims: bool) -> io::Result<Option<Change>> {
        let change = loop {
            if !self.pairs.is_empty() {
                break take_pair(&mut self.pairs)?;
            }
            if let Some(change) = self.packed.next_change()? {
                break change;
            }
            if self.ended {
                return Ok(None);
            }
            let mut block = self.blocks.next_block()?.ok_or_else(|| damaged("the file ends early"))?;
            match if block.is_empty() { 0 } else { block.get_u8() } {
                PAIRS => self.pairs = block,
                PACKED if skims => packed::skim(&block, |key, has_value| self.seen.add(key, has_value))?,
                PACKED => self.packed = Unpacker::new(&block)?,
                PACKED_WITHOUT_COLUMNS => self.packed = Unpacker::without_columns(&block)?,
                END => self.check_end(block)?,
                kind => return Err(damaged(format!("a block of kind {kind}"))),
            }
        };
        self.seen.add(&change.0, change.1.is_some())?;
        Ok(Some(change))
    }

    fn check_end(&mut self, mut block: Bytes) -> io::Result<()> {
        let whole = block.len() == 8 && block.get_u64_le() == self.seen.count;
        if !whole || self.blocks.next_block()?.is_some() {
            return Err(damaged("the end does not fit the file"));
        }
        self.ended = true;
        Ok(())
    }
}

fn take_pair(block: &mut Bytes) -> io::Result<Change> {
    let short = || damaged("a pair is cut");
    if block.len() < 8 {
        return Err(short());
    }
    let (key_len, value_len) = (block.get_u32_le() as usize, block.get_u32_le() as usize);
    if block.len() < key_len.saturating_add(value_len) {
        return Err(short());
    }
    Ok((block.split_to(key_len), Some(block.split_to(value_len))))
}
