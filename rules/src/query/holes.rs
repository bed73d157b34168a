//! Holes: how many bytes of a file have no data, for st_blocks of stat(2). The pieces of the file are counted for each
//! answer, so the state has nothing to keep, and files of every version have the right number.
//!
//! Few pieces are looked at. What lies behind them counts as data, so no file ever seems to be emptier than it is.

use super::View;
use crate::apply::data::chunk::{Chunk, Limit};
use crate::apply::data::slices::locate;
use crate::store::inode_record::Inode;
use crate::store::keys::{self, SETTLED};
use crate::store::{StoreError, read};
use holdfast_proto::limits::{CHUNK_BYTES, HOLES_FILE_BYTES_MIN};
use holdfast_proto::pb;
use std::ops::ControlFlow;

/// Most pieces that one answer looks at.
pub const PIECES_MAX: usize = 4096;

/// Attributes as stat(2) shows them, and how many pieces of the file were looked at.
pub fn attr(view: &View<'_>, inode: &Inode) -> Result<(pb::Attr, usize), StoreError> {
    let mut attr = inode.to_attr();
    if !inode.is_regular() || inode.size < HOLES_FILE_BYTES_MIN {
        return Ok((attr, 0));
    }
    let (data, looked) = data_bytes(view, inode)?;
    attr.holes = inode.size.saturating_sub(data);
    Ok((attr, looked))
}

fn data_bytes(view: &View<'_>, inode: &Inode) -> Result<(u64, usize), StoreError> {
    let chunk_bytes = u64::from(CHUNK_BYTES);
    let (mut data, mut looked, mut behind) = (0, 0, inode.size);
    // Chunks in which pieces lie above others.
    let mut layered = Vec::new();
    let all = keys::slices(view.volume, inode.ino);
    read::slices(view.kv, &all, &all.end(), |slice| {
        let chunk_start = u64::from(slice.chunk) * chunk_bytes;
        let (start, end) = (chunk_start + u64::from(slice.piece.chunk_offset), chunk_start + slice.piece.chunk_end());
        // An unfinished truncation has left this piece.
        if chunk_start >= inode.size {
            return ControlFlow::Break(());
        }
        looked += 1;
        // The waiting pieces of a chunk come first.
        if slice.order & SETTLED == 0 && layered.last() != Some(&slice.chunk) {
            layered.push(slice.chunk);
        }
        let is_layered = layered.last() == Some(&slice.chunk);
        if !is_layered && slice.piece.slice_id != 0 {
            data += end.min(inode.size).saturating_sub(start);
        }
        if looked < PIECES_MAX {
            return ControlFlow::Continue(());
        }
        behind = if is_layered { chunk_start + chunk_bytes } else { end };
        ControlFlow::Break(())
    })?;
    data += inode.size.saturating_sub(behind);
    if !layered.is_empty() {
        let block_bytes = read::usage(view.kv, view.volume)?.block_bytes;
        for number in layered {
            let chunk = Chunk { volume: view.volume, ino: inode.ino, number, block_bytes };
            data += shown_bytes(view, chunk, inode.size)?;
        }
    }
    Ok((data, looked))
}

/// The bytes of a chunk that a read would take from slices.
fn shown_bytes(view: &View<'_>, chunk: Chunk, size: u64) -> Result<u64, StoreError> {
    let (last, last_byte) = locate(size - 1);
    let end = if chunk.number == last { last_byte + 1 } else { CHUNK_BYTES };
    let seen = chunk.seen(view.kv, 0..end, Limit::pieces(PIECES_MAX))?;
    Ok(seen.pieces.iter().map(|piece| u64::from(piece.len)).sum::<u64>() + u64::from(end - seen.reached))
}

#[cfg(test)]
mod tests {
    use super::PIECES_MAX;
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::limits::{CHUNK_BYTES, HOLES_FILE_BYTES_MIN};
    use holdfast_proto::{ROOT_INO, pb};

    const CHUNK: u64 = CHUNK_BYTES as u64;

    /// Bytes with data, as each kind of question tells them.
    fn data(fs: &TestFs, ino: u64) -> u64 {
        let attr = fs.getattr(ino).expect("is there");
        let listing = pb::ReaddirQuery { ino: ROOT_INO, after: 0, bytes_max: 1 << 20, with_attrs: true };
        let listed = fs.ask(listing).expect("lists").entries.into_iter().find(|entry| entry.ino == ino);
        assert_eq!(listed.and_then(|entry| entry.attr), Some(attr));
        attr.size - attr.holes
    }

    #[test]
    fn what_was_never_written_or_was_punched_is_no_data() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        fs.truncate(ino, 5 * CHUNK + 100).expect("grows");
        assert_eq!(data(&fs, ino), 0);
        for (offset, len) in [(0, 4096), (2 * CHUNK - 5, 5), (2 * CHUNK, 7), (5 * CHUNK + 90, 10)] {
            fs.write(ino, offset, len).expect("writes");
        }
        assert_eq!(data(&fs, ino), 4096 + 5 + 7 + 10);
        fs.write(ino, 1000, 4096).expect("writes over a part");
        assert_eq!(data(&fs, ino), 5096 + 22);
        fs.mutate(pb::FallocateOp { ino, offset: 96, len: 1000, mode: 3 }).expect("punches");
        assert_eq!(data(&fs, ino), 4096 + 22);
        fs.truncate(ino, 2 * CHUNK + 3).expect("shrinks");
        assert_eq!(data(&fs, ino), 4096 + 8);
        fs.check();
    }

    #[test]
    fn pieces_that_wait_above_others_count_once() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        let slices: Vec<_> = (0..3000).map(|n| fs.slice(n * 2, 1)).collect();
        fs.commit_all(ino, &slices);
        fs.truncate(ino, HOLES_FILE_BYTES_MIN).expect("grows");
        assert_eq!(data(&fs, ino), 3000);
        // It covers more pieces than one entry settles.
        fs.write(ino, 0, 5000).expect("writes");
        assert_eq!(data(&fs, ino), 5000 + 500);
        fs.mutate(pb::FallocateOp { ino, offset: 0, len: 4000, mode: 3 }).expect("punches");
        assert_eq!(data(&fs, ino), 1000 + 500);
    }

    #[test]
    fn behind_very_many_pieces_all_counts_as_data_and_a_page_ends() {
        let mut fs = TestFs::new();
        let pieces = PIECES_MAX as u64 + 100;
        for name in ["f", "g"] {
            let ino = fs.create(name, 0o600).expect("creates").ino;
            let slices: Vec<_> = (0..pieces).map(|n| fs.slice(n * 2, 1)).collect();
            fs.commit_all(ino, &slices);
            fs.truncate(ino, CHUNK).expect("grows");
            let attr = fs.getattr(ino).expect("is there");
            assert_eq!(attr.holes, PIECES_MAX as u64 - 1);
        }
        let page = fs.ask(pb::ReaddirQuery { ino: ROOT_INO, after: 0, bytes_max: 1 << 20, with_attrs: true });
        assert_eq!(page.map(|page| (page.entries.len(), page.end)), Ok((1, false)));
    }

    #[test]
    fn small_files_count_as_full() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        fs.truncate(ino, HOLES_FILE_BYTES_MIN - 1).expect("grows");
        assert_eq!(data(&fs, ino), HOLES_FILE_BYTES_MIN - 1);
    }
}
