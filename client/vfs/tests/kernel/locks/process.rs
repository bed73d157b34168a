//! A process that may be killed: its system calls as the adapter runs them, and its exit as the kernel does it.

use super::machine::{Death, Machine, Signal};
use crate::dice;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::abandoned::{Footprint, Kind};
use holdfast_vfs::locks::{LockKind, LockRequest};
use holdfast_vfs::{
    Access, AskedMode, Caller, Ended, Fh, Killable, LockOwner, NameInDir, RequestState, Route, SetattrRequest,
    Transfer, Undelivered, Vfs, WriteMode,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The mount notices a kill after this time.
const GRACE: Duration = Duration::from_millis(500);
/// Several slow uploads in a row. In an outage, a process waits longer for the answer to a change that was sent.
const DEATH_MAX: Duration = Duration::from_secs(20);

type Server = Arc<Vfs>;
type State = Arc<RequestState>;
pub type Result<T> = std::result::Result<T, ClientError>;

#[derive(Clone, Copy, Debug)]
pub struct File {
    pub ino: Ino,
    pub fh: Fh,
}

pub struct Process<'a> {
    pub machine: &'a Machine,
    /// Of its thread, and of it as an owner of locks.
    pub number: u32,
    pub killed_at: Option<Instant>,
}

impl Process<'_> {
    pub fn kill_at(&mut self, at: Instant) {
        self.killed_at = Some(at);
        self.machine.deaths.0.lock().insert(self.number, Death::KilledAt(at));
    }

    /// Call it before the closes of its exit.
    pub fn begin_exit(&self) {
        self.machine.deaths.0.lock().entry(self.number).or_insert(Death::Exit);
    }

    pub fn is_killed(&self) -> bool {
        self.killed_at.is_some_and(|at| at <= Instant::now())
    }

    /// A system call, which a killed process does not begin.
    async fn call<T, F>(&self, footprint: Footprint, work: impl Fn(Server, State) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        if self.is_killed() {
            return Err(FsErrno::Intr.into());
        }
        self.request(footprint, work).await
    }

    async fn request<T, F>(&self, footprint: Footprint, work: impl Fn(Server, State) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let footprint = Footprint { thread: self.number, ..footprint };
        let signal = self.killed_at.map(|at| Signal { at: at.max(Instant::now() + GRACE), is_fatal: true });
        let run = async |vfs: &Server, state: &State| {
            let id = state.context().id().expect("a request");
            let killable = Killable::begin(vfs.clone(), id, state.clone(), footprint.clone());
            killable.run(Box::pin(work(vfs.clone(), state.clone())), |_| Undelivered::Nothing).await
        };
        let ended = self.machine.request(signal, run).await;
        let is_in_time = signal.is_none_or(|signal| signal.at.elapsed() < DEATH_MAX);
        assert!(is_in_time || self.machine.was_cut_off.get(), "a kill is ignored: {}", self.number);
        let rest = match ended {
            Ended::Done(result) => return result,
            Ended::Abandoned(rest) => rest,
        };
        dice::trace(format_args!("{} abandons {footprint:?}", self.number));
        let is_close = matches!(footprint.kind, Kind::Closes(_));
        assert!(!is_close || self.machine.had_outage.get(), "a close is given up without an outage: {}", self.number);
        tokio::spawn(rest);
        Err(FsErrno::Io.into())
    }

    /// open(2) with O_RDWR. `creates`: and with O_CREAT.
    pub async fn open(&self, name: &Bytes, creates: bool) -> Result<File> {
        let place = in_root();
        let lookup = |vfs: Server, _| {
            let name = name.clone();
            async move { vfs.lookup(Caller::ROOT, Ino::ROOT, name).await }
        };
        match self.call(Footprint { kind: Kind::Observes, ..place.clone() }, lookup).await {
            Ok(attr) => {
                let ino = attr.ino();
                let access = Access::of_flags(libc::O_RDWR);
                let open = |vfs: Server, state: State| async move {
                    vfs.open(state.context(), Caller::ROOT, ino, access).await
                };
                Ok(File { ino, fh: self.call(Footprint { ino, ..Footprint::of(Kind::Opens) }, open).await?.fh })
            }
            Err(ClientError::Refused(FsErrno::NoEnt)) if creates => {
                let create = |vfs: Server, state: State| {
                    let name = name.clone();
                    let asked = AskedMode { mode: 0o644, umask: 0 };
                    async move {
                        vfs.create(state.context(), Caller::ROOT.into(), Ino::ROOT, name, asked, libc::O_RDWR).await
                    }
                };
                self.call(place, create).await.map(|(attr, opened)| File { ino: attr.ino(), fh: opened.fh })
            }
            Err(error) => Err(error),
        }
    }

    pub async fn read(&self, file: File) -> Result<Vec<u8>> {
        let read = |vfs: Server, _| async move { vfs.read(Transfer::at(file.fh, 0), 1 << 16, true).await };
        Ok(self.call(on(file, Kind::Unordered), read).await?.concat())
    }

    pub async fn truncate(&self, file: File) -> Result<()> {
        let set = || SetattrRequest { size: Some(0), by_handle: true, ..Default::default() };
        let truncate = |vfs: Server, state: State| async move {
            vfs.setattr(state.context(), Caller::ROOT, file.ino, set()).await
        };
        self.call(on(file, Kind::ChangesInode), truncate).await.map(drop)
    }

    /// At the beginning of the file, or with `appends` at its end.
    pub async fn write(&self, file: File, bytes: &Bytes, appends: bool) -> Result<()> {
        let transfer = Transfer { fh: file.fh, offset: 0, thread: self.number, route: Route::Direct };
        let write = |vfs: Server, state: State| {
            let data = bytes.clone().into();
            async move { vfs.write(state.context(), transfer, WriteMode { appends, syncs: false }, data, None).await }
        };
        self.call(on(file, Kind::ChangesInode), write).await.map(drop)
    }

    pub async fn fsync(&self, file: File) -> Result<()> {
        self.call(on(file, Kind::Observes), |vfs: Server, state: State| async move {
            vfs.fsync(state.context(), file.fh).await
        })
        .await
    }

    /// Syncs the directory through a new descriptor.
    pub async fn fsync_dir(&self) -> Result<()> {
        let open = |vfs: Server, state: State| async move {
            vfs.opendir(state.context(), Caller::ROOT, Ino::ROOT, Access::of_flags(libc::O_RDONLY)).await
        };
        let fh = self.call(Footprint { kind: Kind::Observes, ..in_root() }, open).await?;
        let sync = |vfs: Server, state: State| async move { vfs.fsync_dir(state.context(), fh).await };
        let synced = self.call(on(File { ino: Ino::ROOT, fh }, Kind::Observes), sync).await;
        self.machine.vfs().releasedir(fh);
        synced
    }

    pub async fn rename(&self, from: &Bytes, to: &Bytes) -> Result<()> {
        let names = [from, to].map(|name| NameInDir { parent: Ino::ROOT, name: name.clone() });
        let rename = |vfs: Server, state: State| {
            let [from, to] = names.clone();
            async move { vfs.rename(state.context(), Caller::ROOT, from, to, 0, None).await }
        };
        self.call(in_root(), rename).await
    }

    pub async fn unlink(&self, name: &Bytes) -> Result<()> {
        let unlink = |vfs: Server, state: State| {
            let name = name.clone();
            async move { vfs.unlink(state.context(), Caller::ROOT, NameInDir { parent: Ino::ROOT, name }, None).await }
        };
        self.call(in_root(), unlink).await
    }

    /// Waits for a lock of the whole file, or unlocks it.
    pub async fn set_lock(&self, file: File, kind: LockKind, mode: pb::LockMode) -> Result<()> {
        let owner = LockOwner::new(self.number.into());
        let request = LockRequest { fh: file.fh, owner, kind, mode, first: 0, last: LOCK_LAST_BYTE, pid: 0 };
        let kind = if mode == pb::LockMode::Unlock { Kind::Unlocks(request) } else { Kind::Unordered };
        self.call(on(file, kind), |vfs: Server, state: State| async move {
            vfs.set_lock(state.context(), Caller::ROOT, request, true).await
        })
        .await
    }

    /// Closes a descriptor. A killed process does so at its exit.
    pub async fn close(&self, file: File) -> Result<()> {
        let closing = self.machine.vfs().closing(file.fh, LockOwner::new(self.number.into()), self.number);
        self.request(on(file, Kind::Closes(closing)), |vfs: Server, _| async move { vfs.close(closing).await }).await
    }
}

/// The kernel's message that an open file has no descriptor left. No process waits for it.
pub async fn release(machine: &Machine, file: File) {
    let kernel = Process { machine, number: 0, killed_at: None };
    let released =
        kernel.request(on(file, Kind::Releases), |vfs: Server, _| async move { vfs.release(file.fh).await }).await;
    dice::trace(format_args!("{file:?} is released: {released:?}"));
}

fn on(file: File, kind: Kind) -> Footprint {
    Footprint { ino: file.ino, ..Footprint::through(kind, file.fh) }
}

fn in_root() -> Footprint {
    Footprint { ino: Ino::ROOT, ..Footprint::default() }
}
