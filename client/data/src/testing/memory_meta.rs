//! Metadata in memory for the data path's own tests and for examples/data_bench. Knows only operations on data, one
//! volume, and one session at a time.

use crate::layout::{overlap, range_of};
use async_trait::async_trait;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::requests::clock::ClusterClock;
use holdfast_meta::{Answer, Deadline, Leasing, MetaApi, MutationContext, Notice, Reply, WorkingAhead};
use holdfast_notes::Notes;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::{FsErrno, pb, slice_id};
use parking_lot::Mutex;
use pb::mutation::Op as WireOp;
use pb::query::Ask as WireAsk;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::mpsc;

#[derive(Default)]
struct File {
    size: u64,
    version: u64,
    slices: Vec<pb::Piece>,
}

#[derive(Default)]
struct State {
    log_index: u64,
    session: u64,
    files: BTreeMap<u64, File>,
    deleted: BTreeMap<u64, u32>,
    commits: u64,
    fail_next: Vec<ClientError>,
    slice_ids: BTreeSet<u64>,
    /// Most inline bytes of a commit.
    inline_max: Option<usize>,
}

#[derive(Default)]
pub struct MemoryMeta {
    state: Mutex<State>,
    /// While it is held, no mutation gets its answer.
    pub answers: tokio::sync::Mutex<()>,
}

impl MemoryMeta {
    pub fn new() -> Self {
        let meta = MemoryMeta::default();
        meta.state.lock().session = 1;
        meta
    }

    /// A new, empty file.
    pub fn create(&self, ino: Ino) -> pb::Attr {
        let ino = ino.get();
        let mut state = self.state.lock();
        state.log_index += 1;
        let version = state.log_index;
        state.files.insert(ino, File { version, ..File::default() });
        attr(ino, &state.files[&ino])
    }

    pub fn attr(&self, ino: Ino) -> Option<pb::Attr> {
        let ino = ino.get();
        self.state.lock().files.get(&ino).map(|file| attr(ino, file))
    }

    /// The file lost its last name and its last hold.
    pub fn remove(&self, ino: Ino) {
        let ino = ino.get();
        let mut state = self.state.lock();
        if let Some(file) = state.files.remove(&ino) {
            state.delete(file.slices.iter().map(|slice| (slice.slice_id, slice.slice_len)).collect());
        }
    }

    /// Like the state machine: slices beyond the new end are deleted, and a hole hides the end of a slice that crosses
    /// it.
    pub fn truncate(&self, ino: Ino, size: u64) -> Option<pb::Attr> {
        let ino = ino.get();
        let mut state = self.state.lock();
        state.log_index += 1;
        let index = state.log_index;
        let mut gone = Vec::new();
        let file = state.files.get_mut(&ino)?;
        if size < file.size {
            file.slices.retain(|slice| {
                let keep = u64::from(slice.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.chunk_offset) < size;
                if !keep && slice.slice_id != 0 {
                    gone.push((slice.slice_id, slice.slice_len));
                }
                keep
            });
            let chunk_offset = (size % u64::from(CHUNK_BYTES)) as u32;
            if chunk_offset > 0 {
                let chunk = (size / u64::from(CHUNK_BYTES)) as u32;
                file.slices.push(pb::Piece {
                    chunk,
                    chunk_offset,
                    len: CHUNK_BYTES - chunk_offset,
                    ..Default::default()
                });
            }
        }
        file.size = size;
        file.version = index;
        let attr = attr(ino, file);
        state.delete(gone);
        Some(attr)
    }

    pub fn set_session(&self, session: u64) {
        self.state.lock().session = session;
    }

    pub fn fail_next_commit(&self, error: ClientError) {
        self.state.lock().fail_next.push(error);
    }

    pub fn set_inline_max(&self, bytes: usize) {
        self.state.lock().inline_max = Some(bytes);
    }

    pub fn commits(&self) -> u64 {
        self.state.lock().commits
    }

    /// Slices whose objects can be deleted.
    pub fn deleted_count(&self) -> usize {
        self.state.lock().deleted.len()
    }
}

fn attr(ino: u64, file: &File) -> pb::Attr {
    pb::Attr { ino, size: file.size, data_version: file.version, nlink: 1, mode: 0o644, ..Default::default() }
}

impl State {
    /// These pieces (slice, length) are gone. Their slices can be deleted if no other piece shows them.
    fn delete(&mut self, gone: Vec<(u64, u32)>) {
        let slices = self.files.values().flat_map(|file| &file.slices);
        let shown: BTreeSet<u64> = slices.map(|slice| slice.slice_id).collect();
        self.deleted.extend(gone.into_iter().filter(|(slice_id, _)| !shown.contains(slice_id)));
    }

    /// Returns the reply, and its log index.
    fn apply(&mut self, op: WireOp) -> Result<(Vec<u8>, u64), ClientError> {
        let bytes = match op {
            WireOp::CommitWrite(op) => self.commit(op)?,
            WireOp::PurgeSlices(op) => {
                self.deleted.retain(|slice_id, _| !op.slice_ids.contains(slice_id));
                Vec::new()
            }
            _ => return Err(FsErrno::NoSys.into()),
        };
        Ok((bytes, self.log_index))
    }

    fn commit(&mut self, op: pb::CommitWriteOp) -> Result<Vec<u8>, ClientError> {
        // An announcement changes only times, and files have none here.
        if op.slices.is_empty() && op.written.is_some() {
            return Ok(Vec::new());
        }
        self.fail_next.pop().map_or(Ok(()), Err)?;
        if op.is_late && self.files.get(&op.ino).is_some_and(|file| file.version != op.found_version) {
            return Err(FsErrno::Stale.into());
        }
        if self.inline_max.is_some_and(|max| op.slices.iter().map(|slice| slice.data.len()).sum::<usize>() > max) {
            return Err(FsErrno::NoBufs.into());
        }
        self.log_index += 1;
        self.commits += 1;
        let file = self.files.get_mut(&op.ino).ok_or(FsErrno::Stale)?;
        let mut last_id = None;
        // Users of this module append within one chunk only.
        let moved = op.appended_at.map_or(0, |end| file.size.wrapping_sub(end) as u32);
        for mut slice in op.slices {
            slice.chunk_offset = slice.chunk_offset.wrapping_add(moved);
            // Slices that share an object follow each other.
            let is_new =
                last_id.replace(slice.slice_id) == Some(slice.slice_id) || self.slice_ids.insert(slice.slice_id);
            if slice_id::session(slice.slice_id) != self.session || !is_new {
                return Err(ClientError::Protocol(format!("slice {} is foreign or was named before", slice.slice_id)));
            }
            let end = u64::from(slice.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.chunk_offset + slice.len);
            file.size = file.size.max(end);
            file.slices.push(slice);
        }
        let found_version = std::mem::replace(&mut file.version, self.log_index);
        let reply = pb::EntryReply { attr: Some(attr(op.ino, file)), found_version, ..Default::default() };
        Ok(reply.encode_to_vec())
    }

    fn read_slices(&self, ask: &pb::ReadSlicesQuery) -> Result<Vec<u8>, ClientError> {
        let file = self.files.get(&ask.ino).ok_or(FsErrno::Stale)?;
        let is_in = |slice: &&pb::Piece| overlap(&range_of(slice), &(ask.from..ask.to)).is_some();
        let slices = file.slices.iter().filter(is_in).cloned().collect();
        Ok(pb::ReadSlicesReply { attr: Some(attr(ask.ino, file)), slices, end: ask.to, appended_since: 0 }
            .encode_to_vec())
    }
}

#[async_trait]
impl MetaApi for MemoryMeta {
    async fn send_mutation(
        &self,
        _: MutationContext<'_>,
        _: &pb::Creds,
        op: pb::mutation::Op,
        _: Deadline,
    ) -> Result<Answer<Reply>, ClientError> {
        let answer = self.state.lock().apply(op).map(|(bytes, log_index)| Answer::encoded(bytes, log_index));
        drop(self.answers.lock().await);
        answer
    }

    async fn send_query(&self, _: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        let state = self.state.lock();
        let bytes = match ask {
            WireAsk::ReadSlices(ask) => state.read_slices(&ask)?,
            WireAsk::Getattr(ask) => {
                let file = state.files.get(&ask.ino).ok_or(FsErrno::Stale)?;
                // Files have no times here, so each change counts as new.
                let ctime = Some(pb::TimeSpec { sec: i64::MAX, nsec: 0 });
                let attr = Some(pb::Attr { ctime, ..attr(ask.ino, file) });
                pb::EntryReply { attr, ..Default::default() }.encode_to_vec()
            }
            WireAsk::DeletedSlices(ask) => {
                let slices = state.deleted.iter().take(ask.count_max as usize);
                let slices = slices.map(|(&slice_id, &slice_len)| pb::DeletedSlice { slice_id, slice_len }).collect();
                pb::DeletedSlicesReply { slices, reached: 0 }.encode_to_vec()
            }
            _ => return Err(FsErrno::NoSys.into()),
        };
        Ok(Answer::encoded(bytes, state.log_index))
    }

    fn notify(&self, _: Notice) -> bool {
        false
    }

    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>> {
        None
    }

    async fn overdue(&self) -> ClientError {
        std::future::pending().await
    }

    async fn outcomes_known(&self) -> Result<(), ClientError> {
        Ok(())
    }

    fn longest_wait(&self) -> Duration {
        Duration::ZERO
    }

    fn trouble(&self) -> String {
        String::new()
    }

    fn has_stopped(&self) -> bool {
        false
    }

    fn is_frozen(&self) -> bool {
        false
    }

    fn session(&self) -> u64 {
        self.state.lock().session
    }

    /// It has no history of writes. `file_state/model_test.rs` has the rules of the newest level.
    fn level(&self) -> u32 {
        8
    }

    fn time_at(&self, moment: std::time::Instant) -> pb::TimeSpec {
        ClusterClock::default().at(moment)
    }

    fn notes(&self) -> Notes {
        Notes::default()
    }

    fn leasing(&self) -> Option<&dyn Leasing> {
        None
    }

    fn working_ahead(&self) -> Option<&dyn WorkingAhead> {
        None
    }
}
