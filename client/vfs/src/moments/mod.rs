//! The past moments that a mount has open for `holdfast undo` (proto/undo.proto).
//!
//! Invariant: each user has at most one, and all users together a few. A moment counts until its memory is free.

mod moment;
mod present;

pub use moment::PastState;
pub(crate) use moment::{Moment, WINDOW_BYTES, extents};
pub(crate) use present::Present;

use crate::Fh;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{memory, random};
use holdfast_daemon::task;
use holdfast_meta::MetaApi;
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

const MOMENTS_MAX: u64 = 4;
/// The mount has room for one moment for so much of its limit of memory.
const MEMORY_FOR_ONE: u64 = 1 << 30;
/// A moment ends if nobody uses it for so long, because it keeps its backup from being pruned.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// The backups of a volume.
pub trait History<M>: Send + Sync {
    /// # Errors
    /// A line for the caller. Only with `is_root` may it say anything about the store.
    fn open(&self, at: i64, is_root: bool) -> BoxFuture<'_, Result<PastState<M>, String>>;

    fn saved(&self) -> BoxFuture<'_, Result<pb::PastSaved, ClientError>>;
}

/// The place of one moment, from before it is opened.
struct Place<M> {
    id: u64,
    uid: u32,
    /// The directory through which it was opened.
    fh: Fh,
    ended: Arc<Notify>,
    moment: Weak<Moment<M>>,
}

type Places<M> = Arc<Mutex<Vec<Place<M>>>>;

/// Frees a place when it is dropped.
struct Taken<M> {
    places: Places<M>,
    id: u64,
}

impl<M> Drop for Taken<M> {
    fn drop(&mut self) {
        self.places.lock().retain(|place| place.id != self.id);
    }
}

pub struct Moments<M> {
    history: OnceLock<Arc<dyn History<M>>>,
    places: Places<M>,
}

impl<M: MetaApi> Moments<M> {
    pub(crate) fn new() -> Self {
        Moments { history: OnceLock::new(), places: Arc::default() }
    }

    /// Only the first call counts.
    pub fn set_history(&self, history: Arc<dyn History<M>>) {
        self.history.get_or_init(|| history);
    }

    /// # Errors
    /// EROFS: this client shows a past moment itself.
    pub(crate) fn history(&self) -> Result<Arc<dyn History<M>>, ClientError> {
        Ok(self.history.get().cloned().ok_or(FsErrno::ROFs)?)
    }

    /// Opens a moment that lasts until `end`. The inner error is a line for the caller.
    ///
    /// # Errors
    /// EBUSY: there is no room now.
    pub(crate) async fn open(
        &self,
        fh: Fh,
        uid: u32,
        present: Present<M>,
        at: i64,
    ) -> Result<Result<Arc<Moment<M>>, String>, ClientError> {
        let history = self.history()?;
        let ended = Arc::<Notify>::default();
        let taken = self.take_place(fh, uid, ended.clone())?;
        let (tell, told) = oneshot::channel();
        let keep = async move {
            let state = match history.open(at, present.rights.reads_all).await {
                Ok(state) => state,
                Err(refusal) => return drop(tell.send(Err(refusal))),
            };
            let places = taken.places.clone();
            let moment = Arc::new(Moment::new(taken.id, state, present, Box::new(taken)));
            for place in places.lock().iter_mut().filter(|place| place.id == moment.id) {
                place.moment = Arc::downgrade(&moment);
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

    fn take_place(&self, fh: Fh, uid: u32, ended: Arc<Notify>) -> Result<Taken<M>, FsErrno> {
        let places_max = (memory::limit() / MEMORY_FOR_ONE).clamp(1, MOMENTS_MAX) as usize;
        let mut places = self.places.lock();
        if places.len() >= places_max || places.iter().any(|place| place.uid == uid) {
            return Err(FsErrno::Busy);
        }
        let id = random::number();
        places.push(Place { id, uid, fh, ended, moment: Weak::new() });
        Ok(Taken { places: self.places.clone(), id })
    }

    /// The moment that this user has opened.
    ///
    /// # Errors
    /// ESTALE: it has ended, or an earlier process of the mount has opened it.
    pub(crate) fn get(&self, id: u64, uid: u32) -> Result<Arc<Moment<M>>, ClientError> {
        let is_meant = |place: &&Place<M>| place.id == id && place.uid == uid;
        let moment = self.places.lock().iter().find(is_meant).map(|place| place.moment.clone());
        Ok(moment.and_then(|moment| moment.upgrade()).inspect(|moment| moment.note_use()).ok_or(FsErrno::Stale)?)
    }

    pub(crate) fn end(&self, fh: Fh) {
        self.places.lock().iter().filter(|place| place.fh == fh).for_each(|place| place.ended.notify_one());
    }
}
