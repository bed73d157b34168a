//! Verifies this node's state on request. It reads a still state on a thread of its own, so neither Raft nor commits
//! wait. It sorts on the disk, so its memory does not grow with the state.
//!
//! If the requested log index lies a little in the future, all nodes freeze their state at the same one. Their digests,
//! a CRC-64 over all keys and values, must then be equal even under load. Only nodes of different versions may differ,
//! because they may encode a record differently.
//!
//! The nodes then check the invariants in turn, the leader last. A node skips that if its version and digest equal
//! those of a node that has passed. The sort uses a file below the `image` directory, and gives up when the disk is low
//! on space.

use crate::disk_room::DiskRoom;
use crate::memory::Memory;
use crate::raft::node::RaftNode;
use crate::raft::state::state_machine::applied_index;
use crate::store::scratch::ScratchFile;
use crate::store::undo::interrupted;
use bytes::Bytes;
use holdfast_daemon::process::task;
use holdfast_proto::pb;
use holdfast_proto::version::BUILD;
use holdfast_rules::apply::invariants::sorter::Scratch;
use holdfast_rules::query;
use holdfast_rules::store::{KvRead, StoreError, Visit};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// How long to wait for the requested log index. The image is not updated meanwhile.
const AT_WAIT: Duration = Duration::from_secs(2);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

type Told = Result<pb::VerifyProgress, Status>;
pub type Progress = ReceiverStream<Told>;

pub struct Verifier {
    node: Arc<RaftNode>,
    room: Option<Arc<DiskRoom>>,
    memory: Memory,
    turn: Arc<Semaphore>,
    running: Mutex<Weak<Reading>>,
}

impl Verifier {
    pub fn new(node: Arc<RaftNode>) -> Verifier {
        let turn = Arc::new(Semaphore::new(1));
        Verifier { node, room: None, memory: Memory::default(), turn, running: Mutex::default() }
    }

    /// It sorts with its share of `memory`, and gives up when the disk is low on space.
    pub fn within(self, room: Arc<DiskRoom>, memory: Memory) -> Verifier {
        Verifier { room: Some(room), memory, ..self }
    }

    /// Reads and checks the whole state. Stops early if the caller is gone.
    ///
    /// # Errors
    /// ResourceExhausted: another verification is running. Internal: the store failed.
    pub async fn verify(&self, at: u64) -> Result<pb::VerifyReply, Status> {
        let id = self.node.id;
        let verify = move |view: &dyn KvRead, scratch: &dyn Scratch| report(id, view, scratch, None);
        Ok(self.still_sorting(at, self.turn()?, Arc::default(), verify).await?.0)
    }

    /// Holds the state at the client's first step, and checks it at the second. Ends when the client is gone.
    ///
    /// # Errors
    /// ResourceExhausted: another verification is running.
    pub(crate) fn verify_in_turn(self: Arc<Self>, steps: Streaming<pb::VerifyStep>) -> Result<Progress, Status> {
        let (turn, (tell, progress)) = (self.turn()?, mpsc::channel(1));
        task::spawn(async move {
            let end = tokio::select! {
                end = self.follow(steps, turn, &tell) => end,
                () = tell.closed() => return,
            };
            let last =
                |reply: pb::VerifyReply| pb::VerifyProgress { applied: reply.applied, read: 0, reply: Some(reply) };
            // The client may be gone.
            drop(tell.send(end.map(last)).await);
        });
        Ok(ReceiverStream::new(progress))
    }

    async fn follow(
        &self,
        mut steps: Streaming<pb::VerifyStep>,
        turn: Turn,
        tell: &mpsc::Sender<Told>,
    ) -> Result<pb::VerifyReply, Status> {
        let mut next_step = async || steps.message().await?.ok_or_else(|| Status::cancelled("the client has left"));
        let (id, at, reading) = (self.node.id, next_step().await?.at, Arc::<Reading>::default());
        let ((is_held, held), (start, started)) = (oneshot::channel(), oneshot::channel());
        let verify = move |view: &dyn KvRead, scratch: &dyn Scratch| {
            // If the client is gone, the wait ends too.
            let _ = is_held.send(applied_index(view)?);
            report(id, view, scratch, started.blocking_recv().map_err(|_| interrupted(GONE))?)
        };
        let talk = async {
            // If the state cannot be held, `still` says why.
            let Ok(applied) = held.await else { return std::future::pending().await };
            let progress =
                || Ok(pb::VerifyProgress { applied, read: reading.read.load(Ordering::Relaxed), reply: None });
            drop(tell.send(progress()).await);
            drop(start.send(next_step().await?.known));
            loop {
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                drop(tell.send(progress()).await);
            }
        };
        tokio::select! {
            done = self.still_sorting(at, turn, reading.clone(), verify) => Ok(done?.0),
            Err::<Infallible, Status>(status) = talk => Err(status),
        }
    }

    /// Records that the running reader has visited. 0: none runs.
    pub(crate) fn read_count(&self) -> u64 {
        self.running.lock().upgrade().map_or(0, |reading| reading.read.load(Ordering::Relaxed))
    }

    /// Takes the turn to read a whole state. Only one reader has it at a time.
    ///
    /// # Errors
    /// ResourceExhausted: another reader has the turn.
    pub fn turn(&self) -> Result<Turn, Status> {
        let busy = |_| Status::resource_exhausted("a verification is under way on this node; try again later");
        self.turn.clone().try_acquire_owned().map_err(busy)
    }

    /// Calls `look` with the state at log index `at`, or with the current one if `at` does not come soon. Stops early
    /// if the caller is gone. Returns the turn.
    ///
    /// # Errors
    /// Internal: the store failed.
    pub async fn still<R: Send + 'static>(
        &self,
        at: u64,
        turn: Turn,
        look: impl FnOnce(&dyn KvRead) -> Result<R, StoreError> + Send + 'static,
    ) -> Result<(R, Turn), Status> {
        self.still_sorting(at, turn, Arc::default(), |view, _| look(view)).await
    }

    /// As `still`, for a reader that sorts on the disk and shows its progress.
    ///
    /// # Errors
    /// Internal: the store failed.
    pub(crate) async fn still_sorting<R: Send + 'static>(
        &self,
        at: u64,
        turn: Turn,
        reading: Arc<Reading>,
        look: impl FnOnce(&dyn KvRead, &dyn Scratch) -> Result<R, StoreError> + Send + 'static,
    ) -> Result<(R, Turn), Status> {
        let _caller = Caller(reading.clone());
        *self.running.lock() = Arc::downgrade(&reading);
        let (node, room, sort_bytes) = (self.node.clone(), self.room.clone(), self.memory.sort_bytes());
        let work = crate::blocking::spawn(move || {
            let has_room = || room.as_ref().is_none_or(|room| !room.is_tight());
            let scratch = ScratchFile::new(node.store().scratch_dir(), sort_bytes, &has_room);
            let seen = node.store().still(at, AT_WAIT, |view| look(&Watched { view, reading: &reading }, &scratch))?;
            if reading.check().is_err() {
                tracing::info!("a verification was stopped, because its caller is gone");
            }
            seen.map(|seen| (seen, turn))
        });
        let done = work.await.map_err(|error| Status::internal(format!("the verification ended: {error}")))?;
        done.map_err(|error| Status::internal(query::verify::describe(&error)))
    }
}

/// Held while a whole state is read.
pub type Turn = OwnedSemaphorePermit;

/// `known`: the report of another node.
fn report(
    id: u64,
    view: &dyn KvRead,
    scratch: &dyn Scratch,
    known: Option<pb::VerifyReply>,
) -> Result<pb::VerifyReply, StoreError> {
    let (started, applied) = (Instant::now(), applied_index(view)?);
    // Another version may look for other problems.
    let known = known.filter(|known| known.version == BUILD);
    let reply = query::verify::verify_within(view, scratch, known.as_ref())?;
    let (keys, problems, seconds) = (reply.keys, reply.problem_count, started.elapsed().as_secs_f64());
    if let Some(first) = reply.problems.first() {
        tracing::error!(applied, keys, problems, seconds, first, "this node's state has problems");
    } else {
        tracing::info!(applied, keys, seconds, "verified this node's state");
    }
    Ok(pb::VerifyReply { id, applied, version: BUILD.to_owned(), ..reply })
}

const GONE: &str = "the caller is gone";

/// What the reading thread and its caller know of each other.
#[derive(Default)]
pub struct Reading {
    /// Records that scans have visited.
    read: AtomicU64,
    is_gone: AtomicBool,
}

impl Reading {
    fn check(&self) -> Result<(), StoreError> {
        if self.is_gone.load(Ordering::Relaxed) { Err(interrupted(GONE)) } else { Ok(()) }
    }
}

/// Dropped when the caller is gone, or this node stops.
struct Caller(Arc<Reading>);

impl Drop for Caller {
    fn drop(&mut self) {
        self.0.is_gone.store(true, Ordering::Relaxed);
    }
}

/// A view that counts what is read, and fails when the caller is gone.
struct Watched<'a> {
    view: &'a dyn KvRead,
    reading: &'a Reading,
}

impl KvRead for Watched<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.reading.check()?;
        self.view.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.view.scan(start, end, &mut |key, value| {
            self.reading.read.fetch_add(1, Ordering::Relaxed);
            if self.reading.check().is_ok() { visit(key, value) } else { ControlFlow::Break(()) }
        })?;
        self.reading.check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_rules::store::mem_store::MemStore;
    use holdfast_rules::store::{Batch, KvCommit};

    #[test]
    fn a_scan_fails_where_whoever_asked_has_gone() {
        let store = MemStore::default();
        let pair = |n: u8| (Bytes::from(vec![n]), Some(Bytes::from_static(b"x")));
        store.commit(1, Batch((0..10).map(pair).collect())).expect("commits");
        let reading = Arc::<Reading>::default();
        let (mut caller, mut seen_count) = (Some(Caller(reading.clone())), 0);
        store.view(|view| {
            let view = Watched { view, reading: &reading };
            let visit = &mut |_: &[u8], _: &[u8]| {
                seen_count += 1;
                if seen_count == 3 {
                    caller.take();
                }
                ControlFlow::Continue(())
            };
            assert!(view.scan(&[], &[0xff], visit).is_err() && view.get(&[1]).is_err());
        });
        assert_eq!(seen_count, 3);
    }
}
