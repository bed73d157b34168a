//! Scan slices: all pieces of a volume or of one file in key order, each with its file, in pages.
//!
//! Pages come from different states, so a piece that changed in between may be missing. To conclude anything from a
//! missing slice, ask again at one state (query/upkeep).

use super::View;
use crate::apply::attributes::flags;
use crate::apply::context::Ruling;
use crate::store::codec::Record;
use crate::store::inode_record::SlicePiece;
use crate::store::{keys, read};
use holdfast_proto::limits::SCAN_BYTES_MAX;
use holdfast_proto::{ROOT_INO, pb};
use prost::Message;
use std::ops::ControlFlow;

pub fn answer(view: &View<'_>, query: &pb::ScanSlicesQuery) -> Ruling<pb::ScanSlicesReply> {
    // Only compaction scans a single file. A limited session may not pack this one, so it finds nothing to do.
    if view.root != ROOT_INO
        && read::inode(view.kv, view.volume, query.ino)?.is_some_and(|file| flags::is_frozen(&file))
    {
        return Ok(pb::ScanSlicesReply { is_end: true, ..Default::default() });
    }
    let prefix = match query.ino {
        0 => keys::all_slices(view.volume),
        ino => keys::slices(view.volume, ino),
    };
    let start = match query.after.filter(|after| [0, after.ino].contains(&query.ino)) {
        Some(after) => keys::slice(view.volume, after.ino, after.chunk, after.order).end(),
        None => prefix.clone(),
    };
    let mut reply = pb::ScanSlicesReply { is_end: true, ..Default::default() };
    let mut bytes = 0;
    read::scan(view.kv, &start, &prefix.end(), |key, value| {
        if reply.slices.len() >= query.count_max as usize || bytes >= SCAN_BYTES_MAX {
            reply.is_end = false;
            return Ok(ControlFlow::Break(()));
        }
        let keys::PieceKey { ino, chunk, order } = keys::parse_slice(key)?;
        let at = pb::PieceKey { ino, chunk, order };
        let slice = SlicePiece::decode(value)?.into_wire(at.chunk);
        bytes += slice.encoded_len();
        reply.slices.push(pb::FilePiece { key: Some(at), slice: Some(slice) });
        Ok(ControlFlow::Continue(()))
    })?;
    if query.count_pieces {
        let count = |slice: &pb::Piece| match slice.len < slice.slice_len && slice.origin.is_none() {
            true => read::slice_refs(view.kv, view.volume, slice.slice_id),
            false => Ok(0),
        };
        let slices = reply.slices.iter().filter_map(|piece| piece.slice.as_ref());
        reply.piece_counts = slices.map(count).collect::<Result<_, _>>()?;
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::pb;

    #[test]
    fn pages_follow_each_other_through_all_files_and_end() {
        let mut fs = TestFs::new();
        let inos = ["a", "b"].map(|name| fs.create(name, 0o600).expect("creates").ino);
        for offset in [0, 100, 200] {
            for ino in inos {
                fs.write(ino, offset, 10).expect("writes");
            }
        }
        let (mut after, mut found, mut pages_count) = (None, Vec::new(), 0);
        loop {
            let reply = fs.ask(pb::ScanSlicesQuery { after, count_max: 4, count_pieces: true, ino: 0 }).expect("scans");
            assert!(reply.slices.len() <= 4);
            assert_eq!(reply.piece_counts, vec![0; reply.slices.len()]);
            after = reply.slices.last().and_then(|slice| slice.key);
            found.extend(reply.slices.iter().map(|slice| {
                let (key, slice) = (slice.key.expect("key"), slice.slice.as_ref().expect("slice"));
                (key.ino, slice.chunk_offset)
            }));
            pages_count += 1;
            if reply.is_end {
                break;
            }
        }
        let offsets = [0, 100, 200];
        assert_eq!(found, inos.map(|ino| offsets.map(|offset| (ino, offset))).concat());
        assert_eq!(pages_count, 2);
        let scan = |after, ino| {
            let ask = pb::ScanSlicesQuery { after, count_max: 4, ino, ..Default::default() };
            fs.ask(ask).expect("scans").slices.len()
        };
        assert_eq!(scan(after, 0), 0);
        assert_eq!((scan(None, inos[0]), scan(after, inos[1])), (3, 0), "pieces of one file");
        assert_eq!(scan(after, inos[0]), 3, "a place in another file does not count");
    }
}
