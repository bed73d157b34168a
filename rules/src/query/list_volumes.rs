//! List volumes: the settings of all volumes that the caller may use, by name and without credentials.

use super::{View, background};
use crate::apply::context::Ruling;
use crate::apply::sessions::access;
use holdfast_proto::pb;

pub fn answer(view: &View<'_>, identity: &str) -> Ruling<pb::ListVolumesReply> {
    let mut volumes = Vec::new();
    for volume in background::volumes(view.kv)? {
        if access::of(view.kv, identity, &volume.name)?.is_some() {
            volumes.push(volume);
        }
    }
    Ok(pb::ListVolumesReply { volumes })
}
