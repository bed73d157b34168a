//! Adds the changes of the volume to a backup in the replica. The objects of many frames are copied at once, and a
//! frame is stored only after its own and those of all earlier frames.

use super::inventory::{Entry, Slices};
use super::needs::{self, Shown};
use super::round::{Made, Round};
use crate::backup::changes::{Arriving, Changes};
use crate::backup::follow::{REST_MAX, Written};
use crate::backup::{Backup, PART_BYTES};
use crate::spill::Spill;
use futures::{StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, LogPosition};
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, sleep, timeout};
use tonic::Streaming;

/// How often changes are written to the replica.
const INTERVAL: Duration = Duration::from_secs(1);
/// Frames whose objects are on their way. A node sends 20 a second, or more of 256 KiB each.
const FRAMES_MAX: usize = 64;
/// Each note causes a frame, so a node that is silent for this long is cut off.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// Slices that are remembered as copied. The replica is asked for others.
const RECENT_MAX: usize = 400_000;
const POLL: Duration = Duration::from_millis(20);

struct Follower<'a> {
    round: &'a Round<'a>,
    /// Those of the backup's state, and later ones.
    slices: Slices,
    recent: RefCell<HashSet<u64>>,
    /// Their objects are copied. With the earlier ones, they are all changes up to `reached`.
    changes: RefCell<Changes>,
    reached: Cell<LogPosition>,
    write_now: Notify,
    has_ended: Cell<bool>,
    /// The volume has another key or format now. Only the next backup will have the newest state.
    is_outdated: Cell<bool>,
}

async fn until(is_done: impl Fn() -> bool) {
    while !is_done() {
        sleep(POLL).await;
    }
}

/// Runs until `stop`, or until the stream ends. Then it writes the changes whose objects are copied.
pub async fn follow(round: &Round<'_>, made: Made, due: &Notify, stop: &Notify) -> Result<(), ClientError> {
    let Made { backup, changes: frames, slices, unneeded, lacks_blocks } = made;
    let (reached, (recent, changes, write_now, has_ended)) = (round.standing.get().position.into(), Default::default());
    let this = Follower { round, slices, recent, changes, reached, write_now, has_ended, is_outdated: Cell::default() };
    let watch_settings = async {
        round.job.until_changed(&round.settings.storage.clone().unwrap_or_default(), &round.rotation).await;
        due.notify_one();
    };
    let clear_mark = async {
        if lacks_blocks {
            until(|| round.transfer.lacking_count() == 0).await;
            // After a failure, a restore prefers an earlier backup until the next one is made.
            let _ = round.mark_lacking(&backup, false).await;
        }
    };
    let take = async {
        let chores = futures::future::join4(
            watch_settings,
            clear_mark,
            this.tidy(&backup, unneeded),
            round.transfer.look_for_lacking(),
        );
        let ended = tokio::select! {
            ended = this.take(frames) => ended,
            () = this.until_stopped(stop) => Ok(()),
            _ = chores => Ok(()),
        };
        this.has_ended.set(true);
        this.write_now.notify_one();
        Ok(ended)
    };
    tokio::try_join!(take, this.write(Written::new(round.job, &round.backups, &backup, due)))?.0?;
    timeout(REST_MAX, round.notes.send()).await.map_or(Ok(()), |sent| sent.map(drop))
}

impl Follower<'_> {
    async fn take(&self, frames: Streaming<pb::DumpFrame>) -> Result<(), ClientError> {
        let frames =
            futures::stream::unfold(frames, |mut frames| async { Some((self.next(&mut frames).await, frames)) });
        // In the order of the frames, so that the first one with a slice is the one that waits for it.
        let frames = frames.map(|frame| frame.and_then(|frame| Ok((self.new_pieces(&frame)?, frame))));
        let copy = |next: Result<(Vec<Shown>, pb::DumpFrame), ClientError>| async move {
            let ((pieces, frame), block_bytes) = (next?, self.round.settings.block_size.max(1));
            let needs = pieces.iter().flat_map(|shown| shown.needs(block_bytes)).map(Ok);
            self.round.transfer.copy_all(futures::stream::iter(needs), true).await.map(|()| frame)
        };
        let (mut copied, mut arriving) = (pin!(frames.map(copy).buffered(FRAMES_MAX)), Arriving::default());
        while let Some(mut frame) = copied.try_next().await? {
            self.is_outdated.set(self.is_outdated.get() || self.round.is_outdated_by(&frame));
            self.round.adapt_settings(&mut frame);
            frame.pairs.iter().filter_map(needs::deleted).for_each(|slice_id| self.round.transfer.forget(slice_id));
            if let Some(LogPosition { index, time_ms }) = frame.reached {
                self.reached.update(|before| LogPosition { index, time_ms: time_ms.max(before.time_ms) });
            }
            arriving.take(frame, &mut self.changes.borrow_mut());
            if self.changes.borrow().bytes() >= PART_BYTES {
                self.write_now.notify_one();
            }
        }
        Ok(())
    }

    async fn next(&self, frames: &mut Streaming<pb::DumpFrame>) -> Result<pb::DumpFrame, ClientError> {
        until(|| self.changes.borrow().bytes() < PART_BYTES).await;
        let why = match timeout(SILENCE_MAX, frames.message()).await {
            Ok(Ok(Some(frame))) => return Ok(frame),
            Ok(Ok(None)) => "the node has ended".to_owned(),
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => "the node is silent".to_owned(),
        };
        Err(ClientError::Unavailable(format!("the stream of changes ended: {why}")))
    }

    /// One piece of each slice that no earlier frame is known to have had.
    fn new_pieces(&self, frame: &pb::DumpFrame) -> Result<Vec<Shown>, ClientError> {
        let (mut recent, mut new) = (self.recent.borrow_mut(), Vec::new());
        if recent.len() >= RECENT_MAX {
            recent.clear();
        }
        for pair in &frame.pairs {
            if let Some(shown) = Shown::of(pair)?
                && !self.slices.has(shown.piece.slice_id)?
                && recent.insert(shown.piece.slice_id)
            {
                new.push(shown);
            }
        }
        Ok(new)
    }

    async fn write(&self, mut written: Written<'_>) -> Result<(), ClientError> {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.write_now.notified() => {}
            }
            let (is_last, reached, lacking) =
                (self.has_ended.get(), self.reached.get(), self.round.transfer.lacking_count());
            written.add(&mut self.changes.take(), (reached.time_ms + self.round.clock_ahead_ms) / 1000).await?;
            if !self.is_outdated.get() {
                self.round.advance(reached, lacking);
            }
            if is_last {
                return Ok(());
            }
        }
    }

    async fn until_stopped(&self, stop: &Notify) {
        stop.notified().await;
        let rest = async {
            let last = self.round.notes.send().await.unwrap_or_default();
            until(|| self.reached.get().index >= last.index).await;
        };
        let _ = timeout(REST_MAX, rest).await;
    }

    /// An earlier backup may have a newer state, until this one has caught up.
    async fn tidy(&self, backup: &Backup, unneeded: Spill<Entry>) {
        let round = self.round;
        let tidied = async {
            until(|| round.notes.rounds().len() == 1).await;
            let last = round.notes.send().await?;
            until(|| round.standing.get().position.index >= last.index).await;
            round.tidy(backup, unneeded, true).await
        };
        if let Err(error) = tidied.await {
            round
                .job
                .operator
                .remark(&format!("warning: cannot delete old backups and objects of the replica: {error}"));
        }
    }
}
