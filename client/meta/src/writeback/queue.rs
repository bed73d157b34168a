//! Pure: operations that were done ahead of the cluster, in order, until the cluster has done them, too.

use holdfast_proto::limits::{REQUEST_BYTES_MAX, STEPS_MAX, TOKEN_RETURN_MS};
use holdfast_proto::pb;
use std::collections::{HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

/// Most steps and bytes that wait. They are away within half a second.
const STEPS_WAITING_MAX: usize = 8_192;
const BYTES_WAITING_MAX: usize = 16 << 20;
/// A token must send all that waits within `TOKEN_RETURN_MS`. So it queues only what its link has carried in this time.
const TOKEN_WINDOW: Duration = Duration::from_millis(TOKEN_RETURN_MS / 4);
const TOKEN_WINDOW_BYTES_MIN: usize = 16 << 10;
const TOKEN_WINDOW_BYTES_MAX: usize = 512 << 10;
/// Most bytes of one request.
const BATCH_BYTES_MAX: usize = REQUEST_BYTES_MAX * 7 / 8;

#[derive(Debug)]
struct Waiting {
    step: pb::Step,
    bytes: usize,
    /// Directories and files.
    changed: Vec<u64>,
    /// It may name objects up to this number (uploads.rs).
    uploads: u64,
}

#[derive(Debug, Default)]
pub struct Queue {
    waiting: VecDeque<Waiting>,
    bytes: usize,
    /// Steps that the cluster has done, or that are lost.
    pub done: u64,
    /// When the first one that waits came.
    pub since: Option<Instant>,
    /// Objects up to this number are in the store. Steps that may name others are not sent yet.
    pub stored: u64,
    pub is_of_token: bool,
    /// What the link carries in `TOKEN_WINDOW`, at the rate of the last request.
    window_bytes: usize,
    /// For each directory and file that waiting steps change, the number of the last one.
    touched: HashMap<u64, u64>,
}

impl Queue {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn is_full(&self) -> bool {
        let bytes_max = match self.is_of_token {
            true => self.window_bytes.clamp(TOKEN_WINDOW_BYTES_MIN, TOKEN_WINDOW_BYTES_MAX),
            false => BYTES_WAITING_MAX,
        };
        self.waiting.len() >= STEPS_WAITING_MAX || self.bytes >= bytes_max
    }

    /// Whether there are enough steps for a whole request.
    pub fn fills_batch(&self) -> bool {
        self.waiting.len() >= STEPS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    /// Steps so far.
    pub fn count(&self) -> u64 {
        self.done + self.waiting.len() as u64
    }

    /// Whether a step waits that changes this directory or file.
    pub fn touches(&self, ino: u64) -> bool {
        self.touched.contains_key(&ino)
    }

    pub fn push(&mut self, step: pb::Step, bytes: usize, changed: Vec<u64>, now: Instant) {
        let number = self.count() + 1;
        for ino in &changed {
            self.touched.insert(*ino, number);
        }
        self.bytes += bytes;
        self.waiting.push_back(Waiting { step, bytes, changed, uploads: 0 });
        self.since.get_or_insert(now);
    }

    /// The last step with its number, and what it changes.
    pub fn last(&self) -> Option<(u64, &pb::Step, &[u64])> {
        self.waiting.back().map(|last| (self.count(), &last.step, &last.changed[..]))
    }

    /// The last step may name objects up to this number.
    pub fn last_names(&mut self, uploads: u64) {
        if let Some(last) = self.waiting.back_mut() {
            last.uploads = last.uploads.max(uploads);
        }
    }

    /// The first step is sent when objects up to this number are stored.
    pub fn needs(&self) -> u64 {
        self.waiting.front().map_or(0, |first| first.uploads)
    }

    /// The next steps, and what they change. They stay here until they are done.
    pub fn batch(&self) -> (Vec<pb::Step>, Vec<u64>) {
        let (mut steps, mut bytes, mut changed) = (Vec::new(), 0, HashSet::new());
        for waiting in self.waiting.iter().take(STEPS_MAX).take_while(|waiting| waiting.uploads <= self.stored) {
            bytes += waiting.bytes;
            if bytes > BATCH_BYTES_MAX && !steps.is_empty() {
                break;
            }
            steps.push(waiting.step.clone());
            changed.extend(&waiting.changed);
        }
        (steps, changed.into_iter().collect())
    }

    /// The cluster has done the first `count` steps.
    pub fn confirm(&mut self, count: usize, now: Instant) {
        let bytes_before = self.bytes;
        for waiting in self.waiting.drain(..count) {
            self.done += 1;
            self.bytes -= waiting.bytes;
            for ino in waiting.changed {
                if self.touched.get(&ino).is_some_and(|last| *last <= self.done) {
                    self.touched.remove(&ino);
                }
            }
        }
        if let Some(since) = self.since.filter(|_| count > 0) {
            let sent_bytes = (bytes_before - self.bytes) as f64;
            self.window_bytes = (sent_bytes * TOKEN_WINDOW.div_duration_f64(now - since)) as usize;
            self.since = (!self.waiting.is_empty()).then_some(now);
        }
    }

    /// Gives up what waits. Returns the directories and files concerned.
    pub fn lose(&mut self) -> Vec<u64> {
        let (done, touched) = (self.count(), std::mem::take(&mut self.touched));
        *self = Queue { done, stored: self.stored, is_of_token: self.is_of_token, ..Queue::default() };
        touched.into_keys().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_bounded_and_what_is_done_touches_nothing() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        for number in 0..STEPS_MAX as u64 + 10 {
            queue.push(pb::Step::default(), 10, vec![7, 100 + number], now);
        }
        let (steps, changed) = queue.batch();
        assert_eq!((steps.len(), changed.len()), (STEPS_MAX, STEPS_MAX + 1));
        queue.confirm(steps.len(), now);
        assert!(queue.touches(7) && !queue.touches(100) && queue.touches(100 + STEPS_MAX as u64));
        let mut lost = queue.lose();
        lost.sort_unstable();
        assert_eq!((lost.len(), lost[0], queue.done, queue.touches(7)), (11, 7, STEPS_MAX as u64 + 10, false));
        queue.push(pb::Step::default(), BATCH_BYTES_MAX + 1, vec![1], now);
        queue.push(pb::Step::default(), 1, vec![1], now);
        assert_eq!(queue.batch().0.len(), 1, "one step may be larger");
    }

    #[test]
    fn a_token_queues_only_what_its_link_carries_before_the_deadline() {
        for bytes_a_second in [8_000, 50_000, 200_000, 10_000_000] {
            let (mut queue, mut now) = (Queue { is_of_token: true, ..Queue::default() }, Instant::now());
            let mut most_bytes = 0;
            for _ in 0..5 {
                while !queue.is_full() {
                    queue.push(pb::Step::default(), 1000, vec![1], now);
                }
                let took = Duration::from_millis(20 + queue.bytes as u64 * 1000 / bytes_a_second);
                assert!(took < Duration::from_millis(TOKEN_RETURN_MS), "{bytes_a_second}: {took:?}");
                most_bytes = queue.bytes;
                now += took;
                queue.confirm(queue.len(), now);
            }
            assert!(most_bytes >= TOKEN_WINDOW_BYTES_MAX.min(bytes_a_second as usize / 2), "{bytes_a_second}");
        }
    }

    #[test]
    fn a_step_waits_for_its_objects_and_the_next_ones_for_the_step() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        for uploads in [0, 2, 0] {
            queue.push(pb::Step::default(), 1, vec![1], now);
            queue.last_names(uploads);
        }
        assert_eq!((queue.needs(), queue.batch().0.len()), (0, 1));
        queue.confirm(1, now);
        assert_eq!((queue.needs(), queue.batch().0.len()), (2, 0));
        queue.stored = 2;
        assert_eq!(queue.batch().0.len(), 2);
    }
}
