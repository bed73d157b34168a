//! Orphan use: whether a file is an orphan. The state does not know who has a file open, so the leader adds that.

use super::View;
use crate::apply::context::Ruling;
use holdfast_proto::pb;

pub fn answer(view: &View<'_>, query: &pb::OrphanUseQuery) -> Ruling<pb::OrphanUseReply> {
    Ok(pb::OrphanUseReply { is_orphan: view.inode(query.ino)?.is_orphan(), is_unshared: false })
}
