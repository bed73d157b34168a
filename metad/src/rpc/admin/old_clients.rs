//! Protects other clusters' objects from clients before version 0.6, which do not check who owns a bucket. Their
//! `destroy` deletes objects only after the cluster has removed the volume, so the leader can refuse that step.

use holdfast_proto::ownership::{Ownership, PREFIX};
use holdfast_proto::pb;
use holdfast_rules::store::{KvRead, StoreError, custody_record, read};
use tonic::Status;

/// Whether the volume that an old client restores or loads takes over objects that another cluster may still use.
pub(super) fn inherits(op: &pb::RestoreVolumeOp) -> bool {
    let is_whole_dump = op.settings.as_ref().is_some_and(|settings| {
        let is_loaded = settings.storage.as_ref().is_some_and(|storage| storage.options.contains_key(PREFIX));
        is_loaded && Ownership::of(settings, 0).has_named
    });
    // `restore --as` has copies of its own, and no backups.
    op.has_backups || is_whole_dump
}

/// Refuses an old client's removal of a volume whose objects another cluster may still use.
pub(super) fn check_removal(view: &dyn KvRead, name: &str) -> Result<(), Status> {
    if may_be_shared(view, name).map_err(|error| Status::internal(error.to_string()))? {
        return Err(Status::invalid_argument(format!(
            "nothing was changed: another cluster may still use the objects of volume \"{name}\", and this client does \
             not check that: run `holdfast destroy` of version 0.6 or later, for example on a node"
        )));
    }
    Ok(())
}

fn may_be_shared(view: &dyn KvRead, name: &str) -> Result<bool, StoreError> {
    let Some(volume) = read::volume_named(view, name)? else { return Ok(false) };
    let custody = custody_record::status(view, volume)?.unwrap_or_default();
    Ok(!custody.doubt.is_empty() || custody.inherits_until != 0)
}
