//! Source: how to read a bucket from which files were imported, with its credentials. A session that is limited to a
//! directory gets them only for a file there that shows the source.

use super::View;
use crate::apply::context::Ruling;
use crate::store::{keys, read, source_record};
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use std::ops::ControlFlow;

pub fn answer(view: &View<'_>, query: &pb::SourceQuery) -> Ruling<pb::SourceReply> {
    let mut may_read = view.root == ROOT_INO;
    if !may_read {
        let chunk = keys::chunk_slices(view.volume, query.ino, query.chunk);
        read::slices(view.kv, &chunk, &chunk.end(), |slice| {
            may_read = slice.piece.origin.is_some_and(|origin| origin.source == query.source);
            if may_read { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    if !may_read {
        return Err(FsErrno::Access.into());
    }
    let source = source_record::source(view.kv, view.volume, query.source)?.ok_or(FsErrno::NoEnt)?;
    let mut credentials = source_record::secrets(view.kv, view.volume, query.source)?;
    credentials.iter_mut().for_each(view.unseal);
    Ok(pb::SourceReply { source: Some(source), credentials })
}
