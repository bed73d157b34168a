//! History: the recent changes of the volumes, kept in memory while a backup follows them. Memory is bounded. A
//! follower that falls behind must start over with a checkpoint.

use bytes::Bytes;
use holdfast_rules::apply::volumes::lasting;
use holdfast_rules::query::backup_settings;
use holdfast_rules::store::{Batch, keys};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;

const BYTES_MAX: usize = 64 << 20;

/// Keys that backups depend on. None: the key was removed.
pub type Pairs = Vec<(Bytes, Option<Bytes>)>;

/// The changes of one log entry.
#[derive(Clone, Debug)]
pub struct Change {
    pub index: u64,
    /// The cluster's clock at that entry, in seconds since 1970.
    pub time: i64,
    pub pairs: Arc<Pairs>,
}

#[derive(Default)]
struct State {
    changes: VecDeque<Change>,
    bytes: usize,
    /// The changes after this log index are complete.
    whole_after: u64,
    /// The last log index that was applied.
    last: u64,
}

impl State {
    fn restart(&mut self, whole_after: u64) {
        *self = State { whole_after, last: self.last, ..State::default() };
    }

    fn push(&mut self, change: Change) {
        self.bytes += bytes_of(&change.pairs);
        self.changes.push_back(change);
        while self.bytes > BYTES_MAX
            && let Some(gone) = self.changes.pop_front()
        {
            self.bytes -= bytes_of(&gone.pairs);
            self.whole_after = gone.index;
        }
    }
}

fn bytes_of(pairs: &Pairs) -> usize {
    pairs.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum()
}

pub struct History {
    followers: AtomicUsize,
    state: Mutex<State>,
    last: watch::Sender<u64>,
}

impl Default for History {
    fn default() -> History {
        History { followers: AtomicUsize::new(0), state: Mutex::default(), last: watch::Sender::new(0) }
    }
}

impl History {
    fn is_followed(&self) -> bool {
        self.followers.load(Ordering::SeqCst) > 0
    }

    /// The part of a batch to record once it is applied. None: nobody follows.
    pub(crate) fn pick(&self, batch: &Batch) -> Option<Pairs> {
        let lasts = |key: &Bytes| {
            keys::volume_and_kind(key).is_some_and(|(volume, kind)| {
                (volume != keys::CLUSTER && lasting::lasts(kind)) || backup_settings::depend_on(kind)
            })
        };
        let pairs = || batch.0.iter().filter(|(key, _)| lasts(key)).map(|(key, value)| (key.clone(), value.clone()));
        self.is_followed().then(|| pairs().collect())
    }

    /// Records the changes of an entry that was applied. `time` is the entry's, in seconds since 1970.
    pub fn note(&self, index: u64, time: i64, picked: Option<Pairs>) {
        let mut state = self.state.lock();
        state.last = index;
        match picked {
            Some(pairs) if !pairs.is_empty() => state.push(Change { index, time, pairs: Arc::new(pairs) }),
            Some(_) => {}
            // Somebody began to follow after `pick`, so this entry's changes are not known.
            None if self.is_followed() => state.restart(index),
            None => return,
        }
        drop(state);
        self.last.send_replace(index);
    }

    /// A checkpoint has replaced the state, so the changes up to `index` are not known.
    pub(crate) fn skip_to(&self, index: u64) {
        let mut state = self.state.lock();
        state.last = index;
        state.restart(index);
        drop(state);
        self.last.send_replace(index);
    }

    /// Keeps all changes from now on. The follower first takes a checkpoint, and then asks for the changes after it.
    pub fn follow(self: &Arc<Self>) -> Follower {
        let mut state = self.state.lock();
        if self.followers.fetch_add(1, Ordering::SeqCst) == 0 {
            let last = state.last;
            state.restart(last);
        }
        Follower { history: self.clone(), last: self.last.subscribe() }
    }
}

pub struct Follower {
    history: Arc<History>,
    last: watch::Receiver<u64>,
}

impl Follower {
    /// Waits for changes after this log index. None: some of them are no longer in memory.
    pub async fn after(&mut self, index: u64) -> Option<Vec<Change>> {
        loop {
            let portion = self.portion(index, usize::MAX)?;
            if !portion.changes.is_empty() {
                return Some(portion.changes);
            }
            self.until_after(portion.index).await;
        }
    }

    /// Waits until an entry after this log index is applied, whatever it changes.
    pub(crate) async fn until_after(&mut self, index: u64) {
        // The history has the sender, and outlives its followers.
        let _ = self.last.wait_for(|last| *last > index).await;
    }

    /// The next changes after this log index, about `bytes_max` at most. None: as with `after`.
    pub(crate) fn portion(&self, index: u64, bytes_max: usize) -> Option<Portion> {
        let state = Some(self.history.state.lock()).filter(|state| index >= state.whole_after)?;
        let (mut changes, mut bytes) = (Vec::new(), 0);
        for change in state.changes.range(state.changes.partition_point(|change| change.index <= index)..) {
            if bytes >= bytes_max {
                return Some(Portion { changes, index: change.index - 1, is_all: false });
            }
            bytes += bytes_of(&change.pairs);
            changes.push(change.clone());
        }
        Some(Portion { changes, index: state.last.max(index), is_all: true })
    }
}

pub(crate) struct Portion {
    pub changes: Vec<Change>,
    /// The changes are complete up to this log index.
    pub index: u64,
    /// No later entry is applied.
    pub is_all: bool,
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut state = self.history.state.lock();
        if self.history.followers.fetch_sub(1, Ordering::SeqCst) == 1 {
            let last = state.last;
            state.restart(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_rules::store::keys::Key;

    fn apply(history: &History, index: u64, keys: &[(Key, Option<&'static [u8]>)]) {
        let pairs = keys.iter().map(|(key, value)| (key.to_bytes(), value.map(Bytes::from_static)));
        let batch = Batch(pairs.collect());
        let picked = history.pick(&batch);
        history.note(index, 0, picked);
    }

    #[tokio::test]
    async fn a_follower_sees_all_that_changes_after_its_checkpoint() {
        let history = Arc::new(History::default());
        apply(&history, 7, &[(keys::inode(1, 2), Some(b"old"))]);
        let mut follower = history.follow();
        apply(
            &history,
            8,
            &[(keys::inode(1, 2), Some(b"new")), (keys::counters(), Some(b"c")), (keys::lock(1, 2), None)],
        );
        apply(&history, 9, &[(keys::counters(), Some(b"d"))]);
        apply(&history, 10, &[(keys::inode(1, 2), None)]);
        let changes = follower.after(7).await.expect("whole");
        let seen: Vec<_> = changes.iter().map(|change| (change.index, change.pairs.to_vec())).collect();
        let key = keys::inode(1, 2).to_bytes();
        assert_eq!(seen, [(8, vec![(key.clone(), Some(Bytes::from_static(b"new")))]), (10, vec![(key, None)])]);
        assert_eq!(follower.after(8).await.expect("whole").len(), 1);
        assert!(follower.after(6).await.is_none(), "what came before was not kept");
    }

    #[tokio::test]
    async fn what_is_gone_is_said_and_nothing_is_kept_for_nobody() {
        let history = Arc::new(History::default());
        let mut follower = history.follow();
        static LARGE: [u8; 1 << 20] = [0; 1 << 20];
        for index in 1..=100 {
            apply(&history, index, &[(keys::inode(1, index), Some(&LARGE))]);
        }
        assert!(history.state.lock().bytes <= BYTES_MAX);
        assert!(follower.after(1).await.is_none());
        assert!(follower.after(99).await.is_some_and(|changes| changes.len() == 1));
        history.skip_to(200);
        assert!(follower.after(150).await.is_none());
        drop(follower);
        apply(&history, 201, &[(keys::inode(1, 1), Some(b"x"))]);
        assert!(history.state.lock().changes.is_empty());
    }

    /// The entry was picked before anybody followed, and applied afterwards.
    #[tokio::test]
    async fn an_entry_under_way_when_somebody_begins_to_follow_is_not_lost_in_silence() {
        let history = Arc::new(History::default());
        let picked = history.pick(&Batch::default());
        let mut follower = history.follow();
        history.note(1, 0, picked);
        assert!(follower.after(0).await.is_none());
        apply(&history, 2, &[(keys::inode(1, 1), Some(b"x"))]);
        assert!(follower.after(1).await.is_some());
    }
}
