//! Pure: the sessions that want to hear of the next change of a file, or of a volume's change log. Each hears once, and
//! asks again when it has dealt with that. So a file that nobody changes costs nothing, and neither does a frozen
//! client.
//!
//! No writer waits for a subscriber. The table has 1/128 of `memory-mib`, and after a failover clients ask again.
//!
//! A mount follows a file that has been open for 400 ms, and refreshes it at most every 200 ms. A session follows up to
//! 16 384 files. For files beyond these bounds, the mount asks every 600 ms, in batches.

use holdfast_proto::pb;
use holdfast_rules::apply::{Outcome, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the change log. No inode has this number.
pub(crate) const CHANGE_LOG: u64 = 0;
/// Most files that one session follows, so that it cannot take all the room.
const SESSION_FILES_MAX: usize = 16_384;

pub struct Subscriptions {
    /// Volume, inode and session.
    by_file: BTreeSet<(u32, u64, u64)>,
    by_session: BTreeMap<u64, (u32, BTreeSet<u64>)>,
    /// What has changed, and the session that did it. 0: several.
    touched: BTreeMap<(u32, u64), u64>,
    pub files_max: usize,
}

impl Default for Subscriptions {
    fn default() -> Subscriptions {
        let (by_file, by_session, touched) = Default::default();
        Subscriptions { by_file, by_session, touched, files_max: SESSION_FILES_MAX }
    }
}

impl Subscriptions {
    /// False: there is no room.
    pub fn add(&mut self, volume: u32, session: u64, ino: u64) -> bool {
        let (_, inos) = self.by_session.entry(session).or_insert((volume, BTreeSet::new()));
        let has_room = ino == CHANGE_LOG || (inos.len() < SESSION_FILES_MAX && self.by_file.len() < self.files_max);
        if has_room {
            inos.insert(ino);
            self.by_file.insert((volume, ino, session));
        }
        has_room
    }

    pub fn remove(&mut self, session: u64, ino: u64) {
        if let Some((volume, inos)) = self.by_session.get_mut(&session) {
            inos.remove(&ino);
            self.by_file.remove(&(*volume, ino, session));
        }
    }

    pub fn forget(&mut self, session: u64) {
        let (volume, inos) = self.by_session.remove(&session).unwrap_or_default();
        inos.into_iter().for_each(|ino| _ = self.by_file.remove(&(volume, ino, session)));
    }

    pub fn clear(&mut self) {
        *self = Subscriptions { files_max: self.files_max, ..Subscriptions::default() };
    }

    fn of(&self, volume: u32, ino: u64) -> impl Iterator<Item = u64> {
        self.by_file.range((volume, ino, 0)..=(volume, ino, u64::MAX)).map(|(_, _, session)| *session)
    }

    /// Notes what a mutation of `origin` has changed. True: somebody may have to hear of it.
    pub(crate) fn touch(&mut self, Outcome { verdict, effects }: &Outcome, origin: u64) -> bool {
        if self.by_file.is_empty() || !matches!(verdict, Verdict::Reply(_)) {
            return false;
        }
        // A client also hears of its own changes in the log.
        for (ino, origin) in effects.inos.iter().map(|ino| (*ino, origin)).chain([(CHANGE_LOG, 0)]) {
            if self.of(effects.volume, ino).any(|session| session != origin) {
                let first = self.touched.entry((effects.volume, ino)).or_insert(origin);
                *first = if *first == origin { origin } else { 0 };
            }
        }
        !self.touched.is_empty()
    }

    /// The next messages, for about `count` sessions. They do not follow those things any more.
    pub(crate) fn take_changed(&mut self, count: usize) -> BTreeMap<u64, pb::Changed> {
        let (mut messages, mut left) = (BTreeMap::<u64, pb::Changed>::new(), count);
        while left > 0
            && let Some(((volume, ino), origin)) = self.touched.pop_first()
        {
            let sessions: Vec<u64> = self.of(volume, ino).filter(|session| *session != origin).take(left).collect();
            left -= sessions.len();
            if left == 0 {
                self.touched.insert((volume, ino), origin);
            }
            for session in sessions {
                self.remove(session, ino);
                let changed = messages.entry(session).or_default();
                if ino == CHANGE_LOG { changed.has_changes = true } else { changed.inos.push(ino) }
            }
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_rules::apply::Effects;

    fn change_of(ino: u64) -> Outcome {
        let effects = Effects { volume: 1, inos: vec![ino], ..Effects::default() };
        Outcome { verdict: Verdict::Reply(Default::default()), effects }
    }

    #[test]
    fn only_the_other_subscribers_of_a_file_hear_of_it_and_only_once() {
        let mut subscriptions = Subscriptions::default();
        (1..=10_000).for_each(|session| assert!(subscriptions.add(1, session, 7 + session / 9_998)));
        assert!(!subscriptions.touch(&change_of(9), 1), "nobody follows it");
        assert!(subscriptions.touch(&change_of(8), 10_000));
        assert_eq!(subscriptions.take_changed(100).into_keys().collect::<Vec<_>>(), [9_998, 9_999]);
        assert!(!subscriptions.touch(&change_of(8), 10_000));
        subscriptions.touch(&change_of(7), 10_000);
        assert_eq!([6_000, 6_000, 6_000].map(|count| subscriptions.take_changed(count).len()), [6_000, 3_997, 0]);
    }

    #[test]
    fn files_take_bounded_room_which_the_end_of_a_session_frees() {
        let mut subscriptions = Subscriptions { files_max: 2, ..Subscriptions::default() };
        assert_eq!([5, 6, 7, CHANGE_LOG].map(|ino| subscriptions.add(1, 1, ino)), [true, true, false, true]);
        subscriptions.forget(1);
        assert!(subscriptions.add(1, 2, 7));
    }
}
