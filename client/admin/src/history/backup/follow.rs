//! Makes a backup after each hour with changes, and appends all changes in between, until it is stopped.
//! Each backup follows the state by itself. The old one goes on until the new one is ready, so no change is missed.

use super::changes::Changes;
use super::prune::{LastPruning, note_of};
use super::release::Release;
use super::store::{Backup, Backups, MANIFEST};
use super::stream::{self, ChangeWriter, Destination};
use super::unfinished::Bucket;
use super::{Job, NewBackup};
use holdfast_blocks::codec::formats::options_of;
use holdfast_blocks::object::ObjectError;
use holdfast_blocks::object::rotation::Rotation;
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, LogPosition, ProbeStep};
use holdfast_proto::probes;
use holdfast_volume::layers::owner::Guard;
use holdfast_volume::layers::rotation;
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinHandle;

/// How often the cluster is told how far the backup is. Each heartbeat causes a frame.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// The owner of the prefix is looked up once in so many heartbeats.
const OWNER_HEARTBEATS: u64 = 6;
/// Least time between two checks that the backup exists, unless another job has pruned.
const EXISTENCE_PAUSE: Duration = Duration::from_secs(300);
/// A job that is stopped waits so long for the cluster to take a heartbeat.
const LAST_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

impl Job {
    /// Runs until `stop` is ready, and then writes the changes that are on their way.
    pub async fn follow(self, stop: impl Future) {
        let job = Arc::new(self);
        // A release may take hours, so it runs beside the backups.
        let (releases, mut pending) = mpsc::channel(1);
        let release_all = async {
            while let Some(release) = pending.recv().await {
                job.release(release).await;
            }
        };
        tokio::select! {
            () = job.run(|signals| follow(job.clone(), signals, releases.clone()), stop) => {}
            () = release_all => {}
        }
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
            let Some(settings) = self.status_now().await.ok().and_then(|status| status.settings) else { continue };
            if self.keys.current().is_empty() && settings.derived_key.is_some() {
                return;
            }
            let new = settings.storage;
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
    /// The task requests the next full backup.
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
                Duration::MAX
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

/// Returns when the current backup has ended, or a new one is due.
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
async fn follow(
    job: Arc<Job>,
    Signals { ready, due, stop }: Signals,
    releases: mpsc::Sender<Release>,
) -> Result<(), ClientError> {
    let status = job.status_now().await?;
    let settings = status.settings.clone().unwrap_or_default();
    let storage = settings.storage.clone().unwrap_or_default();
    let rotation = rotation(&job.meta, &settings.name);
    let backups =
        Backups::open_rotating(&storage, &job.settings.name, job.keys.for_backup(&settings)?, Some(&rotation))?;
    let guard = Guard::open(&job.meta, &settings)?;
    job.prepare(&status, &backups, &guard).await?;
    let NewBackup { backup, changes: frames, release, pruning, .. } =
        job.make(&backups, &guard, &settings, true).await?;
    // The receiver is gone if a signal came.
    let _ = ready.send(backup.clone());
    let primary = Primary {
        job: &job,
        backups: &backups,
        backup: &backup,
        releases,
        pruning: RefCell::new(pruning),
        guard,
        storage,
        rotation,
        due: &due,
        saved_until: Cell::new(backup.made),
        newest_state: Cell::new(backup.made),
        has_appended: Cell::new(false),
        report_now: Notify::new(),
    };
    primary.queue(release);
    let start = LogPosition { index: backup.log_index, time_ms: backup.made * 1000 };
    let writer = ChangeWriter::new(&job, &backups, &backup, &due, settings.backup_interval_s);
    tokio::select! {
        ended = stream::follow(&primary, frames, start, writer, &stop) => {
            ended?;
            let _ = tokio::time::timeout(RETRY_PAUSE, primary.report_last_changes()).await;
            Ok(())
        }
        fate = primary.until_lost() => {
            Err(ClientError::Failed(format!("the backup of {} was {fate} while it received changes", backup.made())))
        }
    }
}

/// The volume's own bucket, as the destination of its changes.
struct Primary<'a> {
    job: &'a Job,
    backups: &'a Backups,
    backup: &'a Backup,
    releases: mpsc::Sender<Release>,
    pruning: RefCell<LastPruning>,
    guard: Guard,
    /// The bucket, key and format when the backup began.
    storage: pb::Storage,
    rotation: Arc<Rotation>,
    /// Requests a new full backup.
    due: &'a Notify,
    /// The bucket has all changes until this time, in seconds since 1970.
    saved_until: Cell<i64>,
    /// The time in the name of the last object with changes.
    newest_state: Cell<i64>,
    /// Changes were written since the last check that the backup exists.
    has_appended: Cell<bool>,
    /// Requests a heartbeat before the next regular one.
    report_now: Notify,
}

impl Primary<'_> {
    fn queue(&self, release: Option<Release>) {
        if let Some(release) = release {
            // While an earlier one waits, the next pruning finds these slices again.
            let _ = self.releases.try_send(release);
        }
    }

    /// Returns when a probe has found the backup damaged, or it has lost its manifest. Clients up to version 0.6 prune
    /// it, after they have told the cluster of their own backup. Only such a note, a write or a failed probe causes a
    /// request.
    async fn until_lost(&self) -> &'static str {
        let Primary { backups, backup, .. } = self;
        let manifest = format!("{}/{MANIFEST}", backup.name());
        let mut newest_index = backup.log_index;
        let mut next_check = Instant::now();
        let mut is_suspect = false;
        loop {
            tokio::time::sleep(RETRY_PAUSE).await;
            let is_due = is_suspect || (self.has_appended.get() && Instant::now() >= next_check);
            if is_due {
                if matches!(backups.store.head(&manifest).await, Err(ObjectError::NotFound(_))) {
                    return "deleted";
                }
                // The other job may still be pruning, so the next write is checked too.
                next_check = Instant::now() + if is_suspect { Duration::ZERO } else { EXISTENCE_PAUSE };
                self.has_appended.set(false);
            }
            let status = self.job.status_now().await.unwrap_or_default();
            let verified = status.upkeep.as_ref().and_then(|upkeep| upkeep.verified);
            if verified.is_some_and(|verified| verified.is_damaged && verified.backup == backup.made) {
                return "damaged";
            }
            let noted_index = status.custody.as_ref().map_or(newest_index, |custody| custody.newest_backup_index);
            let probe = probes::recent(&status, self.job.now());
            is_suspect =
                noted_index != newest_index || probe.is_some_and(|it| probes::has_failed(it, ProbeStep::Backup));
            newest_index = noted_index;
        }
    }

    /// Lets checks notice the loss of the last changes, and tells readers that they need not wait for them. The job's
    /// next backup may have pruned this one already.
    async fn report_last_changes(&self) -> Result<(), ClientError> {
        let Primary { backups, backup, .. } = self;
        backups.store.head(&format!("{}/{MANIFEST}", backup.name())).await?;
        self.send_heartbeat().await
    }

    async fn send_heartbeat(&self) -> Result<(), ClientError> {
        let followed = Some(self.saved_until.get());
        let newest_state = Some(self.newest_state.get());
        self.job.update_custody(pb::NoteCustodyOp { followed, newest_state, ..Default::default() }).await
    }

    /// Reports saved changes at once, because `undo` may be waiting for them. Never returns.
    async fn report_changes(&self) {
        loop {
            self.report_now.notified().await;
            let _ = self.send_heartbeat().await;
        }
    }

    /// Reports the time until which changes are saved, and looks for another owner. Never returns.
    async fn send_heartbeats(&self) {
        for count in (1..=OWNER_HEARTBEATS).cycle() {
            // An alert reports missing heartbeats.
            let _ = self.send_heartbeat().await;
            tokio::time::sleep(HEARTBEAT).await;
            if count == OWNER_HEARTBEATS {
                // The guard itself logs and records a dispute.
                let _ = self.guard.permit().await;
            }
        }
    }
}

impl Destination for Primary<'_> {
    const WRITE_INTERVAL: Duration = Duration::from_secs(2);
    const SILENCE_TIMEOUT: Duration = HEARTBEAT.saturating_mul(3);

    async fn save(
        &self,
        writer: &mut ChangeWriter<'_>,
        changes: Changes,
        reached: LogPosition,
    ) -> Result<(), ClientError> {
        let has_changes = !changes.is_empty();
        let time = writer.append(changes, reached).await?;
        if has_changes {
            self.newest_state.set(time);
            self.has_appended.set(true);
        }
        let saved_before = self.saved_until.replace(reached.time_ms / 1000);
        // Heartbeats go on until one has reported the whole second of the last change.
        if saved_before <= self.newest_state.get() {
            self.report_now.notify_one();
        }
        Ok(())
    }

    async fn final_index(&self) -> Option<u64> {
        let _ = tokio::time::timeout(LAST_HEARTBEAT_TIMEOUT, self.send_heartbeat()).await;
        None
    }

    async fn renew(&self) -> Result<bool, ClientError> {
        let Primary { job, backups, guard, .. } = self;
        let Some(backup) = job.renewable(backups, self.backup, 0).await? else { return Ok(false) };
        let status = job.status_now().await?;
        let settings = status.settings.clone().unwrap_or_default();
        let has_moved = settings.storage.as_ref().is_none_or(|storage| storage.url != self.storage.url);
        if has_moved || status.backed_up.is_none() {
            return Ok(false);
        }
        job.prepare(&status, backups, guard).await?;
        let last = self.pruning.borrow().clone();
        if last.is_current(&status, job.now()) {
            job.upkeep.note_backup(note_of(&settings, last.indexes)).await?;
            return Ok(true);
        }
        let deleted = job.deleted_slices(&status).await?;
        let contents = job.catalog(&settings).reconcile(backups, guard, Some(&backup)).await?;
        let mut plan = job.plan(contents, guard, Bucket::Primary(backups)).await?;
        if !plan.is_continuous(&backup) {
            return Ok(false);
        }
        job.prune(&mut plan, backups, &settings, &backup, deleted.bytes).await?;
        self.queue(Release::after(&plan, deleted));
        self.pruning.replace(plan.finish(&backup));
        Ok(true)
    }

    async fn run_background(&self) {
        let watch_settings = async {
            self.job.until_storage_changed(&self.storage, &self.rotation).await;
            self.due.notify_one();
        };
        tokio::join!(watch_settings, self.send_heartbeats(), self.report_changes());
    }
}
