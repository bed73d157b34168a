//! Pure: the changes that some client may still contradict, and what waits for them. A change is open until its own
//! recalls have ended, and until the open changes on which it depends have. Only earlier changes are waited for, so
//! every wait ends.

use holdfast_rules::apply::EVERY_DIR;
use holdfast_rules::query::depends::Depends;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Stands for all volumes: an answer that names no volume waits for the changes of each.
pub(crate) const ANY_VOLUME: u32 = 0;

/// The log index of a mutation, and its place in the entry.
pub type ChangeId = (u64, usize);

/// What must be closed first.
pub enum Needs {
    These(Vec<ChangeId>),
    AllBefore(u32, ChangeId),
}

enum Waiter<T> {
    /// With its log index.
    Answer(u64, T),
    Change(ChangeId),
}

struct Change<T> {
    volume: u32,
    /// Its open recalls, and one more while it waits for other changes.
    reasons: usize,
    inos: Vec<u64>,
    waiters: Vec<(Needs, Waiter<T>)>,
}

pub struct Barriers<T> {
    open: BTreeMap<ChangeId, Change<T>>,
    /// Each open change, under its volume and under `ANY_VOLUME`.
    by_volume: BTreeSet<(u32, ChangeId)>,
    /// The newest open change of an inode. It closes after the older ones.
    newest: HashMap<(u32, u64), ChangeId>,
    /// The highest log index of an answer that has passed, at once or after a wait.
    pub newest_passed: u64,
}

impl<T> Default for Barriers<T> {
    fn default() -> Self {
        Barriers { open: BTreeMap::new(), by_volume: BTreeSet::new(), newest: HashMap::new(), newest_passed: 0 }
    }
}

impl<T> Barriers<T> {
    /// The log index of the oldest open change.
    pub fn first(&self) -> u64 {
        self.open.keys().next().map_or(u64::MAX, |(index, _)| *index)
    }

    pub(crate) fn has_open(&self, volume: u32) -> bool {
        self.newest_before(volume, (u64::MAX, 0)).is_some()
    }

    /// Whether this inode of this volume has an open change.
    pub(crate) fn is_open(&self, inode: (u32, u64)) -> bool {
        self.newest.contains_key(&inode)
    }

    fn newest_before(&self, volume: u32, end: ChangeId) -> Option<ChangeId> {
        self.by_volume.range((volume, (0, 0))..(volume, end)).next_back().map(|(_, id)| *id)
    }

    /// For something that sees the changes before `end`.
    pub(crate) fn needs(&self, volume: u32, end: ChangeId, depends: Depends) -> Needs {
        let Depends::On(inos) = depends else { return Needs::AllBefore(volume, end) };
        let changes = inos.into_iter().chain([EVERY_DIR]).filter_map(|ino| self.newest.get(&(volume, ino)).copied());
        Needs::These(changes.collect())
    }

    /// Opens a change of these inodes, unless it has nothing to wait for. `needs` includes their open changes.
    pub fn open(&mut self, volume: u32, id: ChangeId, inos: Vec<u64>, recalls_count: usize, needs: Needs) {
        let waits = self.park(needs, Waiter::Change(id)).is_none();
        let reasons = recalls_count + usize::from(waits);
        if reasons > 0 {
            self.newest.extend(inos.iter().map(|ino| ((volume, *ino), id)));
            self.by_volume.extend([(volume, id), (ANY_VOLUME, id)]);
            self.open.insert(id, Change { volume, reasons, inos, waiters: Vec::new() });
        }
    }

    /// One recall of a change has ended. Sends the answers that have no reason to wait any more.
    pub fn close(&mut self, id: ChangeId, mut send: impl FnMut(T)) {
        let mut relieved = vec![id];
        while let Some(id) = relieved.pop() {
            let Some(change) = self.open.get_mut(&id) else { continue };
            change.reasons -= 1;
            if change.reasons > 0 {
                continue;
            }
            for (needs, waiter) in self.remove(id) {
                match self.park(needs, waiter) {
                    Some(Waiter::Answer(index, answer)) => {
                        self.newest_passed = self.newest_passed.max(index);
                        send(answer);
                    }
                    Some(Waiter::Change(next)) => relieved.push(next),
                    None => {}
                }
            }
        }
    }

    fn remove(&mut self, id: ChangeId) -> Vec<(Needs, Waiter<T>)> {
        let Some(Change { volume, inos, waiters, .. }) = self.open.remove(&id) else { return Vec::new() };
        self.by_volume.remove(&(volume, id));
        self.by_volume.remove(&(ANY_VOLUME, id));
        for ino in inos {
            if self.newest.get(&(volume, ino)) == Some(&id) {
                self.newest.remove(&(volume, ino));
            }
        }
        waiters
    }

    /// Keeps an answer that must wait. Returns any other.
    pub(crate) fn pass(&mut self, needs: Needs, index: u64, answer: T) -> Option<T> {
        let Some(Waiter::Answer(_, answer)) = self.park(needs, Waiter::Answer(index, answer)) else { return None };
        self.newest_passed = self.newest_passed.max(index);
        Some(answer)
    }

    /// Leaves a waiter with one of the open changes that it needs. Returns it if there is none.
    fn park(&mut self, mut needs: Needs, waiter: Waiter<T>) -> Option<Waiter<T>> {
        let blocker = match &mut needs {
            Needs::These(ids) => std::iter::from_fn(|| ids.pop()).find(|id| self.open.contains_key(id)),
            Needs::AllBefore(volume, end) => self.newest_before(*volume, *end),
        };
        let Some(change) = blocker.and_then(|id| self.open.get_mut(&id)) else { return Some(waiter) };
        change.waiters.push((needs, waiter));
        None
    }
}
