//! Open files from one process of a mount to the next. A process that stops leaves its dirty data in a parcel. If it
//! has died with such data, each handle of the file gets an error.

use super::inode::{Inode, Loss, State, Times};
use super::write_time::WriteTime;
use super::{Data, OpenFile};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_notes::kinds::{self, COMMIT, ONLY};
use holdfast_notes::{Edit, Found, Parcel};
use holdfast_proto::faults::{Bug, planted};
use holdfast_proto::pb;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

fn died() -> ClientError {
    ClientError::Failed("written data has died with a process of the mount".into())
}

impl OpenFile {
    /// # Errors
    /// Data has died that this handle may have written, and no fsync of it has reported that. A read would show older
    /// bytes.
    pub fn check_death(&self) -> Result<(), ClientError> {
        if self.losses_synced() < self.inode.state.lock().loss.by_death { Err(died()) } else { Ok(()) }
    }

    /// Losses of the file that this handle has reported to an fsync.
    pub fn losses_synced(&self) -> u64 {
        self.losses_synced.load(Relaxed)
    }

    /// The directory of the file at the open.
    pub fn parent(&self) -> u64 {
        self.dir
    }
}

impl<M: MetaApi> Data<M> {
    /// The full blocks that `pack_dirty` would give now.
    pub fn payloads(&self) -> Vec<Bytes> {
        self.all_inodes().iter().flat_map(|inode| inode.state.lock().dirty.payloads()).collect()
    }

    /// Nothing else may run meanwhile, or afterwards.
    pub fn pack_dirty(&self, parcel: &mut Parcel<'_>) {
        for inode in self.all_inodes() {
            let state = inode.state.lock();
            if !state.is_dirty() || planted(Bug::EmptyParcel) {
                continue;
            }
            let State { size, version, quota, kill_priv, has_staged, .. } = *state;
            let (shown, in_commit, times) = (state.write_time.shown(), state.in_commit.clone(), state.times.clone());
            let (creds, atime, mtime) = times.map_or((None, None, None), |set| (Some(set.creds), set.atime, set.mtime));
            let file =
                kinds::DirtyFile { size, version, quota, kill_priv, has_staged, shown, creds, atime, mtime, in_commit };
            parcel.put((inode.ino, 0), &file);
            for (seq, mut slice) in state.dirty.pack() {
                slice.blocks.iter_mut().for_each(|block| block.payload = parcel.refer(&mut block.bytes));
                parcel.put((inode.ino, seq), &slice);
            }
        }
    }

    /// A handle of an earlier process. Nothing is known of the file until attributes arrive.
    pub fn reopen(&self, noted: &kinds::Handle) -> Arc<OpenFile> {
        let file = self.open(&pb::Attr { ino: noted.ino, parent: noted.parent, ..pb::Attr::default() });
        file.losses_told.store(noted.losses, Relaxed);
        file.losses_synced.store(noted.losses, Relaxed);
        file
    }

    /// The first attributes of a file that was reopened.
    pub fn learn(&self, file: &OpenFile, attr: &pb::Attr) {
        let mut state = file.inode.state.lock();
        state.quota = attr.quota;
        state.observe(attr);
    }

    /// Call it after each handle is reopened. Returns the files that have ever lost data, and whether just now.
    pub fn resume(&self, found: &Found, parcel: Option<&Found>) -> Vec<(u64, bool)> {
        let ids = found.get::<kinds::SliceIds>(ONLY).filter(|_| !planted(Bug::ReusedIds));
        self.slice_next.store(ids.map_or(1, |ids| ids.unused), Relaxed);
        let mut damaged = Vec::new();
        for ((ino, _), noted) in found.all::<kinds::File>() {
            let packed = parcel.and_then(|parcel| Some((parcel, parcel.get::<kinds::DirtyFile>((ino, 0))?)));
            let Some(inode) = self.inode(ino) else {
                // Its last handle is gone, and the flush at that release had saved or dropped its data.
                self.notes.remove::<kinds::File>((ino, 0));
                continue;
            };
            let commit = found.get::<kinds::Answer>((COMMIT + ino, 0)).and_then(|answer| answer.reply);
            let commit = commit.and_then(|reply| pb::EntryReply::decode(reply).ok());
            let has_died = packed.is_none() && noted.is_dirty && !(noted.is_in_commit && commit.is_some());
            let has_died = has_died && !planted(Bug::SilentDeath);
            let unsynced = has_died.then_some(|edit: &mut Edit| edit.put((ino, 0), &kinds::Unsynced {}));
            inode.change_with(unsynced, |state| {
                (state.noted, state.loss) = (Some(noted), Loss::of_note(&noted));
                if let Some((parcel, file)) = packed {
                    self.unpack(state, (ino, file), parcel, commit);
                } else if has_died {
                    tracing::error!(ino, "written data has died with the last process: fsync and close fail with EIO");
                    state.loss.record(died());
                    state.loss.by_death = state.loss.seq;
                }
                damaged.extend((state.loss.seq > 0).then_some((ino, has_died)));
            });
        }
        damaged
    }

    /// `commit`: the answer to the commit that was under way, if that has happened.
    fn unpack(
        &self,
        state: &mut State,
        (ino, file): (u64, kinds::DirtyFile),
        parcel: &Found,
        commit: Option<pb::EntryReply>,
    ) {
        (state.size, state.version, state.own_since) = (file.size, file.version, file.version);
        (state.quota, state.kill_priv, state.has_staged) = (file.quota, file.kill_priv, file.has_staged);
        state.times = file.creds.map(|creds| Times { creds, atime: file.atime, mtime: file.mtime });
        state.write_time = WriteTime::inherited(file.shown);
        for ((_, seq), slice) in parcel.all_of(ino) {
            state.dirty.unpack(seq, slice, parcel, &self.pool);
        }
        if let Some(commit) = commit {
            state.dirty.remove(&file.in_commit);
            commit.attr.iter().for_each(|attr| state.observe(attr));
        }
        state.dirty_since = (!state.dirty.is_empty()).then(Instant::now);
    }

    /// Begins to save the data of the parcel. Call it when the parcel is gone.
    pub fn save_inherited(&self) {
        let is_dirty = |inode: &&Arc<Inode>| inode.state.lock().is_dirty();
        for inode in self.all_inodes().iter().filter(is_dirty) {
            self.start_flusher();
            self.flush_in_background(inode);
        }
    }

    /// Any of the inherited handles may have written.
    pub fn may_have_written(&self, file: &OpenFile) {
        file.wrote.store(file.inode.state.lock().is_dirty(), Relaxed);
    }
}
