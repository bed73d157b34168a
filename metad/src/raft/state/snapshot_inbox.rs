//! Receives checkpoints from the leader. A transfer that broke off goes on after its last whole block, even after a
//! restart: the checkpoint of one index is the same file on every node.

use super::snapshot::{SnapshotFile, decode_meta};
use crate::error::Fatal;
use crate::raft::types::SnapshotMeta;
use crate::store::{checkpoint, freeing, run};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::pb::RaftFrame;
use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, MutexGuard};
use tonic::{Status, Streaming};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub struct SnapshotInbox {
    dir: PathBuf,
    /// One transfer at a time.
    turn: Mutex<()>,
    fatal: Fatal,
}

// `Fatal` changes in one step. Without this, the public type would lose the trait.
impl std::panic::UnwindSafe for SnapshotInbox {}

impl SnapshotInbox {
    pub fn new(dir: &Path) -> SnapshotInbox {
        SnapshotInbox { dir: dir.to_owned(), turn: Mutex::default(), fatal: Fatal::default() }
    }

    /// Stops the node if its disk cannot take a checkpoint. Without one, the node would never catch up.
    pub(crate) fn stopping(self, fatal: Fatal) -> SnapshotInbox {
        SnapshotInbox { fatal, ..self }
    }

    fn failed(&self, error: impl std::error::Error) -> Status {
        self.fatal.raise_if_of_disk("receive a checkpoint", &error);
        Status::internal(error.to_string())
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        crate::blocking::spawn(work).await.map_err(|error| self.failed(error))?.map_err(|error| self.failed(error))
    }

    fn turn(&self) -> Result<MutexGuard<'_, ()>, Status> {
        self.turn.try_lock().map_err(|_| Status::unavailable("another transfer of a checkpoint is under way"))
    }

    fn path(&self, meta: &SnapshotMeta, body_bytes: u64) -> PathBuf {
        let index = meta.last_log_id.map_or(0, |id| id.index);
        self.dir.join(format!("receive-{index:020}-{body_bytes}.part"))
    }

    /// Returns how many good bytes of this checkpoint are here. Removes parts of other checkpoints.
    ///
    /// # Errors
    /// Unavailable: another one is arriving. Internal: the disk failed.
    pub(crate) async fn offered(&self, meta: &SnapshotMeta, body_bytes: u64) -> Result<u64, Status> {
        let _turn = self.turn()?;
        let (dir, path) = (self.dir.clone(), self.path(meta, body_bytes));
        self.blocking(move || {
            remove_others(&dir, &path)?;
            let file = match OpenOptions::new().read(true).write(true).open(&path) {
                Ok(file) => file,
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
                Err(error) => return Err(error),
            };
            let good = checkpoint::good_bytes(&file)?.min(body_bytes);
            file.set_len(good)?;
            Ok(good)
        })
        .await
    }

    /// Receives the rest of the checkpoint, and returns it whole, verified and synced.
    ///
    /// # Errors
    /// DataLoss: it is not what was announced, and the next transfer starts over. After other errors the next transfer
    /// goes on from here.
    pub async fn receive(
        &self,
        meta: &SnapshotMeta,
        body_bytes: u64,
        frames: &mut Streaming<RaftFrame>,
    ) -> Result<SnapshotFile, Status> {
        let _turn = self.turn()?;
        let path = self.path(meta, body_bytes);
        let mut file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&path)
            .map_err(|error| self.failed(error))?;
        let mut bytes = file.seek(SeekFrom::End(0)).map_err(|error| self.failed(error))?;
        let mut told = Instant::now();
        tracing::info!(bytes, of = body_bytes, "receives a checkpoint");
        while let Some(frame) = frames.message().await? {
            let from = bytes;
            bytes += frame.data.len() as u64;
            if bytes > body_bytes {
                discard(&path);
                return Err(Status::data_loss("the checkpoint is longer than announced"));
            }
            let mut file = file.try_clone().map_err(|error| self.failed(error))?;
            // Written back piece by piece, so that other writes to this disk do not wait for one large sync at the end.
            self.blocking(move || {
                file.write_all(&frame.data)?;
                run::write_back(&file, from, bytes)
            })
            .await?;
            crash_point(Point::InboxWritten);
            if told.elapsed() > PROGRESS_INTERVAL {
                told = Instant::now();
                tracing::info!(bytes, of = body_bytes, "receives a checkpoint");
            }
        }
        if bytes != body_bytes {
            return Err(Status::unavailable("the checkpoint broke off"));
        }
        self.check(meta, path, file).await
    }

    async fn check(&self, meta: &SnapshotMeta, path: PathBuf, file: File) -> Result<SnapshotFile, Status> {
        let synced = file.try_clone().map_err(|error| self.failed(error))?;
        let found = self.blocking(move || {
            synced.sync_all()?;
            crash_point(Point::InboxSynced);
            Ok(checkpoint::verify(&synced).and_then(decode_meta).inspect(|_| crash_point(Point::InboxVerified)))
        });
        match found.await? {
            Ok(found) if found == *meta => SnapshotFile::open(&path)
                .map(|snapshot| SnapshotFile { received: Some(path), ..snapshot })
                .map_err(|error| self.failed(error)),
            wrong => {
                discard(&path);
                let why = wrong.map_or_else(|error| error.to_string(), |_| "it belongs to another state".to_owned());
                tracing::warn!(why, "a received checkpoint is damaged, and the leader has to send it again");
                Err(Status::data_loss(format!("the received checkpoint is damaged: {why}")))
            }
        }
    }
}

/// If this fails, the next offer removes the file.
fn discard(path: &Path) {
    if let Err(error) = freeing::remove(path) {
        tracing::warn!(%error, path = %path.display(), "remove a damaged checkpoint");
    }
}

fn remove_others(dir: &Path, keep: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.starts_with("receive-") && path != keep {
            freeing::remove(&path)?;
        }
    }
    Ok(())
}
