//! Inline: pieces of files that have their bytes in the metadata, oldest file first. A client moves them into the
//! object store (apply/ops/pack).

use super::View;
use crate::apply::context::Ruling;
use crate::store::{StoreError, keys, read};
use holdfast_proto::limits::{PACK_PIECES_MAX, SCAN_BYTES_MAX};
use holdfast_proto::pb;
use std::ops::ControlFlow;

pub fn answer(view: &View<'_>, query: &pb::InlineQuery) -> Ruling<pb::InlineReply> {
    let prefix = keys::all_inline(view.volume);
    let start = match query.after {
        Some(after) => keys::inline(view.volume, after.ino, after.chunk, after.order).end(),
        None => prefix.clone(),
    };
    let mut listed = Vec::new();
    read::scan(view.kv, &start, &prefix.end(), |key, _| {
        listed.push(keys::parse_slice(key)?);
        Ok(if listed.len() < PACK_PIECES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    let bytes_max = (query.bytes_max as usize).min(SCAN_BYTES_MAX);
    let mut reply = pb::InlineReply { is_end: listed.len() < PACK_PIECES_MAX, ..Default::default() };
    let mut bytes = 0;
    for at in listed {
        // The state is damaged where there is no such piece. fsck repairs it.
        let Some(piece) = piece(view, &at)? else { continue };
        bytes += piece.data.len();
        if bytes > bytes_max && !reply.pieces.is_empty() {
            reply.is_end = false;
            break;
        }
        let key = pb::PieceKey { ino: at.ino, chunk: at.chunk, order: at.order };
        reply.pieces.push(pb::FilePiece { key: Some(key), slice: Some(piece) });
    }
    // So that a damaged list ends, too.
    reply.is_end |= reply.pieces.is_empty();
    reply.inline_bytes = read::usage(view.kv, view.volume)?.inline_bytes;
    Ok(reply)
}

fn piece(view: &View<'_>, at: &keys::PieceKey) -> Result<Option<pb::Piece>, StoreError> {
    let found = read::slice(view.kv, &keys::slice(view.volume, at.ino, at.chunk, at.order))?;
    Ok(found.filter(|piece| piece.is_inline()).map(|piece| piece.into_wire(at.chunk)))
}
