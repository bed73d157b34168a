//! Pure: the note about the root directory of a mount.

use super::Volume;
use crate::log::{Key, Note};
use bytes::Bytes;
use holdfast_proto::pb;
use prost::Message;

/// The last answers of the cluster about the mount's root. It has the kind of `Volume` and a key of its own, so that
/// version 0.8 ignores it.
#[derive(Clone, PartialEq, Message)]
pub struct Root {
    #[prost(message, required, tag = 25)]
    pub attr: pb::Attr,
    #[prost(message, required, tag = 26)]
    pub usage: pb::StatfsReply,
    /// The access ACL. None: it was never read.
    #[prost(bytes = "bytes", optional, tag = 27)]
    pub acl: Option<Bytes>,
    /// Names of internal files that real files may have.
    #[prost(bytes = "bytes", repeated, tag = 28)]
    pub taken_names: Vec<Bytes>,
}

impl Root {
    pub const KEY: Key = (1, 0);
}

impl Note for Root {
    const KIND: u8 = Volume::KIND;
}
