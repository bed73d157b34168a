//! Measures what takes the space of a volume. It reads the newest state in short steps on a thread of its own, so
//! neither commits nor checks wait for it.

use crate::disk_room::DiskRoom;
use crate::memory::Memory;
use crate::raft::node::RaftNode;
use crate::raft::state::state_machine::NodeStore;
use crate::store::scratch::ScratchFile;
use crate::store::undo::interrupted;
use bytes::Bytes;
use holdfast_proto::pb;
use holdfast_rules::query::{usage, verify};
use holdfast_rules::store::{KvCommit, KvRead, StoreError, Visit};
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tonic::Status;

/// So a small volume need not wait for a large one.
const AT_ONCE: usize = 2;
/// Sorts of one measurement that are in memory together.
const SORTS_AT_ONCE: usize = 2;
/// One step of a scan copies at most so much. Commits wait for it.
const STEP_PAIRS: usize = 512;
const STEP_BYTES: usize = 1 << 20;

pub struct UsageMeter {
    node: Arc<RaftNode>,
    room: Arc<DiskRoom>,
    sort_bytes: usize,
    turns: Arc<Semaphore>,
}

impl UsageMeter {
    pub fn new(node: Arc<RaftNode>, room: Arc<DiskRoom>, memory: Memory) -> UsageMeter {
        let sort_bytes = memory.sort_bytes() / (AT_ONCE * SORTS_AT_ONCE);
        UsageMeter { node, room, sort_bytes, turns: Arc::new(Semaphore::new(AT_ONCE)) }
    }

    /// Stops early if the caller is gone. `now`: seconds since 1970.
    pub(super) async fn measure(&self, volume: u32, count: usize, now: i64) -> Result<pb::UsageReport, Status> {
        let turn = self.turns.clone().acquire_owned().await.map_err(|error| Status::internal(error.to_string()))?;
        let waiting = Arc::new(());
        let caller = Arc::downgrade(&waiting);
        let (node, room, sort_bytes) = (self.node.clone(), self.room.clone(), self.sort_bytes);
        let work = crate::blocking::spawn(move || {
            let _turn = turn;
            let has_room = || !room.is_tight();
            let scratch = ScratchFile::new(node.store().scratch_dir(), sort_bytes, &has_room);
            usage::measure(&InSteps { store: node.store(), caller }, &scratch, volume, count, now)
        });
        let done = work.await.map_err(|error| Status::internal(format!("the measurement ended: {error}")))?;
        done.map_err(|error| Status::internal(verify::describe(&error)))
    }
}

/// A view that takes the newest state for each read, and for each step of a scan.
struct InSteps<'a> {
    store: &'a NodeStore,
    caller: Weak<()>,
}

impl KvRead for InSteps<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.store.view(|view| view.get(key))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let mut next = Some(start.to_vec());
        while let Some(start) = next.take() {
            if self.caller.strong_count() == 0 {
                return Err(interrupted("the caller is gone"));
            }
            let mut pairs = Vec::new();
            let mut bytes = 0;
            let mut copy = |key: &[u8], value: &[u8]| {
                if pairs.len() == STEP_PAIRS || bytes >= STEP_BYTES {
                    next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                bytes += value.len();
                pairs.push((key.to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            };
            self.store.view(|view| view.scan(&start, end, &mut copy))?;
            if pairs.iter().any(|(key, value)| visit(key, value).is_break()) {
                break;
            }
        }
        Ok(())
    }
}
