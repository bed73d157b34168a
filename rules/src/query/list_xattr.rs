//! List xattr: the names of all extended attributes of an inode, in one reply. Their total size is limited when they
//! are set.

use super::View;
use crate::apply::attributes::xattr;
use crate::apply::context::Ruling;
use holdfast_proto::pb;

pub fn answer(view: &View<'_>, creds: &pb::Creds, query: &pb::ListXattrQuery) -> Ruling<pb::ListXattrReply> {
    let inode = view.inode(query.ino)?;
    let mut names = xattr::names(view.kv, view.volume, inode.ino)?;
    names.retain(|name| xattr::is_visible(creds, name));
    Ok(pb::ListXattrReply { names })
}
