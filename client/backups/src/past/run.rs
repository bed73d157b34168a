//! Sorted records in a temporary file. They arrive sorted and never change, so they are only cut into blocks. Memory
//! holds the first key of each block, and the kernel caches the rest.

use super::frame::Record;
use crate::spill;
use bytes::{Buf, BufMut, Bytes};
use holdfast_blocks::codec::sums::crc32c;
use holdfast_common::lru::Lru;
use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

const BLOCK_BYTES: usize = 16 << 10;
/// In place of the length of a value.
const REMOVED: u32 = u32::MAX;
/// Other programs share the disk, so this much of it stays free.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// The file with the runs of one backup's parts, or of one state's changes.
pub struct Scratch {
    file: File,
    end: AtomicU64,
    /// So much of the disk stays free.
    free_bytes_min: u64,
}

/// None: the filesystem reports no size.
fn free_bytes(file: &File) -> io::Result<Option<u64>> {
    let disk = nix::sys::statvfs::fstatvfs(file)?;
    Ok((disk.blocks() > 0).then(|| disk.blocks_available().saturating_mul(disk.fragment_size())))
}

impl Scratch {
    /// `spares_disk`: three quarters of the free space stay free.
    pub fn new(spares_disk: bool) -> io::Result<Scratch> {
        let file = spill::file()?;
        let spared = free_bytes(&file)?.filter(|_| spares_disk).map_or(0, |free| free / 4 * 3);
        Ok(Scratch { file, end: AtomicU64::new(0), free_bytes_min: spared.max(FREE_BYTES_MIN) })
    }

    /// # Errors
    /// The disk is nearly full.
    pub fn check_room(&self) -> io::Result<()> {
        if free_bytes(&self.file)?.is_some_and(|free| free < self.free_bytes_min) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Returns the offset.
    fn append(&self, bytes: &[u8]) -> io::Result<u64> {
        self.check_room()?;
        let offset = self.end.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.file.write_all_at(bytes, offset).map(|()| offset)
    }
}

struct Block {
    first_key: Box<[u8]>,
    offset: u64,
    len: u32,
    crc32c: u32,
}

#[derive(Default)]
pub struct Run {
    blocks: Vec<Block>,
}

/// Makes a run of records in ascending order.
pub struct Writer<'a> {
    scratch: &'a Scratch,
    run: Run,
    block: Vec<u8>,
    first_key: Box<[u8]>,
}

impl<'a> Writer<'a> {
    pub fn new(scratch: &'a Scratch) -> Writer<'a> {
        Writer { scratch, run: Run::default(), block: Vec::new(), first_key: Box::default() }
    }

    pub fn push(&mut self, (key, value): &Record) -> io::Result<()> {
        if self.block.is_empty() {
            self.first_key = key[..].into();
        }
        self.block.put_u32(key.len() as u32);
        self.block.put_u32(value.as_ref().map_or(REMOVED, |value| value.len() as u32));
        self.block.put_slice(key);
        self.block.put_slice(value.as_deref().unwrap_or_default());
        if self.block.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    fn end_block(&mut self) -> io::Result<()> {
        if !self.block.is_empty() {
            let offset = self.scratch.append(&self.block)?;
            let first_key = std::mem::take(&mut self.first_key);
            self.run.blocks.push(Block {
                first_key,
                offset,
                len: self.block.len() as u32,
                crc32c: crc32c(&self.block),
            });
            self.block.clear();
        }
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<Run> {
        self.end_block()?;
        self.run.blocks.shrink_to_fit();
        Ok(self.run)
    }
}

impl Run {
    pub(crate) fn first_key(&self) -> Option<&[u8]> {
        self.blocks.first().map(|block| &*block.first_key)
    }

    /// The records of [start, end).
    pub fn range<'a>(&'a self, blocks: &'a BlockCache<'a>, start: &'a [u8], end: &'a [u8]) -> Cursor<'a> {
        let first = self.blocks.partition_point(|block| *block.first_key <= *start).saturating_sub(1);
        Cursor { cache: blocks, blocks: &self.blocks[first..], block: Bytes::new(), start, end }
    }
}

/// Reads blocks for one query. The inodes of a listing are mostly in the same few.
pub struct BlockCache<'a> {
    scratch: &'a Scratch,
    /// By their offsets.
    recent: RefCell<Lru<u64, Bytes, 64>>,
}

impl<'a> BlockCache<'a> {
    pub fn new(scratch: &'a Scratch) -> BlockCache<'a> {
        BlockCache { scratch, recent: RefCell::default() }
    }

    fn read(&self, block: &Block) -> io::Result<Bytes> {
        let mut recent = self.recent.borrow_mut();
        if let Some(bytes) = recent.get(&block.offset) {
            return Ok(bytes.clone());
        }
        let mut bytes = vec![0; block.len as usize];
        self.scratch.file.read_exact_at(&mut bytes, block.offset)?;
        if crc32c(&bytes) != block.crc32c {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the disk has returned other bytes"));
        }
        let bytes = Bytes::from(bytes);
        recent.insert(block.offset, bytes.clone());
        Ok(bytes)
    }
}

pub struct Cursor<'a> {
    cache: &'a BlockCache<'a>,
    /// Those that were not read yet.
    blocks: &'a [Block],
    /// The rest of the current one.
    block: Bytes,
    start: &'a [u8],
    end: &'a [u8],
}

impl Cursor<'_> {
    pub fn next_record(&mut self) -> io::Result<Option<Record>> {
        loop {
            if self.block.is_empty() {
                let next = self.blocks.split_off_first().filter(|block| *block.first_key < *self.end);
                let Some(block) = next else { return Ok(None) };
                self.block = self.cache.read(block)?;
            }
            let key_len = self.block.get_u32() as usize;
            let value_len = Some(self.block.get_u32()).filter(|len| *len != REMOVED).map(|len| len as usize);
            if self.block[..key_len] < *self.start {
                self.block.advance(key_len + value_len.unwrap_or(0));
                continue;
            }
            let key = self.block.split_to(key_len);
            let value = value_len.map(|len| self.block.split_to(len));
            return Ok((*key < *self.end).then_some((key, value)));
        }
    }
}
