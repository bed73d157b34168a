//! The data of one open file: size, committed slices, dirty data, and its loss. All handles of the file share it.

use super::WrittenBy;
use super::chunk_writer::{Dirty, Uploads};
use super::layout::range_of;
use super::loss::{Losses, TRACKED_LOSS};
use super::owners::Owners;
use super::page_bases::PageBases;
use super::read_plan::SliceMap;
use super::slice_lists::SliceLists;
use super::upload_places::FileUploads;
use super::write_time::WriteTime;
use super::writers::Writers;
use holdfast_blocks::keys::BlockName;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::cancellation::Cancellation;
use holdfast_notes::{Edit, Notes, kinds};
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Times that wait. None leaves a time as it is.
#[derive(Clone, Debug, PartialEq)]
pub struct Times {
    pub creds: pb::Creds,
    pub atime: Option<pb::TimeSpec>,
    pub mtime: Option<pb::TimeSpec>,
}

/// Whether other clients can read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// It has a name, or another client may have it open.
    Shared,
    /// This mount has removed its last name, and has not asked the cluster about other users yet.
    Removed,
    /// It has no name, and only this mount can use it. So a close need not save it.
    Unshared,
}

/// The files that have something unsaved.
pub type DirtyFiles = Arc<Mutex<BTreeSet<Ino>>>;

pub struct Inode {
    pub ino: Ino,
    pub state: Mutex<State>,
    /// Notified when an upload ends, dirty data is dropped, or the last handle is released.
    pub progress: Notify,
    /// Held during a commit, so that slices are committed in order.
    pub commits: Arc<tokio::sync::Mutex<()>>,
    /// Held during a write with O_APPEND, so that its parts follow each other.
    pub appends: tokio::sync::Mutex<()>,
    /// Held while `State::times` are sent.
    pub times_turn: tokio::sync::Mutex<()>,
    /// Held by a flush of `Scope::Batched`, and by an attempt to save a closed file.
    pub flush_turn: tokio::sync::Mutex<()>,
    /// Held while an announcement of writes is under way.
    pub announcing: Arc<tokio::sync::Mutex<()>>,
    pub uploads: FileUploads,
    notes: Notes,
    losses: Arc<Losses>,
    dirty_files: DirtyFiles,
}

/// What was known before the last newer attributes arrived.
struct Before {
    version: u64,
    own_since: u64,
    size: u64,
    lists: SliceLists,
}

pub struct State {
    /// Handles of this mount. (`vfs` counts opens, which begin before they have a handle.)
    pub handles: usize,
    /// Committed size.
    pub size: u64,
    /// The directory whose quota counts the file, as of the last open. 0: none.
    pub quota: Ino,
    /// Its user and group then.
    pub owners: Owners,
    pub writers: Writers,
    pub sharing: Sharing,
    /// The data version and the time when the file got dirty, or of its last commit since.
    pub base: kinds::Late,
    /// Nobody waits for some of the data. It must not arrive over later changes of others (files/late.rs).
    pub late: Option<kinds::Late>,
    /// That data is in the slices up to this number.
    pub late_through: u64,
    pub commit_in_flight: Option<Cancellation>,
    pub times_in_flight: Option<Cancellation>,
    /// Data version of `size` and `lists`.
    pub version: u64,
    /// Since this data version, nobody but this mount has changed the data.
    pub own_since: u64,
    /// Newer attributes have overtaken the answer to a commit. Only that answer tells whose change they show.
    overtaken: Option<Before>,
    pub lists: SliceLists,
    pub dirty: Dirty,
    pub bases: PageBases,
    /// Since when there is dirty data.
    pub dirty_since: Option<Instant>,
    pub write_time: WriteTime,
    /// Times that the next flush sets.
    pub times: Option<Times>,
    /// Some dirty data was written without CAP_FSETID, so the commit clears set-ID bits.
    pub kill_priv: bool,
    /// Why written data was dropped. It stays (loss.rs).
    pub loss: Option<ClientError>,
    /// Why times that had waited were not set. Each close reports it, until an fsync has.
    pub times_refused: Option<ClientError>,
    /// The last handle is gone. The next open makes another `Inode`, and the notes are of that one.
    pub is_released: bool,
    /// Running flushes. They commit, so no background commit is needed.
    pub flushes: usize,
    /// The close of another file has flushed this one.
    pub was_flushed_ahead: bool,
    /// A background commit is running.
    pub committing: bool,
    /// Bytes that were uploaded behind the end of the file since the last overwrite, fsync or close.
    pub streamed_bytes: u64,
    pub compacted_bytes: u64,
    /// Blocks went to the stage on disk.
    pub has_staged: bool,
    /// The slices of the commit that is under way.
    pub in_commit: Vec<u64>,
    /// What the notes say of the file.
    pub noted: (Option<kinds::File>, Option<kinds::KeptFile>),
    noted_late: Option<kinds::Late>,
}

impl State {
    pub fn new(block_bytes: u32) -> Self {
        State {
            handles: 0,
            size: 0,
            quota: Ino::NONE,
            owners: Owners { uid: 0, gid: 0 },
            writers: Writers::default(),
            sharing: Sharing::Shared,
            base: kinds::Late::default(),
            late: None,
            late_through: 0,
            commit_in_flight: None,
            times_in_flight: None,
            version: 0,
            own_since: 0,
            overtaken: None,
            lists: SliceLists::default(),
            dirty: Dirty::new(block_bytes),
            bases: PageBases::default(),
            dirty_since: None,
            write_time: WriteTime::default(),
            times: None,
            kill_priv: false,
            loss: None,
            times_refused: None,
            is_released: false,
            flushes: 0,
            was_flushed_ahead: false,
            committing: false,
            streamed_bytes: 0,
            compacted_bytes: 0,
            has_staged: false,
            in_commit: Vec::new(),
            noted: (None, None),
            noted_late: None,
        }
    }

    /// Whether something would be lost with this process.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty() || self.times.is_some()
    }

    /// None: there is nothing to note.
    fn to_notes(&self) -> (Option<kinds::File>, Option<kinds::KeptFile>) {
        let (is_dirty, is_untold) = (self.is_dirty(), self.loss.is_some());
        let is_in_commit = is_dirty && self.times.is_none() && self.in_commit.len() == self.dirty.count();
        let errno = self.loss.as_ref().map_or(0, |loss| loss.errno().number());
        let losses = if is_untold { TRACKED_LOSS } else { 0 };
        let file = kinds::File { is_dirty, is_in_commit, losses, errno, is_untold };
        let kept = (is_dirty && self.dirty.is_kept()).then(|| kinds::KeptFile { file: self.pack() });
        (((is_dirty || is_untold) && !self.is_released).then_some(file), kept)
    }

    /// What belongs to the dirty data, for the next process.
    pub fn pack(&self) -> kinds::DirtyFile {
        let State { size, version, quota, kill_priv, has_staged, .. } = *self;
        let (shown, in_commit) = (self.write_time.shown(), self.in_commit.last().copied().into_iter().collect());
        let times = self.times.clone();
        let (creds, atime, mtime) = times.map_or((None, None, None), |set| (Some(set.creds), set.atime, set.mtime));
        let writers = self.writers.living();
        let quota = quota.get();
        let is_unshared = self.sharing == Sharing::Unshared;
        kinds::DirtyFile {
            size,
            version,
            quota,
            kill_priv,
            has_staged,
            shown,
            creds,
            atime,
            mtime,
            in_commit,
            writers,
            is_unshared,
        }
    }

    pub fn note_source(&mut self, range: Range<u64>, by: WrittenBy) {
        match by {
            WrittenBy::Call { kill_priv, .. } => {
                self.kill_priv |= kill_priv;
                if self.lists.is_mappable {
                    self.bases.wrote(&range);
                }
            }
            WrittenBy::Mapping => {
                self.bases.wrote_back(range.clone(), self.dirty.within(range));
                self.dirty.leave_room_for_patches();
            }
        }
    }

    /// Whether a commit may still change the bytes of this range: it moves appended data, and merges mapped pages.
    pub fn is_unsettled(&self, range: &Range<u64>) -> bool {
        let has_appends = self.dirty.appended_at().is_some_and(|(start, _)| start < range.end);
        let has_conflicts = self.bases.has_stale_pages() && !self.bases.conflicts(range.clone()).is_empty();
        (has_appends && range.start < self.size_now()) || has_conflicts
    }

    /// A write sets the mtime anew.
    pub fn wrote(&mut self) {
        if let Some(times) = &mut self.times {
            times.mtime = None;
        }
        self.times.take_if(|times| times.atime.is_none());
        self.write_time.wrote(Instant::now());
    }

    /// Size, with uncommitted writes.
    pub fn size_now(&self) -> u64 {
        self.size.max(self.dirty.end().unwrap_or(0))
    }

    /// Size, without uncommitted appends and the writes that came after them.
    pub fn settled_size(&self) -> u64 {
        self.dirty.appended_at().map_or_else(|| self.size_now(), |(_, before)| self.size.max(before))
    }

    /// Whether somebody else has moved the end of the file since data was appended here. The commit finds its new
    /// place. Also true for a moment if the attributes of an own commit are faster than its answer.
    pub fn is_displaced(&self) -> bool {
        self.dirty.appended_at().is_some_and(|(start, before)| start != self.size.max(before))
    }

    /// Takes newer attributes, and drops the slices of the older version.
    pub fn observe(&mut self, attr: &pb::Attr) {
        if attr.data_version <= self.version {
            return;
        }
        let State { version, own_since, size, .. } = *self;
        let is_foreign = self.bases.own_changes == 0 && version != 0;
        if self.lists.is_mappable && is_foreign {
            self.bases.keep(&self.lists, size, self.dirty.block_bytes(), attr.data_version);
        }
        let lists = self.lists.take(is_foreign);
        self.overtaken = (!self.in_commit.is_empty()).then_some(Before { version, own_since, size, lists });
        self.write_time.observe(attr);
        (self.version, self.own_since) = (attr.data_version, attr.data_version);
        self.size = attr.size;
    }

    /// From `own_since` to the newest version. None: `own_since` may still move back.
    pub fn settled_versions(&self) -> Option<RangeInclusive<u64>> {
        self.overtaken.is_none().then_some(self.own_since..=self.version)
    }

    /// With an answer or without.
    pub fn commit_ended(&mut self) {
        self.write_time.commit_ended();
        self.in_commit.clear();
        self.bases.committing.clear();
        self.commit_in_flight = None;
        self.overtaken = None;
    }

    /// This mount has committed these slices. `found`: the data version that the cluster had before. `moved`: the
    /// slices are not where they say, because the end of the file was elsewhere.
    pub fn commit(&mut self, attr: &pb::Attr, found: u64, moved: bool, slices: &[pb::Piece]) {
        let is_own = |before: &mut Before| (before.version, self.version) == (found, attr.data_version) && !moved;
        if let Some(before) = self.overtaken.take_if(is_own) {
            Before { version: self.version, own_since: self.own_since, size: self.size, lists: self.lists } = before;
            self.bases.unmark(attr.data_version);
        }
        if found != self.version || attr.data_version < found || moved {
            // Somebody else has changed the file as well.
            return self.observe(attr);
        }
        self.version = attr.data_version;
        self.write_time.committed(attr);
        self.lists.add(slices, self.size..attr.size);
        self.size = attr.size;
    }

    /// Forgets what belonged to slices that are gone.
    pub fn slices_removed(&mut self) {
        self.writers.forget_saved(|through| self.dirty.has_any(through));
        self.late.take_if(|_| !self.dirty.has_any(self.late_through));
    }

    /// These slices are no longer dirty.
    pub fn rebase_pages(&mut self, slices: &[pb::Piece]) {
        slices.iter().for_each(|slice| self.bases.saved(&range_of(slice)));
        self.bases.retain_written_back(|range| self.dirty.overlaps(range));
        if !self.bases.has_stale_pages() {
            return;
        }
        let block_bytes = self.dirty.block_bytes();
        let mut spans = Vec::new();
        for slice in slices {
            let mut map = SliceMap::of_hole(range_of(slice));
            map.add(slice);
            map.pieces(range_of(slice), block_bytes, &mut spans);
        }
        self.bases.committed(&spans, self.version);
    }

    /// Takes the server's slices from `from` on, unless they are stale.
    ///
    /// # Errors
    /// The server's list contradicts itself.
    pub fn absorb(&mut self, reply: pb::ReadSlicesReply, from: u64, block_bytes: u32) -> Result<(), String> {
        let attr = reply.attr.ok_or("a list of slices came without attributes")?;
        self.observe(&attr);
        if attr.data_version < self.version || reply.end <= from {
            return Ok(());
        }
        self.lists.insert(SliceMap::new(from..reply.end, reply.slices, block_bytes)?);
        Ok(())
    }

    /// Drops all dirty data because of `error`. Returns what `Dirty::drop_all` does.
    pub fn lose(&mut self, error: ClientError) -> (u64, Vec<BlockName>) {
        self.loss.get_or_insert(error);
        self.drop_dirty()
    }

    fn drop_dirty(&mut self) -> (u64, Vec<BlockName>) {
        (self.in_commit, self.times, self.dirty_since) = (Vec::new(), None, None);
        self.bases.retain_written_back(|_| false);
        self.commit_in_flight.iter().chain(&self.times_in_flight).for_each(|change| _ = change.cancel());
        let dropped = self.dirty.drop_all();
        self.slices_removed();
        dropped
    }
}

impl Inode {
    pub fn new(ino: Ino, block_bytes: u32, notes: Notes, losses: Arc<Losses>, dirty_files: DirtyFiles) -> Self {
        let dirty = Dirty::new(block_bytes).keep_in(notes.arena().cloned());
        Inode {
            ino,
            notes,
            losses,
            dirty_files,
            state: Mutex::new(State { dirty, ..State::new(block_bytes) }),
            progress: Notify::new(),
            commits: Arc::default(),
            appends: tokio::sync::Mutex::default(),
            flush_turn: tokio::sync::Mutex::default(),
            times_turn: tokio::sync::Mutex::default(),
            announcing: Arc::default(),
            uploads: FileUploads::default(),
        }
    }

    /// Changes dirty data, times or losses. The notes follow under the same lock, so the next process of the mount
    /// finds the data, or knows that it has died.
    pub fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        self.change_with(None::<fn(&mut Edit)>, change)
    }

    /// The same, with a further note that takes effect at the same moment.
    pub fn change_with<T>(&self, also: Option<impl FnOnce(&mut Edit)>, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let was_whole = state.loss.is_none();
        let was_dirty = state.is_dirty();
        let result = change(&mut state);
        match (was_dirty, state.is_dirty()) {
            (false, true) => _ = self.dirty_files.lock().insert(self.ino),
            (true, false) => _ = self.dirty_files.lock().remove(&self.ino),
            _ => {}
        }
        let (blocks, notes) = (state.dirty.take_changes(), state.to_notes());
        let loss = state.loss.clone().filter(|_| was_whole);
        let is_noted = notes == state.noted && state.late == state.noted_late;
        if !is_noted || !blocks.is_empty() || also.is_some() || loss.is_some() {
            self.notes.edit(|edit| {
                also.into_iter().for_each(|also| also(edit));
                blocks.into_iter().for_each(|block| block.note(self.ino, edit));
                loss.iter().for_each(|loss| Losses::note(loss, edit));
                if notes.0 != state.noted.0 {
                    edit.set((self.ino.get(), 0), notes.0.as_ref());
                }
                if notes.1 != state.noted.1 {
                    edit.set((self.ino.get(), 0), notes.1.as_ref());
                }
                if state.late != state.noted_late {
                    edit.set((self.ino.get(), 0), state.late.as_ref());
                }
            });
            state.noted_late = state.late;
            state.noted = notes;
        }
        drop(state);
        if let Some(loss) = loss {
            self.losses.report(self.ino, &loss);
            self.progress.notify_waiters();
        }
        result
    }

    /// The one place where unsaved data is given up: all of the file's, if `is_due` says so. Returns the objects
    /// that no file names.
    pub fn give_up(&self, error: &ClientError, is_due: impl FnOnce(&mut State) -> bool) -> Vec<BlockName> {
        let (bytes, unnamed) = self.change(|state| {
            if !is_due(state) {
                return (0, Vec::new());
            }
            // The cluster has freed a file that nobody can read any more. That is no loss.
            if state.sharing == Sharing::Unshared && state.handles == 0 && *error == FsErrno::Stale.into() {
                return (0, state.drop_dirty().1);
            }
            self.losses.record(self.ino, error);
            state.lose(error.clone())
        });
        if bytes > 0 {
            tracing::error!(ino = self.ino.get(), bytes, %error, "data that could not be saved is lost");
        }
        unnamed
    }

    /// # Errors
    /// The file has lost data.
    pub fn check(&self) -> Result<(), ClientError> {
        self.state.lock().loss.clone().map_or(Ok(()), Err)
    }

    /// Waits until no upload of the slices up to `through` is running.
    ///
    /// # Errors
    /// One of them has failed.
    pub async fn wait_uploaded(&self, through: u64) -> Result<(), ClientError> {
        loop {
            let mut notified = std::pin::pin!(self.progress.notified());
            // Registered first, so that no end of an upload is missed.
            notified.as_mut().enable();
            match self.state.lock().dirty.uploads(through) {
                Uploads::Stored => return Ok(()),
                Uploads::Failed(error) => return Err(error),
                Uploads::Running => {}
            }
            notified.await;
        }
    }

    /// Whether a background flush should begin: for old data, or for times whose data is committed already.
    pub fn is_flush_due(&self, dirty_max: Duration) -> bool {
        let state = self.state.lock();
        let is_old = state.dirty_since.is_some_and(|since| since.elapsed() >= dirty_max);
        let has_only_times = state.dirty.is_empty() && state.times.is_some();
        state.flushes == 0 && (is_old || has_only_times) && self.times_turn.try_lock().is_ok()
    }

    /// Whether it is closed, and its data is still unsaved.
    pub fn is_left_dirty(&self) -> bool {
        let state = self.state.lock();
        state.handles == 0 && state.is_dirty()
    }
}

#[cfg(test)]
#[path = "inode_test.rs"]
mod tests;
