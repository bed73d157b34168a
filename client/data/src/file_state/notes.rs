//! Pure: the state of a file as notes for the next process of the mount, and back.
//!
//! Invariant: after `take_notes`, the notes have all unsaved data and all bases of pages, or say that data is missing.

use super::commits::Committed;
use super::times::WaitingTimes;
use super::{FileState, Sharing, Times};
use crate::buffer_pool::BufferPool;
use crate::chunk_writer::keeping;
use crate::loss::TRACKED_LOSS;
use crate::page_bases::{self, PageBases};
use crate::write_time::WriteTime;
use crate::writers::Writers;
use holdfast_common::Ino;
use holdfast_notes::{Edit, kinds};
use holdfast_proto::pb;
use std::time::Instant;

/// What the notes say of the file as a whole.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Noted {
    file: Option<kinds::File>,
    kept: Option<kinds::KeptFile>,
}

/// The notes of a file that are out of date.
pub struct NoteChanges {
    blocks: Vec<keeping::Change>,
    bases: Vec<page_bases::Change>,
    /// The old notes of the whole file, and the new ones.
    whole: Option<[Noted; 2]>,
}

impl NoteChanges {
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.bases.is_empty() && self.whole.is_none()
    }

    pub fn note(self, ino: Ino, edit: &mut Edit) {
        self.blocks.into_iter().for_each(|block| block.note(ino, edit));
        self.bases.into_iter().for_each(|base| base.note(ino, edit));
        let Some([old, new]) = self.whole else { return };
        if new.file != old.file {
            edit.set((ino.get(), 0), new.file.as_ref());
        }
        if new.kept != old.kept {
            edit.set((ino.get(), 0), new.kept.as_ref());
        }
    }
}

/// The dirty data of a file, as an earlier process has left it.
pub struct Inherited {
    pub file: kinds::DirtyFile,
    /// Each with its number, in order.
    pub slices: Vec<(u64, kinds::DirtySlice)>,
    /// Version 0.9 has noted that all of it is late.
    pub late: Option<kinds::Late>,
    /// The reply to a commit that was under way, and has happened.
    pub commit: Option<pb::EntryReply>,
}

impl FileState {
    /// What has changed since the last call.
    pub fn take_notes(&mut self) -> NoteChanges {
        let new = self.to_noted();
        let whole = (new != self.noted).then(|| [std::mem::replace(&mut self.noted, new.clone()), new]);
        let bases = self.bases.as_mut().map(PageBases::take_changes).unwrap_or_default();
        NoteChanges { blocks: self.dirty.take_changes(), bases, whole }
    }

    fn in_commit(&self) -> &[u64] {
        self.commit.as_ref().map_or(&[], |commit| &commit.seqs)
    }

    fn to_noted(&self) -> Noted {
        let is_dirty = self.is_dirty();
        let is_untold = self.loss.is_some();
        let is_in_commit = is_dirty && self.waiting_times().is_none() && self.in_commit().len() == self.dirty.count();
        let errno = self.loss.as_ref().map_or(0, |loss| loss.errno().number());
        let losses = if is_untold { TRACKED_LOSS } else { 0 };
        let file = kinds::File { is_dirty, is_in_commit, losses, errno, is_untold };
        Noted {
            file: ((is_dirty || is_untold) && !self.is_released).then_some(file),
            kept: (is_dirty && self.dirty.is_kept()).then(|| kinds::KeptFile { file: self.pack() }),
        }
    }

    /// What belongs to the dirty data, for the next process.
    pub fn pack(&self) -> kinds::DirtyFile {
        let times = self.waiting_times();
        kinds::DirtyFile {
            size: self.committed.size,
            version: self.committed.version,
            quota: self.quota.get(),
            kill_priv: self.kill_priv,
            has_staged: self.has_staged,
            shown: self.write_time.shown(),
            creds: times.map(|times| times.creds.clone()),
            atime: times.and_then(|times| times.atime),
            mtime: times.and_then(|times| times.mtime),
            in_commit: Vec::from_iter(self.in_commit().last().copied()),
            writers: self.writers.living(),
            is_unshared: self.sharing == Sharing::Unshared,
            order: Some(self.order),
        }
    }

    /// Takes over the bases that an earlier process has noted. Call it before `inherited`.
    pub fn bases_inherited(&mut self, bases: PageBases) {
        self.bases = Some(bases);
    }

    /// Takes over the dirty data of an earlier process.
    pub fn inherited(&mut self, inherited: Inherited, pool: &BufferPool, now: Instant) {
        let Inherited { file, slices, late, commit } = inherited;
        let version = file.version;
        self.committed = Committed { size: file.size, version, own_since: version, ..Committed::default() };
        self.quota = Ino::new(file.quota);
        self.kill_priv = file.kill_priv;
        self.has_staged = file.has_staged;
        self.times = WaitingTimes::of(file.creds.map(|creds| Times { creds, atime: file.atime, mtime: file.mtime }));
        self.sharing = if file.is_unshared { Sharing::Unshared } else { Sharing::Shared };
        self.write_time = WriteTime::inherited(file.shown, now);
        self.order = file.order.unwrap_or(pb::OrderPoint { version, time: None, size: None });
        slices.into_iter().for_each(|(seq, slice)| self.dirty.unpack(seq, slice, pool));
        self.writers = Writers::inherited(&file.writers, self.dirty.last_seq());
        self.dirty_since = Some(now);
        let late = late.map(|late| pb::OrderPoint { version: late.version, time: late.since, size: None });
        if let Some(point) = late.or((!self.is_open()).then_some(self.order)) {
            self.dirty.make_late(point, |_, _| true);
        }
        if let Some(pb::EntryReply { attr: Some(attr), found_version, .. }) = commit {
            let through = file.in_commit.last().copied().unwrap_or(0);
            let may_have_given_way = self.dirty.first_late().is_some_and(|late| late.version != found_version);
            self.observed(&attr, now);
            self.slices_committed(through, false);
            if !may_have_given_way {
                self.order_rest_after(&attr, self.order.time.unwrap_or_default());
            }
        }
        self.slices_removed();
        if self.is_open() {
            self.expect_rest_of_append(now);
        }
    }
}
