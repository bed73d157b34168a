//! Requests that an earlier process of the mount has read and not answered. Since Linux 6.9 the kernel sends them
//! again. With an older kernel, each process keeps a copy of its requests that wait, and passes those on.

use super::call::Asked;
use super::drive::{Needs, Runtimes};
use fuser::Request;
use holdfast_notes::{Found, Notes, Parcel, kinds};
use holdfast_vfs::{RequestContext, RequestState};
use parking_lot::Mutex;
use std::cell::Cell;
use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// In the number of a request that the kernel sends again (FUSE_UNIQUE_RESEND).
const RESENT: u64 = 1 << 63;
/// Where a request has its number.
const UNIQUE_AT: usize = 8;
/// A request fails if so many processes have died without answering it. Only a lock may wait for ever.
const DEATHS_MAX: u32 = 10;
/// Repeated requests come before all new ones. So long after the first new one, each thread has begun its last one.
const ALL_BEGUN: Duration = Duration::from_secs(2);

thread_local! {
    /// This thread works on a request from the parcel.
    static IS_PASSED_ON: Cell<bool> = const { Cell::new(false) };
}

type Copies = Mutex<HashMap<u64, Vec<u8>>>;

pub fn id_of(request: &Request) -> u64 {
    first_id(request.request_id())
}

/// The number under which the kernel has sent a request the first time.
pub(crate) fn first_id(id: fuser::RequestId) -> u64 {
    id.0 & !RESENT
}

/// Whether this thread's request comes from the parcel. The last process may have read its interrupt.
pub(crate) fn is_passed_on() -> bool {
    IS_PASSED_ON.get()
}

#[derive(Debug, Default)]
pub struct Repeats {
    notes: Notes,
    /// The last process has died.
    follows_death: bool,
    /// No new request has come yet.
    is_early: AtomicBool,
    /// Requests without a reply, if the kernel cannot send them again.
    copies: OnceLock<Arc<Copies>>,
    passed_on: Mutex<Vec<Vec<u8>>>,
}

/// Removes the copy of a request at its end.
struct Copied(Arc<Copies>, u64);

impl Drop for Copied {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

impl Repeats {
    pub fn new(notes: Notes) -> Repeats {
        Repeats { notes, ..Repeats::default() }
    }

    /// For a process that takes over.
    pub fn after(notes: Notes, parcel: Option<&Found>) -> Repeats {
        let requests = parcel.into_iter().flat_map(|parcel| parcel.all::<kinds::Request>());
        let mut passed_on: Vec<_> = requests.map(|(_, request)| request.bytes.to_vec()).collect();
        passed_on.reverse();
        let (follows_death, is_early, passed_on) = (parcel.is_none(), true.into(), passed_on.into());
        Repeats { notes, follows_death, is_early, copies: OnceLock::new(), passed_on }
    }

    /// Call it before the first request, if the kernel cannot send any again.
    pub(crate) fn keep_copies(&self) {
        self.copies.get_or_init(Arc::default);
    }

    /// The next request of the parcel, for this thread.
    pub(crate) fn next_passed_on(&self) -> Option<Vec<u8>> {
        self.copies.get()?;
        let next = self.passed_on.lock().pop();
        IS_PASSED_ON.set(next.is_some());
        next
    }

    /// Copies a request if it has no reply yet. Most have one by now.
    pub(crate) fn dispatched(&self, bytes: &[u8]) {
        let Some((copies, unique)) = self.copies.get().zip(bytes.get(UNIQUE_AT..).and_then(<[u8]>::first_chunk)) else {
            return;
        };
        if let Some(copy) = copies.lock().get_mut(&u64::from_ne_bytes(*unique)) {
            copy.extend_from_slice(bytes);
        }
    }

    /// A request gets its reply before the end of its work. The next process must not repeat it.
    pub fn answered(&self, id: u64) {
        if let Some(copies) = self.copies.get() {
            copies.lock().remove(&id);
        }
    }

    pub fn pack(&self, parcel: &mut Parcel<'_>) {
        let copies = self.copies.get().map(|copies| copies.lock().clone()).unwrap_or_default();
        for bytes in copies.into_values().chain(self.passed_on.lock().clone()) {
            let id =
                bytes.get(UNIQUE_AT..).and_then(<[u8]>::first_chunk).map_or(0, |unique| u64::from_ne_bytes(*unique));
            parcel.put((id, 0), &kinds::Request { bytes: bytes.into() });
        }
    }

    /// Has what an earlier process has noted for the request.
    pub fn identity(&self, request: &Request) -> holdfast_notes::Request {
        self.notes.request(id_of(request), request.request_id().0 & RESENT != 0 || IS_PASSED_ON.get())
    }

    /// As `Runtimes::drive`. `work` must keep the state until it ends.
    pub(super) fn drive<F: Future<Output = ()> + Send + 'static>(
        &self,
        runtimes: &Runtimes,
        needs: Needs,
        asked: Asked<'_>,
        state: Arc<RequestState>,
        work: impl FnOnce(Arc<RequestState>) -> F,
    ) {
        let is_repeated = state.context().is_repeated();
        if !is_repeated {
            self.forget_inherited_soon(runtimes);
        }
        let copied = self.copies.get().map(|copies| {
            let id = id_of(asked.request);
            copies.lock().insert(id, Vec::new());
            Copied(copies.clone(), id)
        });
        if !is_repeated && copied.is_none() {
            return runtimes.drive(needs, work(state));
        }
        let work = Box::pin(work(state.clone()));
        let (notes, follows_death, op) = (self.notes.clone(), self.follows_death, asked.op);
        runtimes.drive(needs, async move {
            watched(state.context(), &notes, follows_death, op, work).await;
            // The copy goes first: without its notes, the next process would do the request anew.
            drop(copied);
            drop(state);
        });
    }

    /// The first new request shows that the kernel has repeated all old ones.
    fn forget_inherited_soon(&self, runtimes: &Runtimes) {
        if self.is_early.load(Relaxed) && self.is_early.swap(false, Relaxed) {
            let notes = self.notes.clone();
            runtimes.data.spawn(async move {
                tokio::time::sleep(ALL_BEGUN).await;
                notes.forget_inherited();
            });
        }
    }
}

/// Notes when a thread works on a repeated request. If the process dies meanwhile, the request has probably killed it,
/// as it has the one before. The next process drops it, and fuser replies EIO.
async fn watched(
    cx: RequestContext<'_>,
    notes: &Notes,
    follows_death: bool,
    op: &'static str,
    mut work: Pin<Box<dyn Future<Output = ()> + Send>>,
) {
    let repeated = cx.identity().filter(|request| request.is_repeated());
    let Some((request, key)) = repeated.and_then(|request| Some((request, request.key::<kinds::Tries>(0)?))) else {
        return work.await;
    };
    let earlier = request.earlier::<kinds::Tries>(0).unwrap_or_default();
    let deaths = earlier.deaths + u32::from(follows_death);
    if follows_death && (earlier.is_running || (deaths >= DEATHS_MAX && op != "set_lock")) {
        return tracing::error!(op, deaths, "processes of this mount die with this request: it fails with EIO");
    }
    let poll = |context: &mut std::task::Context<'_>| {
        notes.put(key, &kinds::Tries { deaths, is_running: true });
        let polled = work.as_mut().poll(context);
        notes.put(key, &kinds::Tries { deaths, is_running: false });
        polled
    };
    poll_fn(poll).await;
}
