//! Sends the state of one volume for a backup, as it was at one log index. A client that follows then gets the changes
//! of each log entry. Any node can send them, so the backup goes on when the leader changes.

use super::dump_state::{FRAME_BYTES, Frame, Sender};
use crate::raft::node::RaftNode;
use crate::raft::state::history::{Change, Follower, Portion};
use crate::store::scratch::ScratchFile;
use bytes::Bytes;
use holdfast_daemon::process::task;
use holdfast_proto::{pb, replicas};
use holdfast_rules::apply::volumes::lasting;
use holdfast_rules::query::backup_settings;
use holdfast_rules::query::verify::describe;
use holdfast_rules::store::{KvCommit, keys, read};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Frames in memory that wait for the client.
const FRAMES_MAX: usize = 4;
/// Changes are gathered for this long before they are sent.
const GATHER: Duration = Duration::from_millis(100);
/// A client holds the changes of one portion in memory until it has them all.
const PORTION_BYTES: usize = 4 << 20;

pub type Dump = ReceiverStream<Frame>;

/// # Errors
/// There is no such volume.
pub async fn start(node: &Arc<RaftNode>, request: pb::DumpRequest) -> Result<Dump, Status> {
    let volume = match node.store().view(|view| read::volume_named(view, &request.volume)) {
        Ok(Some(volume)) => volume,
        Ok(None) => return Err(Status::invalid_argument(format!("there is no volume \"{}\"", request.volume))),
        Err(error) => return Err(Status::internal(error.to_string())),
    };
    let turn = node.dumps.clone().acquire_owned().await.map_err(|error| Status::internal(error.to_string()))?;
    // The follower starts before the state is held, so that no later change is missed.
    let (follower, node) = (request.follow.then(|| node.history.follow()), node.clone());
    let (followed, positions) = (Arc::downgrade(&node), request.positions);
    let (frames, dump) = mpsc::channel(FRAMES_MAX);
    let reading = crate::blocking::spawn_unhurried("dump", move || {
        // A backup is wanted most when the disk is low on space.
        let scratch = ScratchFile::new(node.store().scratch_dir(), 0, &|| true);
        let read =
            node.store().still(0, Duration::ZERO, |view| Sender::read(view, volume, &request, &scratch, &frames));
        drop((turn, node));
        let sent = read.flatten().and_then(Sender::finish);
        (frames, sent)
    });
    let reading = reading.map_err(|error| Status::resource_exhausted(format!("start a thread: {error}")))?;
    task::spawn(async move {
        let Ok((frames, sent)) = reading.await else { return };
        // The client may be gone.
        let _ = match (sent, follower) {
            (Err(error), _) => frames.send(Err(Status::internal(describe(&error)))).await.ok(),
            (Ok(index), Some(follower)) => tell_changes(&followed, follower, volume, index, positions, &frames).await,
            (Ok(_), None) => Some(()),
        };
    });
    Ok(ReceiverStream::new(dump))
}

/// Sends the changes of the volume after a log index, until the volume or the client is gone, or the client lags.
/// None: the client is gone.
async fn tell_changes(
    node: &Weak<RaftNode>,
    mut follower: Follower,
    volume: u32,
    mut index: u64,
    positions: bool,
    frames: &mpsc::Sender<Frame>,
) -> Option<()> {
    loop {
        tokio::select! {
            () = follower.until_after(index) => {}
            () = frames.closed() => return None,
        }
        // Read first, so that the changes have all that was committed before this time.
        let time = node.upgrade().filter(|_| positions).and_then(|node| node.store().view(read::clock).ok());
        let Some(Portion { changes, index: reached, is_all }) = follower.portion(index, PORTION_BYTES) else {
            return frames.send(Err(Status::aborted("the backup has fallen behind: start it again"))).await.ok();
        };
        index = reached;
        // A backup must not follow the removal of its volume, or there would be nothing to restore.
        let removed = (keys::settings(volume).to_bytes(), None);
        let end = changes.iter().position(|change| change.pairs.contains(&removed));
        let changes = &changes[..end.unwrap_or(changes.len())];
        for frame in frames_by_second(volume, changes).into_iter().map(Ok).chain(new_settings(node, volume, changes)) {
            frames.send(frame).await.ok()?;
        }
        if end.is_some() {
            return frames.send(Err(Status::aborted("the volume was removed"))).await.ok();
        }
        if positions {
            let reached = Some(replicas::position(index, time.filter(|_| is_all).map(Into::into).unwrap_or_default()));
            frames.send(Ok(pb::DumpFrame { index, reached, is_end: true, ..Default::default() })).await.ok()?;
        }
        if is_all {
            tokio::time::sleep(GATHER).await;
        }
    }
}

/// A frame with the settings as they are now, if the changes may have touched them.
fn new_settings(node: &Weak<RaftNode>, volume: u32, changes: &[Change]) -> Option<Frame> {
    let mut touched =
        changes.iter().flat_map(|change| change.pairs.iter()).filter_map(|(key, _)| keys::volume_and_kind(key));
    touched.find(|(of, kind)| [volume, keys::CLUSTER].contains(of) && backup_settings::depend_on(*kind))?;
    let index = changes.last()?.index;
    Some(match node.upgrade()?.store().view(|view| backup_settings::of(view, volume)) {
        Ok(settings) => Ok(pb::DumpFrame { index, settings, is_end: true, ..Default::default() }),
        Err(error) => Err(Status::internal(describe(&error))),
    })
}

/// Merges only the changes of one second, so that a backup has the state at the end of each.
fn frames_by_second(volume: u32, changes: &[Change]) -> Vec<pb::DumpFrame> {
    changes.chunk_by(|one, next| one.time == next.time).flat_map(|second| frames_of(volume, second)).collect()
}

/// The newest value of each changed key. Each key is in one frame only. The last frame is marked, because only all
/// frames together are a consistent state.
fn frames_of(volume: u32, changes: &[Change]) -> Vec<pb::DumpFrame> {
    let volume = keys::all_of(volume);
    let mut newest: BTreeMap<&Bytes, &Option<Bytes>> = BTreeMap::new();
    let pairs = changes.iter().flat_map(|change| change.pairs.iter());
    newest.extend(pairs.filter(|(key, _)| key.starts_with(&volume)).map(|(key, value)| (key, value)));
    let index = changes.last().map_or(0, |change| change.index);
    let state_time = changes.last().map_or(0, |change| change.time);
    let empty = pb::DumpFrame { index, state_time, ..Default::default() };
    let mut frames = Vec::new();
    let mut frame = empty.clone();
    let mut bytes = 0;
    for (key, value) in newest {
        bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        match value {
            Some(value) => frame.pairs.extend(lasting::strip(key, value)),
            None => frame.removed.push(key.slice(volume.len()..)),
        }
        if bytes >= FRAME_BYTES {
            bytes = 0;
            frames.push(std::mem::replace(&mut frame, empty.clone()));
        }
    }
    if bytes > 0 {
        frames.push(frame);
    }
    if let Some(last) = frames.last_mut() {
        last.is_end = true;
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn only_the_last_frame_of_what_changed_says_that_it_is() {
        let value = Some(Bytes::from(vec![0; FRAME_BYTES]));
        let pairs = (1..=3).map(|ino| (keys::inode(1, ino).to_bytes(), value.clone()));
        let other = (keys::inode(2, 1).to_bytes(), value.clone());
        let change = Change { index: 7, time: 0, pairs: Arc::new(pairs.chain([other]).collect()) };
        let ends: Vec<bool> = frames_of(1, &[change]).iter().map(|frame| frame.is_end).collect();
        assert_eq!(ends, [false, false, true]);
    }

    #[test]
    fn changes_of_different_seconds_are_not_merged() {
        let pairs = Arc::new(vec![(keys::inode(1, 2).to_bytes(), None)]);
        let changes = [(7, 100), (8, 100), (9, 101)].map(|(index, time)| Change { index, time, pairs: pairs.clone() });
        let frames = frames_by_second(1, &changes);
        let seen: Vec<_> = frames.iter().map(|frame| (frame.index, frame.state_time, frame.is_end)).collect();
        assert_eq!(seen, [(8, 100, true), (9, 101, true)]);
    }
}
