//! List volumes: the settings of all volumes that the caller may use, by name and without credentials.

use super::{View, background};
use crate::apply::context::Ruling;
use crate::apply::sessions::access;
use crate::store::replica_record;
use holdfast_proto::{ROOT_INO, pb};

pub fn answer(view: &View<'_>, identity: &str) -> Ruling<pb::ListVolumesReply> {
    let (mut volumes, mut replicas) = (Vec::new(), Vec::new());
    for mut volume in background::volumes(view.kv)? {
        if let Some(granted) = access::of(view.kv, identity, &volume.name)? {
            if granted.root != ROOT_INO {
                // They name the directories of others.
                volume.snapshot_schedules.clear();
            }
            let own = replica_record::public(view.kv, volume.id)?.into_iter();
            replicas.extend(own.map(|replica| pb::Replica { progress: None, ..replica }));
            volumes.push(volume);
        }
    }
    Ok(pb::ListVolumesReply { volumes, replicas })
}
