//! Which open files the leader follows, and when it is asked about the others (reader/follow.rs).

use holdfast_common::Ino;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A file is followed when it has been open for so long.
const YOUNG: Duration = Duration::from_millis(400);
#[derive(Debug, Default)]
struct Files {
    /// The leader is asked about them from this time on.
    due: HashMap<Ino, Instant>,
    /// The leader follows them, or is being asked to.
    told: HashSet<Ino>,
    /// It follows them in vain.
    closed: Vec<Ino>,
}

#[derive(Debug, Default)]
pub(crate) struct Followed {
    files: Mutex<Files>,
    is_due: Notify,
}

impl Followed {
    pub fn opened(&self, ino: Ino) {
        let mut files = self.files.lock();
        if !files.told.contains(&ino) {
            files.due.entry(ino).or_insert_with(|| Instant::now() + YOUNG);
            self.is_due.notify_one();
        }
    }

    pub fn closed(&self, ino: Ino, is_open: impl FnOnce() -> bool) {
        let mut files = self.files.lock();
        if (files.due.contains_key(&ino) || files.told.contains(&ino)) && !is_open() {
            files.due.remove(&ino);
            if files.told.remove(&ino) {
                files.closed.push(ino);
                self.is_due.notify_one();
            }
        }
    }

    /// The leader does not follow these files any more.
    pub fn ask_again(&self, inos: &[Ino], after: Duration) {
        let mut files = self.files.lock();
        for ino in inos {
            if files.told.remove(ino) {
                files.due.insert(*ino, Instant::now() + after);
            }
        }
        self.is_due.notify_one();
    }

    /// Returns when `take_due` may have something.
    pub async fn wait_for_due(&self) {
        self.is_due.notified().await;
    }

    /// A new stream follows nothing.
    pub fn stream_is_new(&self) {
        let told: Vec<Ino> = self.files.lock().told.iter().copied().collect();
        self.ask_again(&told, Duration::ZERO);
    }

    /// The files to ask about now, the closed ones to tell of, and whether others will be due.
    pub fn take_due(&self) -> (Vec<Ino>, Vec<Ino>, bool) {
        let (Files { due, told, closed }, now) = (&mut *self.files.lock(), Instant::now());
        let inos: Vec<Ino> = due.extract_if(|_, from| *from <= now).map(|(ino, _)| ino).collect();
        told.extend(&inos);
        let tells = !inos.is_empty() || closed.len() >= BACKGROUND_BATCH_MAX;
        let closed = if tells { std::mem::take(closed) } else { Vec::new() };
        (inos, closed.into_iter().filter(|ino| !told.contains(ino)).collect(), !due.is_empty())
    }
}
