//! Makes a backup every hour, and adds all changes in between within seconds, until it is stopped.
//! Each backup follows the state by itself. The old one goes on until the new one is ready, so no change is missed.

use super::changes::{Arriving, Changes};
use super::store::{Backup, Backups};
use super::{Job, Made, PART_BYTES};
use futures::FutureExt;
use holdfast_blocks::codec::formats::options_of;
use holdfast_blocks::object::rotation::Rotation;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use holdfast_volume::layers::owner::Guard;
use holdfast_volume::layers::rotation;
use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::Streaming;

/// Time between two backups.
const EVERY: Duration = Duration::from_secs(3600);
/// How often changes are written to the bucket.
const INTERVAL: Duration = Duration::from_secs(2);
/// How often the cluster is told how far the backup is. Each note causes a frame.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// The owner of the prefix is looked up once in so many heartbeats.
const OWNER_HEARTBEATS: u64 = 6;
/// After so many times `INTERVAL` without a frame, the node counts as cut off from the cluster.
const SILENT_INTERVALS_MAX: u32 = 15;
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// After a signal, changes are taken until none has come for this time.
const REST_SILENCE: Duration = Duration::from_secs(1);
/// Longest time to take changes after a signal.
pub(super) const REST_MAX: Duration = Duration::from_secs(10);
/// A new backup is due early when the changes are larger than this and than the backup: a restore has to sort them.
const CHANGES_BYTES_MIN: u64 = 64 << 20;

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
        tokio::task::LocalSet::new().run_until(run(self, || Running::start(&follow), stop)).await;
    }

    /// Reports the time until which changes are saved, and looks for another owner. Never returns.
    async fn send_heartbeats(&self, guard: &Guard, saved_until: &Cell<i64>) {
        for count in 1_u64.. {
            // The alert reports heartbeats that stay away.
            let _ = self.note(pb::NoteCustodyOp { followed: Some(saved_until.get()), ..Default::default() }).await;
            tokio::time::sleep(HEARTBEAT).await;
            if count.is_multiple_of(OWNER_HEARTBEATS) {
                // It logs and records a doubt.
                let _ = guard.permit().await;
            }
        }
    }

    pub(super) async fn status_now(&self) -> Result<pb::VolumeStatusReply, ClientError> {
        let ask = pb::VolumeQuery { name: self.settings.name.clone(), without_sessions: true };
        Ok(self.meta.query_unbound(ask).await?.reply)
    }

    /// Returns when the volume has another key, format or bucket. A backup has those of its beginning.
    /// New credentials need no new backup.
    pub(super) async fn until_changed(&self, old: &pb::Storage, rotation: &Rotation) {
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

/// The task's ends of what `Running` has.
pub(super) struct Signals {
    pub ready: oneshot::Sender<Backup>,
    pub due: Arc<Notify>,
    pub stop: Arc<Notify>,
}

/// A backup that follows the state.
struct Running {
    ready: oneshot::Receiver<Backup>,
    due: Arc<Notify>,
    stop: Arc<Notify>,
    task: JoinHandle<Result<(), ClientError>>,
}

impl Running {
    fn start<F: Future<Output = Result<(), ClientError>> + 'static>(follow: impl Fn(Signals) -> F) -> Running {
        let (made, ready) = oneshot::channel();
        let (due, stop) = (Arc::<Notify>::default(), Arc::<Notify>::default());
        let task = tokio::task::spawn_local(follow(Signals { ready: made, due: due.clone(), stop: stop.clone() }));
        Running { ready, due, stop, task }
    }

    /// Returns when all known changes are in the bucket.
    async fn stop(self) {
        self.stop.notify_one();
        say_end(self.task.await);
    }
}

fn say_end(ended: Result<Result<(), ClientError>, tokio::task::JoinError>) {
    match ended {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!("{error}; making a new backup"),
        Err(error) => tracing::warn!(%error, "the task of a backup failed"),
    }
}

async fn run(job: &Job, start: impl Fn() -> Running, stop: impl Future) {
    let mut stop = pin!(stop);
    let mut current: Option<Running> = None;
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
                EVERY
            }
            Err(_) => {
                say_end(next.task.await);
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
async fn until_needed(current: &mut Option<Running>) {
    let Some(running) = current else { return std::future::pending().await };
    tokio::select! {
        ended = &mut running.task => {
            say_end(ended);
            *current = None;
        }
        () = running.due.notified() => {}
    }
}

async fn follow(job: Arc<Job>, Signals { ready, due, stop }: Signals) -> Result<(), ClientError> {
    let status = job.status_now().await?;
    let settings = status.settings.clone().unwrap_or_default();
    let storage = settings.storage.clone().unwrap_or_default();
    let rotation = rotation(&job.meta, &settings.name);
    let backups = Backups::open_rotating(&storage, &job.settings.name, job.keys.clone(), Some(&rotation))?;
    let guard = Guard::open(&job.meta, &settings)?;
    job.prepare(&status, &backups, &guard).await?;
    let Made { backup, changes: mut frames, .. } = job.make(&backups, &guard, &settings, true).await?;
    // The receiver is gone if a signal came.
    let _ = ready.send(backup.clone());
    let mut written = Written::new(&job, &backups, &backup, &due);
    let (mut arriving, mut changes) = (Arriving::default(), Changes::default());
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut changed = pin!(job.until_changed(&storage, &rotation).fuse());
    let mut received_until = backup.made;
    let saved_until = Cell::new(received_until);
    let mut heartbeats = Box::pin(job.send_heartbeats(&guard, &saved_until));
    let mut silent_intervals = 0;
    let ended = loop {
        tokio::select! {
            frame = frames.message() => match frame {
                Ok(Some(frame)) => {
                    silent_intervals = 0;
                    received_until = received_until.max(frame.reached.unwrap_or_default().time_ms / 1000);
                    arriving.take(frame, &mut changes);
                }
                Ok(None) => break Err("the node has ended".to_owned()),
                Err(status) => break Err(status.message().to_owned()),
            },
            _ = ticks.tick() => {
                written.add(&mut changes, job.now()).await?;
                saved_until.set(received_until);
                silent_intervals += u32::from(job.has_custody());
                if silent_intervals > SILENT_INTERVALS_MAX {
                    break Err("the node is silent".to_owned());
                }
            }
            () = &mut heartbeats => {}
            () = &mut changed => due.notify_one(),
            () = stop.notified() => {
                take_rest(&mut frames, arriving, &mut changes).await;
                break Ok(());
            }
        }
        if changes.bytes() >= PART_BYTES {
            written.add(&mut changes, job.now()).await?;
        }
    };
    // Write all known changes, also after an error.
    written.add(&mut changes, job.now()).await?;
    ended.map_err(|why| ClientError::Unavailable(format!("the stream of changes ended: {why}")))
}

/// Takes the changes that are still on their way.
async fn take_rest(frames: &mut Streaming<pb::DumpFrame>, mut arriving: Arriving, changes: &mut Changes) {
    let until = Instant::now() + REST_MAX;
    let mut quiet_at = Instant::now() + REST_SILENCE;
    while Instant::now() < until
        && let Ok(Ok(Some(frame))) = tokio::time::timeout_at(quiet_at, frames.message()).await
    {
        // Positions also come for the changes of other volumes.
        if frame.reached.is_none() {
            quiet_at = Instant::now() + REST_SILENCE;
        }
        arriving.take(frame, changes);
    }
}

/// Counts the changes of a backup that are in the bucket.
pub(super) struct Written<'a> {
    backups: &'a Backups,
    backup: &'a Backup,
    cluster: &'a str,
    due: &'a Notify,
    settings_count: u64,
    count: u64,
    bytes: u64,
}

impl<'a> Written<'a> {
    pub fn new(job: &'a Job, backups: &'a Backups, backup: &'a Backup, due: &'a Notify) -> Written<'a> {
        Written { backups, backup, cluster: &job.cluster, due, settings_count: 1, count: 0, bytes: 0 }
    }

    /// `time`: of the state that the changes lead to.
    pub async fn add(&mut self, changes: &mut Changes, time: i64) -> Result<(), ClientError> {
        if let Some(settings) = changes.settings.take() {
            let settings = pb::BackupSettings { cluster: self.cluster.to_owned(), ..settings };
            self.backups.add_settings(self.backup, (time, self.settings_count), settings).await?;
            self.settings_count += 1;
        }
        if changes.is_empty() {
            return Ok(());
        }
        self.backups.add_changes(self.backup, (time, self.count), changes).await?;
        self.count += 1;
        self.bytes += changes.bytes() as u64;
        if self.bytes > self.backup.bytes.max(CHANGES_BYTES_MIN) {
            self.due.notify_one();
            self.bytes = 0;
        }
        *changes = Changes::default();
        Ok(())
    }
}
