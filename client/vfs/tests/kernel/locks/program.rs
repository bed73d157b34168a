//! A program that locks bytes of one file, and remembers what the results of its calls have told it.

use super::machine::{Machine, Signal, Standing};
use crate::cluster::Session;
use crate::dice::{self, below, one_in, pick};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::range_lock::Mode;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::locks::{LockKind, LockRequest};
use holdfast_vfs::{Access, Caller, Fh, LockOwner, RequestState, SetattrRequest, Vfs};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub const BYTES: usize = 4;
pub const EIO: ClientError = ClientError::Refused(FsErrno::Io);
/// A second, and the same again after each of two hand-overs.
const SIGNAL_DELAY_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Default)]
pub struct Byte {
    /// The lock that the program believes it holds.
    pub told: Option<Mode>,
    /// Another program has got a conflicting lock since.
    is_overtaken: bool,
}

/// What a program syncs after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Synced {
    File,
    Dir,
    Mount,
    Nothing,
}

/// A change of the root's mtime that a program has tried.
pub struct Change<'a> {
    machine: &'a Machine,
    /// The new mtime, which no other change has.
    seconds: i64,
    /// That of the machine when the change began.
    standing: Standing,
    /// Another program had got a lock that conflicts with one of this program.
    is_overtaken: bool,
    has_succeeded: bool,
}

impl Change<'_> {
    /// Call it when the machine has had time to send everything.
    pub fn check(&self, judge: &Session) {
        let Change { machine, seconds, standing, is_overtaken, has_succeeded } = *self;
        let is_done = judge.root_had_mtime(seconds);
        assert!(!is_done || !is_overtaken, "a lost lock does not fence: the nodes have done change {seconds}");
        let may_be_lost = machine.had_fault.get() && machine.may_have_lost_since(standing);
        assert!(is_done || !has_succeeded || may_be_lost, "a needless loss: change {seconds}");
    }
}

pub struct Program<'a> {
    pub machine: &'a Machine,
    pub owner: LockOwner,
    pub kind: LockKind,
    pub ino: Ino,
    pub fh: Cell<Option<Fh>>,
    pub bytes: RefCell<[Byte; BYTES]>,
    /// Those of all programs.
    pub changes: &'a RefCell<Vec<Change<'a>>>,
}

impl Program<'_> {
    pub async fn step(&self, all: &[Program<'_>]) {
        let Some(fh) = self.fh.get() else { return self.open().await };
        let first = below(BYTES);
        let is_whole = self.kind == LockKind::Flock || one_in(3);
        let range = if is_whole { 0..BYTES } else { first..first + 1 + below(BYTES - first) };
        match below(10) {
            0..5 => self.lock(fh, range, pick(&[Mode::Shared, Mode::Exclusive]), all).await,
            5..7 => self.unlock(fh, range).await,
            7 => self.close(fh).await,
            _ => drop(self.change(true).await),
        }
    }

    pub fn holds_any(&self) -> bool {
        self.bytes.borrow().iter().any(|byte| byte.told.is_some())
    }

    fn request(&self, fh: Fh, range: &Range<usize>, mode: pb::LockMode) -> LockRequest {
        let last = if range.end == BYTES { LOCK_LAST_BYTE } else { range.end as u64 - 1 };
        LockRequest { fh, owner: self.owner, kind: self.kind, mode, first: range.start as u64, last, pid: 0 }
    }

    async fn open(&self) {
        let access = Access::of_flags(libc::O_RDWR);
        let opened = self
            .machine
            .request(None, async |vfs, state| vfs.open(state.context(), Caller::ROOT, self.ino, access).await)
            .await;
        self.fh.set(opened.ok().map(|opened| opened.fh));
    }

    async fn lock(&self, fh: Fh, range: Range<usize>, mode: Mode, all: &[Program<'_>]) {
        let before = *self.bytes.borrow();
        let old_modes = || before[range.clone()].iter().map(|byte| byte.told);
        // flock(2) gives a shared lock up before it asks for the exclusive one.
        let starts_anew = self.kind == LockKind::Flock && before[0].told < Some(mode);
        for byte in &mut self.bytes.borrow_mut()[range.clone()] {
            *byte = if starts_anew { Byte::default() } else { Byte { told: byte.told.min(Some(mode)), ..*byte } };
        }
        let waits = one_in(2);
        let at = Instant::now() + Duration::from_millis(pick(&[2, 30, 1_000, 1_000, 80_000]));
        let signal = Signal { at, is_fatal: one_in(6) };
        let session = self.machine.link().current();
        let request = self.request(fh, &range, mode.to_wire());
        dice::trace(format_args!("{} locks {range:?} {mode:?}, waits: {waits}", self.owner));
        let result = self
            .machine
            .request(Some(signal), async |vfs, state| vfs.set_lock(state.context(), Caller::ROOT, request, waits).await)
            .await;
        dice::trace(format_args!("{} is told {result:?}", self.owner));

        if signal.is_fatal || (waits && old_modes().all(|old| old < Some(mode))) {
            assert!(at.elapsed() < SIGNAL_DELAY_MAX, "a signal is ignored: {}", self.owner);
        }
        let repeats = old_modes().flatten().all(|old| old == mode);
        let may_be_lost = repeats && self.machine.had_fault.get();
        let may_block = waits && (may_be_lost || old_modes().any(|old| old < Some(mode)));
        let is_interrupted = result == Err(FsErrno::Intr.into());
        assert!(!is_interrupted || signal.is_fatal || may_block, "a needless EINTR: {}", self.owner);
        let mut bytes = self.bytes.borrow_mut();
        match result {
            Err(EIO) if starts_anew => *bytes = before,
            Err(_) if starts_anew => {}
            Err(_) => range.for_each(|at| bytes[at].told = before[at].told),
            Ok(()) => {
                for byte in &mut bytes[range.clone()] {
                    *byte = Byte { told: Some(mode), is_overtaken: byte.is_overtaken && !repeats };
                }
                // A grant under an expired session overtakes nobody.
                for other in all.iter().filter(|other| other.owner != self.owner && session.is_alive()) {
                    for byte in &mut other.bytes.borrow_mut()[range.clone()] {
                        byte.is_overtaken |= byte.told.is_some_and(|told| told.max(mode) == Mode::Exclusive);
                    }
                }
            }
        }
    }

    /// An unlock ends the lock, whatever it returns.
    async fn unlock(&self, fh: Fh, range: Range<usize>) {
        dice::trace(format_args!("{} unlocks {range:?}", self.owner));
        let request = self.request(fh, &range, pb::LockMode::Unlock);
        self.bytes.borrow_mut()[range].fill(Byte::default());
        let result = self
            .machine
            .request(None, async |vfs, state| vfs.set_lock(state.context(), Caller::ROOT, request, false).await)
            .await;
        dice::trace(format_args!("{} is told {result:?}", self.owner));
    }

    /// Closes the file, or only a duplicate of its descriptor.
    async fn close(&self, fh: Fh) {
        let is_last = one_in(2);
        dice::trace(format_args!("{} closes, last: {is_last}", self.owner));
        if is_last || self.kind == LockKind::Range {
            self.bytes.take();
        }
        let process = if self.kind == LockKind::Range { self.owner } else { LockOwner::NONE };
        let _ = self.machine.request(None, async |vfs, _| vfs.close(fh.closed_by(process)).await).await;
        if is_last {
            self.fh.set(None);
            dice::pause().await;
            let _ = self.machine.request(None, async |vfs, _| vfs.release(fh).await).await;
        }
    }

    /// Changes the directory, and syncs the locked file. With `--writeback` it may sync something else, or nothing.
    /// `disturbs`: the session may end between the change and the sync.
    pub async fn change(&self, disturbs: bool) -> Result<(), ClientError> {
        let (machine, has_writeback) = (self.machine, self.machine.client().has_writeback());
        let sync = if has_writeback {
            pick(&[Synced::File, Synced::Dir, Synced::Mount, Synced::Nothing])
        } else {
            Synced::File
        };
        if sync == Synced::Dir {
            return self.change_and_sync_dir(disturbs).await;
        }
        let standing = machine.standing();
        let seconds = self.touch_dir().await?;
        match (sync, self.fh.get()) {
            (Synced::File, Some(fh)) => {
                machine.request(None, async |vfs, state| vfs.fsync(state.context(), fh).await).await?
            }
            (Synced::Mount, _) => machine.request(None, async |vfs, _| vfs.syncfs().await).await?,
            _ => return Ok(()),
        }
        // Only the directory's own descriptors hear of a loss from before the sync.
        let is_done = machine.link().current().root_had_mtime(seconds);
        assert!(is_done || machine.may_have_lost_since(standing), "not durable: change {seconds} after {sync:?}");
        Ok(())
    }

    /// Fails only if the change does. The sync may also report the loss of an earlier change.
    async fn change_and_sync_dir(&self, disturbs: bool) -> Result<(), ClientError> {
        let (machine, access) = (self.machine, Access::of_flags(libc::O_RDONLY));
        let open = async |vfs: &Arc<Vfs>, state: &Arc<RequestState>| {
            vfs.opendir(state.context(), Caller::ROOT, Ino::ROOT, access).await
        };
        let dir = machine.request(None, open).await?;
        let touched = self.touch_dir().await;
        if let Ok(seconds) = touched {
            // Few faults at random times meet a step that is not sent yet.
            if disturbs && one_in(3) {
                dice::trace(format_args!("the machine of {} loses its session", self.owner));
                machine.had_fault.set(true);
                machine.link().current().expire(true);
            }
            dice::sleep(pick(&[0, 0, 300])).await;
            let synced = machine.request(None, async |vfs, state| vfs.fsync_dir(state.context(), dir).await).await;
            dice::trace(format_args!("{} syncs the directory: {synced:?}", self.owner));
            let is_done = machine.link().current().root_had_mtime(seconds);
            assert!(is_done || synced.is_err(), "not durable: change {seconds} after an fsync of its directory");
            assert!(synced.is_ok() || machine.had_fault.get(), "a needless error: {synced:?}");
        }
        machine.vfs().releasedir(dir);
        touched.map(drop)
    }

    /// Gives the directory a new mtime, and returns its seconds.
    async fn touch_dir(&self) -> Result<i64, ClientError> {
        let (machine, number) = (self.machine, self.changes.borrow().len());
        let (is_overtaken, seconds) = (self.bytes.borrow().iter().any(|byte| byte.is_overtaken), number as i64 + 1);
        let change = Change { machine, seconds, standing: machine.standing(), is_overtaken, has_succeeded: false };
        self.changes.borrow_mut().push(change);
        let mtime = Some(pb::SetTime { now: false, time: Some(pb::TimeSpec { sec: seconds, nsec: 0 }) });
        let touch = SetattrRequest { mtime, ..Default::default() };
        let result = machine
            .request(None, async |vfs, state| {
                vfs.setattr(state.context(), Caller::ROOT, Ino::ROOT, touch.clone()).await
            })
            .await;
        dice::trace(format_args!("{} makes change {seconds}: {:?}", self.owner, result.as_ref().err()));
        result?;
        self.changes.borrow_mut()[number].has_succeeded = true;
        // `Change::check` judges what was answered ahead of the cluster.
        assert!(!is_overtaken || machine.client().has_writeback(), "a lost lock does not fence: {}", self.owner);
        Ok(seconds)
    }
}
