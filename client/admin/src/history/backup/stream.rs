//! Appends a volume's stream of changes to a backup, in the primary bucket or in a replica. A frame is written only
//! after the objects that it and all earlier frames name, so each state in the backup can be restored.

use super::changes::{Changes, FrameAssembler};
use super::state::PART_BYTES;
use super::store::{Backup, Backups, MANIFEST, Sequence};
use super::{Job, idle};
use futures::future::{LocalBoxFuture, join};
use futures::{FutureExt, StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;
use holdfast_proto::custody::BACKUP_INTERVAL_MAX_S;
use holdfast_proto::pb::{self, LogPosition};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};
use tonic::Streaming;

/// Frames whose objects are copied at the same time. A node sends 20 a second, or more of 256 KiB each.
const FRAMES_MAX: usize = 64;
/// After a stop signal, changes are received for this long at most.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Without a final log index, the stream counts as drained when no change has come for this long.
const DRAIN_IDLE: Duration = Duration::from_secs(1);
/// A new backup is due early when the changes are larger than this and than the backup: a restore has to sort them.
const CHANGES_BYTES_MIN: u64 = 64 << 20;
/// A long pruning must not hold up the next backup.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3600);
/// A job that ends waits so long for the store to take its mark.
const MARK_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);

/// The bucket that gets the changes. The default methods suit the primary bucket, which has all objects already.
pub(super) trait Destination {
    /// How often changes are written, unless the volume has a longer interval.
    const WRITE_INTERVAL: Duration;

    /// Each heartbeat causes a frame, so a node that sends none for this long is cut off from its cluster.
    const SILENCE_TIMEOUT: Duration;

    /// Copies the objects that a frame names. The calls come in the order of the frames, and their futures overlap.
    fn copy_objects(&self, _: &pb::DumpFrame) -> LocalBoxFuture<'_, Result<(), ClientError>> {
        std::future::ready(Ok(())).boxed_local()
    }

    /// Gets each frame after its objects were copied, and before it is queued for writing.
    fn accept(&self, _: &mut pb::DumpFrame) {}

    /// Writes all changes up to the position `reached`, and records that progress.
    async fn save(
        &self,
        writer: &mut ChangeWriter<'_>,
        changes: Changes,
        reached: LogPosition,
    ) -> Result<(), ClientError>;

    /// Adds a log entry after a stop signal. Returns the log index that the backup should reach, if it is known.
    async fn final_index(&self) -> Option<u64>;

    /// Does the hourly work of an idle volume. False: a new backup is needed after all.
    async fn renew(&self) -> Result<bool, ClientError>;

    /// Work that runs beside the stream. It is cancelled when the stream ends.
    async fn run_background(&self);
}

/// State that the receiving half and the writing half of the loop share.
struct Follower<'a, D> {
    destination: &'a D,
    job: &'a Job,
    /// Changes whose objects are copied, and that are not written yet.
    pending: RefCell<Changes>,
    /// The written and the pending changes are all changes up to this position.
    reached: Cell<LogPosition>,
    /// When a change last arrived, or had to wait for the writer.
    last_active: Cell<Instant>,
    /// Wakes the writer before its interval is over.
    write_now: Notify,
    /// No more changes will be queued, so the next write is the last one.
    has_ended: Cell<bool>,
    /// Files have changed since the full backup.
    has_changed: Cell<bool>,
    /// The next write adds an object even without changes, which shows that the state is still current.
    is_stamp_due: Cell<bool>,
}

/// Polls until a condition holds.
pub(super) async fn until(is_done: impl Fn() -> bool) {
    while !is_done() {
        sleep(POLL).await;
    }
}

/// Follows from the position `start` until `stop`, or until the stream fails. Either way it writes the pending changes.
pub(super) async fn follow(
    destination: &impl Destination,
    frames: Streaming<pb::DumpFrame>,
    start: LogPosition,
    writer: ChangeWriter<'_>,
    stop: &Notify,
) -> Result<(), ClientError> {
    let follower = Follower {
        destination,
        job: writer.job,
        pending: RefCell::default(),
        reached: Cell::new(start),
        last_active: Cell::new(Instant::now()),
        write_now: Notify::new(),
        has_ended: Cell::new(false),
        has_changed: Cell::new(false),
        is_stamp_due: Cell::new(false),
    };
    let due = writer.due;
    let made = writer.backup.made;
    let receive = async {
        let hourly = follower.renew_while_idle().map(|()| due.notify_one());
        let background = Box::pin(join(destination.run_background(), hourly)).then(|_| std::future::pending());
        let received = tokio::select! {
            // After a long write, frames that have arrived must count before the stream is taken for idle.
            biased;
            received = follower.receive(frames, made) => received,
            () = follower.drain_after(stop) => Ok(()),
            never = background => never,
        };
        follower.has_ended.set(true);
        follower.write_now.notify_one();
        // A failure of the stream must not cancel the writer.
        Ok(received)
    };
    let (received, ()) = tokio::try_join!(receive, follower.write(writer))?;
    received
}

impl<D: Destination> Follower<'_, D> {
    /// `made`: the time of the full backup.
    async fn receive(&self, frames: Streaming<pb::DumpFrame>, made: i64) -> Result<(), ClientError> {
        let frames =
            futures::stream::unfold(frames, |mut frames| async { Some((self.next_frame(&mut frames).await, frames)) });
        let copy = |next: Result<pb::DumpFrame, ClientError>| {
            let started = next.map(|frame| (self.destination.copy_objects(&frame), frame));
            // An error waits in line too, so that the frames before it are still written.
            async move {
                let (copying, frame) = started?;
                copying.await.map(|()| frame)
            }
        };
        let mut copied = pin!(frames.map(copy).buffered(FRAMES_MAX));
        let mut assembler = FrameAssembler::default();
        let mut second = made;
        while let Some(mut frame) = copied.try_next().await? {
            // Readers rely on ascending times, also if the cluster's clock is set back.
            second = second.max(self.second_of(&frame));
            frame.state_time = second;
            self.destination.accept(&mut frame);
            self.has_changed.update(|before| before || idle::changes_files(&frame));
            match frame.reached {
                // Positions also come for the changes of other volumes, so they are no activity.
                Some(LogPosition { index, time_ms }) => {
                    self.reached.update(|before| LogPosition { index, time_ms: time_ms.max(before.time_ms) });
                }
                None => self.last_active.set(Instant::now()),
            }
            assembler.take(frame, &mut self.pending.borrow_mut());
            if self.is_full() {
                self.write_now.notify_one();
            }
        }
        Ok(())
    }

    /// The second that the log has reached with a frame. 0: the frame does not say.
    fn second_of(&self, frame: &pb::DumpFrame) -> i64 {
        let has_changes = !frame.pairs.is_empty() || !frame.removed.is_empty();
        match frame.reached {
            Some(reached) => reached.time_ms / 1000,
            // During an upgrade, a node of version 0.9 sends changes without their time.
            None if has_changes && frame.state_time == 0 => self.job.now(),
            None => frame.state_time,
        }
    }

    /// Returns when a new backup is due.
    async fn renew_while_idle(&self) {
        for _ in 0..idle::RENEWALS_MAX {
            sleep(idle::hour()).await;
            if self.has_changed.get() {
                return;
            }
            self.is_stamp_due.set(true);
            self.write_now.notify_one();
            until(|| !self.is_stamp_due.get()).await;
            match timeout(RENEWAL_TIMEOUT, self.destination.renew()).await {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) | Err(_) => return,
                Ok(Err(error)) => return tracing::warn!("{error}; making a new backup"),
            }
        }
    }

    fn is_full(&self) -> bool {
        self.pending.borrow().bytes() >= PART_BYTES
    }

    async fn next_frame(&self, frames: &mut Streaming<pb::DumpFrame>) -> Result<pb::DumpFrame, ClientError> {
        while self.is_full() {
            sleep(POLL).await;
            self.last_active.set(Instant::now());
        }
        let silence = D::SILENCE_TIMEOUT;
        let why = match timeout(silence, frames.message()).await {
            Ok(Ok(Some(frame))) => return Ok(frame),
            Ok(Ok(None)) => "the node has ended".to_owned(),
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => format!("timeout: the node has sent nothing for {} s", silence.as_secs()),
        };
        Err(ClientError::Unavailable(format!("the stream of changes ended: {why}")))
    }

    async fn write(&self, mut writer: ChangeWriter<'_>) -> Result<(), ClientError> {
        let mut ticks = tokio::time::interval(D::WRITE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.write_now.notified() => {}
            }
            let is_last = self.has_ended.get();
            writer.stamps = self.is_stamp_due.get();
            let is_urgent = is_last || writer.stamps || self.is_full();
            if !is_urgent && writer.defers(&self.pending.borrow()) {
                continue;
            }
            let reached = self.reached.get();
            self.destination.save(&mut writer, self.pending.take(), reached).await?;
            if writer.stamps {
                self.is_stamp_due.set(false);
            }
            if is_last {
                // Without the mark, readers take the idle time at the backup's end for a gap. No change is lost.
                let _ = timeout(MARK_TIMEOUT, writer.mark_complete(reached)).await;
                return Ok(());
            }
        }
    }

    /// Returns after `stop`, once the changes that were committed before it have arrived.
    async fn drain_after(&self, stop: &Notify) {
        stop.notified().await;
        let drained = async {
            // The final log entry then shows that the backup has all of the second in which the job was stopped.
            self.job.clock.wait_until_after(self.job.now()).await;
            let final_index = self.destination.final_index().await;
            self.last_active.set(Instant::now());
            match final_index {
                Some(index) => until(|| self.reached.get().index >= index).await,
                None => until(|| self.last_active.get().elapsed() >= DRAIN_IDLE).await,
            }
        };
        // A busy volume is never idle, and a node that is cut off never reaches the index.
        let _ = timeout(DRAIN_TIMEOUT, drained).await;
    }
}

/// Writes the changes of one backup as numbered objects.
pub(super) struct ChangeWriter<'a> {
    backups: &'a Backups,
    backup: &'a Backup,
    job: &'a Job,
    /// Requests a new full backup.
    due: &'a Notify,
    /// Objects with settings so far. The full backup has written the first one.
    settings_count: u64,
    /// Objects with changes so far.
    changes_count: u64,
    /// Size of the changes since the last request for a full backup.
    bytes: u64,
    /// The volume's least time between two objects with changes.
    interval_s: u64,
    /// The time in the name of the last object with changes, or of the backup.
    last_time: i64,
    last_write: Option<Instant>,
    /// An object is written even if there are no changes.
    stamps: bool,
}

impl<'a> ChangeWriter<'a> {
    pub fn new(
        job: &'a Job,
        backups: &'a Backups,
        backup: &'a Backup,
        due: &'a Notify,
        interval_s: u64,
    ) -> ChangeWriter<'a> {
        ChangeWriter {
            backups,
            backup,
            job,
            due,
            settings_count: 1,
            changes_count: 0,
            bytes: 0,
            interval_s,
            last_time: backup.made,
            last_write: None,
            stamps: false,
        }
    }

    /// New settings never wait, because they may shorten the interval.
    fn defers(&self, changes: &Changes) -> bool {
        let interval = Duration::from_secs(self.interval_s.min(BACKUP_INTERVAL_MAX_S));
        !changes.is_empty() && changes.settings.is_none() && self.last_write.is_some_and(|at| at.elapsed() < interval)
    }

    /// Writes the changes up to the position `reached`. Returns the time of the backup's newest object with changes.
    pub async fn append(&mut self, mut changes: Changes, reached: LogPosition) -> Result<i64, ClientError> {
        if let Some(settings) = changes.settings.take() {
            self.interval_s = settings.volume.as_ref().map_or(0, |volume| volume.backup_interval_s);
            let settings = pb::BackupSettings { cluster: self.job.cluster.clone(), ..settings };
            let at = Sequence { time: self.job.now(), number: self.settings_count };
            self.backups.add_settings(self.backup, at, settings).await?;
            self.settings_count += 1;
        }
        if changes.is_empty() && !self.stamps {
            return Ok(self.last_time);
        }
        // The name comes from the log, because the job's own time says nothing about what it has received.
        let mut time = self.last_time.max(changes.time().unwrap_or(0));
        if self.stamps {
            time = time.max(reached.time_ms / 1000);
        }
        self.last_write = Some(Instant::now());
        self.backups.add_changes(self.backup, Sequence { time, number: self.changes_count }, &changes).await?;
        self.last_time = time;
        self.changes_count += 1;
        self.bytes += changes.bytes() as u64;
        if self.bytes > self.backup.bytes.max(CHANGES_BYTES_MIN) {
            self.due.notify_one();
            self.bytes = 0;
        }
        Ok(time)
    }

    /// Records that nothing has changed between the last object and the position `reached`.
    async fn mark_complete(&self, reached: LogPosition) -> Result<(), ClientError> {
        // More changes may come in the second of the position.
        let time = reached.time_ms / 1000 - 1;
        if time <= self.last_time {
            return Ok(());
        }
        // The job's next backup may have pruned this one already.
        self.backups.store.head(&format!("{}/{MANIFEST}", self.backup.name())).await?;
        self.backups.mark_complete(self.backup, Sequence { time, number: self.changes_count }).await
    }
}
