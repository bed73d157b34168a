//! Pauses: what the kernel may not cache for a while, because a recall had to wait for it. What has just changed will
//! probably change again, and each wait delays a writer on another machine.

use holdfast_common::Ino;
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// How long a pause lasts.
const PAUSE: Duration = Duration::from_secs(1);
/// With more waits within `PAUSE`, the whole mount pauses. So a writer that goes from directory to directory waits for
/// about a tenth of its time.
const WAITS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// When the pause of each directory, file or link group ends.
    ends: HashMap<Ino, Instant>,
    /// When the recent waits began. The earliest is first.
    waits: VecDeque<Instant>,
    all_until: Option<Instant>,
}

impl Pauses {
    /// A recall begins to wait for about `wait`.
    pub fn begin(&mut self, concerned: impl IntoIterator<Item = Ino>, wait: Duration, now: Instant) {
        let end = now + PAUSE;
        let joins_wait = self.waits.back().is_some_and(|began| now < *began + wait);
        if !joins_wait {
            self.ends.retain(|_, end| now < *end);
            self.waits.retain(|began| now < *began + PAUSE);
            self.waits.push_back(now);
        }
        self.ends.extend(concerned.into_iter().map(|ino| (ino, end)));
        if self.waits.len() > WAITS_MAX {
            self.all_until = Some(end);
        }
    }

    pub fn has(&self, ino: Ino, now: Instant) -> bool {
        [self.all_until.as_ref(), self.ends.get(&ino)].into_iter().flatten().any(|end| now < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Duration = Duration::from_millis(20);
    const QUIET: Ino = Ino::new(1_000);

    #[test]
    fn a_pause_is_for_the_inodes_concerned_and_ends() {
        let (mut pauses, now) = (Pauses::default(), Instant::now());
        for ino in (1..100).map(Ino::new) {
            pauses.begin([ino], WAIT, now);
            assert!(pauses.has(ino, now) && !pauses.has(ino, now + PAUSE));
        }
        assert!(!pauses.has(QUIET, now), "recalls at the same time are one wait");
        pauses.begin([QUIET], WAIT, now + PAUSE);
        assert_eq!((pauses.ends.len(), pauses.waits.len()), (1, 1));
    }

    #[test]
    fn the_whole_mount_pauses_after_many_waits() {
        let (mut pauses, mut now) = (Pauses::default(), Instant::now());
        for number in 0..=WAITS_MAX {
            assert!(!pauses.has(QUIET, now));
            now += WAIT;
            pauses.begin([Ino::new(number as u64 + 1)], WAIT, now);
        }
        assert!(pauses.has(QUIET, now) && !pauses.has(QUIET, now + PAUSE));
    }
}
