//! The user and the group of an inode.

use holdfast_proto::pb;

/// A user and a group, as ids of the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Owners {
    pub uid: u32,
    pub gid: u32,
}

impl Owners {
    pub fn of(attr: &pb::Attr) -> Owners {
        Owners { uid: attr.uid, gid: attr.gid }
    }
}
