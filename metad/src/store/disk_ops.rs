//! The disk operations of this process that have begun and not ended. A histogram sees only those that end.
//!
//! Each operation occupies a slot with a number of its own. An observer that finds the same number again knows that the
//! operation still runs. No clock is read, so a pause of the whole process does not look like a hung disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// With more operations at a time, the newest are not tracked. Only the oldest matters.
const SLOTS_COUNT: usize = 32;
const FREE: u64 = 0;

static OF_PROCESS: DiskOps = DiskOps::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Read = 0,
    /// A write or a sync.
    Write = 1,
}

pub struct DiskOps {
    /// Each has `FREE`, or the number of an operation with its direction in the lowest bit.
    slots: [AtomicU64; SLOTS_COUNT],
    next_number: AtomicU64,
}

/// An operation runs until this value is dropped, on any thread.
pub struct Running(Option<&'static AtomicU64>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(slot) = self.0 {
            slot.store(FREE, Ordering::Relaxed);
        }
    }
}

impl DiskOps {
    const fn new() -> DiskOps {
        DiskOps { slots: [const { AtomicU64::new(FREE) }; SLOTS_COUNT], next_number: AtomicU64::new(1) }
    }

    fn begin(&'static self, direction: Direction) -> Running {
        let mark = self.next_number.fetch_add(1, Ordering::Relaxed) << 1 | direction as u64;
        let occupy =
            |slot: &&AtomicU64| slot.compare_exchange(FREE, mark, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        Running(self.slots.iter().find(occupy))
    }
}

/// Tracks an operation that must end within moments on a healthy disk.
pub fn begin(direction: Direction) -> Running {
    OF_PROCESS.begin(direction)
}

/// The oldest operation that has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Oldest {
    pub direction: Direction,
    pub age: Duration,
}

/// What the observer has found in one slot, and for how long.
#[derive(Clone, Copy, Default)]
struct Seen {
    mark: u64,
    age: Duration,
}

/// Measures the ages of operations by looking at them again and again.
pub struct Observer {
    ops: &'static DiskOps,
    seen: [Seen; SLOTS_COUNT],
}

impl Observer {
    pub(crate) fn of_process() -> Observer {
        Observer { ops: &OF_PROCESS, seen: Default::default() }
    }

    /// `interval`: the planned time since the last call.
    pub(crate) fn observe(&mut self, interval: Duration) -> Option<Oldest> {
        for (seen, slot) in self.seen.iter_mut().zip(&self.ops.slots) {
            let mark = slot.load(Ordering::Relaxed);
            let age = if mark == seen.mark { seen.age + interval } else { Duration::ZERO };
            *seen = Seen { mark, age };
        }
        let oldest = self.seen.iter().filter(|seen| seen.mark != FREE).max_by_key(|seen| seen.age)?;
        let direction = if oldest.mark & 1 == Direction::Write as u64 { Direction::Write } else { Direction::Read };
        Some(Oldest { direction, age: oldest.age })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_an_operation_that_does_not_end_grows_old() {
        static OPS: DiskOps = DiskOps::new();
        let mut observer = Observer { ops: &OPS, seen: Default::default() };
        for _ in 0..3 {
            let _quick = OPS.begin(Direction::Write);
            assert_eq!(observer.observe(SECOND).map(|oldest| oldest.age), Some(Duration::ZERO));
        }
        let hung = OPS.begin(Direction::Read);
        observer.observe(SECOND);
        let crowd: Vec<_> = (0..2 * SLOTS_COUNT).map(|_| OPS.begin(Direction::Write)).collect();
        observer.observe(SECOND);
        assert_eq!(observer.observe(SECOND), Some(Oldest { direction: Direction::Read, age: 2 * SECOND }));
        drop(hung);
        drop(crowd);
        assert_eq!(observer.observe(SECOND), None);
    }
}
