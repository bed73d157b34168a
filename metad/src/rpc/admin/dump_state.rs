//! Makes the frames of a dump from a still state. Drains cost more while a state is held, so that must not last as long
//! as the client likes: what it cannot take at once waits in a scratch file.

use crate::raft::state::state_machine::applied_index;
use crate::store::undo::interrupted;
use bytes::{Buf, BufMut, Bytes};
use holdfast_proto::pb;
use holdfast_rules::apply::invariants::sorter::Scratch;
use holdfast_rules::apply::volumes::lasting;
use holdfast_rules::query::{backup_settings, readable};
use holdfast_rules::store::{KvRead, StoreError, keys, read};
use std::collections::VecDeque;
use std::ops::ControlFlow;
use tokio::sync::mpsc;
use tonic::Status;

/// A frame is sent when it has this many bytes.
pub(super) const FRAME_BYTES: usize = 256 << 10;

pub(super) type Frame = Result<pb::DumpFrame, Status>;

pub(super) struct Sender<'a> {
    scratch: &'a dyn Scratch,
    frames: &'a mpsc::Sender<Frame>,
    /// What each frame says about the state.
    head: pb::DumpFrame,
    /// For the last frame.
    settings: Option<pb::BackupSettings>,
    is_readable: bool,
    /// The pairs of the next frame: length u32, key, length u32, value.
    block: Vec<u8>,
    /// The places of earlier blocks in `scratch`.
    waiting: VecDeque<u64>,
}

impl<'a> Sender<'a> {
    /// Reads the volume, and never waits for the client.
    pub fn read(
        view: &dyn KvRead,
        volume: u32,
        request: &pb::DumpRequest,
        scratch: &'a dyn Scratch,
        frames: &'a mpsc::Sender<Frame>,
    ) -> Result<Sender<'a>, StoreError> {
        if read::volume_named(view, &request.volume)? != Some(volume) {
            return Err(interrupted("the volume was removed"));
        }
        let (index, next_session) = (applied_index(view)?, read::counters(view)?.next_session);
        let state_time = read::clock(view)?.sec;
        let head = pb::DumpFrame { index, next_session, state_time, ..Default::default() };
        let settings = backup_settings::of(view, volume)?;
        let mut sender = Sender {
            scratch,
            frames,
            head,
            settings,
            is_readable: request.readable,
            block: Vec::new(),
            waiting: VecDeque::new(),
        };
        let (all, shared) = (keys::all_of(volume), keys::all_slice_refs(volume));
        let ranges = match request.readable {
            // `holdfast load` has to know which slices are shared before it sees their pieces.
            true => vec![(shared.clone(), shared.end()), (all.clone(), shared.clone()), (shared.end(), all.end())],
            false => vec![(all.clone(), all.end())],
        };
        for (start, end) in ranges {
            read::scan(view, &start, &end, |key, value| sender.add(key, value).map(ControlFlow::Continue))?;
        }
        Ok(sender)
    }

    /// Sends the rest as fast as the client takes it. Returns the log index of the state.
    pub fn finish(self) -> Result<u64, StoreError> {
        for place in &self.waiting {
            self.send(self.scratch.get(*place)?, false)?;
        }
        self.send(self.block.clone(), true).map(|()| self.head.index)
    }

    fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        for part in [key, value] {
            self.block.put_u32(part.len() as u32);
            self.block.put_slice(part);
        }
        if self.block.len() < FRAME_BYTES {
            return Ok(());
        }
        let (block, frames) = (std::mem::take(&mut self.block), self.frames);
        // If the client is gone, sending fails at once.
        let is_wanted = || frames.capacity() > 0 || frames.is_closed();
        while let Some(place) = self.waiting.pop_front_if(|_| is_wanted()) {
            self.send(self.scratch.get(place)?, false)?;
        }
        if self.waiting.is_empty() && is_wanted() {
            return self.send(block, false);
        }
        self.waiting.push_back(self.scratch.put(&block)?);
        Ok(())
    }

    fn send(&self, block: Vec<u8>, is_end: bool) -> Result<(), StoreError> {
        let (mut block, mut frame) = (Bytes::from(block), pb::DumpFrame { is_end, ..self.head.clone() });
        frame.settings = self.settings.as_ref().filter(|_| is_end).cloned();
        while !block.is_empty() {
            let damaged = || interrupted("its scratch file is damaged");
            let (key, value) = take_part(&mut block).zip(take_part(&mut block)).ok_or_else(damaged)?;
            match self.is_readable {
                true => frame.records.extend(readable::record(&key, &value)?),
                false => frame.pairs.extend(lasting::strip(&key, &value)),
            }
        }
        crate::blocking::send(self.frames, Ok(frame)).map_err(interrupted)
    }
}

fn take_part(block: &mut Bytes) -> Option<Bytes> {
    let len = block.try_get_u32().ok()? as usize;
    (len <= block.len()).then(|| block.split_to(len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_rules::apply::invariants::sorter::InMemory;
    use holdfast_rules::store::codec::Record;
    use holdfast_rules::store::mem_store::MemStore;
    use holdfast_rules::store::records::VolumeRef;
    use holdfast_rules::store::{Batch, KvCommit};

    #[test]
    fn a_client_that_takes_nothing_does_not_hold_the_state_and_gets_all_of_its_volume_later() {
        let (store, value) = (MemStore::default(), Some(Bytes::from(vec![7; 60_000])));
        let links = (1..=3).flat_map(|volume| (0..50).map(move |ino| keys::symlink(volume, ino).to_bytes()));
        let named = (keys::volume_name("v").to_bytes(), Some(VolumeRef(2).encode()));
        store.commit(1, Batch(links.map(|key| (key, value.clone())).chain([named]).collect())).expect("commits");
        let (request, scratch) = (pb::DumpRequest { volume: "v".into(), ..Default::default() }, InMemory::default());
        let (frames, mut dump) = mpsc::channel(2);
        let sender = store.view(|view| Sender::read(view, 2, &request, &scratch, &frames)).expect("reads");
        assert_eq!(sender.waiting.len(), 8);
        let client = std::thread::spawn(move || Vec::from_iter(std::iter::from_fn(|| dump.blocking_recv()?.ok())));
        sender.finish().expect("sends");
        assert!(store.view(|view| Sender::read(view, 3, &request, &scratch, &frames).is_err()));
        drop(frames);
        let sent = client.join().expect("ends");
        assert_eq!(sent.iter().position(|frame| frame.is_end), Some(10));
        let wanted = (0..50).flat_map(|ino| lasting::strip(&keys::symlink(2, ino), value.as_ref()?));
        assert!(sent.into_iter().flat_map(|frame| frame.pairs).eq(wanted));
    }
}
