//! Read slices: which slices show the bytes of a range of a file. Each answer is bounded, and the client asks for the
//! rest.

use super::View;
use crate::apply::context::Ruling;
use crate::apply::data::chunk::{Chunk, Limit};
use crate::apply::data::slices;
use crate::store::read;
use holdfast_proto::limits::{CHUNK_BYTES, FILE_BYTES_MAX};
use holdfast_proto::{FsErrno, mask, pb};

/// Bound of one answer. The last piece may exceed it.
const ASKED: Limit = Limit { pieces: 4096, inline_bytes: 1 << 20 };
/// Beyond the requested range, an answer goes on while it has less than this.
const AHEAD: Limit = Limit { pieces: 128, inline_bytes: 64 << 10 };
/// A prefetch or a listing brings the pieces of a file only if they are within this.
pub(super) const FEW: Limit = Limit { pieces: 16, inline_bytes: 64 << 10 };

pub fn answer(view: &View<'_>, query: &pb::ReadSlicesQuery) -> Ruling<pb::ReadSlicesReply> {
    let inode = view.inode(query.ino)?;
    if inode.is_dir() {
        return Err(FsErrno::IsDir.into());
    }
    let block_bytes = read::usage(view.kv, view.volume)?.block_bytes;
    let attr = Some(inode.to_attr());
    let [from, to, ahead] = [query.from, query.to, query.ahead].map(|offset| offset.min(FILE_BYTES_MAX));
    let to = to.max(from);
    let (slices, end) = look(view, (query.ino, block_bytes), from, (to, ahead.max(to)), AHEAD)?;
    Ok(pb::ReadSlicesReply { attr, slices, end, appended_since: inode.appended_since() })
}

/// All pieces of a file. None: they are many.
pub(super) fn all_if_few(view: &View<'_>, file: (u64, u32), size: u64) -> Ruling<Option<Vec<pb::Piece>>> {
    let (pieces, end) = look(view, file, 0, (0, size), FEW)?;
    Ok((end >= size).then_some(pieces))
}

/// The pieces from `from` to at least `to`, and on to `ahead` if they are `few`. Also returns how far they reach.
fn look(
    view: &View<'_>,
    (ino, block_bytes): (u64, u32),
    from: u64,
    (to, ahead): (u64, u64),
    few: Limit,
) -> Ruling<(Vec<pb::Piece>, u64)> {
    let (mut found, mut at, mut inline_bytes) = (Vec::new(), from, 0);
    while at < ahead {
        let most = if at < to { ASKED } else { few };
        if found.len() >= most.pieces || inline_bytes >= most.inline_bytes {
            break;
        }
        let left = Limit { pieces: most.pieces - found.len(), inline_bytes: most.inline_bytes - inline_bytes };
        let ((here, _), (last, _)) = (slices::locate(at), slices::locate(ahead - 1));
        let Some(number) = slices::next_chunk(view.kv, view.volume, ino, here, last)? else {
            at = ahead;
            break;
        };
        let start = u64::from(number) * u64::from(CHUNK_BYTES);
        at = at.max(start);
        // The requested range comes first, because the rest has a smaller bound.
        let end =
            if at < to { to.min(start + u64::from(CHUNK_BYTES)) } else { ahead.min(start + u64::from(CHUNK_BYTES)) };
        let chunk = Chunk { volume: view.volume, ino, number, block_bytes };
        let seen = chunk.seen(view.kv, (at - start) as u32..(end - start) as u32, left)?;
        at = start + u64::from(seen.reached);
        inline_bytes += seen.pieces.iter().map(|piece| piece.carried_bytes()).sum::<usize>();
        found.extend(seen.pieces.into_iter().map(|piece| piece.into_wire(number)));
    }
    if let Some(session) = view.token_session {
        found = mask::pieces(found, ino, session, block_bytes);
    }
    Ok((found, at))
}

#[cfg(test)]
mod tests {
    use super::{AHEAD, ASKED};
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::limits::{CHUNK_BYTES, FILE_BYTES_MAX};
    use holdfast_proto::pb;

    const CHUNK: u64 = CHUNK_BYTES as u64;

    #[test]
    fn what_was_asked_for_comes_and_more_where_it_is_little() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        for (offset, len) in [(2 * CHUNK, 10), (5, 10), (CHUNK, 10), (0, 10), (CHUNK + 10, 10)] {
            fs.write(ino, offset, len).expect("writes");
        }
        let ask = |from, to, ahead| {
            let reply = fs.ask(pb::ReadSlicesQuery { ino, from, to, ahead }).expect("reads");
            let places = reply.slices.iter().map(|slice| (slice.chunk, slice.chunk_offset, slice.len));
            (places.collect::<Vec<_>>(), reply.end)
        };
        assert_eq!(ask(0, CHUNK + 15, 0), (vec![(0, 0, 10), (0, 10, 5), (1, 0, 10), (1, 10, 5)], CHUNK + 15));
        assert_eq!(ask(3, 4, 2 * CHUNK), (vec![(0, 3, 1), (0, 4, 6), (0, 10, 5), (1, 0, 10), (1, 10, 10)], 2 * CHUNK));
        assert_eq!(ask(2 * CHUNK + 4, u64::MAX, 0), (vec![(2, 4, 6)], FILE_BYTES_MAX));
        assert_eq!(ask(7, 7, 0), (vec![], 7));
    }

    #[test]
    fn an_answer_is_bounded_and_says_how_far_it_came() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        for n in 0..5 {
            let slices: Vec<_> = (0..1024).map(|at| fs.slice((n * 1024 + at) * 2, 1)).collect();
            fs.commit_all(ino, &slices);
        }
        let size = fs.attr(ino).size;
        let ask = |from, to, ahead| fs.ask(pb::ReadSlicesQuery { ino, from, to, ahead });
        let reply = ask(0, size, 0).expect("reads");
        assert_eq!((reply.slices.len(), reply.end), (ASKED.pieces, 2 * ASKED.pieces as u64));
        let reply = ask(reply.end, size, 0).expect("reads");
        assert_eq!((reply.slices.len(), reply.end), (1024, size));
        let reply = ask(0, 2, size).expect("reads");
        assert_eq!((reply.slices.len(), reply.end), (AHEAD.pieces, 2 * AHEAD.pieces as u64));
    }
}
