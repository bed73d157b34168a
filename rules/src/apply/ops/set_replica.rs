//! Set replica: adds, changes or removes a replica of a volume. A retry changes nothing.

use crate::apply::context::Ruling;
use crate::store::records::Settings;
use crate::store::replica_record::{self, Replicas};
use crate::store::{KvRead, keys, read, txn::Txn};
use holdfast_proto::replicas::REPLICAS_MAX;
use holdfast_proto::{FsErrno, limits, pb};
use prost::Message;

/// Each note of a copier writes the whole record.
const REPLICA_BYTES_MAX: usize = 16 << 10;

pub fn apply(txn: &mut Txn<'_>, op: &pb::SetReplicaOp) -> Ruling<pb::Empty> {
    let new = op.replica.as_deref().ok_or(FsErrno::Inval)?;
    if new.id == 0 || !limits::volume_name_ok(&new.name) || new.encoded_len() > REPLICA_BYTES_MAX {
        return Err(FsErrno::Inval.into());
    }
    let settings = txn.get(&keys::settings(new.volume))?.ok_or(FsErrno::NoEnt)?;
    let mut all = replica_record::all(txn, new.volume)?;
    let old = all.iter().position(|old| old.name == new.name).map(|at| all.remove(at));
    let is_expected = match &old {
        Some(old) => old.id == op.replaces || old.id == new.id,
        None => op.replaces == 0 || new.storage.is_none(),
    };
    if !is_expected {
        return Err(FsErrno::Stale.into());
    }
    if new.storage.is_some() {
        let progress = old.filter(|old| old.id == new.id).and_then(|old| old.progress);
        all.insert(all.partition_point(|other| other.name < new.name), pb::Replica { progress, ..new.clone() });
    }
    if all.len() > REPLICAS_MAX {
        return Err(FsErrno::NoSpc.into());
    }
    txn.put(&keys::replicas(new.volume), &Replicas(pb::Replicas { all }));
    // Backups that follow save the names of the replicas when this key is written.
    txn.put_bytes(&keys::settings(new.volume), settings);
    settle_dropped(txn, new)?;
    Ok(pb::Empty {})
}

/// Forgets the replicas that a restore has dropped, if `new` has their name or their bucket. Any new replica also
/// replaces one that has become the volume's own bucket. Lower feature levels record no restore.
fn settle_dropped(txn: &mut Txn<'_>, new: &pb::Replica) -> Ruling<()> {
    let mut settings = read::settings(txn, new.volume)?;
    let Some(restored) = &mut settings.restored else { return Ok(()) };
    let taken = new.storage.iter().chain(new.storage.as_ref().and(settings.storage.as_ref()));
    restored.dropped_replicas.retain(|name, url| *name != new.name && taken.clone().all(|other| other.url != *url));
    txn.put(&keys::settings(new.volume), &Settings(settings));
    Ok(())
}
