//! Sends the state of one volume for a backup. It is read from a checkpoint, as fast as the client takes it. A client
//! that follows then gets the changes of each log entry. Any node can send them, so the backup goes on when the leader
//! changes.

use crate::raft::node::RaftNode;
use crate::raft::state::history::{Change, Follower};
use crate::store::checkpoint::Reader;
use bytes::Bytes;
use holdfast_proto::pb;
use holdfast_rules::apply::volumes::lasting;
use holdfast_rules::query::readable;
use holdfast_rules::store::codec::Record;
use holdfast_rules::store::records::{Counters, VolumeRef};
use holdfast_rules::store::{KvCommit, keys, read};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{self, error::SendError};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// A frame is sent when it has this many bytes.
const FRAME_BYTES: usize = 256 << 10;
/// Frames in memory that wait for the client.
const FRAMES_MAX: usize = 4;
/// Changes are gathered for this long before they are sent.
const GATHER: Duration = Duration::from_millis(100);

type Frame = Result<pb::DumpFrame, Status>;
pub type Dump = ReceiverStream<Frame>;

/// # Errors
/// There is no such volume, or no checkpoint could be made.
pub async fn start(node: &Arc<RaftNode>, request: pb::DumpRequest) -> Result<Dump, Status> {
    let volume = match node.store().view(|view| read::volume_named(view, &request.volume)) {
        Ok(Some(volume)) => volume,
        Ok(None) => return Err(Status::invalid_argument(format!("there is no volume \"{}\"", request.volume))),
        Err(error) => return Err(Status::internal(error.to_string())),
    };
    // The follower starts before the checkpoint is made, so that no later change is missed.
    let follower = request.follow.then(|| node.history.follow());
    let made = node.checkpoint().await.map_err(|error| Status::internal(error.one_line()))?;
    let path = node.store().checkpoints().path_of(made.index);
    let (frames, dump) = mpsc::channel(FRAMES_MAX);
    let reading = crate::blocking::spawn_unhurried("dump", move || {
        let read = read_all(&path, &request, &frames);
        (frames, read)
    });
    let reading = reading.map_err(|error| Status::resource_exhausted(format!("start a thread: {error}")))?;
    tokio::spawn(async move {
        let Ok((frames, read)) = reading.await else { return };
        // The client may be gone.
        let _ = match (read, follower) {
            (Err(error), _) => frames.send(Err(Status::internal(format!("read a checkpoint: {error}")))).await,
            (Ok(()), Some(follower)) => tell_changes(follower, volume, made.index, &frames).await,
            (Ok(()), None) => Ok(()),
        };
    });
    Ok(ReceiverStream::new(dump))
}

/// Sends the changes of the volume after a log index, until the client is gone or falls behind.
async fn tell_changes(
    mut follower: Follower,
    volume: u32,
    mut index: u64,
    frames: &mpsc::Sender<Frame>,
) -> Result<(), SendError<Frame>> {
    loop {
        let changes = tokio::select! {
            changes = follower.after(index) => changes,
            () = frames.closed() => return Ok(()),
        };
        let Some(changes) = changes else {
            return frames.send(Err(Status::aborted("the backup has fallen behind: start it again"))).await;
        };
        index = changes.last().map_or(index, |change| change.index);
        for frame in frames_of(volume, &changes) {
            frames.send(Ok(frame)).await?;
        }
        tokio::time::sleep(GATHER).await;
    }
}

/// The newest value of each changed key. Each key is in one frame only. The last frame is marked, because only all
/// frames together are a consistent state.
fn frames_of(volume: u32, changes: &[Change]) -> Vec<pb::DumpFrame> {
    let volume = keys::all_of(volume);
    let mut newest: BTreeMap<&Bytes, &Option<Bytes>> = BTreeMap::new();
    let pairs = changes.iter().flat_map(|change| change.pairs.iter());
    newest.extend(pairs.filter(|(key, _)| key.starts_with(&volume)).map(|(key, value)| (key, value)));
    let index = changes.last().map_or(0, |change| change.index);
    let mut frames = Vec::new();
    let mut frame = pb::DumpFrame { index, ..Default::default() };
    let mut bytes = 0;
    for (key, value) in newest {
        bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        match value {
            Some(value) => frame.pairs.extend(lasting::strip(key, value)),
            None => frame.removed.push(key.slice(volume.len()..)),
        }
        if bytes >= FRAME_BYTES {
            bytes = 0;
            frames.push(std::mem::replace(&mut frame, pb::DumpFrame { index, ..Default::default() }));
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

fn read_all(path: &Path, request: &pb::DumpRequest, frames: &mpsc::Sender<Frame>) -> io::Result<()> {
    // An open file stays readable after newer checkpoints have replaced it.
    let file = File::open(path)?;
    if request.readable {
        // `holdfast load` has to know which slices are shared before it sees their pieces.
        read_part(&file, request, frames, true)?;
    }
    read_part(&file, request, frames, false)
}

/// Sends the records that say which slices are shared, or all others. The keys of the cluster come first, and name the
/// volume's number.
fn read_part(file: &File, request: &pb::DumpRequest, frames: &mpsc::Sender<Frame>, shared: bool) -> io::Result<()> {
    let mut reader = Reader::open(file)?;
    let damaged = |what: &dyn std::fmt::Display| io::Error::new(io::ErrorKind::InvalidData, what.to_string());
    let (counters, named) = (keys::counters(), keys::volume_name(&request.volume));
    let (mut volume, mut bytes) = (None, 0);
    let mut frame = pb::DumpFrame { index: reader.head.index, ..Default::default() };
    let send = |frame| crate::blocking::send(frames, Ok(frame));
    while let Some((key, value)) = reader.next_pair()? {
        if key[..] == counters[..] {
            frame.next_session = Counters::decode(&value).map_err(|error| damaged(&error))?.next_session;
        } else if key[..] == named[..] {
            volume = Some(keys::all_of(VolumeRef::decode(&value).map_err(|error| damaged(&error))?.0));
        }
        let Some(volume) = &volume else { continue };
        if key.starts_with(volume) {
            let is_shared = keys::volume_and_kind(&key).is_some_and(|(_, kind)| kind == keys::kind::SLICE_REFS);
            if request.readable && is_shared != shared {
                continue;
            }
            bytes += key.len() + value.len();
            match request.readable {
                true => frame.records.extend(readable::record(&key, &value).map_err(|error| damaged(&error))?),
                false => frame.pairs.extend(lasting::strip(&key, &value)),
            }
        } else if key[..] > volume[..] {
            break;
        }
        if bytes >= FRAME_BYTES {
            bytes = 0;
            let (index, next_session) = (frame.index, frame.next_session);
            send(std::mem::replace(&mut frame, pb::DumpFrame { index, next_session, ..Default::default() }))?;
        }
    }
    match volume {
        Some(_) => send(pb::DumpFrame { is_end: !shared, ..frame }),
        None => Err(damaged(&"the volume is not there")),
    }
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
        let change = Change { index: 7, pairs: Arc::new(pairs.chain([other]).collect()) };
        let ends: Vec<bool> = frames_of(1, &[change]).iter().map(|frame| frame.is_end).collect();
        assert_eq!(ends, [false, false, true]);
    }
}
