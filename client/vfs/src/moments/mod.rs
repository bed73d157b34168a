//! The past moments that a mount has open for `holdfast undo` (proto/undo.proto).
//!
//! Invariant: each user has at most one, and all users together a few. A moment counts until its memory is free. One
//! whose command waits for its user gives way to a new one.

mod moment;
mod present;
mod unshared;

pub use moment::PastState;
pub(crate) use moment::{Moment, WINDOW_BYTES};
pub(crate) use present::Present;
pub(crate) use unshared::{Unshared, unshared};

use crate::Fh;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{memory, random};
use holdfast_daemon::process::task;
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};

const MOMENTS_MAX: u64 = 4;
/// The mount has room for one moment for so much of its limit of memory.
const MEMORY_FOR_ONE: u64 = 1 << 30;
/// A moment ends if nobody uses it for so long, because it keeps its backup from being pruned.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// A moment gives way to another one if nobody has asked about it for so long. Its command then opens it again.
const YIELDS_AFTER: Duration = Duration::from_secs(5);

/// Why a moment was not opened, as a line for the caller.
pub enum Refusal {
    /// The backups begin later.
    TooEarly(String),
    Other(String),
}

/// The backups of a volume.
pub trait History: Send + Sync {
    /// # Errors
    /// Only with `is_root` may a refusal say anything about the store.
    fn open(&self, at: i64, is_root: bool) -> BoxFuture<'_, Result<PastState, Refusal>>;

    fn saved(&self) -> BoxFuture<'_, Result<pb::PastSaved, ClientError>>;
}

/// What a moment shows.
pub(crate) enum Source {
    /// The state of a second since 1970. With `accepts_earlier`, a gap of the backups gives the last state before it.
    Backups { at: i64, accepts_earlier: bool },
    /// A snapshot, in the state of the present.
    Snapshot(PastState),
}

/// The place of one moment, from before it is opened.
struct Place {
    id: u64,
    uid: u32,
    /// The directory through which it was opened.
    fh: Fh,
    ended: Arc<Notify>,
    moment: Weak<Moment>,
    last_use: Instant,
}

impl Place {
    /// Only the task that keeps the moment has it, and no request or walk.
    fn is_idle(&self) -> bool {
        self.moment.strong_count() == 1 && self.last_use.elapsed() >= YIELDS_AFTER
    }
}

type Places = Arc<Mutex<Vec<Place>>>;

/// Frees a place when it is dropped.
struct Taken {
    places: Places,
    id: u64,
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.places.lock().retain(|place| place.id != self.id);
    }
}

pub struct Moments {
    history: OnceLock<Arc<dyn History>>,
    places: Places,
}

impl Moments {
    pub(crate) fn new() -> Self {
        Moments { history: OnceLock::new(), places: Arc::default() }
    }

    /// Only the first call counts.
    pub fn set_history(&self, history: Arc<dyn History>) {
        self.history.get_or_init(|| history);
    }

    /// # Errors
    /// EROFS: this client shows a past moment itself.
    pub(crate) fn history(&self) -> Result<Arc<dyn History>, ClientError> {
        Ok(self.history.get().cloned().ok_or(FsErrno::ROFs)?)
    }

    /// Opens a moment that lasts until `end`.
    ///
    /// # Errors
    /// EBUSY: there is no room now.
    pub(crate) async fn open(
        &self,
        fh: Fh,
        uid: u32,
        present: Present,
        source: Source,
    ) -> Result<Result<Arc<Moment>, Refusal>, ClientError> {
        let history = self.history()?;
        let ended = Arc::<Notify>::default();
        let taken = self.take_place(fh, uid, ended.clone())?;
        let (tell, told) = oneshot::channel();
        let keep = async move {
            let is_snapshot = matches!(source, Source::Snapshot(_));
            let opened = match source {
                Source::Backups { at, accepts_earlier } => match history.open(at, present.rights.reads_all).await {
                    Ok(PastState { gap: Some(refusal), close, .. }) if !accepts_earlier => {
                        close.await;
                        Err(Refusal::Other(refusal))
                    }
                    opened => opened,
                },
                Source::Snapshot(state) => Ok(state),
            };
            let state = match opened {
                Ok(state) => state,
                Err(refusal) => return drop(tell.send(Err(refusal))),
            };
            let places = taken.places.clone();
            let moment = Arc::new(Moment::new(taken.id, state, is_snapshot, present, Box::new(taken)));
            for place in places.lock().iter_mut().filter(|place| place.id == moment.id) {
                place.moment = Arc::downgrade(&moment);
                place.last_use = Instant::now();
            }
            drop(tell.send(Ok(moment.clone())));
            while tokio::time::timeout(IDLE_MAX, ended.notified()).await.is_err() && moment.take_use() {}
            for place in places.lock().iter_mut().filter(|place| place.id == moment.id) {
                place.moment = Weak::new();
            }
            moment.close().await;
        };
        // Its own task, so that a killed caller leaves no hold behind.
        task::spawn(keep);
        told.await.map_err(|_| FsErrno::Io.into())
    }

    fn take_place(&self, fh: Fh, uid: u32, ended: Arc<Notify>) -> Result<Taken, FsErrno> {
        let places_max = (memory::limit() / MEMORY_FOR_ONE).clamp(1, MOMENTS_MAX) as usize;
        let mut places = self.places.lock();
        let has_one = places.iter().any(|place| place.uid == uid);
        if has_one || places.len() >= places_max {
            let in_the_way = places.iter().filter(|place| place.uid == uid || !has_one);
            if let Some(idle) = in_the_way.filter(|place| place.is_idle()).min_by_key(|place| place.last_use) {
                idle.ended.notify_one();
            }
            return Err(FsErrno::Busy);
        }
        let id = random::number();
        places.push(Place { id, uid, fh, ended, moment: Weak::new(), last_use: Instant::now() });
        Ok(Taken { places: self.places.clone(), id })
    }

    /// The moment that this user has opened.
    ///
    /// # Errors
    /// ESTALE: it has ended, or an earlier process of the mount has opened it.
    pub(crate) fn get(&self, id: u64, uid: u32) -> Result<Arc<Moment>, ClientError> {
        let mut places = self.places.lock();
        let place = places.iter_mut().find(|place| place.id == id && place.uid == uid).ok_or(FsErrno::Stale)?;
        place.last_use = Instant::now();
        Ok(place.moment.upgrade().inspect(|moment| moment.note_use()).ok_or(FsErrno::Stale)?)
    }

    pub(crate) fn end(&self, fh: Fh) {
        self.places.lock().iter().filter(|place| place.fh == fh).for_each(|place| place.ended.notify_one());
    }
}
