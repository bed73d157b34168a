//! Compares the bytes of two files of one size. It reads only the ranges in which they show different slices.

use crate::files::next_data;
use holdfast_fuse::control;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{Piece, PiecesRequest};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

const READ_BYTES: u64 = 1 << 20;

/// A slice, and the place in it. None: a hole.
type Shown = Option<(u64, u64)>;

struct Pieces {
    file: File,
    known: VecDeque<Piece>,
    /// The known ones cover the file up to here.
    end: u64,
}

fn start_of(piece: &Piece) -> u64 {
    u64::from(piece.chunk) * u64::from(CHUNK_BYTES) + u64::from(piece.chunk_offset)
}

impl Pieces {
    /// What the file shows at an offset, and where that ends. Offsets ascend.
    fn at(&mut self, offset: u64) -> io::Result<(Shown, u64)> {
        if offset >= self.end {
            let reply = control::call(&self.file, PiecesRequest { from: offset })?;
            // A file that has become shorter ends with a hole.
            (self.known, self.end) = (reply.slices.into(), if reply.end > offset { reply.end } else { u64::MAX });
            if self.known.is_empty() {
                self.end = self.end.max(next_data(&self.file, offset)?.unwrap_or(u64::MAX));
            }
        }
        while self.known.pop_front_if(|piece| start_of(piece) + u64::from(piece.len) <= offset).is_some() {}
        Ok(match self.known.front().map(|piece| (piece, start_of(piece))) {
            None => (None, self.end),
            Some((_, start)) if start > offset => (None, start),
            Some((piece, start)) => {
                let shown = (piece.slice_id, u64::from(piece.slice_offset) + offset - start);
                ((piece.slice_id != 0).then_some(shown), start + u64::from(piece.len))
            }
        })
    }

    fn read(&self, offset: u64, len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len as usize];
        self.file.read_exact_at(&mut bytes, offset).map(|()| bytes)
    }
}

pub fn are_equal(files: [File; 2], size: u64) -> io::Result<bool> {
    let [mut old, mut new] = files.map(|file| {
        // Or the kernel would read on into what both share. It is only advice.
        let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM);
        Pieces { file, known: VecDeque::new(), end: 0 }
    });
    let mut offset = 0;
    while offset < size {
        let ((old_shows, old_end), (new_shows, new_end)) = (old.at(offset)?, new.at(offset)?);
        let mut end = size.min(old_end).min(new_end);
        if old_shows != new_shows {
            end = end.min(offset + READ_BYTES);
            if old.read(offset, end - offset)? != new.read(offset, end - offset)? {
                return Ok(false);
            }
        }
        offset = end;
    }
    Ok(true)
}
