//! The losses of data that the cluster has not recorded yet.
//!
//! Invariant: a loss leaves the queue only when its report is confirmed. One that finds no room is counted.

use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb::{self, LossCause};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Instant;
use tokio::sync::Notify;

const FILES_MAX: usize = 4096;

struct Loss {
    ino: u64,
    cause: LossCause,
    moment: Instant,
}

#[derive(Default)]
struct Waiting {
    files: VecDeque<Loss>,
    unnamed: u64,
}

/// It has one reader at a time.
#[derive(Default)]
pub struct LossQueue {
    waiting: Mutex<Waiting>,
    grown: Notify,
}

impl LossQueue {
    pub fn push(&self, ino: u64, cause: LossCause) {
        let mut waiting = self.waiting.lock();
        if waiting.files.len() >= FILES_MAX {
            waiting.unnamed += 1;
        } else if waiting.files.iter().all(|loss| loss.ino != ino) {
            waiting.files.push_back(Loss { ino, cause, moment: Instant::now() });
        }
        self.grown.notify_one();
    }

    /// Ends after a push since the last call.
    pub async fn pushed(&self) {
        self.grown.notified().await;
    }

    /// The oldest losses. `time_at` gives the cluster's time of a moment.
    pub fn next_report(&self, time_at: impl Fn(Instant) -> pb::TimeSpec) -> Option<pb::ReportLossesOp> {
        let waiting = self.waiting.lock();
        let to_wire =
            |loss: &Loss| pb::LostFile { ino: loss.ino, cause: loss.cause.into(), time: time_at(loss.moment).sec };
        let files: Vec<_> = waiting.files.iter().take(BACKGROUND_BATCH_MAX).map(to_wire).collect();
        (!files.is_empty() || waiting.unnamed > 0).then_some(pb::ReportLossesOp { files, unnamed: waiting.unnamed })
    }

    /// Removes the losses of the last `next_report`.
    pub fn confirm(&self, report: &pb::ReportLossesOp) {
        let mut waiting = self.waiting.lock();
        let count = report.files.len().min(waiting.files.len());
        waiting.files.drain(..count);
        waiting.unnamed = waiting.unnamed.saturating_sub(report.unnamed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_loss_is_named_or_counted_and_stays_until_it_is_confirmed() {
        let queue = LossQueue::default();
        let next = || queue.next_report(|_| pb::TimeSpec::default());
        queue.push(0, LossCause::Crash);
        (0..FILES_MAX as u64 + 7).for_each(|ino| queue.push(ino, LossCause::Unsent));
        assert_eq!(next(), next());
        let mut inos = Vec::new();
        let mut unnamed = 0;
        while let Some(report) = next() {
            assert!(report.files.len() <= BACKGROUND_BATCH_MAX);
            inos.extend(report.files.iter().map(|file| file.ino));
            unnamed += report.unnamed;
            queue.confirm(&report);
        }
        assert!(inos.into_iter().eq(0..FILES_MAX as u64));
        assert_eq!(unnamed, 7);
    }
}
