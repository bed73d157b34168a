//! Lseek: finds the next data or hole from an offset on (lseek(2), SEEK_DATA and SEEK_HOLE). The end of the file counts
//! as a hole. The work is bounded: the answer may be "not before this offset", and the client asks again.

use super::View;
use crate::apply::context::Ruling;
use crate::apply::data::chunk::{Chunk, Limit, Seen};
use crate::apply::data::slices;
use crate::store::read;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::{FsErrno, pb};

/// Most pieces that one query looks at.
const PIECES_MAX: usize = 4096;

pub fn answer(view: &View<'_>, query: &pb::LseekQuery) -> Ruling<pb::LseekReply> {
    let inode = view.inode(query.ino)?;
    if !inode.is_regular() {
        return Err(FsErrno::Inval.into());
    }
    if query.offset >= inode.size {
        return Err(FsErrno::NxIo.into());
    }
    let block_bytes = read::usage(view.kv, view.volume)?.block_bytes;
    let (last, _) = slices::locate(inode.size - 1);
    let (mut at, mut looked) = (query.offset, 0);
    while at < inode.size {
        let (here, _) = slices::locate(at);
        let next = slices::next_chunk(view.kv, view.volume, query.ino, here, last)?;
        let Some(number) = next else { break };
        if query.hole && number > here {
            return Ok(found(at));
        }
        let start = u64::from(number) * u64::from(CHUNK_BYTES);
        let from = at.max(start) - start;
        let chunk = Chunk { volume: view.volume, ino: query.ino, number, block_bytes };
        let end = (inode.size - start).min(u64::from(CHUNK_BYTES));
        let seen = chunk.seen(view.kv, from as u32..end as u32, Limit::pieces(PIECES_MAX))?;
        looked += seen.pieces.len();
        if !query.hole {
            if let Some(first) = seen.pieces.first() {
                return Ok(found(start + u64::from(first.chunk_offset)));
            }
        } else if let Some(hole) = first_gap(&seen, from as u32) {
            return Ok(found((start + u64::from(hole)).min(inode.size)));
        }
        at = start + u64::from(seen.reached);
        if looked >= PIECES_MAX && at < inode.size {
            return Ok(pb::LseekReply { offset: at, found: false });
        }
    }
    if query.hole { Ok(found(at.min(inode.size))) } else { Err(FsErrno::NxIo.into()) }
}

/// The first byte that no piece shows.
fn first_gap(seen: &Seen, from: u32) -> Option<u32> {
    let mut at = from;
    for piece in &seen.pieces {
        if piece.chunk_offset > at {
            return Some(at);
        }
        at = piece.chunk_offset + piece.len;
    }
    (at < seen.reached).then_some(at)
}

fn found(offset: u64) -> pb::LseekReply {
    pb::LseekReply { offset, found: true }
}

#[cfg(test)]
mod tests {
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::limits::CHUNK_BYTES;
    use holdfast_proto::{FsErrno, pb};

    const CHUNK: u64 = CHUNK_BYTES as u64;

    /// As the client asks: until it is found.
    fn seek(fs: &TestFs, ino: u64, mut offset: u64, hole: bool) -> Result<u64, FsErrno> {
        loop {
            let reply = fs.ask(pb::LseekQuery { ino, offset, hole })?;
            if reply.found {
                return Ok(reply.offset);
            }
            assert!(reply.offset > offset);
            offset = reply.offset;
        }
    }

    #[test]
    fn data_and_holes_alternate_over_chunks_and_the_end_is_a_hole() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        for (offset, len) in [(100, 50), (CHUNK - 10, 10), (CHUNK, 10), (5 * CHUNK + 7, 3)] {
            fs.write(ino, offset, len).expect("writes");
        }
        fs.truncate(ino, 6 * CHUNK).expect("grows");
        let data = |offset| seek(&fs, ino, offset, false);
        let hole = |offset| seek(&fs, ino, offset, true);
        assert_eq!((data(0), data(100), data(149), data(150)), (Ok(100), Ok(100), Ok(149), Ok(CHUNK - 10)));
        assert_eq!((data(CHUNK + 10), data(5 * CHUNK + 10)), (Ok(5 * CHUNK + 7), Err(FsErrno::NxIo)));
        assert_eq!((hole(0), hole(100), hole(CHUNK - 3)), (Ok(0), Ok(150), Ok(CHUNK + 10)));
        assert_eq!((hole(2 * CHUNK), hole(5 * CHUNK + 8)), (Ok(2 * CHUNK), Ok(5 * CHUNK + 10)));
        assert_eq!((data(6 * CHUNK), hole(6 * CHUNK)), (Err(FsErrno::NxIo), Err(FsErrno::NxIo)));
    }

    #[test]
    fn data_to_the_end_has_its_hole_there_also_at_the_end_of_a_chunk() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        fs.write(ino, 0, CHUNK_BYTES).expect("writes");
        assert_eq!(seek(&fs, ino, 5, true), Ok(CHUNK));
        fs.write(ino, CHUNK, 9).expect("writes");
        assert_eq!(seek(&fs, ino, 5, true), Ok(CHUNK + 9));
    }

    #[test]
    fn a_punched_hole_is_found_and_a_list_without_end_is_looked_at_in_steps() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        for chunk in 0..17 {
            let slices: Vec<_> = (0..1024).map(|n| fs.slice(chunk * CHUNK + n, 1)).collect();
            fs.commit_all(ino, &slices);
            fs.mutate(pb::FallocateOp { ino, offset: chunk * CHUNK, len: 1024, mode: 3 }).expect("punches");
            let slices: Vec<_> = (0..1024).map(|n| fs.slice(chunk * CHUNK + n, 1)).collect();
            fs.commit_all(ino, &slices);
        }
        fs.mutate(pb::FallocateOp { ino, offset: 500, len: 2, mode: 3 }).expect("punches");
        assert_eq!((seek(&fs, ino, 0, true), seek(&fs, ino, 501, false)), (Ok(500), Ok(502)));
        assert_eq!(seek(&fs, ino, 16 * CHUNK + 5, true), Ok(16 * CHUNK + 1024));
        assert_eq!(seek(&fs, ino, 16 * CHUNK + 1024, false), Err(FsErrno::NxIo));
    }
}
