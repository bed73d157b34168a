//! Open files from one process of a mount to the next. Their dirty data is in the arena of the notes. A process without
//! an arena leaves it in a parcel when it stops. Data that is in neither is lost.

use crate::Data;
use crate::chunk_writer::keeping::{kept_slices, stored_blocks};
use crate::file_state::{Discard, FileState, Inherited};
use crate::inode::Inode;
use crate::loss::{Losses, TRACKED_LOSS};
use crate::open_file::OpenFile;
use crate::page_bases::PageBases;
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_notes::kinds::{self, COMMIT, KeptBlock, KeptFile, KeptUpload};
use holdfast_notes::{Edit, Found, Key, Parcel};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::{FsErrno, pb};
use prost::Message;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After a death, writers get only the memory that uploads free, for so long at most.
const RECOVERY_MAX: Duration = Duration::from_secs(1);

/// The dirty data of a file, as an earlier process has left it.
struct Left {
    file: kinds::DirtyFile,
    slices: Vec<(u64, kinds::DirtySlice)>,
}

fn died() -> ClientError {
    ClientError::Failed("written data has died with a process of the mount".into())
}

fn loss_of(note: &kinds::File) -> Option<ClientError> {
    let refusal = FsErrno::from_number(note.errno).filter(|errno| *errno != FsErrno::Io).map(ClientError::Refused);
    let failure = || ClientError::Failed("an earlier process of this mount has lost data".into());
    (note.losses > 0 && note.is_untold).then(|| refusal.unwrap_or_else(failure))
}

impl Data {
    /// The full blocks that `pack_dirty` would give now.
    pub fn payloads(&self) -> Vec<Bytes> {
        self.unkept().flat_map(|inode| inode.state.lock().dirty().payloads()).collect()
    }

    /// The files whose data would die with this process.
    fn unkept(&self) -> impl Iterator<Item = Arc<Inode>> {
        let is_unkept = |state: &FileState| state.is_dirty() && state.dirty().has_unkept();
        self.files.all().into_iter().filter(move |inode| is_unkept(&inode.state.lock()))
    }

    /// Packs the dirty data that is not in the arena. Nothing else may run meanwhile, or afterwards.
    pub fn pack_dirty(&self, parcel: &mut Parcel<'_>) {
        for inode in self.unkept() {
            let state = inode.state.lock();
            parcel.put((inode.ino.get(), 0), &state.pack());
            for (seq, mut slice) in state.dirty().pack() {
                slice.blocks.iter_mut().for_each(|block| block.payload = parcel.refer(&mut block.bytes));
                parcel.put((inode.ino.get(), seq), &slice);
            }
        }
    }

    /// A handle of an earlier process. Nothing is known of the file until attributes arrive.
    pub fn reopen(&self, noted: &kinds::Handle) -> Arc<OpenFile> {
        self.open(&pb::Attr { ino: noted.ino, parent: noted.parent, ..pb::Attr::default() })
    }

    /// Call it after each handle is reopened. Returns the files that have lost data, and whether just now.
    pub fn resume(&self, found: &Found, parcel: Option<&Found>) -> Vec<(Ino, bool)> {
        let (notes, losses) = (self.files.notes(), self.files.losses());
        self.writer.slice_ids().resume(found);
        losses.resume(found);
        self.uploader.set_recovering(parcel.is_none());
        self.files.all().iter().for_each(|inode| self.resume_bases(inode.ino, found));
        let mut damaged = Vec::new();
        for ((number, _), noted) in found.all::<kinds::File>() {
            let ino = Ino::new(number);
            // The notes of what is taken over replace them.
            let forget = |edit: &mut Edit| {
                found.all_of::<KeptBlock>(number).for_each(|(key, _)| edit.remove::<KeptBlock>(key));
                edit.remove::<KeptFile>((number, 0));
                edit.remove::<kinds::Late>((number, 0));
                edit.remove::<kinds::File>((number, 0));
            };
            if noted.is_dirty && !self.files.is_open(ino) && self.left(ino, found, parcel).is_some() {
                // It is closed, and its data is still unsaved.
                self.open(&pb::Attr { ino: number, ..pb::Attr::default() }).inode.state.lock().closed();
                self.resume_bases(ino, found);
            }
            let commit = found.get::<kinds::Answer>((COMMIT + number, 0));
            let commit = commit.map(|answer| answer.reply.and_then(|reply| pb::EntryReply::decode(reply).ok()));
            // Data that may be committed already must not be committed again.
            let left = self.left(ino, found, parcel).filter(|_| commit != Some(None));
            let has_died = left.is_none() && noted.is_dirty && !(noted.is_in_commit && matches!(commit, Some(Some(_))));
            let has_died = has_died && !planted(Bug::SilentDeath);
            let loss = loss_of(&noted).or_else(|| has_died.then(died));
            if has_died {
                tracing::error!(
                    ino = number,
                    "written data has died with the last process: the file fails until it is closed"
                );
                losses.record_death(ino);
            } else if loss.is_some() && noted.losses != TRACKED_LOSS {
                losses.mark_unreported(ino);
            }
            damaged.extend(loss.is_some().then_some((ino, has_died)));
            let Some(inode) = self.files.get(ino) else {
                // Its last handle is gone. Data that waited for free space may have died all the same.
                if has_died {
                    notes.edit(|edit| Losses::note(&died(), edit));
                    losses.report(ino, &died());
                }
                notes.edit(forget);
                continue;
            };
            inode.change_with(Some(forget), |state| match (loss, left) {
                (Some(loss), _) => drop(state.discard(&Discard::Inherited(loss))),
                (None, Some(Left { file, slices })) => {
                    let inherited = Inherited { file, slices, late: found.get((number, 0)), commit: commit.flatten() };
                    state.inherited(inherited, self.writer.pool(), Instant::now());
                }
                (None, None) => {}
            });
        }
        self.forget_bases_of_closed(found);
        damaged
    }

    fn resume_bases(&self, ino: Ino, found: &Found) {
        if let Some((inode, bases)) = self.files.get(ino).zip(PageBases::inherited(ino, found)) {
            self.files.allow_mappings(&inode);
            inode.change(|state| state.bases_inherited(bases));
        }
    }

    /// The earlier process may have ended between the release of a file's last handle and that of its bases.
    fn forget_bases_of_closed(&self, found: &Found) {
        let is_closed = |key: &Key| !self.files.is_open(Ino::new(key.0));
        let notes = self.files.notes();
        let pages = found.all::<kinds::PageBase>().map(|(key, _)| key);
        pages.filter(is_closed).for_each(|key| notes.remove::<kinds::PageBase>(key));
        let written_back = found.all::<kinds::WrittenBack>().map(|(key, _)| key);
        written_back.filter(is_closed).for_each(|key| notes.remove::<kinds::WrittenBack>(key));
    }

    /// None: the file has no dirty data, or some of it is missing.
    fn left(&self, ino: Ino, found: &Found, parcel: Option<&Found>) -> Option<Left> {
        if planted(if parcel.is_some() { Bug::EmptyParcel } else { Bug::SilentDeath }) {
            return None;
        }
        let packed = parcel.and_then(|parcel| {
            let (file, mut slices) = (parcel.get((ino.get(), 0))?, Vec::new());
            for ((_, seq), mut slice) in parcel.all_of::<kinds::DirtySlice>(ino.get()) {
                for block in &mut slice.blocks {
                    block.bytes = parcel.payload(block.payload).unwrap_or_else(|| block.bytes.clone());
                }
                slices.push((seq, slice));
            }
            Some(Left { file, slices })
        });
        let kept = || {
            Some(Left {
                file: found.get::<KeptFile>((ino.get(), 0))?.file,
                slices: kept_slices(ino, found, self.files.notes())?,
            })
        };
        let is_whole = |left: &Left| {
            let mut stored = left.slices.iter().flat_map(|(_, slice)| stored_blocks(slice));
            left.slices.iter().all(|(_, slice)| slice.doubt.is_none())
                && !stored.any(|key| self.has_died(key, found, parcel))
        };
        packed.or_else(kept).filter(is_whole)
    }

    /// Whether a block was on the stage in memory, and has not come to this process. `key`: its slice and index.
    pub fn has_died(&self, key: Key, found: &Found, parcel: Option<&Found>) -> bool {
        found.get::<kinds::Unstored>(key).is_some()
            && parcel.and_then(|parcel| parcel.get::<kinds::Block>(key)).is_none()
            && self.files.notes().inherited::<KeptUpload>(key).is_none()
    }

    /// Begins to save the data of earlier processes. Call it when the parcel is gone.
    pub fn save_inherited(&self) {
        let dirty = self.files.dirty();
        if !dirty.is_empty() {
            self.flusher.start_timer();
        }
        let flushes: Vec<_> = dirty.iter().map(|inode| self.flusher.flush_in_background(inode)).collect();
        if !self.uploader.is_recovering() {
            return;
        }
        let (pool, uploader) = (self.writer.pool(), self.uploader.clone());
        // The OOM killer frees no kept data. If the writers went on at once, it would end this process too.
        let free = pool.try_take(u32::try_from(pool.bytes_max() - pool.used()).unwrap_or(u32::MAX));
        task::spawn(async move {
            let _ = tokio::time::timeout(RECOVERY_MAX, futures::future::join_all(flushes)).await;
            uploader.set_recovering(false);
            drop(free);
        });
    }
}
