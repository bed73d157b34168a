//! Makes a backup every hour, and adds all changes in between within seconds, until it is stopped.
//! Each backup follows the state by itself. The old one goes on until the new one is ready, so no change is missed.

use super::changes::Changes;
use super::store::{Backup, Backups};
use super::stream::{self, ChangeWriter, Destination};
use super::{Job, NewBackup, followed};
use holdfast_blocks::codec::formats::options_of;
use holdfast_blocks::object::rotation::Rotation;
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, LogPosition};
use holdfast_volume::layers::owner::Guard;
use holdfast_volume::layers::rotation;
use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

/// Time between two backups.
const BACKUP_INTERVAL: Duration = Duration::from_secs(3600);
/// How often the cluster is told how far the backup is. Each heartbeat causes a frame.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// The owner of the prefix is looked up once in so many heartbeats.
const OWNER_HEARTBEATS: u64 = 6;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

impl Job {
    /// Runs until `stop` is ready, and then writes the changes that are on their way.
    pub async fn follow(self, stop: impl Future) {
        let job = Arc::new(self);
        job.run(|signals| follow(job.clone(), signals), stop).await;
    }

    /// Runs one task of `follow` after the other, each with its backup.
    pub(super) async fn run<F>(&self, follow: impl Fn(Signals) -> F, stop: impl Future)
    where
        F: Future<Output = Result<(), ClientError>> + 'static,
    {
        tokio::task::LocalSet::new().run_until(run(self, || BackupTask::start(&follow), stop)).await;
    }

    pub(super) async fn status_now(&self) -> Result<pb::VolumeStatusReply, ClientError> {
        let ask = pb::VolumeQuery { name: self.settings.name.clone(), without_sessions: true };
        Ok(self.meta.query_unbound(ask).await?.reply)
    }

    /// Returns when the volume has another key, format or bucket. A backup has those of its beginning.
    /// New credentials need no new backup.
    pub(super) async fn until_storage_changed(&self, old: &pb::Storage, rotation: &Rotation) {
        loop {
            tokio::time::sleep(RETRY_PAUSE).await;
            let new = self.status_now().await.ok().and_then(|status| status.settings?.storage);
            new.iter().for_each(|new| rotation.take(new));
            if new.is_some_and(|new| new.url != old.url || options_of(&new) != options_of(old)) {
                return;
            }
        }
    }
}

/// The channels between the task of one backup and the loop that starts such tasks.
pub(super) struct Signals {
    /// The task reports its full backup here, and then follows the changes.
    pub ready: oneshot::Sender<Backup>,
    /// The task requests the next full backup early.
    pub due: Arc<Notify>,
    /// The task is told to write its last changes, and to end.
    pub stop: Arc<Notify>,
}

/// The task of one backup, with the other ends of its `Signals`.
struct BackupTask {
    ready: oneshot::Receiver<Backup>,
    due: Arc<Notify>,
    stop: Arc<Notify>,
    task: JoinHandle<Result<(), ClientError>>,
}

impl BackupTask {
    fn start<F: Future<Output = Result<(), ClientError>> + 'static>(follow: impl Fn(Signals) -> F) -> BackupTask {
        let (made, ready) = oneshot::channel();
        let due = Arc::<Notify>::default();
        let stop = Arc::<Notify>::default();
        let task = tokio::task::spawn_local(follow(Signals { ready: made, due: due.clone(), stop: stop.clone() }));
        BackupTask { ready, due, stop, task }
    }

    /// Returns when all known changes are in the bucket.
    async fn stop(self) {
        self.stop.notify_one();
        log_exit(self.task.await);
    }
}

fn log_exit(ended: Result<Result<(), ClientError>, tokio::task::JoinError>) {
    match ended {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!("{error}; making a new backup"),
        Err(error) => tracing::warn!(%error, "the task of a backup failed"),
    }
}

async fn run(job: &Job, start: impl Fn() -> BackupTask, stop: impl Future) {
    let mut stop = pin!(stop);
    let mut current: Option<BackupTask> = None;
    loop {
        let mut next = start();
        let made = tokio::select! {
            made = &mut next.ready => made,
            _ = &mut stop => {
                next.task.abort();
                break;
            }
        };
        let pause = match made {
            Ok(made) => {
                job.operator.tell(&format!("backup of {}; following all changes", made.made()));
                if let Some(before) = current.replace(next) {
                    before.stop().await;
                }
                BACKUP_INTERVAL
            }
            Err(_) => {
                log_exit(next.task.await);
                RETRY_PAUSE
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = until_needed(&mut current) => tokio::time::sleep(RETRY_PAUSE).await,
            _ = &mut stop => break,
        }
    }
    if let Some(last) = current {
        last.stop().await;
    }
}

/// Returns when the current backup has ended, or has so many changes that a new one is due.
async fn until_needed(current: &mut Option<BackupTask>) {
    let Some(running) = current else { return std::future::pending().await };
    tokio::select! {
        ended = &mut running.task => {
            log_exit(ended);
            *current = None;
        }
        () = running.due.notified() => {}
    }
}

/// Makes one full backup in the primary bucket, and appends changes to it.
async fn follow(job: Arc<Job>, Signals { ready, due, stop }: Signals) -> Result<(), ClientError> {
    let status = job.status_now().await?;
    let settings = status.settings.clone().unwrap_or_default();
    let storage = settings.storage.clone().unwrap_or_default();
    let rotation = rotation(&job.meta, &settings.name);
    let backups = Backups::open_rotating(&storage, &job.settings.name, job.keys.clone(), Some(&rotation))?;
    let guard = Guard::open(&job.meta, &settings)?;
    job.prepare(&status, &backups, &guard).await?;
    let NewBackup { backup, changes: frames, .. } = job.make(&backups, &guard, &settings, true).await?;
    // The receiver is gone if a signal came.
    let _ = ready.send(backup.clone());
    let primary = Primary {
        job: &job,
        guard,
        storage,
        rotation,
        due: &due,
        saved_until: Cell::new(backup.made),
        appended: Notify::new(),
    };
    let start = LogPosition { index: backup.log_index, time_ms: backup.made * 1000 };
    let writer = ChangeWriter::new(&job, &backups, &backup, &due);
    tokio::select! {
        ended = stream::follow(&primary, frames, start, writer, &stop) => ended,
        () = followed::until_deleted(&backups, &backup, &primary.appended) => {
            Err(ClientError::Failed(format!("the backup of {} was deleted while it received changes", backup.made())))
        }
    }
}

/// The volume's own bucket, as the destination of its changes.
struct Primary<'a> {
    job: &'a Job,
    guard: Guard,
    /// The bucket, key and format when the backup began.
    storage: pb::Storage,
    rotation: Arc<Rotation>,
    /// Requests a new full backup.
    due: &'a Notify,
    /// The bucket has all changes until this time, in seconds since 1970.
    saved_until: Cell<i64>,
    /// Notified after each write of changes.
    appended: Notify,
}

impl Primary<'_> {
    /// Reports the time until which changes are saved, and looks for another owner. Never returns.
    async fn send_heartbeats(&self) {
        for count in 1_u64.. {
            let heartbeat = pb::NoteCustodyOp { followed: Some(self.saved_until.get()), ..Default::default() };
            // An alert reports missing heartbeats.
            let _ = self.job.update_custody(heartbeat).await;
            tokio::time::sleep(HEARTBEAT).await;
            if count.is_multiple_of(OWNER_HEARTBEATS) {
                // The guard itself logs and records a dispute.
                let _ = self.guard.permit().await;
            }
        }
    }
}

impl Destination for Primary<'_> {
    const WRITE_INTERVAL: Duration = Duration::from_secs(2);

    fn silence_timeout(&self) -> Option<Duration> {
        self.job.has_custody().then_some(3 * HEARTBEAT)
    }

    async fn save(
        &self,
        writer: &mut ChangeWriter<'_>,
        changes: Changes,
        reached: LogPosition,
    ) -> Result<(), ClientError> {
        let has_changes = !changes.is_empty();
        writer.append(changes, self.job.now()).await?;
        if has_changes {
            self.appended.notify_one();
        }
        self.saved_until.set(reached.time_ms / 1000);
        Ok(())
    }

    async fn run_background(&self) {
        let watch_settings = async {
            self.job.until_storage_changed(&self.storage, &self.rotation).await;
            self.due.notify_one();
        };
        tokio::join!(watch_settings, self.send_heartbeats());
    }
}
