//! `metad --recover`: makes the last remaining node the only member of a new cluster, after most nodes were lost for
//! good. Empty nodes can then join it. The new cluster gets a new id, so that old nodes and their clients cannot mix
//! with it if they come back. The lost nodes may have gone further, so none of their objects is replaced or deleted.

use crate::config::Config;
use crate::error::MetadError;
use crate::identity::{ClusterId, Identity};
use crate::raft::node::recovery::{Knowledge, Remains};
use holdfast_daemon::process::random;
use holdfast_proto::date::rfc3339;
use holdfast_proto::limits::BLOCK_BYTES_MIN;
use holdfast_proto::ownership::SESSIONS_SKIPPED;
use holdfast_proto::pb::{self, mutation::Op};
use std::time::UNIX_EPOCH;

/// Session numbers that the lost nodes may have used: this node may have missed several restores and loads.
const SESSIONS_MISSED: u64 = 8 * SESSIONS_SKIPPED;

/// Prints what would be lost. Changes something only if `confirmed`.
///
/// # Errors
/// This node cannot be recovered from, or the disk failed.
pub async fn run(config: &Config, confirmed: bool) -> Result<(), MetadError> {
    let dir = config.data_dir.display();
    let mut identity = Identity::open(&config.data_dir, config.id)?;
    if identity.cluster().is_none() {
        return Err(MetadError::Config(format!(
            "{dir} has nothing of a cluster: run --recover on a node that was a member"
        )));
    }
    if identity.admission_pending() {
        let why = "this node had joined shortly before, and may lack data that the others had";
        return Err(MetadError::Config(format!(
            "{why}: recover another node, or use `holdfast restore` with a backup"
        )));
    }
    let mut remains = Remains::open(&config.data_dir)?;
    let newest = remains.last_change()?.map_or_else(|| "an unknown time".to_owned(), rfc3339);
    println!("The last change on node {} was made at {newest}.", config.id);
    println!("If another remaining node has a newer one, recover that node. What only the lost nodes had is lost.");
    let known = remains.knowledge()?;
    name_backups(&known);
    if !confirmed {
        println!("Nothing was changed. The same command with --yes makes node {} the only member.", config.id);
        return Ok(());
    }
    // The new id comes first. With the old id, a node that is alone could mix with old nodes that come back.
    let cluster = ClusterId::random();
    identity.set_cluster(cluster, false)?;
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as i64;
    remains.make_alone(&first_entry(&known, now, random::number()), config.id, &config.advertise).await?;
    println!("Node {} is the only member of the new cluster {cluster}. Next:", config.id);
    println!("  1. Start it, and wait until `holdfast cluster status` shows that it leads.");
    println!("  2. Invite new nodes, or start the old ones with empty data directories, one after the other.");
    println!("     Together, they would create an empty cluster if this node did not answer in time.");
    println!("  3. Run `holdfast fsck` on each volume. It says if a backup is newer than this node.");
    println!("  4. Repeat later revocations, and changes of grants and settings. Restart all mounts and backups.");
    Ok(())
}

/// A node never reads a bucket, so it names the commands that do.
fn name_backups(known: &Knowledge) {
    if !known.volumes.is_empty() {
        println!("A backup may be newer than this node, and stays usable. These commands need no cluster:");
    }
    for (name, pb::Storage { kind, url, options, .. }) in &known.volumes {
        let region = options.get("region").map(|region| format!(" --region {region}")).unwrap_or_default();
        println!("  holdfast backup {name} --list --storage {kind} --bucket {url}{region}");
    }
}

/// Skips session numbers, which are part of object names and keystreams, and keeps all objects for unknown backups.
/// `chance` parts two recoveries from the same state. The entry has only operations that every feature level knows.
fn first_entry(known: &Knowledge, now: i64, chance: u64) -> pb::LogEntry {
    let left = u64::from(u32::MAX).saturating_sub(known.next_session);
    let next_session = known.next_session + (SESSIONS_MISSED + chance % SESSIONS_MISSED).min(left / 2);
    // Only a restore raises the counter. This one ends after its first step.
    let name = format!("recovery-{chance:x}");
    let settings = Some(Box::new(pb::VolumeSettings {
        name: name.clone(),
        uuid: vec![0; 16].into(),
        storage: Some(pb::Storage::default()),
        block_size: BLOCK_BYTES_MIN,
        ..Default::default()
    }));
    let skip = [
        Op::RestoreVolume(pb::RestoreVolumeOp { settings, next_session, ..Default::default() }),
        Op::RemoveVolume(pb::RemoveVolumeOp { name, ..Default::default() }),
    ];
    let recovery = pb::Recovery { recovered: now, last_change: known.last_change, log_index: known.log_index };
    let keep = |name| Op::NoteBackup(pb::NoteBackupOp { name, recovery: Some(recovery.into()), ..Default::default() });
    let ops = skip.into_iter().chain(known.volumes.keys().cloned().map(keep));
    let mutations = ops.map(|op| pb::Mutation { op: Some(op), ..Default::default() }).collect();
    pb::LogEntry { time: Some(pb::TimeSpec { sec: now, nsec: 0 }), mutations, ..Default::default() }
}
