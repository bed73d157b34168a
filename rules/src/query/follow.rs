//! Follow: which open files of a client have newer data. The leader follows the others, in its memory.

use super::View;
use crate::apply::budget::Budget;
use crate::apply::context::Ruling;
use crate::apply::sessions::reach::Reach;
use crate::store::read;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::{FsErrno, pb};

pub fn answer(view: &View<'_>, id: u64, query: &pb::FollowQuery) -> Ruling<pb::FollowReply> {
    if query.files.len().max(query.closed.len()) > BACKGROUND_BATCH_MAX {
        return Err(FsErrno::Inval.into());
    }
    let (session, mut reply) = (read::session(view.kv, id)?.ok_or(FsErrno::Access)?, pb::FollowReply::default());
    let mut reach = Reach::of((id, &session));
    let mut budget = Budget::OF_REQUEST;
    for known in &query.files {
        match read::inode(view.kv, view.volume, known.ino)? {
            Some(_) if !reach.has(view.kv, known.ino, &mut budget)? => {}
            Some(file) if file.data_version > known.data_version => reply.changed.push(known.ino),
            // With writeback, the cluster may not have the file yet.
            _ => reply.followed.push(known.ino),
        }
    }
    Ok(reply)
}
