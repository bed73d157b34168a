//! The walks that a mount does for commands, one for each open directory. A task produces the records of a walk, and
//! the command fetches them. The next server of a mount knows no walk, so the command begins another one.
//!
//! Invariant: no user keeps another one from walking. Each has a share of the places, and a walk whose command fetches
//! nothing, as in a pager, gives its place to a new one.

use crate::Fh;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use prost::Message;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

/// Each one has its own read-ahead.
const WALKS_MAX: usize = 8;
const WALKS_OF_USER_MAX: usize = WALKS_MAX / 2;
/// A walk is idle if its command has fetched nothing for so long.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Records that wait for the command.
const RECORDS_MAX: usize = 1024;
/// The records of one reply. They fit into one page, so no reply needs a second ioctl.
const REPLY_BYTES_MAX: usize = 8000;
/// A reply waits so long for more records. Then the command can show its progress, and can be stopped.
const REPLY_WAIT: Duration = Duration::from_millis(250);

/// None: the walk is complete.
type Produced = Option<pb::WalkRecord>;

/// Takes the records of a walk.
pub(crate) struct Records(mpsc::Sender<Produced>);

impl Records {
    /// For a walk that may go far without a record.
    ///
    /// # Errors
    /// As `send`.
    pub fn check_wanted(&self) -> Result<(), ClientError> {
        if self.0.is_closed() { Err(FsErrno::BadF.into()) } else { Ok(()) }
    }

    /// # Errors
    /// EBADF: the command has closed the directory.
    pub async fn send(&self, record: pb::WalkRecord) -> Result<(), ClientError> {
        self.0.send(Some(record)).await.map_err(|_| FsErrno::BadF.into())
    }
}

struct Running {
    produced: mpsc::Receiver<Produced>,
    /// The last reply had no room for it.
    left_over: Option<pb::WalkRecord>,
    taken_count: u64,
}

/// Ends its task when it is dropped.
struct Place {
    uid: u32,
    last_use: Instant,
    running: Arc<tokio::sync::Mutex<Running>>,
    task: AbortHandle,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Default)]
pub(crate) struct TreeWalks(Mutex<HashMap<Fh, Place>>);

fn has_room(places: &HashMap<Fh, Place>, uid: u32) -> bool {
    places.len() < WALKS_MAX && places.values().filter(|place| place.uid == uid).count() < WALKS_OF_USER_MAX
}

impl TreeWalks {
    /// # Errors
    /// EBUSY: the mount or this user has too many walks.
    pub fn begin<F>(&self, fh: Fh, uid: u32, produce: impl FnOnce(Records) -> F) -> Result<(), ClientError>
    where
        F: Future<Output = Result<(), ClientError>> + Send + 'static,
    {
        self.end(fh);
        if !has_room(&self.0.lock(), uid) {
            self.end_idle();
        }
        let mut places = self.0.lock();
        if !has_room(&places, uid) {
            return Err(FsErrno::Busy.into());
        }
        let (sender, produced) = mpsc::channel(RECORDS_MAX);
        let work = produce(Records(sender.clone()));
        let task = task::spawn(async move {
            match work.await {
                Ok(()) => drop(sender.send(None).await),
                Err(error) => tracing::debug!(%error, "a walk for a command has ended early"),
            }
        });
        let running = Arc::new(Running { produced, left_over: None, taken_count: 0 }.into());
        places.insert(fh, Place { uid, last_use: Instant::now(), running, task: task.abort_handle() });
        Ok(())
    }

    pub fn end_idle(&self) {
        self.0.lock().retain(|_, place| place.last_use.elapsed() < IDLE_AFTER);
    }

    fn running(&self, fh: Fh) -> Option<Arc<tokio::sync::Mutex<Running>>> {
        let mut places = self.0.lock();
        let place = places.get_mut(&fh)?;
        place.last_use = Instant::now();
        Some(place.running.clone())
    }

    /// `received_count`: the records that the command has.
    ///
    /// # Errors
    /// ESTALE: there is no such walk, it has failed, or a reply was lost.
    pub async fn take(&self, fh: Fh, received_count: u64) -> Result<pb::WalkReply, ClientError> {
        let running = self.running(fh).ok_or(FsErrno::Stale)?;
        let mut running = running.lock().await;
        if running.taken_count != received_count {
            return Err(FsErrno::Stale.into());
        }
        let deadline = Instant::now() + REPLY_WAIT;
        let mut reply = pb::WalkReply::default();
        let mut bytes = 0;
        loop {
            let record = match running.left_over.take() {
                Some(record) => record,
                None => match timeout_at(deadline, running.produced.recv()).await {
                    Ok(Some(Some(record))) => record,
                    Ok(Some(None)) => {
                        self.end(fh);
                        return Ok(pb::WalkReply { end: true, ..reply });
                    }
                    Ok(None) => return Err(FsErrno::Stale.into()),
                    Err(_) => return Ok(reply),
                },
            };
            bytes += 3 + record.encoded_len();
            if bytes > REPLY_BYTES_MAX {
                running.left_over = Some(record);
                return Ok(reply);
            }
            running.taken_count += 1;
            reply.records.push(record);
        }
    }

    pub fn end(&self, fh: Fh) {
        self.0.lock().remove(&fh);
    }
}
