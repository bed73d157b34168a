//! The walks that a mount does for commands, one for each open directory. A task produces the records of a walk, and
//! the command fetches them. The next server of a mount knows no walk, so the command begins another one.

use crate::Fh;
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use prost::Message;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};

/// Each one has its own read-ahead.
const WALKS_MAX: usize = 8;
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
    /// The task has it too, because it ends only at its next record.
    _place: Arc<OwnedSemaphorePermit>,
}

pub(crate) struct TreeWalks {
    places: Arc<Semaphore>,
    running: Mutex<HashMap<Fh, Arc<tokio::sync::Mutex<Running>>>>,
}

impl TreeWalks {
    pub fn new() -> TreeWalks {
        TreeWalks { places: Arc::new(Semaphore::new(WALKS_MAX)), running: Mutex::default() }
    }

    /// # Errors
    /// EBUSY: the mount has too many walks.
    pub fn begin<F>(&self, fh: Fh, produce: impl FnOnce(Records) -> F) -> Result<(), ClientError>
    where
        F: Future<Output = Result<(), ClientError>> + Send + 'static,
    {
        let place = Arc::new(self.places.clone().try_acquire_owned().map_err(|_| FsErrno::Busy)?);
        let (sender, produced) = mpsc::channel(RECORDS_MAX);
        let running = Running { produced, left_over: None, taken_count: 0, _place: place.clone() };
        self.running.lock().insert(fh, Arc::new(running.into()));
        let work = produce(Records(sender.clone()));
        task::spawn(async move {
            match work.await {
                Ok(()) => drop(sender.send(None).await),
                Err(error) => tracing::debug!(%error, "a walk for a command has ended early"),
            }
            drop(place);
        });
        Ok(())
    }

    /// `received_count`: the records that the command has.
    ///
    /// # Errors
    /// ESTALE: there is no such walk, it has failed, or a reply was lost.
    pub async fn take(&self, fh: Fh, received_count: u64) -> Result<pb::WalkReply, ClientError> {
        let running = self.running.lock().get(&fh).cloned().ok_or(FsErrno::Stale)?;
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
                    Ok(Some(None)) => return Ok(pb::WalkReply { end: true, ..reply }),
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
        self.running.lock().remove(&fh);
    }
}
