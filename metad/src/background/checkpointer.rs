//! Makes checkpoints of the state on every node, joins its journals, and cuts its log.

use crate::disk_room::DiskRoom;
use crate::error::MetadError;
use crate::raft::node::RaftNode;
use crate::raft::node::due::{Due, OnDisk};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a failure, such as a full disk.
const RETRY: Duration = Duration::from_secs(15);

/// Space that must stay free beside a new checkpoint, because the log grows meanwhile.
const ROOM_BESIDE: u64 = 16 << 20;

/// Whether the disk has room for the new file. The log must not run into a full disk. A checkpoint counts as a quarter
/// larger than the last one.
fn has_room(due: Due, disk: &OnDisk, room: &DiskRoom) -> bool {
    let bytes = match due {
        Due::Checkpoint => disk.checkpoint_bytes + disk.checkpoint_bytes / 4,
        Due::JoinJournals => disk.journals_bytes / 4,
        Due::RemoveOlderCheckpoint => return true,
    };
    room.free_bytes() >= bytes + ROOM_BESIDE
}

/// Runs until the process ends. The log is cut also while a checkpoint is being written, which takes minutes.
pub async fn run(node: Arc<RaftNode>, room: Arc<DiskRoom>, log_bytes_min: u64) {
    let write = repeat("no checkpoint could be made, so the log keeps growing", || write(&node, &room, log_bytes_min));
    let cut = repeat("the log could not be cut, so it keeps growing", || cut(&node, log_bytes_min));
    tokio::join!(write, cut);
}

async fn repeat<F: Future<Output = Result<(), String>>>(failure: &str, step: impl Fn() -> F) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Err(error) = step().await {
            tracing::error!(error, "{failure}");
            tokio::time::sleep(RETRY).await;
        }
    }
}

async fn write(node: &RaftNode, room: &DiskRoom, log_bytes_min: u64) -> Result<(), String> {
    let told = |error: MetadError| error.one_line();
    let disk = node.on_disk(log_bytes_min).map_err(told)?;
    match disk.due() {
        None => {}
        Some(due) if !has_room(due, &disk, room) => return Err("the disk has no room for it".to_owned()),
        Some(Due::JoinJournals) => node.join_journals().await.map_err(told)?,
        Some(Due::RemoveOlderCheckpoint) => node.remove_older_checkpoint().await.map_err(told)?,
        Some(Due::Checkpoint) => {
            let made = node.checkpoint().await.map_err(told)?;
            let (index, bytes, seconds) = (made.index, made.bytes, made.took.as_secs_f64());
            tracing::info!(index, bytes, seconds, log_bytes = node.log_disk_bytes(), "made a checkpoint");
        }
    }
    Ok(())
}

async fn cut(node: &RaftNode, log_bytes_min: u64) -> Result<(), String> {
    node.cut_log_if_due(log_bytes_min).await.map_err(|error| error.one_line())
}
